//! What the library offers beyond single calls: Tokio's I/O traits, copies, totals, walks and
//! patterns. Only `cairn_client` is imported, as in a user's program.

use std::io::{ErrorKind, SeekFrom};

use cairn_client::walk::{Step, Walk};
use cairn_client::{
    AttributeChange, Caller, ContentSummary, CopyOptions, Error, ErrorCode, FileSystem,
    WriteOptions, glob,
};
use cairn_tests::harness::{ClusterOptions, MiniCluster, content};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncSeekExt, AsyncWriteExt};

async fn start() -> (MiniCluster, FileSystem) {
    let mut cluster = MiniCluster::start(ClusterOptions::default()).await.unwrap();
    let fs = cluster.client().await.unwrap();
    (cluster, fs)
}

async fn put(fs: &FileSystem, path: &str, text: &'static str, mode: u32) {
    let options = WriteOptions {
        mode,
        parents: true,
        ..WriteOptions::default()
    };
    fs.write_file(path, text.into(), &options).await.unwrap();
}

async fn chmod(fs: &FileSystem, path: &str, mode: u32) {
    let change = AttributeChange {
        mode: Some(mode),
        ..AttributeChange::default()
    };
    fs.set_attributes(path, change).await.unwrap();
}

fn as_ada(fs: &FileSystem) -> FileSystem {
    fs.on_behalf_of(Caller {
        uid: 1000,
        gid: 1000,
        ..Caller::default()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_gets_its_name_at_shutdown_and_reads_back_from_any_position() {
    let (_cluster, fs) = start().await;
    let mut rng = StdRng::seed_from_u64(33);
    for size in [0, 1000, (9 << 20) + 7] {
        let (path, bytes) = (format!("/{size}"), content(1, size));
        let writer = fs.create_writer(&path, WriteOptions::default()).unwrap();
        let mut writer = writer.into_async_write();
        let (mut head, tail) = bytes.split_at(size / 3);
        tokio::io::copy(&mut head, &mut writer).await.unwrap();
        writer.write_all(tail).await.unwrap();
        writer.flush().await.unwrap();
        assert_eq!(
            fs.stat(&path).await.unwrap_err().code(),
            ErrorCode::NotFound
        );
        writer.shutdown().await.unwrap();
        writer.shutdown().await.unwrap();
        assert_eq!(writer.attributes().unwrap().size, size as u64);
        assert!(writer.write_all(b"late").await.is_err());

        let mut reader = fs.open(&path).await.unwrap().into_async_read();
        let mut all = Vec::new();
        reader.read_to_end(&mut all).await.unwrap();
        assert!(all == bytes, "{path} differs");
        let mut model = std::io::Cursor::new(&bytes[..]);
        model.set_position(size as u64);
        for _ in 0..30 {
            let to = match rng.random_range(0..3) {
                0 => SeekFrom::Start(rng.random_range(0..size as u64 + 100)),
                1 => SeekFrom::Current(rng.random_range(-2000..2000)),
                _ => SeekFrom::End(rng.random_range(-2000..100)),
            };
            assert_eq!(
                reader.seek(to).await.ok(),
                model.seek(to).await.ok(),
                "{to:?}"
            );
            let (mut read, mut expected) = (Vec::new(), Vec::new());
            (&mut reader)
                .take(700)
                .read_to_end(&mut read)
                .await
                .unwrap();
            (&mut model)
                .take(700)
                .read_to_end(&mut expected)
                .await
                .unwrap();
            assert_eq!(read, expected, "{to:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flushed_append_is_seen_by_a_reader_that_was_at_the_end() {
    let (_cluster, fs) = start().await;
    put(&fs, "/log", "one\n", 0o644).await;
    let mut lines = fs.open("/log").await.unwrap().into_async_read().lines();
    assert_eq!(lines.next_line().await.unwrap().unwrap(), "one");
    assert_eq!(lines.next_line().await.unwrap(), None);
    let mut writer = fs.open_append("/log").await.unwrap().into_async_write();
    writer.write_all(b"two\n").await.unwrap();
    writer.flush().await.unwrap();
    assert_eq!(lines.next_line().await.unwrap().unwrap(), "two");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_stream_fails_every_later_call() {
    let (_cluster, fs) = start().await;
    put(&fs, "/taken", "old", 0o644).await;
    // The first fails when it is closed, the second after a write has returned.
    for (path, size, kind) in [
        ("/taken", 10, ErrorKind::AlreadyExists),
        ("/missing/file", 2 << 20, ErrorKind::NotFound),
    ] {
        let writer = fs.create_writer(path, WriteOptions::default()).unwrap();
        let mut writer = writer.into_async_write();
        let written = writer.write_all(&content(2, size)).await;
        let error = written.and(writer.shutdown().await).unwrap_err();
        assert_eq!(error.kind(), kind);
        assert_eq!(
            error.downcast::<Error>().unwrap().subject().to_string(),
            path
        );
        assert_eq!(writer.write(b"x").await.unwrap_err().kind(), kind);
        assert_eq!(writer.flush().await.unwrap_err().kind(), kind);
        assert_eq!(writer.shutdown().await.unwrap_err().kind(), kind);
        assert!(writer.attributes().is_none());
    }
    assert_eq!(fs.read_file("/taken").await.unwrap(), "old");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_appears_whole_and_a_failed_one_leaves_nothing() {
    let (cluster, fs) = start().await;
    put(&fs, "/d/source", "data", 0o444).await;
    put(&fs, "/d/secret", "data", 0o600).await;
    fs.truncate("/d/source", 6).await.unwrap();
    chmod(&fs, "/d", 0o777).await;
    let (ada, keep) = (as_ada(&fs), CopyOptions::default());
    let copy = ada.copy_file("/d/source", "/d/copy", keep).await.unwrap();
    assert_eq!((copy.uid, copy.mode, copy.size), (1000, 0o444, 6));
    assert_eq!(fs.read_file("/d/copy").await.unwrap(), "data\0\0");
    let replace = CopyOptions {
        replace: true,
        ..keep
    };
    fs.copy_file("/d/secret", "/d/copy", replace).await.unwrap();
    assert_eq!(fs.read_file("/d/copy").await.unwrap(), "data");

    for (source, target, message) in [
        ("/d/source", "/d/copy", "/d/copy: File exists"),
        ("/d/secret", "/d/new", "/d/secret: Permission denied"),
        ("/d/source", "/no/new", "/no/new: No such file or directory"),
        ("/d", "/d/new", "/d: Invalid argument (not a regular file)"),
    ] {
        let error = ada.copy_file(source, target, keep).await.unwrap_err();
        assert_eq!(error.to_string(), message);
    }
    let source = fs.stat("/d/source").await.unwrap();
    let staged = fs.stage_copy(&source, "/d/new", keep).await.unwrap();
    assert_eq!(fs.list_all("/d").await.unwrap().len(), 3);
    let inode = staged.inode();
    drop(staged);
    let is_gone = async || {
        anyhow::ensure!(fs.stat(inode).await.is_err(), "it is still there");
        Ok(())
    };
    cluster.until("a dropped copy goes", is_gone).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn totals_walks_and_patterns_agree_on_a_tree() {
    let (_cluster, fs) = start().await;
    put(&fs, "/t/a.log", "12345", 0o644).await;
    put(&fs, "/t/sub/b.log", "123", 0o644).await;
    fs.truncate("/t/sub/b.log", 100).await.unwrap();
    fs.symlink("/t", "/t/up").await.unwrap();
    let totals = ContentSummary {
        directories: 2,
        files: 2,
        length: 105,
        space: 24,
    };
    assert_eq!(fs.content_summary("/t").await.unwrap(), totals);
    assert_eq!(fs.content_summary("/t/up").await.unwrap(), totals);
    let file = ContentSummary {
        directories: 0,
        files: 1,
        length: 5,
        space: 15,
    };
    assert_eq!(fs.content_summary("/t/a.log").await.unwrap(), file);

    let mut walk = Walk::from(&fs, b"/t", fs.stat("/t").await.unwrap());
    let mut steps = Vec::new();
    while let Some(step) = walk.next().await.unwrap() {
        steps.push(match step {
            Step::Enter(found) => found.path.escape_ascii().to_string(),
            Step::Leave(_) => "..".to_owned(),
        });
    }
    assert_eq!(
        steps.join(" "),
        "/t /t/a.log /t/sub /t/sub/b.log .. /t/up .."
    );

    let matched = glob::expand(&fs, b"/t/{.,s*}/*.log", &mut Vec::new()).await;
    assert_eq!(matched.unwrap(), [&b"/t/./a.log"[..], b"/t/sub/b.log"]);
    let none = glob::expand(&fs, b"/t/*.txt", &mut Vec::new()).await;
    assert_eq!(none.unwrap_err().code(), ErrorCode::NotFound);

    for mode in [0o700, 0o744] {
        chmod(&fs, "/t/sub", mode).await;
        assert_eq!(as_ada(&fs).content_summary("/t").await.unwrap(), totals);
        let error = as_ada(&fs).content_summary("/t/sub").await.unwrap_err();
        assert_eq!(error.to_string(), "/t/sub: Permission denied");
    }
}
