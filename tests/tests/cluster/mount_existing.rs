//! Delegations over files that another client made: shared reads, and local changes and locks.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_client::{AttributeChange, FileSystem, LockRequest, WriteOptions};
use cairn_fuse_mount::{
    Errno, Invalidator, JournalStore, LockCall, MountedFs, NewAttributes, Requester, Thread,
};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::lock::{LockMode, LockSpace};
use cairn_protocol::messages::operation::{IfExists, RenameMode};
use cairn_tests::harness::{ClusterOptions, MiniCluster};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const SUPERUSER: Requester = Requester {
    uid: 0,
    gid: 0,
    pid: 0,
    umask: 0o022,
};
const FILES: usize = 20;

/// A mount, and another client that has filled `/d` with the files `0`, `1` and so on.
struct Scene {
    cluster: MiniCluster,
    other: FileSystem,
    client: FileSystem,
    mount: Arc<MountedFs>,
    tasks: JoinSet<()>,
    directory: InodeId,
    _journals: tempfile::TempDir,
}

impl Scene {
    async fn start() -> Self {
        let mut cluster = MiniCluster::start(ClusterOptions::default()).await.unwrap();
        let other = cluster.client().await.unwrap();
        let directory = InodeId(other.mkdir("/d", 0o755).await.unwrap().inode);
        let client = cluster.client().await.unwrap();
        let (invalidator, mut queue) = Invalidator::new();
        let mount = Arc::new(MountedFs::new(
            client.clone(),
            invalidator,
            Duration::from_secs(3600),
        ));
        let journals = tempfile::tempdir().unwrap();
        mount
            .start_journal(
                &JournalStore::create(journals.path()).unwrap(),
                0,
                "/mnt".as_ref(),
            )
            .unwrap();
        let mut tasks = JoinSet::new();
        tasks.spawn(async move {
            while let Some(request) = queue.next().await {
                request.done();
            }
        });
        let background = mount.clone();
        tasks.spawn(async move {
            tokio::join!(background.follow_changes(), background.run_write_behind());
        });
        let scene = Self {
            cluster,
            other,
            client,
            mount,
            tasks,
            directory,
            _journals: journals,
        };
        for index in 0..FILES {
            scene
                .put(&index.to_string(), &format!("content {index}"))
                .await;
        }
        scene
    }

    async fn put(&self, name: &str, content: &str) {
        let options = WriteOptions {
            if_exists: IfExists::Replace,
            ..WriteOptions::default()
        };
        let bytes = Bytes::copy_from_slice(content.as_bytes());
        self.other
            .write_file(format!("/d/{name}"), bytes, &options)
            .await
            .unwrap();
    }

    async fn inode(&self, name: &str) -> Result<InodeId, Errno> {
        let found = self.mount.lookup(self.directory, name.as_bytes()).await?;
        Ok(InodeId(found.inode))
    }

    async fn read(&self, inode: InodeId) -> Bytes {
        self.mount.open(inode).await.unwrap();
        let content = self.mount.read(inode, 0, 100).await.unwrap();
        self.mount.release(inode).await.unwrap();
        content
    }

    async fn list(&self) -> usize {
        let handle = self.mount.open_directory(self.directory);
        let entries = self.mount.read_directory(handle, 0, true).await.unwrap();
        self.mount.close_directory(handle);
        entries.len()
    }

