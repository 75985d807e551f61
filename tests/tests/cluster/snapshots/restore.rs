//! Restoring from a snapshot.

use cairn_client::{
    AttributeChange, Caller, ErrorCode, FileSystem, RenameMode, SnapshotRestoreOptions, XattrMode,
};
use cairn_tests::harness::{ClusterOptions, content};

use super::{full_copy, put, start, wait_for_bytes};

const KEEP: SnapshotRestoreOptions = SnapshotRestoreOptions { delete: false };
const DELETE: SnapshotRestoreOptions = SnapshotRestoreOptions { delete: true };

async fn assert_same(fs: &FileSystem, expected: &str, found: &str) {
    let (expected, found) = (full_copy(fs, expected).await, full_copy(fs, found).await);
    assert!(expected.keys().eq(found.keys()), "{:?}", found.keys());
    for (path, it) in &expected {
        assert_eq!(it.restorable(), found[path].restorable(), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_tree_equals_the_snapshot_and_shares_its_data() {
    let (cluster, fs) = start(ClusterOptions::default()).await;
    for (path, seed) in ["/d/same", "/d/changed", "/d/a/b/deleted", "/d/linked"]
        .into_iter()
        .zip(0..)
    {
        put(&fs, path, seed, 100).await;
    }
    fs.link("/d/linked", "/d/a/link").await.unwrap();
    fs.symlink("same", "/d/symlink").await.unwrap();
    for path in ["/d/a", "/d/changed"] {
        fs.set_xattr(path, "user.k", "v", XattrMode::default(), false)
            .await
            .unwrap();
        let change = AttributeChange {
            uid: Some(7),
            mode: Some(0o2750),
            ..AttributeChange::default()
        };
        fs.set_attributes(path, change).await.unwrap();
    }
    fs.create_snapshot("/d", "s").await.unwrap();
    fs.write_at("/d/changed", 10, content(9, 10)).await.unwrap();
    fs.remove_tree("/d/a").await.unwrap();
    fs.rename("/d/linked", "/d/a", RenameMode::Replace)
        .await
        .unwrap();
    fs.unlink("/d/symlink").await.unwrap();
    put(&fs, "/d/new", 8, 5).await;

    let report = fs
        .restore_snapshot("/d/.snapshot/s", b"/d", KEEP)
        .await
        .unwrap();
    assert!(report.failures.is_empty(), "{report:?}");
    assert_eq!((report.unchanged, report.removed), (1, 0));
    fs.stat("/d/new").await.unwrap();
    let report = fs
        .restore_snapshot("/d/.snapshot/s", b"/d", DELETE)
        .await
        .unwrap();
    assert_eq!((report.failures.len(), report.removed), (0, 1));
    assert_same(&fs, "/d/.snapshot/s", "/d").await;
    fs.restore_snapshot("/d/.snapshot/s", b"/elsewhere", KEEP)
        .await
        .unwrap();
    assert_same(&fs, "/d/.snapshot/s", "/elsewhere").await;

    fs.delete_snapshot("/d", "s").await.unwrap();
    wait_for_bytes(&cluster, &fs, 400, 0).await;
    assert_same(&fs, "/d", "/elsewhere").await;
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_restores_only_what_they_could_read() {
    let (mut cluster, fs) = start(ClusterOptions::default()).await;
    put(&fs, "/d/public", 1, 10).await;
    put(&fs, "/d/secret", 2, 10).await;
    let mode = |mode| AttributeChange {
        mode: Some(mode),
        ..AttributeChange::default()
    };
    fs.set_attributes("/d/secret", mode(0o600)).await.unwrap();
    fs.create_snapshot("/d", "s").await.unwrap();
    fs.set_attributes("/d/secret", mode(0o644)).await.unwrap();
    fs.mkdir("/tmp", 0o777).await.unwrap();
    let caller = Caller {
        uid: 1000,
        gid: 1000,
        ..Caller::default()
    };
    let user = cluster.client_as(caller).await.unwrap();

    let report = user
        .restore_snapshot("/d/.snapshot/s", b"/tmp/mine", KEEP)
        .await
        .unwrap();
    let codes: Vec<_> = report.failures.iter().map(|it| it.code()).collect();
    assert_eq!(codes, [ErrorCode::PermissionDenied]);
    assert_eq!(fs.list_all("/tmp/mine").await.unwrap().len(), 1);
    assert_eq!(fs.stat("/tmp/mine/public").await.unwrap().uid, 1000);
    let live = user.restore_snapshot("/d/public", b"/tmp/f", KEEP).await;
    assert_eq!(live.unwrap_err().code(), ErrorCode::InvalidArgument);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_makes_missing_parents_and_touches_nothing_but_its_target() {
    let (_cluster, fs) = start(ClusterOptions::default()).await;
    put(&fs, "/d/sub/deep/f", 1, 10).await;
    put(&fs, "/other/deep/f", 2, 20).await;
    fs.create_snapshot("/d", "s").await.unwrap();
    fs.remove_tree("/d/sub").await.unwrap();
    fs.symlink("/other", "/d/sub").await.unwrap();
    let file = "/d/.snapshot/s/sub/deep/f";
    for (source, target, code) in [
        (file, "/other", ErrorCode::IsADirectory),
        (file, "/d/sub/deep/f", ErrorCode::NotADirectory),
        ("/d/.snapshot/s", "/other/deep/f", ErrorCode::NotADirectory),
        ("/d/.snapshot/s", "/d/sub", ErrorCode::NotADirectory),
    ] {
        let refused = fs.restore_snapshot(source, target.as_bytes(), DELETE).await;
        assert_eq!(refused.unwrap_err().code(), code, "{target}");
    }
    assert_eq!(fs.read_file("/other/deep/f").await.unwrap(), content(2, 20));

    fs.unlink("/d/sub").await.unwrap();
    let report = fs.restore_snapshot(file, b"/d/sub/deep/f", KEEP).await;
    assert_eq!(report.unwrap().restored, 3);
    assert_same(&fs, "/d/.snapshot/s/sub", "/d/sub").await;

    let mode = fs.mkdir("/tmp", 0o777).await.unwrap().mode;
    fs.restore_snapshot("/d/.snapshot/s", b"/tmp", KEEP)
        .await
        .unwrap();
    assert_eq!(fs.stat("/tmp").await.unwrap().mode, mode);
    assert_same(&fs, "/d/sub", "/tmp/sub").await;

    fs.symlink("/d", "/link").await.unwrap();
    fs.restore_snapshot("/link/.snapshot/s", b"/link", DELETE)
        .await
        .unwrap();
    assert_eq!(fs.stat_link("/link").await.unwrap().symlink_target, b"/d");
}
