//! Snapshots through the client library, with datanodes and a leader that prunes.

pub(crate) mod differences;
mod restore;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use cairn_client::protocol::snapshot::live_inode;
use cairn_client::{
    Attributes, Bytes, ErrorCode, FileSystem, InodeKind, LimitChange, SnapshotPeriod,
    SnapshotSchedule, TrashFilter, WriteOptions,
};
use cairn_tests::harness::{ClusterOptions, MiniCluster, content};

/// A cluster in which `/d` is snapshottable.
async fn start(options: ClusterOptions) -> (MiniCluster, FileSystem) {
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    fs.mkdir("/d", 0o755).await.unwrap();
    fs.allow_snapshots("/d").await.unwrap();
    (cluster, fs)
}

async fn put(fs: &FileSystem, path: &str, seed: u64, length: usize) {
    let options = WriteOptions {
        parents: true,
        ..WriteOptions::default()
    };
    fs.write_file(path, content(seed, length), &options)
        .await
        .unwrap();
}

/// A full copy of one inode.
#[derive(Debug)]
struct Copied {
    attributes: Attributes,
    bytes: Bytes,
    xattrs: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Copied {
    fn inode(&self) -> u64 {
        live_inode(self.attributes.inode)
    }

    /// What a restore brings back.
    fn restorable(&self) -> impl PartialEq + std::fmt::Debug {
        let it = &self.attributes;
        let numbers = (it.kind, it.mode, it.uid, it.gid, it.nlink, it.mtime_ns);
        (numbers, &it.symlink_target, &self.bytes, &self.xattrs)
    }
}

/// The content of everything at and below a path, by relative path; `None` for a directory.
pub(crate) async fn contents(fs: &FileSystem, top: &str) -> BTreeMap<String, Option<Bytes>> {
    let content = |it: Copied| (it.attributes.kind() != InodeKind::Directory).then_some(it.bytes);
    let all = full_copy(fs, top).await.into_iter();
    all.map(|(path, it)| (path, content(it))).collect()
}

/// Everything at and below a path, by relative path.
async fn full_copy(fs: &FileSystem, top: &str) -> BTreeMap<String, Copied> {
    let mut all = BTreeMap::new();
    let mut waiting = vec![String::new()];
    while let Some(relative) = waiting.pop() {
        let path = format!("{top}/{relative}");
        let attributes = fs.stat_link(&path).await.unwrap();
        let mut bytes = Bytes::new();
        if attributes.kind() == InodeKind::Directory {
            for entry in fs.list_all(&path).await.unwrap() {
                let below = format!("{relative}/{}", String::from_utf8(entry.name).unwrap());
                waiting.push(below.trim_start_matches('/').to_owned());
            }
        } else if attributes.kind() == InodeKind::File {
            bytes = fs.read_file(&path).await.unwrap();
        }
        let mut xattrs = BTreeMap::new();
        for name in fs.list_xattrs(&path, false).await.unwrap() {
            let value = fs.get_xattr(&path, &name[..], false).await.unwrap();
            xattrs.insert(name, value);
        }
        all.insert(
            relative,
            Copied {
                attributes,
                bytes,
                xattrs,
            },
        );
    }
    all
}

async fn wait_for_bytes(cluster: &MiniCluster, fs: &FileSystem, live: u64, in_snapshots: u64) {
    let reached = cluster.until("the status shows the bytes", async || {
        let counts = fs.status().await?.counts;
        ensure!(
            (counts.live_bytes, counts.snapshot_bytes) == (live, in_snapshots),
            "{counts:?}"
        );
        Ok(())
    });
    reached.await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn space_comes_back_when_the_last_snapshot_that_needs_it_is_deleted() {
    const SIZE: usize = 1 << 20;
    let size = SIZE as u64;
    let (cluster, fs) = start(ClusterOptions {
        chunk_size: 1 << 20,
        ..ClusterOptions::default()
    })
    .await;
    put(&fs, "/d/tree/first", 1, SIZE).await;
    fs.create_snapshot("/d", "one").await.unwrap();
    put(&fs, "/d/tree/second", 2, SIZE).await;
    fs.create_snapshot("/d", "two").await.unwrap();
    wait_for_bytes(&cluster, &fs, 2 * size, 0).await;

    fs.remove_tree("/d/tree").await.unwrap();
    wait_for_bytes(&cluster, &fs, 2 * size, 2 * size).await;
    cluster.check(&fs).await.unwrap();
    fs.delete_snapshot("/d", "two").await.unwrap();
    wait_for_bytes(&cluster, &fs, size, size).await;
    let kept = fs.read_file("/d/.snapshot/one/tree/first").await.unwrap();
    assert_eq!(kept, content(1, SIZE));

    fs.delete_snapshot("/d", "one").await.unwrap();
    wait_for_bytes(&cluster, &fs, 0, 0).await;
    cluster.wait_files_match().await.unwrap();
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_schedule_takes_snapshots_and_outlives_the_leader() {
    let (mut cluster, fs) = start(ClusterOptions::of_namenodes(3)).await;
    put(&fs, "/d/f", 1, 10).await;
    let schedule = SnapshotSchedule {
        hourly: 1,
        daily: 1,
    };
    fs.set_snapshot_schedule("/d", schedule).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    cluster.kill_namenode(leader).await;
    let taken = cluster.until("both are taken", async || {
        let listing = fs.list_snapshots("/d").await?;
        let mut periods: Vec<_> = listing.snapshots.iter().map(|it| it.period()).collect();
        periods.sort();
        ensure!(
            periods == [SnapshotPeriod::Hourly, SnapshotPeriod::Daily],
            "{listing:?}"
        );
        let name = String::from_utf8_lossy(&listing.snapshots[0].name);
        ensure!(fs.read_file(format!("/d/.snapshot/{name}/f")).await? == content(1, 10));
        Ok(())
    });
    taken.await.unwrap();
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_trash_and_snapshots_keep_a_tree_independently() {
    let trash_retention = Duration::from_secs(3600);
    let (cluster, fs) = start(ClusterOptions {
        trash_retention,
        ..ClusterOptions::default()
    })
    .await;
    let everything = TrashFilter::default;
    put(&fs, "/d/tree/a/f", 1, 1000).await;
    fs.create_snapshot("/d", "before").await.unwrap();
    let before = full_copy(&fs, "/d/.snapshot/before").await;
    fs.remove_tree("/d/tree").await.unwrap();
    fs.create_snapshot("/d", "deleted").await.unwrap();
    let report = fs
        .restore_trash("/d/tree", &Default::default())
        .await
        .unwrap();
    assert!(report.errors.is_empty(), "{:?}", report.errors);
    fs.create_snapshot("/d", "restored").await.unwrap();
    fs.write_at("/d/tree/a/f", 0, content(2, 1000))
        .await
        .unwrap();
    cluster.check(&fs).await.unwrap();

    fs.remove_tree("/d/tree").await.unwrap();
    let purged = cluster.until("the trash is empty", async || {
        fs.purge_trash("/", everything()).await?;
        let counts = fs.status().await?.counts;
        ensure!(
            counts.trash_entries == 0 && counts.sweeping == 0,
            "{counts:?}"
        );
        Ok(())
    });
    purged.await.unwrap();
    wait_for_bytes(&cluster, &fs, 1000, 1000).await;
    let after = full_copy(&fs, "/d/.snapshot/before").await;
    assert_eq!(format!("{before:?}"), format!("{after:?}"));
    assert!(
        fs.list_all("/d/.snapshot/deleted")
            .await
            .unwrap()
            .is_empty()
    );
    let restored = fs
        .read_file("/d/.snapshot/restored/tree/a/f")
        .await
        .unwrap();
    assert_eq!(restored, content(1, 1000));
    assert_eq!(
        fs.remove_tree("/d").await.unwrap_err().code(),
        ErrorCode::NotEmpty
    );
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_summary_counts_one_version_of_a_tree() {
    let (_cluster, fs) = start(ClusterOptions::default()).await;
    put(&fs, "/d/a/f", 1, 100).await;
    fs.create_snapshot("/d", "s").await.unwrap();
    let then = fs.content_summary("/d").await.unwrap();
    fs.remove_tree("/d/a").await.unwrap();
    put(&fs, "/d/g", 2, 7).await;
    assert_eq!(fs.content_summary("/d/.snapshot/s").await.unwrap(), then);
    let now = fs.content_summary("/d").await.unwrap();
    assert_eq!((now.directories, now.files, now.length), (1, 1, 7));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_quota_counts_what_is_restored_but_not_what_only_snapshots_keep() {
    let (cluster, fs) = start(ClusterOptions::default()).await;
    let one_file = Some(LimitChange { limit: Some(2) });
    fs.set_quota("/d", one_file, None).await.unwrap();
    put(&fs, "/d/old", 1, 100).await;
    fs.create_snapshot("/d", "s").await.unwrap();
    fs.unlink("/d/old").await.unwrap();
    put(&fs, "/d/new", 2, 100).await;
    let restore = async || {
        let options = cairn_client::SnapshotRestoreOptions::default();
        fs.restore_snapshot("/d/.snapshot/s", b"/d", options)
            .await
            .unwrap()
            .failures
    };
    assert_eq!(restore().await[0].code(), ErrorCode::QuotaExceeded);
    fs.unlink("/d/new").await.unwrap();
    assert!(restore().await.is_empty());
    assert_eq!(fs.content_summary("/d").await.unwrap().length, 100);
    let in_snapshot = fs.set_quota("/d/.snapshot/s", one_file, None).await;
    assert_eq!(in_snapshot.unwrap_err().code(), ErrorCode::NotPermitted);
    cluster.check(&fs).await.unwrap();
}
