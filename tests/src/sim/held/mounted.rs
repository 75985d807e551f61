//! A mount without a kernel on a simulated machine: `fuse-mount`'s own code, with its background tasks.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::{ClusterConfig, FileSystem, Tenure};
use cairn_daemon::disk::sim::SimDisk;
use cairn_fuse_mount::{
    Invalidator, JournalStore, LockCall, MountedFs, NewAttributes, Outcome, Requester, Thread,
};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::lock::{LockMode, LockSpace};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::super::cluster::connect;

/// Whoever asks a holder for something.
pub(crate) const PROGRAM: Requester = Requester {
    uid: 0,
    gid: 0,
    pid: 0,
    umask: 0,
};

/// How long the kernel may keep things, if there were one.
const KEEP: Duration = Duration::from_secs(3600);
/// Between two looks for a session.
const PAUSE: Duration = Duration::from_millis(50);

/// How a mount keeps a closed file safe.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Mode {
    Journal,
    NoJournal,
    Wsync,
}

impl Mode {
    pub(crate) const ALL: [Self; 3] = [Self::Journal, Self::NoJournal, Self::Wsync];
}

/// A mount that is up, until it leaves or is dropped: then it died.
pub(crate) struct Mounted {
    pub(crate) fs: FileSystem,
    /// Its pending operations outlast its session.
    pub(crate) has_journal: bool,
    pub(crate) mount: Arc<MountedFs>,
    /// What hears of changes and looks after open files.
    keepers: JoinSet<()>,
    /// Flushes pending operations and returns delegations.
    flusher: JoinSet<()>,
}

impl Mounted {
    /// Starts a mount whose disk dies with it.
    pub(crate) async fn start(config: &ClusterConfig, mode: Mode) -> anyhow::Result<Self> {
        let store = JournalStore::simulated(Arc::new(SimDisk::new()), "/".as_ref(), 0);
        Self::start_with(config, mode, &store).await
    }

    pub(crate) async fn start_with(
        config: &ClusterConfig,
        mode: Mode,
        store: &JournalStore,
    ) -> anyhow::Result<Self> {
        let fs = connect(config, 10).await?;
        let (caches, mut forgets) = Invalidator::new();
        let mount = Arc::new(MountedFs::new(fs.clone(), caches, KEEP));
        let has_journal = mode == Mode::Journal;
        if has_journal {
            mount.start_journal(store, 0, "/mnt".as_ref())?;
        }
        let (mut keepers, mut flusher) = (JoinSet::new(), JoinSet::new());
        keepers.spawn(async move {
            while let Some(forget) = forgets.next().await {
                forget.done();
            }
        });
        let hears = mount.clone();
        keepers.spawn(async move { hears.follow_changes().await });
        let looks = mount.clone();
        keepers.spawn(async move {
            loop {
                sleep(looks.keeper_pause()).await;
                looks.look_after_open_files().await;
            }
        });
        let releases = mount.clone();
        keepers.spawn(async move {
            loop {
                sleep(releases.keeper_pause()).await;
                releases.release_left_locks().await;
            }
        });
        let flusher_fs = mount.clone();
        if mode != Mode::Wsync {
            flusher.spawn(async move { flusher_fs.run_write_behind().await });
        }
        Ok(Self {
            fs,
            has_journal,
            mount,
            keepers,
            flusher,
        })
    }

    /// As when the folder is unmounted: all is told and given back. False if that did not work.
    pub(crate) async fn leave(mut self) -> bool {
        self.keepers.shutdown().await;
        let left = self.mount.shut_down().await;
        self.flusher.shutdown().await;
        left.is_ok()
    }

    /// The process dies without flushing or returning anything.
    pub(crate) async fn die(mut self) {
        self.keepers.shutdown().await;
        self.flusher.shutdown().await;
    }

    /// In whose name changes are made now, if that was this one. Waits while nobody knows.
    pub(crate) async fn tenure_after(&self, former: Tenure) -> Tenure {
        loop {
            let now = self.fs.tenure();
            if now.session != 0 || !self.fs.session_may_live(former.session) {
                return now;
            }
            sleep(PAUSE).await;
        }
    }
}

/// An open file, whose calls are those that the kernel would make.
pub(crate) struct Descriptor<'a> {
    mount: &'a MountedFs,
    pub(crate) inode: InodeId,
    handle: u64,
}

impl<'a> Descriptor<'a> {
    pub(crate) async fn create(mount: &'a MountedFs, parent: InodeId, name: &str) -> Outcome<Self> {
        let made = mount
            .create(PROGRAM, parent, name.as_bytes(), 0o644, true)
            .await?;
        Ok(Self::new(mount, InodeId(made.inode)))
    }

    pub(crate) async fn open(mount: &'a MountedFs, inode: InodeId) -> Outcome<Self> {
        mount.open(inode).await?;
        Ok(Self::new(mount, inode))
    }

    fn new(mount: &'a MountedFs, inode: InodeId) -> Self {
        let handle = mount.new_handle();
        mount.opened_as(inode, handle);
        Self {
            mount,
            inode,
            handle,
        }
    }

    pub(crate) async fn write(&self, content: &str) -> Outcome<()> {
        self.mount
            .write(self.inode, 0, content.to_owned().into())
            .await
    }

    pub(crate) async fn empty(&self) -> Outcome<()> {
        let empty = NewAttributes {
            size: Some(0),
            is_open: true,
            ..NewAttributes::default()
        };
        let emptied = self.mount.set_attributes(PROGRAM, self.inode, empty);
        emptied.await.map(drop)
    }

    /// Locks the whole file, for the owner that [`Descriptor::close`] names.
    pub(crate) async fn lock(&self, space: LockSpace, mode: LockMode) -> Outcome<()> {
        let call = LockCall {
            inode: self.inode,
            handle: self.handle,
            owner: 0,
            space,
            mode,
            start: 0,
            end: i64::MAX as u64,
            pid: 0,
        };
        self.mount.set_lock(call, Thread(0), None).await
    }

    pub(crate) async fn sync(&self) -> Outcome<()> {
        self.mount.sync_for(self.inode, self.handle).await
    }

    /// No program gets the result of the release.
    pub(crate) async fn close(&self) -> Outcome<()> {
        let closed = self.mount.flush_for(self.inode, self.handle, 0).await;
        let _ = self.mount.release_for(self.inode, self.handle).await;
        closed
    }
}

/// Connects a machine to the first three datanodes, or cuts it off from them.
pub(crate) fn reach_datanodes(host: &str, is_reachable: bool) {
    for datanode in ["datanode-0", "datanode-1", "datanode-2"] {
        match is_reachable {
            true => turmoil::repair(host, datanode),
            false => turmoil::partition(host, datanode),
        }
    }
}
