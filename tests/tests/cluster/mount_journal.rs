//! A mount's journal and its replay. The flusher runs only when a test lets it, so what is pending
//! does not depend on timing.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_client::{AttributeChange, FileSystem, WriteOptions};
use cairn_fuse_mount::{
    Errno, Journal, JournalStore, LockCall, NewAttributes, Requester, Thread, replay,
};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::lock::{LockMode, LockSpace};
use cairn_protocol::messages::operation::RenameMode;
use cairn_tests::harness::{ClusterOptions, MiniCluster};
use futures::FutureExt;
use futures::future::BoxFuture;
use tempfile::TempDir;

use crate::mount_delegated::{Delegate, SUPERUSER, tree};

mod rewrites;

/// A mount that holds `/top`, which has the committed files `a` and `b`, and the directory `sub`.
struct Scene {
    cluster: MiniCluster,
    other: FileSystem,
    own: FileSystem,
    holder: Delegate,
    flusher: BoxFuture<'static, ()>,
    journals: TempDir,
    top: InodeId,
    sub: InodeId,
}

async fn flushing<T>(flusher: &mut BoxFuture<'static, ()>, work: impl Future<Output = T>) -> T {
    tokio::select! {
        done = work => done,
        () = flusher => unreachable!("the flusher never returns"),
    }
}

impl Scene {
    async fn new(has_journal: bool) -> Self {
        Self::with_seed(has_journal, 1).await
    }

    async fn with_seed(has_journal: bool, seed: u64) -> Self {
        let options = ClusterOptions {
            seed,
            session_ttl: Duration::from_secs(120),
            ..ClusterOptions::of_namenodes(1)
        };
        let mut cluster = MiniCluster::start(options).await.unwrap();
        let (other, own) = (
            cluster.client().await.unwrap(),
            cluster.client().await.unwrap(),
        );
        let (holder, journals) = (
            Delegate::without_journal(own.clone()),
            TempDir::new().unwrap(),
        );
        let mount = holder.mount.clone();
        if has_journal {
            let store = JournalStore::create(journals.path()).unwrap();
            mount.start_journal(&store, 0, Path::new("/mnt")).unwrap();
        }
        let mut flusher = async move { mount.run_write_behind().await }.boxed();
        let prepare = Box::pin(async {
            let top = holder.directory("top").await;
            holder.put(top, "a", "old a").await;
            holder.put(top, "b", "old b").await;
            let sub = holder
                .mount
                .mkdir(SUPERUSER, top, b"sub", 0o755)
                .await
                .unwrap();
            holder.mount.sync_names().await.unwrap();
            (top, InodeId(sub.inode))
        });
        let (top, sub) = flushing(&mut flusher, prepare).await;
        Self {
            cluster,
            other,
            own,
            holder,
            flusher,
            journals,
            top,
            sub,
        }
    }

    /// Writes a temporary file, and renames it.
    async fn save(&self, directory: InodeId, name: &str, content: &str) -> InodeId {
        let file = self.holder.put(directory, "tmp", content).await;
        let renamed = self.holder.mount.rename(
            (directory, b"tmp"),
            (directory, name.as_bytes()),
            RenameMode::Replace,
        );
        renamed.await.unwrap();
        file
    }

    /// Opens a file, and truncates it.
    async fn empty(&self, file: InodeId) {
        let empty = NewAttributes {
            size: Some(0),
            is_open: true,
            ..NewAttributes::default()
        };
        let mount = &self.holder.mount;
        mount.open(file).await.unwrap();
        mount.set_attributes(SUPERUSER, file, empty).await.unwrap();
    }

    /// The journal as a crash at this moment would leave it.
    fn crash_image(&self) -> Image {
        let (copy, original) = (
            TempDir::new().unwrap(),
            only_journal(self.journals.path()).path(),
        );
        JournalStore::create(copy.path()).unwrap();
        let target = copy
            .path()
            .join(original.strip_prefix(&self.journals).unwrap());
        fs::create_dir(&target).unwrap();
        for file in fs::read_dir(original).unwrap().flatten() {
            fs::copy(file.path(), target.join(file.file_name())).unwrap();
        }
        Image(copy)
    }

    async fn end_session(&self) {
        self.other
            .internal()
            .close_orphan(self.own.session())
            .await
            .unwrap();
    }

    async fn intrude(&self, path: &str) {
        self.other
            .write_file(path, "theirs".into(), &WriteOptions::default())
            .await
            .unwrap();
    }

