//! Restoring from a snapshot.

use cairn_client::{
    AttributeChange, Caller, ErrorCode, FileSystem, LimitChange, RenameMode, SnapshotRestoreLog,
    SnapshotRestoreOptions, XattrMode,
};
use cairn_tests::harness::{ClusterOptions, content};
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::differences::change;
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
    assert_eq!(
        (
            report.unchanged,
            report.count(cairn_client::SnapshotRestoreAction::Deleted)
        ),
        (1, 0)
    );
    fs.stat("/d/new").await.unwrap();
    let report = fs
        .restore_snapshot("/d/.snapshot/s", b"/d", DELETE)
        .await
        .unwrap();
    assert_eq!(
        (
            report.failures.len(),
            report.count(cairn_client::SnapshotRestoreAction::Deleted)
        ),
        (0, 1)
    );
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
    let again = user
        .restore_snapshot("/d/.snapshot/s", b"/tmp/mine", KEEP)
        .await
        .unwrap();
    assert_eq!((again.restored(), again.unchanged), (0, 1));
    put(&fs, "/tmp/mine/extra", 3, 10).await;
    let failed = user
        .restore_snapshot("/d/.snapshot/s", b"/tmp/mine", DELETE)
        .await
        .unwrap();
    assert_eq!(
        (
            failed.failures.len(),
            failed.count(cairn_client::SnapshotRestoreAction::Deleted)
        ),
        (1, 0)
    );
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
    assert_eq!(report.unwrap().restored(), 3);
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

async fn restore(
    fs: &FileSystem,
    below: &str,
    options: SnapshotRestoreOptions,
) -> SnapshotRestoreLog {
    let (source, target) = (format!("/d/.snapshot/s{below}"), format!("/d{below}"));
    fs.restore_snapshot(source, target.as_bytes(), options)
        .await
        .unwrap()
}

/// Restores `/d`. The dry run must predict the log, and neither it nor a second run may change anything.
async fn restore_exactly(fs: &FileSystem) {
    let state = async || format!("{:?}", full_copy(fs, "/d").await);
    let before = state().await;
    let preview = fs
        .preview_snapshot_restore("/d/.snapshot/s", b"/d", DELETE)
        .await
        .unwrap();
    assert_eq!(state().await, before);
    let log = restore(fs, "", DELETE).await;
    assert_eq!(log.failures, []);
    assert_eq!(log, preview);
    assert_same(fs, "/d/.snapshot/s", "/d").await;
    let after = state().await;
    assert_eq!(restore(fs, "", DELETE).await.entries, []);
    assert_eq!(state().await, after);
}

