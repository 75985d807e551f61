//! The flags of `dfs mount` for a mount that outlives its process.

use std::path::{Path, PathBuf, absolute};

use anyhow::{Context, ensure};
use cairn_fuse_mount::{
    HolderAddress, TakeoverConfig, check_mountpoint, is_mount, serving_instance,
};
use clap::Args;

use crate::session::complain;

#[derive(Debug, Args)]
pub(super) struct Takeover {
    /// Replace the process of the mount at MOUNTPOINT without disturbing programs, or recover the
    /// mount after a crash. If nothing is mounted there, mount. Options that you do not name stay
    /// as they were, unless you give -o defaults or --systemd.
    #[arg(long)]
    pub(super) takeover: bool,
    /// Unix socket at which processes in different containers find each other for a takeover.
    #[arg(long, value_name = "SOCKET")]
    control: Option<PathBuf>,
    /// Socket of the holder (`dfs csi node`) that keeps the mount connected while no process serves
    /// it. Signals then end the process without unmounting. Creates MOUNTPOINT if it is missing.
    #[arg(long, value_name = "SOCKET", requires = "takeover")]
    pub(super) holder: Option<PathBuf>,
    /// Use the descriptor store of the systemd service as the holder. Creates MOUNTPOINT if it is
    /// missing.
    #[arg(long, requires = "takeover", conflicts_with = "holder")]
    pub(super) systemd: bool,
    /// Name of this process, for --check. After it is replaced, a named process waits for a signal
    /// instead of exiting, so that its supervisor does not restart it.
    #[arg(long, value_name = "NAME", env = "CAIRN_MOUNT_INSTANCE")]
    pub(super) instance: Option<String>,
    /// Do not mount. Succeed only if a process serves MOUNTPOINT; with --instance, only that one.
    #[arg(long, conflicts_with = "takeover")]
    pub(super) check: bool,
}

impl Takeover {
    pub(super) fn config(&self) -> anyhow::Result<TakeoverConfig> {
        let holder = self
            .holder
            .as_ref()
            .map(absolute)
            .transpose()?
            .map(HolderAddress::Socket);
        let mut config = TakeoverConfig::default();
        config.is_enabled = self.takeover;
        config.control = self.control.as_ref().map(absolute).transpose()?;
        config.holder = holder.or(self.systemd.then_some(HolderAddress::Systemd));
        config.instance = self.instance.clone().unwrap_or_default();
        Ok(config)
    }

    /// Checks the mount point, but does not access a mount that may have no process.
    ///
    /// A mount that `waits` for the cluster, as at boot, covers what the directory contains. If it
    /// failed, every service would go on to write there.
    pub(super) fn prepare(&self, mountpoint: &Path, waits: bool) -> anyhow::Result<()> {
        if self.takeover && is_mount(mountpoint) {
            return Ok(());
        }
        if self.systemd || self.holder.is_some() {
            std::fs::create_dir_all(mountpoint)
                .with_context(|| format!("create {}", mountpoint.display()))?;
        }
        check_mountpoint(mountpoint)?;
        let shown = mountpoint.display();
        let mut entries = std::fs::read_dir(mountpoint).with_context(|| format!("list {shown}"))?;
        if entries.next().is_some() {
            ensure!(
                waits,
                "{shown} is not empty, and a mount would hide its contents; choose an empty directory"
            );
            complain(format!(
                "{shown} is not empty; the mount hides those files, which are not in the cluster"
            ));
        }
        Ok(())
    }

    pub(super) fn check_served(&self, mountpoint: &Path) -> anyhow::Result<()> {
        let serving = serving_instance(mountpoint, self.control.as_deref())?;
        ensure!(
            self.instance.as_ref().is_none_or(|name| *name == serving),
            "another instance ({serving:?}) serves {}",
            mountpoint.display()
        );
        Ok(())
    }
}
