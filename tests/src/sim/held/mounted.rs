//! A mount without a kernel on a simulated machine: `fuse-mount`'s own code, with its background tasks.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::{ClusterConfig, FileSystem, Tenure};
use cairn_fuse_mount::{Invalidator, JournalStore, MountedFs, Requester};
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
    _journals: tempfile::TempDir,
}

impl Mounted {
    pub(crate) async fn start(config: &ClusterConfig, has_journal: bool) -> anyhow::Result<Self> {
        let fs = connect(config, 10).await?;
        let (caches, mut forgets) = Invalidator::new();
        let mount = Arc::new(MountedFs::new(fs.clone(), caches, KEEP));
        let journals = tempfile::tempdir()?;
        if has_journal {
            mount.start_journal(&JournalStore::create(journals.path())?, 0, "/mnt".as_ref())?;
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
        flusher.spawn(async move { flusher_fs.run_write_behind().await });
        Ok(Self {
            fs,
            has_journal,
            mount,
            keepers,
            flusher,
            _journals: journals,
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