fn limit(limit: u64) -> Option<LimitChange> {
    Some(LimitChange { limit: Some(limit) })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_changes_are_undone_under_a_quota_that_just_fits_the_snapshot() {
    undo_random_changes(3).await;
}

async fn undo_random_changes(rounds: usize) {
    let (cluster, fs) = start(ClusterOptions::default()).await;
    fs.mkdir("/out", 0o755).await.unwrap();
    let mut random = StdRng::seed_from_u64(9);
    for _ in 0..rounds {
        for _ in 0..20 {
            change(&fs, &mut random).await;
        }
        fs.create_snapshot("/d", "s").await.unwrap();
        let totals = fs.usage("/d", false).await.unwrap().unwrap().totals;
        for _ in 0..20 {
            change(&fs, &mut random).await;
        }
        fs.set_quota("/d", limit(totals.used_names()), limit(totals.used_space()))
            .await
            .unwrap();
        restore_exactly(&fs).await;
        let unlimited = Some(LimitChange { limit: None });
        fs.set_quota("/d", unlimited, unlimited).await.unwrap();
        fs.delete_snapshot("/d", "s").await.unwrap();
    }
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_deleted_unless_the_snapshot_fits() {
    let (_cluster, fs) = start(ClusterOptions::default()).await;
    for path in ["/d/q/moved", "/d/q/linked"] {
        put(&fs, path, 1, 1000).await;
    }
    fs.link("/d/q/linked", "/d/q/link").await.unwrap();
    fs.symlink("moved", "/d/q/symlink").await.unwrap();
    fs.create_snapshot("/d", "s").await.unwrap();
    let space = fs
        .usage("/d", false)
        .await
        .unwrap()
        .unwrap()
        .totals
        .used_space();
    fs.write_at("/d/q/link", 0, content(2, 10)).await.unwrap();
    fs.rename("/d/q/moved", "/d/q/here", RenameMode::Replace)
        .await
        .unwrap();
    fs.unlink("/d/q/symlink").await.unwrap();
    fs.symlink("here", "/d/q/symlink").await.unwrap();

    fs.set_quota("/d/q", None, limit(space - 1)).await.unwrap();
    let log = restore(&fs, "", DELETE).await;
    assert_eq!(
        (log.failures[0].code(), log.restored()),
        (ErrorCode::QuotaExceeded, 3)
    );
    assert_eq!(fs.read_file("/d/q/here").await.unwrap(), content(1, 1000));
    fs.set_quota("/d/q", None, limit(space)).await.unwrap();
    restore_exactly(&fs).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_comes_back_with_the_settings_that_it_had_in_the_snapshot() {
    let (_cluster, fs) = start(ClusterOptions::default()).await;
    put(&fs, "/d/sub/f", 1, 100).await;
    let replication = AttributeChange {
        replication: Some(2),
        ..AttributeChange::default()
    };
    fs.set_attributes("/d/sub", replication).await.unwrap();
    // It is over this limit.
    fs.set_quota("/d/sub", limit(7), limit(10)).await.unwrap();
    fs.create_snapshot("/d", "s").await.unwrap();
    fs.set_quota("/d/sub", limit(8), None).await.unwrap();
    assert_eq!(restore(&fs, "", KEEP).await.entries, []);
    fs.set_trash_exempt("/d/sub", true).await.unwrap();
    assert_eq!(restore(&fs, "", KEEP).await.entries.len(), 1);
    assert_eq!(restore(&fs, "", KEEP).await.entries, []);

    fs.skipping_trash().remove_tree("/d/sub").await.unwrap();
    restore_exactly(&fs).await;
    let quota = fs.usage("/d/sub", false).await.unwrap().unwrap().quota;
    assert_eq!((quota.names, quota.space), (Some(7), Some(10)));
    assert_eq!(fs.stat("/d/sub").await.unwrap().replication, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_database_is_never_restored_beside_a_journal_of_another_time() {
    let (_cluster, fs) = start(ClusterOptions::default()).await;
    let write = async |path: &str, text: &'static str| {
        put(&fs, path, 1, 1).await;
        fs.write_at(path, 0, cairn_client::Bytes::from(text))
            .await
            .unwrap();
    };
    write("/d/db", "SQLite format 3\0old").await;
    write("/d/db-journal", "old").await;
    fs.create_snapshot("/d", "s").await.unwrap();
    for below in ["", "/db"] {
        fs.truncate("/d/db", 100).await.unwrap();
        fs.unlink("/d/db-journal").await.unwrap();
        write("/d/db-wal", "new").await;
        let log = restore(&fs, below, KEEP).await;
        assert_eq!(
            (log.failures[0].code(), log.restored()),
            (ErrorCode::PreconditionFailed, 0)
        );
        assert_eq!(restore(&fs, below, DELETE).await.restored(), 2);
        let names: Vec<_> = full_copy(&fs, "/d").await.into_keys().collect();
        assert_eq!(names, ["", "db", "db-journal"]);
        // The database's own file is unchanged while its commits are in the log.
        write("/d/db-wal", "new").await;
        assert_eq!(restore(&fs, below, KEEP).await.failures.len(), 1);
        assert!(restore(&fs, below, DELETE).await.failures.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_changes_after_the_plan_is_not_deleted() {
    let (_cluster, fs) = start(ClusterOptions::default()).await;
    put(&fs, "/d/a/b/c/file", 1, 10).await;
    fs.create_snapshot("/d", "s").await.unwrap();
    fs.remove_tree("/d/a").await.unwrap();
    put(&fs, "/d/extra", 2, 10).await;
    let mut restore = Box::pin(fs.restore_snapshot("/d/.snapshot/s", b"/d", DELETE));
    // The restore advances only when it is polled, and deletes last.
    while fs.stat("/d/a").await.is_err() {
        assert!(futures::FutureExt::now_or_never(&mut restore).is_none());
    }
    fs.write_at("/d/extra", 10, content(3, 10)).await.unwrap();
    let report = restore.await.unwrap();
    assert_eq!(report.failures[0].code(), ErrorCode::PreconditionFailed);
    assert_eq!(fs.stat("/d/extra").await.unwrap().size, 20);
}

mod long {
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn ten_rounds_of_random_changes_are_undone() {
        super::undo_random_changes(10).await;
    }
}
