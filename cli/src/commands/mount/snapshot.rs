//! `dfs mount -o snapshot=PATH`: one snapshot as a read-only folder, for a backup program.

use std::sync::Arc;

use anyhow::{Result, ensure};
use cairn_client::InodeKind;
use cairn_daemon::telemetry::init_logs;
use cairn_fuse_mount::{SnapshotFs, SnapshotMount};
use cairn_protocol::snapshot::{DIRECTORY_SLOT, slot};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::options::Options;
use super::{LOOK, Mount, background};
use crate::cluster;
use crate::commands::unless_interrupted;
use crate::global::Global;
use crate::session::Ending;

impl Mount {
    /// Serves the snapshot until it is unmounted or a signal comes.
    pub(super) async fn serve_snapshot(
        self,
        global: &Global,
        mut options: Options,
    ) -> Result<Ending> {
        init_logs("warn,fuser=off")?;
        let directory = self
            .source()?
            .and_then(|it| super::Source::parse(it).directory);
        ensure!(
            directory.is_none_or(|it| it == "/"),
            "snapshot= names the directory to mount, so the source must name none"
        );
        let (path, succession) = (
            options.snapshot.take().unwrap_or_default(),
            &self.succession,
        );
        ensure!(
            !succession.takeover
                && !succession.systemd
                && succession.holder.is_none()
                && options.uid.is_none()
                && options.cache_dir.is_none(),
            "the mount of a snapshot has no takeover, no uid= and no cache_dir="
        );
        options.read_only = true;
        let mut config = self.config(global, &options)?;
        config.source = format!("cairn:{path}");
        let fs = cluster::connect(&self.asks_as(global, &options), "dfs mount", |_| {}).await?;
        let top = fs.stat(path.as_str()).await?;
        ensure!(
            top.kind() == InodeKind::Directory && ![0, DIRECTORY_SLOT].contains(&slot(top.inode)),
            "{path} is no directory in a snapshot: write snapshot=/DIR/.snapshot/NAME"
        );
        // This fails for any user but the superuser.
        fs.internal().hidden_states(&[top.inode]).await?;
        let log = background::log(self.log.as_deref().or(options.log.as_deref()))?;
        let (served, runtime) = (
            Arc::new(SnapshotFs::new(fs, top, None)),
            tokio::runtime::Handle::current(),
        );
        let mount = spawn_blocking(move || SnapshotMount::start(served, config, runtime)).await??;
        log.as_ref().map(background::detach).transpose()?;
        let unmounted = async {
            while !mount.has_ended() {
                sleep(LOOK).await;
            }
        };
        let _ = unless_interrupted(unmounted).await;
        Ok(Ending::Done)
    }
}
