//! `dfs umount`: ends a mount, and returns when all is stored that was done there. umount(8) calls it as `umount.fuse`.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};
use cairn_fuse_mount::{Unmounting, is_mount, release_killed};
use clap::Args;
use rustix::io::Errno;
use tokio::task::spawn_blocking;

use crate::session::Ending;
use crate::waiting::told;

/// Flush all pending changes and unmount.
///
/// If a change cannot be flushed, the file system stays mounted. Plain `umount` does not wait for
/// the flush unless this program is linked as /sbin/umount.fuse.
#[derive(Debug, Args)]
pub(crate) struct Umount {
    /// Mount point to unmount.
    mountpoint: PathBuf,
    /// Detach the mount immediately, even if it is in use. Pending writes are flushed afterwards;
    /// the command does not wait for them.
    #[arg(short, long)]
    lazy: bool,
    /// Force the unmount without waiting for pending writes.
    #[arg(short, long, hide = true)]
    force: bool,
    /// Also accept a mount that is not a Cairn mount.
    #[arg(long, hide = true)]
    any: bool,
}

impl Umount {
    pub(crate) async fn run(self) -> anyhow::Result<Ending> {
        let ours = is_mount(&self.mountpoint);
        let shown = self.mountpoint.display().to_string();
        if !ours && !self.any {
            bail!("{shown} is not a Cairn mount; list the mounts with `findmnt -t fuse.cairn`");
        }
        let waits = ours && !self.lazy && !self.force;
        let (mountpoint, flags) = (self.mountpoint.clone(), self.flags());
        let unmounted = spawn_blocking(move || {
            release_killed(&mountpoint)?;
            let unmounting = match waits {
                true => Some(store(&mountpoint)?),
                false => None,
            };
            Ok::<_, anyhow::Error>(unmount(&flags, &mountpoint)?.then_some(unmounting))
        });
        let stored = format!(
            "still flushing the changes in {shown}; this blocks while the cluster is unreachable (see `dfs status`)"
        );
        let unmounted = told(stored, unmounted).await.context("unmount")??;
        let Some(unmounting) = unmounted else {
            // umount(8) has said why.
            return Ok(Ending::Failed);
        };
        let (unmounting, is_flushed) = unmounting.unzip();
        if let Some(unmounting) = unmounting.filter(|unmounting| !unmounting.goes_on()) {
            let text = format!(
                "{shown} is unmounted, but its process is still running: it is flushing the last \
                 changes, or a container still uses the mount. Ctrl-C stops waiting and does not \
                 affect the process"
            );
            let waited = told(text, unmounting.wait()).await;
            waited.context("flush the last changes")?;
        }
        if is_flushed == Some(false) {
            super::mount::check_nothing_waits(&self.mountpoint)?;
        }
        Ok(Ending::Done)
    }

    fn flags(&self) -> Vec<OsString> {
        let flags = [(self.lazy, "-l"), (self.force, "-f")];
        let set = flags.into_iter().filter(|(set, _)| *set);
        set.map(|(_, flag)| flag.into()).collect()
    }
}

/// Has everything stored that was done so far; returns what to wait for after it is unmounted,
/// and whether the mount could be asked.
fn store(mountpoint: &Path) -> anyhow::Result<(Unmounting, bool)> {
    let shown = mountpoint.display();
    let unmounting = Unmounting::of(mountpoint).with_context(|| format!("access {shown}"))?;
    let stored = File::open(mountpoint).and_then(|folder| folder.sync_all());
    if let Err(error) = &stored
        && matches!(
            Errno::from_io_error(error),
            Some(Errno::NOTCONN | Errno::ACCESS | Errno::STALE)
        )
    {
        // Its process is dead, its user keeps all others out, or its directory was deleted. The
        // process stores the rest when the kernel lets go.
        return Ok((unmounting, false));
    }
    stored.with_context(|| {
        format!(
            "some changes in {shown} could not be flushed, so it stays mounted. See the mount's \
             log: its `log=` file, or else `journalctl -t cairn-mount`. A permanent loss, or a \
             conflict in the replay before this mount, is reported only once. If the error repeats, the \
             changes still wait for the cluster or for space. \
             `umount -l {shown}` unmounts regardless; `dfs mount --pending` then lists \
             what waits in the journal"
        )
    })?;
    Ok((unmounting, true))
}

/// False if it cannot be unmounted. `-i`: umount(8) is not to call this program.
fn unmount(flags: &[OsString], mountpoint: &Path) -> anyhow::Result<bool> {
    let mut command = Command::new("umount");
    let status = command.arg("-i").args(flags).arg(mountpoint).status();
    Ok(status.context("run umount")?.success())
}