    async fn share(&self) {
        let shared = async {
            while self.list().await > 0 && !self.mount.is_shared(self.directory) {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(60), shared).await.unwrap();
    }

    async fn chmod(&self, inode: InodeId, mode: u32) {
        let change = AttributeChange {
            mode: Some(mode),
            ..AttributeChange::default()
        };
        let new = NewAttributes {
            change,
            ..NewAttributes::default()
        };
        let changed = self.mount.set_attributes(SUPERUSER, inode, new).await;
        assert_eq!(changed.unwrap().mode & 0o777, mode);
    }

    /// Changes the file `0` until the directory is delegated exclusively.
    async fn take(&self) {
        let inode = self.inode("0").await.unwrap();
        let taken = async {
            while !self.mount.is_delegated(self.directory) {
                self.chmod(inode, 0o644).await;
            }
        };
        timeout(Duration::from_secs(90), taken).await.unwrap();
    }

    async fn stop(mut self) {
        self.tasks.shutdown().await;
        self.cluster.check(&self.other).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mount_that_shares_a_directory_sees_each_change_at_its_next_open() {
    let scene = Scene::start().await;
    scene.share().await;
    for index in 0..FILES {
        let inode = scene.inode(&index.to_string()).await.unwrap();
        assert_eq!(scene.read(inode).await, format!("content {index}"));
    }
    assert_eq!(scene.inode("new").await, Err(Errno::ENOENT));
    let inode = scene.inode("3").await.unwrap();
    let file = scene.other.open_file(inode).await.unwrap();
    file.write(0, "CONTENT".into()).await.unwrap();
    file.flush().await.unwrap();
    assert!(!scene.mount.is_shared(scene.directory));
    assert_eq!(scene.read(inode).await, "CONTENT 3");
    scene.put("new", "new").await;
    assert_eq!(scene.read(scene.inode("new").await.unwrap()).await, "new");
    assert_eq!(scene.list().await, FILES + 1);
    scene.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mount_sees_its_own_changes_in_a_directory_that_it_shares() {
    let scene = Scene::start().await;
    scene.share().await;
    let (first, second) = (
        scene.inode("1").await.unwrap(),
        scene.inode("2").await.unwrap(),
    );
    assert_eq!(scene.read(first).await, "content 1");
    let new = NewAttributes {
        size: Some(3),
        ..NewAttributes::default()
    };
    scene
        .mount
        .set_attributes(SUPERUSER, second, new)
        .await
        .unwrap();
    assert_eq!(scene.read(second).await, "con");
    scene.mount.unlink(scene.directory, b"1").await.unwrap();
    assert_eq!(scene.inode("1").await, Err(Errno::ENOENT));
    assert_eq!(scene.list().await, FILES - 1);
    scene.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_changes_of_existing_files_are_seen_by_a_client_that_knows_their_inodes() {
    let scene = Scene::start().await;
    let (mount, directory) = (&scene.mount, scene.directory);
    scene.other.mkdir("/d/sub", 0o755).await.unwrap();
    scene.take().await;
    let (log, emptied) = (
        scene.inode("1").await.unwrap(),
        scene.inode("2").await.unwrap(),
    );
    let before = scene.client.applied_index();
    for mode in 0o600..0o700 {
        scene.chmod(log, mode).await;
    }
    assert!(
        scene.client.applied_index() - before < 32,
        "changes share log entries"
    );
    mount.open(log).await.unwrap();
    assert_eq!(mount.append(log, 9, "+".into()).await, Ok(9));
    mount.open(emptied).await.unwrap();
    let new = NewAttributes {
        size: Some(0),
        is_open: true,
        ..NewAttributes::default()
    };
    assert_eq!(
        mount
            .set_attributes(SUPERUSER, emptied, new)
            .await
            .unwrap()
            .size,
        0
    );
    mount.write(emptied, 0, "x".into()).await.unwrap();
    let (from, to) = ((directory, &b"sub"[..]), (directory, &b"moved"[..]));
    mount.rename(from, to, RenameMode::Replace).await.unwrap();

    let theirs = scene.other.open_file(log).await.unwrap();
    assert_eq!(theirs.append("-".into()).await.unwrap(), 10);
    assert_eq!(mount.append(log, 10, "+".into()).await, Ok(11));
    assert_eq!(scene.other.read_file(log).await.unwrap(), "content 1+-+");
    assert_eq!(scene.other.stat(log).await.unwrap().mode & 0o777, 0o677);
    assert_eq!(scene.other.read_file(emptied).await.unwrap(), "x");
    assert!(scene.other.stat("/d/moved").await.is_ok());
    scene.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_locks_exclude_other_clients_from_exactly_their_ranges() {
    let scene = Scene::start().await;
    let mount = &scene.mount;
    scene.take().await;
    let inode = scene.inode("1").await.unwrap();
    mount.open(inode).await.unwrap();
    let lock = async |owner, start, end| {
        let (space, mode) = (LockSpace::Posix, LockMode::Write);
        let call = LockCall {
            inode,
            handle: owner,
            owner,
            space,
            mode,
            start,
            end,
            pid: 1,
        };
        mount.set_lock(call, Thread(0), None).await
    };
    lock(1, 0, 9).await.unwrap();
    let requests = scene.client.changes_made();
    assert_eq!(lock(2, 5, 14).await, Err(Errno::EAGAIN));
    lock(2, 10, 19).await.unwrap();
    assert!(requests.is_none() || scene.client.changes_made() == requests);

    let is_free = async |start, end| {
        let request = LockRequest {
            start,
            end,
            ..LockRequest::exclusive(7)
        };
        scene
            .other
            .try_lock(inode, request)
            .await
            .unwrap()
            .is_none()
    };
    assert!(is_free(20, 29).await);
    assert!(!is_free(0, 0).await && !is_free(19, 19).await);
    assert_eq!(lock(2, 25, 25).await, Err(Errno::EAGAIN));
    mount.flush_for(inode, 1, 1).await.unwrap();
    assert!(is_free(0, 9).await && !is_free(10, 10).await);
    scene.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_inode_and_its_parent_are_found_by_number() {
    let scene = Scene::start().await;
    let found = async |inode, name| {
        scene
            .mount
            .lookup(inode, name)
            .await
            .map(|it| InodeId(it.inode))
    };
    let file = InodeId(scene.other.stat("/d/1").await.unwrap().inode);
    assert_eq!(found(file, b".").await, Ok(file));
    assert_eq!(found(scene.directory, b"..").await, Ok(InodeId::ROOT));
    scene.other.unlink("/d/1").await.unwrap();
    assert_eq!(found(file, b".").await, Err(Errno::ENOENT));
    scene.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_local_change_does_not_get_the_age_of_its_directory() {
    let scene = Scene::start().await;
    let created_ns = scene.other.stat("/d").await.unwrap().ctime_ns;
    sleep(Duration::from_secs(5)).await;
    scene.take().await;
    let log = scene.inode("1").await.unwrap();
    scene.mount.open(log).await.unwrap();
    scene.mount.append(log, 9, "+".into()).await.unwrap();
    assert!(scene.other.stat(log).await.unwrap().mtime_ns > created_ns + 2_000_000_000);
    scene.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_that_go_on_during_a_recall_survive_an_earlier_local_append() {
    let scene = Scene::start().await;
    scene.take().await;
    let (mount, file) = (&scene.mount, scene.inode("1").await.unwrap());
    mount.open(file).await.unwrap();
    mount.append(file, 9, "+".into()).await.unwrap();
    let writes = async {
        while mount.is_delegated(scene.directory) {
            mount.write(file, 0, "C".into()).await.unwrap();
            sleep(Duration::from_micros(100)).await;
        }
        mount.write(file, 1, "O".into()).await.unwrap();
    };
    let (recalled, ()) = tokio::join!(scene.other.stat("/d/0"), writes);
    recalled.unwrap();
    mount.release(file).await.unwrap();
    assert_eq!(
        scene.other.read_file(file).await.unwrap()[1..],
        b"Ontent 1+"[..]
    );
    scene.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_guessed_delegation_yields_to_any_holder() {
    let scene = Scene::start().await;
    let free = InodeId(scene.other.mkdir("/free", 0o755).await.unwrap().inode);
    scene.share().await;
    let session = scene.other.session();
    let refused = scene
        .other
        .try_delegate(session, &[free, scene.directory])
        .await
        .unwrap_err();
    assert_eq!(refused.code(), cairn_client::ErrorCode::PreconditionFailed);
    scene.other.try_delegate(session, &[free]).await.unwrap();
    scene.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_that_overlaps_a_rewrite_gets_one_whole_version() {
    let scene = Scene::start().await;
    let mount = &scene.mount;
    scene.take().await;
    let file = scene.inode("1").await.unwrap();
    mount.open(file).await.unwrap();
    let mut read = Box::pin(mount.read(file, 0, 100));
    assert!(futures::poll!(&mut read).is_pending());
    let handle = mount.new_handle();
    mount.open(file).await.unwrap();
    mount.opened_as(file, handle);
    let empty = NewAttributes {
        size: Some(0),
        is_open: true,
        ..NewAttributes::default()
    };
    mount.set_attributes(SUPERUSER, file, empty).await.unwrap();
    mount.write(file, 0, "mine".into()).await.unwrap();
    mount.flush_for(file, handle, 0).await.unwrap();
    let overlapped = read.await.unwrap();
    assert!(
        overlapped == "content 1" || overlapped == "mine",
        "{overlapped:?}"
    );
    // The recall ends the mount's own copy of the content.
    assert_eq!(scene.other.read_file(file).await.unwrap(), "mine");
    assert!(mount.read_here(file, 0, 4).is_none_or(|it| it == "mine"));
    assert_eq!(mount.read(file, 0, 100).await.unwrap(), "mine");
    scene.stop().await;
}
