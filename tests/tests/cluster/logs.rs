//! Files that grow line by line, and those who read them meanwhile.

use bytes::Bytes;
use cairn_client::{FileSystem, OpenFile};
use cairn_protocol::messages::operation::IfExists;
use cairn_tests::harness::{ClusterOptions, MiniCluster, content};

async fn create_log(fs: &FileSystem, path: &str) -> OpenFile {
    let created = fs.create(path, 0o644, IfExists::Fail).await.unwrap();
    fs.open_file_known(&created.0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lines_of_a_log_make_one_extent_also_beside_another_log() {
    let mut cluster = MiniCluster::start(ClusterOptions::default()).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let (out, err) = (create_log(&fs, "/out").await, create_log(&fs, "/err").await);
    for number in 0..30 {
        out.append(content(number, 10)).await.unwrap();
        if number % 4 == 0 {
            err.append(content(number, 10)).await.unwrap();
        }
    }
    for path in ["/out", "/err"] {
        let found = fs.extents(path, 0, u64::MAX).await.unwrap();
        assert_eq!(found.extents.len(), 1, "{path}");
    }
}

/// A file whose extents fill several pages.
async fn scattered(fs: &FileSystem, path: &str, bytes: &Bytes) -> OpenFile {
    let file = create_log(fs, path).await;
    for half in [0, 4] {
        for at in (half..bytes.len()).step_by(8) {
            file.write(at as u64, bytes.slice(at..at + 4))
                .await
                .unwrap();
        }
        file.flush().await.unwrap();
    }
    assert!(fs.extents(path, 0, u64::MAX).await.unwrap().more);
    file
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_append_does_not_hide_from_a_reader_that_the_file_was_overwritten_before() {
    let mut cluster = MiniCluster::start(ClusterOptions::default()).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let bytes = content(1, 2400);
    let file = scattered(&fs, "/file", &bytes).await;
    // It knows the first page of extents, and asks for the others when it reads.
    let reader = fs.open("/file").await.unwrap();
    file.append(Bytes::from_static(b"more")).await.unwrap();
    assert!(reader.read_at(0, 2400).await.unwrap() == bytes);
    let reader = fs.open("/file").await.unwrap();
    let other = content(2, 2400);
    file.write(0, other.clone()).await.unwrap();
    file.append(Bytes::from_static(b"more")).await.unwrap();
    assert!(reader.read_at(0, 2400).await.unwrap() == other);
}

/// The extents of one read fill many pages, and the file has another version at each.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_of_thousands_of_extents_is_read_while_appends_never_pause() {
    let mut cluster = MiniCluster::start(ClusterOptions::default()).await.unwrap();
    let (fs, other) = (
        cluster.client().await.unwrap(),
        cluster.client().await.unwrap(),
    );
    let bytes = content(1, 16_000);
    let log = scattered(&fs, "/log", &bytes).await;
    let appends = async {
        loop {
            log.append(Bytes::from_static(b"more")).await.unwrap();
        }
    };
    let reads = async {
        let reader = other.open("/log").await.unwrap();
        let size_before = log.size();
        for read in [log.read(0, 1 << 20).await, reader.read_at(0, 1 << 20).await] {
            let read = read.unwrap();
            assert!(read.starts_with(&bytes));
            assert!(read[bytes.len()..].chunks(4).all(|line| line == b"more"));
        }
        while log.size() == size_before {
            assert!(log.read(0, bytes.len()).await.unwrap() == bytes);
        }
    };
    tokio::select! {
        () = reads => {}
        () = appends => {}
    }
}