    /// Checks the names and contents below `/top`. A directory has no content.
    async fn expect(&self, expected: &[(&str, &str)]) {
        let found = tree(&self.other, "/top").await;
        let found: BTreeMap<_, _> = found
            .iter()
            .map(|(path, it)| (&path["/top/".len()..], it.2.as_str()))
            .collect();
        assert_eq!(found, expected.iter().copied().collect());
        self.cluster.check(&self.other).await.unwrap();
    }
}

fn only_journal(parent: &Path) -> Journal {
    JournalStore::open(parent)
        .unwrap()
        .journals()
        .unwrap()
        .remove(0)
        .unwrap()
}

struct Image(TempDir);

impl Image {
    /// Returns the report, which is empty if everything took effect.
    async fn replay(&self, client: &FileSystem) -> String {
        let journal = only_journal(self.0.path());
        let report = replay(client, &journal).await.unwrap().report;
        assert_eq!(journal.pending_count().unwrap(), 0);
        report
            .map(|it| fs::read_to_string(it.join("report.txt")).unwrap())
            .unwrap_or_default()
    }
}

/// The last file that a report says was kept on this machine.
fn kept(report: &str) -> PathBuf {
    let line = report
        .lines()
        .rfind(|it| it.starts_with("kept the file"))
        .expect(report);
    line.split('"').nth(1).unwrap().into()
}

