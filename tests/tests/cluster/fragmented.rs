//! Fragmented files and small files: reading them in batches, and rewriting them.

use std::time::Duration;

use anyhow::ensure;
use cairn_client::{FileSystem, SMALL_FILE_BYTES_MAX, WriteOptions};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Caller;
use cairn_tests::harness::{ClusterOptions, MiniCluster, content};

const PAGE: usize = 4096;
const PAGES: usize = 1400;

/// The leader of this cluster defragments nothing in time.
async fn started() -> (MiniCluster, FileSystem) {
    started_with(Duration::from_secs(3600)).await
}

async fn started_with(rest: Duration) -> (MiniCluster, FileSystem) {
    let mut options = ClusterOptions::default();
    options.controllers.compaction_rest = rest;
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    (cluster, fs)
}

/// Writes a file and overwrites every second page of it.
async fn fragmented(fs: &FileSystem, path: &str) -> (InodeId, Vec<u8>) {
    let base = content(1, PAGES * PAGE);
    let mut model = base.to_vec();
    let written = fs.write_file(path, base, &WriteOptions::default()).await;
    let inode = InodeId(written.unwrap().inode);
    let file = fs.open_file(inode).await.unwrap();
    for offset in (0..model.len()).step_by(2 * PAGE) {
        let page = content(offset as u64 + 2, PAGE);
        model[offset..][..PAGE].copy_from_slice(&page);
        file.write(offset as u64, page).await.unwrap();
    }
    file.flush().await.unwrap();
    (inode, model)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fragmented_file_reads_the_same_without_any_one_datanode() {
    let (mut cluster, fs) = started().await;
    let (_, model) = fragmented(&fs, "/file").await;
    assert!(fs.read_file("/file").await.unwrap() == model);
    cluster.kill_datanode(0).await;
    let mut stream = fs.open("/file").await.unwrap().stream(0);
    let mut all = Vec::new();
    while let Some(piece) = stream.next().await.unwrap() {
        all.extend_from_slice(&piece);
    }
    assert!(all == model);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_files_arrive_whole_and_only_if_they_are_readable() {
    let (mut cluster, fs) = started().await;
    let most = SMALL_FILE_BYTES_MAX as usize;
    let (mut inodes, mut expected) = (Vec::new(), Vec::new());
    let files = [
        (0, 0o644),
        (5000, 0o644),
        (9, 0o600),
        (most + 1, 0o644),
        (most, 0o644),
    ];
    for (size, mode) in files {
        let options = WriteOptions {
            mode,
            ..WriteOptions::default()
        };
        let (path, bytes) = (format!("/{size}"), content(size as u64, size));
        fs.write_file(&path, bytes.clone(), &options).await.unwrap();
        let file = fs.stat(&path).await.unwrap();
        inodes.push(InodeId(file.inode));
        if mode == 0o644 && size <= most {
            expected.push((file, bytes));
        }
    }
    let caller = Caller {
        uid: 7,
        gid: 7,
        ..Caller::default()
    };
    let user = cluster.client_as(caller).await.unwrap();
    assert!(user.read_small_files(&inodes).await.unwrap() == expected);
}

async fn extent_count(fs: &FileSystem, path: &str) -> u64 {
    let usage = fs.storage_usage(path).await.unwrap();
    usage.iter().map(|it| it.extents).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_is_read_is_defragmented_unless_its_data_is_shared() {
    let (mut cluster, fs) = started_with(Duration::from_millis(200)).await;
    fs.mkdir("/kept", 0o755).await.unwrap();
    let mut inodes = Vec::new();
    // Each writer has chunks of its own, and seals them.
    for path in ["/kept/file", "/cloned", "/file"] {
        let writer = cluster.client().await.unwrap();
        inodes.push(fragmented(&writer, path).await);
        writer.close().await.unwrap();
    }
    fs.allow_snapshots("/kept").await.unwrap();
    fs.create_snapshot("/kept", "s").await.unwrap();
    fs.copy_file("/cloned", "/clone", Default::default())
        .await
        .unwrap();
    // A small clone keeps only its own extent in place.
    fs.write_file("/part", content(0, 1), &WriteOptions::default())
        .await
        .unwrap();
    fs.clone_range("/file", 0, 1, "/part", 0).await.unwrap();
    for (inode, model) in &inodes[..2] {
        assert!(fs.read_file(*inode).await.unwrap() == *model);
    }
    let (inode, model) = &inodes[2];
    let (before, earlier) = (
        fs.stat(*inode).await.unwrap(),
        fs.open(*inode).await.unwrap(),
    );
    // The leader takes files in the order in which they were read.
    let is_merged = async || {
        ensure!(fs.read_file("/file").await? == *model);
        ensure!(extent_count(&fs, "/file").await < 20);
        Ok(())
    };
    cluster
        .until("the file is defragmented", is_merged)
        .await
        .unwrap();
    assert_eq!(fs.stat(*inode).await.unwrap(), before);
    assert!(earlier.read_at(0, model.len()).await.unwrap() == *model);
    for path in ["/kept/file", "/cloned"] {
        assert_eq!(extent_count(&fs, path).await, PAGES as u64, "{path}");
    }
    cluster.check(&fs).await.unwrap();
}