fn mode(mode: u32) -> NewAttributes {
    NewAttributes {
        change: AttributeChange {
            mode: Some(mode),
            ..AttributeChange::default()
        },
        ..NewAttributes::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_completes_everything_once_whether_or_not_the_session_has_ended() {
    for has_ended in [false, true] {
        let scene = Scene::new(true).await;
        let (mount, top) = (&scene.holder.mount, scene.top);
        let saved = scene.save(top, "a", "new a").await;
        let shown = mount
            .set_attributes(SUPERUSER, saved, mode(0o400))
            .await
            .unwrap();
        scene.holder.put(scene.sub, "consumed", "x").await;
        mount.unlink(top, b"b").await.unwrap();
        let images = [scene.crash_image(), scene.crash_image()];
        match has_ended {
            true => scene.end_session().await,
            false => scene
                .other
                .internal()
                .retire_orphan(scene.own.session())
                .await
                .unwrap(),
        }
        assert_eq!(images[0].replay(&scene.other).await, "");
        let found = scene.other.stat("/top/a").await.unwrap();
        assert_eq!(
            (found.inode, found.mode, found.mtime_ns),
            (saved.0, 0o400, shown.mtime_ns)
        );
        scene.other.unlink("/top/sub/consumed").await.unwrap();
        scene.intrude("/top/b").await;
        assert_eq!(images[1].replay(&scene.other).await, "");
        scene
            .expect(&[("a", "new a"), ("b", "theirs"), ("sub", "")])
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_journal_that_missed_its_commit_undoes_no_later_work() {
    let mut scene = Scene::new(true).await;
    scene.holder.mount.unlink(scene.top, b"a").await.unwrap();
    scene.save(scene.top, "b", "first").await;
    let stale = scene.crash_image();
    scene.save(scene.top, "a", "again").await;
    scene.save(scene.top, "b", "second").await;
    flushing(&mut scene.flusher, scene.holder.mount.sync_names())
        .await
        .unwrap();
    scene.end_session().await;
    assert_eq!(stale.replay(&scene.other).await, "");
    scene
        .expect(&[("a", "again"), ("b", "second"), ("sub", "")])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn newer_work_wins_and_displaced_files_get_recovery_names() {
    let scene = Scene::new(true).await;
    let (mount, top) = (&scene.holder.mount, scene.top);
    let saved = scene.save(top, "a", "new a").await;
    let marker = scene.save(top, "c", "new c").await;
    mount.unlink(top, b"b").await.unwrap();
    mount
        .set_attributes(SUPERUSER, scene.sub, mode(0o777))
        .await
        .unwrap();
    let made = InodeId(
        mount
            .mkdir(SUPERUSER, top, b"d", 0o755)
            .await
            .unwrap()
            .inode,
    );
    scene.holder.put(made, "in", "inside").await;
    let image = scene.crash_image();
    scene.end_session().await;
    scene
        .other
        .write_at("/top/a", 0, "theirs".into())
        .await
        .unwrap();
    scene.other.unlink("/top/b").await.unwrap();
    scene
        .other
        .set_attributes(scene.sub, mode(0o700).change)
        .await
        .unwrap();
    for path in ["/top/b", "/top/tmp", "/top/d"] {
        scene.intrude(path).await;
    }
    let report = image.replay(&scene.other).await;
    let (a, d) = (
        format!("a.recovered-{saved}"),
        format!("d.recovered-{made}"),
    );
    assert!(
        report.contains(&a) && report.contains(&d) && report.contains("cannot remove"),
        "{report}"
    );
    let (inside, c) = (format!("{d}/in"), format!("c.recovered-{marker}"));
    let mut expected = vec![
        (a.as_str(), "new a"),
        (&c, "new c"),
        (&d, ""),
        (&inside, "inside"),
        ("sub", ""),
    ];
    expected.extend(["a", "b", "tmp", "d"].map(|name| (name, "theirs")));
    scene.expect(&expected).await;
    assert_eq!(scene.other.stat(scene.sub).await.unwrap().mode, 0o700);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_directory_loses_no_file() {
    let scene = Scene::new(true).await;
    let (mount, top) = (&scene.holder.mount, scene.top);
    let saved = scene.save(scene.sub, "result", "precious").await;
    let linked = scene.holder.put(top, "linked", "stays").await;
    mount.link(linked, scene.sub, b"second").await.unwrap();
    mount.unlink(top, b"linked").await.unwrap();
    let image = scene.crash_image();
    scene.end_session().await;
    scene.other.rmdir("/top/sub").await.unwrap();
    let kept = kept(&image.replay(&scene.other).await);
    assert!(kept.ends_with(format!("result.recovered-{saved}")));
    assert_eq!(fs::read(kept).unwrap(), b"precious");
    scene
        .expect(&[
            ("a", "old a"),
            ("b", "old b"),
            (&format!("linked.recovered-{linked}"), "stays"),
        ])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_has_only_the_rights_of_each_caller() {
    let mut scene = Scene::new(true).await;
    let mount = scene.holder.mount.clone();
    mount
        .set_attributes(SUPERUSER, scene.sub, mode(0o777))
        .await
        .unwrap();
    flushing(&mut scene.flusher, mount.sync_names())
        .await
        .unwrap();
    let user = Requester {
        uid: 1000,
        gid: 1000,
        ..SUPERUSER
    };
    mount.mkdir(user, scene.sub, b"mine", 0o755).await.unwrap();
    let image = scene.crash_image();
    scene.end_session().await;
    scene
        .other
        .set_attributes(scene.sub, mode(0o755).change)
        .await
        .unwrap();
    assert!(
        image
            .replay(&scene.other)
            .await
            .contains("cannot create directory")
    );
    scene
        .expect(&[("a", "old a"), ("b", "old b"), ("sub", "")])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_with_another_id_gets_nothing_and_the_files_are_kept() {
    let (scene, recovered) = (Scene::new(true).await, Scene::with_seed(true, 2).await);
    scene.save(scene.top, "a", "precious").await;
    let image = scene.crash_image();
    recovered.end_session().await;
    assert_eq!(
        fs::read(kept(&image.replay(&recovered.other).await)).unwrap(),
        b"precious"
    );
    recovered
        .expect(&[("a", "old a"), ("b", "old b"), ("sub", "")])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_torn_tail_is_reported_and_leaves_no_short_file_in_place() {
    let scene = Scene::new(true).await;
    scene.save(scene.top, "a", "new a").await;
    let torn = scene.holder.put(scene.top, "torn", "content").await;
    let image = scene.crash_image();
    let files = fs::read_dir(only_journal(image.0.path()).path()).unwrap();
    let segment = files.map(|it| it.unwrap().path()).min().unwrap();
    let bytes = fs::read(&segment).unwrap();
    fs::write(segment, &bytes[..bytes.len() - 1]).unwrap();
    scene.end_session().await;
    assert!(
        image
            .replay(&scene.other)
            .await
            .contains("cut short or damaged")
    );
    scene
        .expect(&[
            ("a", "new a"),
            ("b", "old b"),
            ("sub", ""),
            (&format!("torn.recovered-{torn}"), ""),
        ])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_mount_outlives_its_session_and_reports_a_conflict_to_no_bystander() {
    let mut scene = Scene::new(true).await;
    let mount = scene.holder.mount.clone();

    let bystander = scene.save(scene.sub, "fine", "also mine").await;
    let displaced = scene.holder.put(scene.top, "taken", "mine").await;
    scene.end_session().await;
    scene.intrude("/top/taken").await;
    let syncs = Box::pin(async {
        mount.open(bystander).await.unwrap();
        mount.sync(bystander).await.unwrap();
        mount.sync_directory(scene.sub).await.unwrap();
        for directory in [InodeId::ROOT, scene.top] {
            assert_eq!(mount.sync_directory(directory).await, Err(Errno::EIO));
            mount.sync_directory(directory).await.unwrap();
        }
    });
    flushing(&mut scene.flusher, syncs).await;
    let recovered = format!("taken.recovered-{displaced}");
    scene
        .expect(&[
            ("a", "old a"),
            ("b", "old b"),
            ("sub", ""),
            ("sub/fine", "also mine"),
            ("taken", "theirs"),
            (&recovered, "mine"),
        ])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_conflict_a_mount_empties_no_file_that_it_created_earlier() {
    let mut scene = Scene::new(true).await;
    let (mount, top) = (scene.holder.mount.clone(), scene.top);
    let original = InodeId(mount.lookup(top, b"a").await.unwrap().inode);
    let copy = scene.holder.put(top, "copy", "old a").await;
    scene.empty(original).await;
    scene.end_session().await;
    scene.intrude("/top/copy").await;
    let synced = flushing(&mut scene.flusher, mount.sync_directory(top)).await;
    assert_eq!(synced, Err(Errno::EIO));
    scene
        .expect(&[
            ("a", "old a"),
            ("b", "old b"),
            ("copy", "theirs"),
            (&format!("copy.recovered-{copy}"), "old a"),
            ("sub", ""),
        ])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_journal_only_the_creators_changes_wait_for_its_close() {
    let mut scene = Scene::new(false).await;
    let (mount, top) = (scene.holder.mount.clone(), scene.top);
    let creator = Thread(std::process::id());
    let file = InodeId(
        creator
            .scope(mount.create(SUPERUSER, top, b"new", 0o644, true))
            .await
            .unwrap()
            .inode,
    );
    let chmod = |thread: Thread| {
        thread
            .scope(mount.set_attributes(SUPERUSER, file, mode(0o600)))
            .now_or_never()
    };
    chmod(creator).unwrap().unwrap();
    assert!(
        chmod(Thread(std::os::unix::process::parent_id())).is_none() && chmod(Thread(0)).is_none()
    );
    assert!(mount.flush_for(file, 0, 0).now_or_never().is_none());
    assert!(chmod(creator).is_none(), "its close is over");
    assert!(mount.rmdir(top, b"sub").now_or_never().is_none());
    assert!(mount.unlink(top, b"a").now_or_never().is_none());
    assert!(mount.link(file, top, b"link").now_or_never().is_none());
    assert!(
        mount
            .rename((top, b"b"), (top, b"c"), RenameMode::Replace)
            .now_or_never()
            .is_none()
    );
    scene.end_session().await;
    assert_eq!(
        flushing(&mut scene.flusher, mount.flush_for(file, 0, 0)).await,
        Err(Errno::EIO)
    );
    scene
        .expect(&[("a", "old a"), ("b", "old b"), ("sub", "")])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_data_holds_back_later_changes_and_recalls_but_no_read() {
    let mut scene = Scene::new(true).await;
    let (mount, top) = (scene.holder.mount.clone(), scene.top);
    scene.holder.put(top, "part", "data").await;
    scene.holder.put(top, "_SUCCESS", "").await;
    for index in 0..3 {
        scene.cluster.kill_datanode(index).await;
    }
    let Scene {
        cluster,
        other,
        own,
        flusher,
        ..
    } = &mut scene;
    let stalled = Box::pin(async {
        let reader = crate::mount_delegated::impatient(cluster, Duration::from_secs(3)).await;
        assert!(
            reader
                .stat("/top/_SUCCESS")
                .await
                .unwrap_err()
                .code()
                .is_retryable()
        );
        // The holder's own queries recall nothing.
        assert_eq!(own.list_all(top).await.unwrap().len(), 3);
        assert!(mount.unlink(top, b"b").now_or_never().is_none());
        let file = InodeId(mount.lookup(top, b"part").await.unwrap().inode);
        mount.open(file).await.unwrap();
        assert_eq!(mount.read(file, 0, 9).await.unwrap(), "data");
        for index in 0..3 {
            cluster.start_datanode(index).await.unwrap();
        }
        other.stat("/top/_SUCCESS").await.unwrap();
        assert_eq!(other.read_file("/top/part").await.unwrap(), "data");
    });
    flushing(flusher, stalled).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_entry_does_not_undo_a_chmod_and_a_missed_removal_is_reported() {
    let scene = Scene::new(true).await;
    let mount = &scene.holder.mount;
    mount
        .set_attributes(SUPERUSER, scene.sub, mode(0o700))
        .await
        .unwrap();
    mount.unlink(scene.top, b"a").await.unwrap();
    let image = scene.crash_image();
    scene.end_session().await;
    scene
        .other
        .rename("/top/a", "/top/sub/claimed", RenameMode::Replace)
        .await
        .unwrap();
    assert!(
        image
            .replay(&scene.other)
            .await
            .starts_with(r#"cannot remove "/top/a""#)
    );
    assert_eq!(scene.other.stat(scene.sub).await.unwrap().mode, 0o700);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_change_by_another_client_is_a_conflict_and_no_marker_follows_it() {
    for change in ["mode", "attribute", "contents", "swap", "directory"] {
        let scene = Scene::new(true).await;
        let (mount, top, other) = (&scene.holder.mount, scene.top, &scene.other);
        match change {
            "mode" => drop(scene.save(top, "a", "new a").await),
            "attribute" => mount.unlink(top, b"a").await.unwrap(),
            "directory" => drop(scene.holder.put(scene.sub, "part", "data").await),
            "swap" => {
                for (from, to) in [("a", "a.old"), ("sub", "a")] {
                    mount
                        .rename(
                            (top, from.as_bytes()),
                            (top, to.as_bytes()),
                            RenameMode::Replace,
                        )
                        .await
                        .unwrap();
                }
            }
            _ => mount
                .rename((top, b"sub"), (top, b"sub.old"), RenameMode::Replace)
                .await
                .unwrap(),
        }
        scene.holder.put(top, "_SUCCESS", "").await;
        scene.holder.put(top, "b.old", "").await;
        mount
            .rename((top, b"b"), (top, b"b.old"), RenameMode::Replace)
            .await
            .unwrap();
        mount.unlink(top, b"b.old").await.unwrap();
        let images = [scene.crash_image(), scene.crash_image()];
        scene.end_session().await;
        match change {
            "mode" => drop(
                other
                    .set_attributes("/top/a", mode(0o600).change)
                    .await
                    .unwrap(),
            ),
            "attribute" => other
                .set_xattr("/top/a", b"user.keep", b"yes", Default::default(), true)
                .await
                .unwrap(),
            "directory" => drop(
                other
                    .rename("/top/sub", "/top/failed", RenameMode::Replace)
                    .await
                    .unwrap(),
            ),
            _ => scene.intrude("/top/sub/index").await,
        }
        let expected = tree(other, "/top").await;
        assert!(
            images[0].replay(other).await.contains("_SUCCESS"),
            "{change}"
        );
        images[1].replay(other).await;
        let mut found = tree(other, "/top").await;
        found.retain(|path, _| !path.contains(".recovered-"));
        assert_eq!(found, expected, "{change}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replay_leaves_a_tree_alone_that_another_client_has_moved_aside() {
    for empties in [false, true] {
        let mut scene = Scene::new(true).await;
        let (mount, sub) = (scene.holder.mount.clone(), scene.sub);
        let old = scene.holder.put(sub, "old", "kept").await;
        flushing(&mut scene.flusher, mount.sync_names())
            .await
            .unwrap();
        match empties {
            true => scene.empty(old).await,
            false => mount.unlink(sub, b"old").await.unwrap(),
        }
        scene.holder.put(sub, "_SUCCESS", "").await;
        let (image, other) = (scene.crash_image(), &scene.other);
        scene.end_session().await;
        let moved = other.rename("/top", "/backup", RenameMode::Replace);
        moved.await.unwrap();
        let expected = tree(other, "/backup").await;
        assert!(image.replay(other).await.contains("moved its directory"));
        assert_eq!(tree(other, "/backup").await, expected);
    }
}

/// As SQLite commits a transaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unlock_commits_what_was_done_under_the_lock() {
    let mut scene = Scene::new(true).await;
    let mount = scene.holder.mount.clone();
    let inode = InodeId(mount.lookup(scene.top, b"a").await.unwrap().inode);
    mount.open(inode).await.unwrap();
    let lock = |mode| {
        let call = LockCall {
            inode,
            handle: 1,
            owner: 1,
            space: LockSpace::Posix,
            mode,
            start: 0,
            end: 9,
            pid: 0,
        };
        Box::pin(mount.set_lock(call, Thread(0), None))
    };
    lock(LockMode::Write).await.unwrap();
    // A lock holder's change bypasses the journal, so it waits for the cluster.
    let unlink = Box::pin(mount.unlink(scene.top, b"b"));
    flushing(&mut scene.flusher, unlink).await.unwrap();
    flushing(&mut scene.flusher, lock(LockMode::Unlocked))
        .await
        .unwrap();
    scene.end_session().await;
    scene.expect(&[("a", "old a"), ("sub", "")]).await;
}
