//! Checks, clears and remounts a mount point.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::Command;

use super::mountinfo::{is_mount, mounted_at};
use super::unmount::was_killed;
use crate::fuse::session::{KIND, flags};
use anyhow::{Context, bail};
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, mount_remount, unmount};

/// Checks that a directory can serve as a mount point, and clears what a killed mount process left
/// behind.
///
/// # Errors
/// The message says what the user can do.
pub fn check_mountpoint(mountpoint: &Path) -> anyhow::Result<()> {
    let shown = mountpoint.display();
    if !Path::new("/dev/fuse").exists() {
        bail!(
            "this machine has no /dev/fuse: load the kernel module with `modprobe fuse`, or in a \
             container pass `--device /dev/fuse`"
        );
    }
    release_killed(mountpoint)?;
    // The kernel serves `stat` from its cache for a while, but `statfs` always needs the process.
    if rustix::fs::statfs(mountpoint).is_err_and(|error| error == Errno::NOTCONN) {
        if let Some(found) = mounted_at(mountpoint)
            && found.kind.starts_with(b"fuse.")
            && !found.is_cairn()
        {
            let kind = found.kind.escape_ascii();
            bail!(
                "{shown} is a {kind} mount whose process has exited; clear it with `umount -l {shown}` as root"
            );
        }
        detach(mountpoint).with_context(|| {
            format!("{shown} is a mount whose process has exited; clear it with `umount -l {shown}` as root")
        })?;
    }
    let metadata = match std::fs::metadata(mountpoint) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            bail!("{shown} does not exist; create it with `mkdir -p {shown}`")
        }
        Err(error) => return Err(error).with_context(|| format!("access {shown}")),
    };
    if !metadata.is_dir() {
        bail!("{shown} is not a directory; choose an empty directory to mount on");
    }
    let path = std::fs::canonicalize(mountpoint).with_context(|| format!("access {shown}"))?;
    let above = path.parent().map(std::fs::metadata).transpose();
    let above = above.with_context(|| format!("access the parent of {shown}"))?;
    // A btrfs subvolume is another device but not a mount, and an autofs mount is meant to be
    // covered by this one.
    let is_mounted = mounted_at(&path).is_some_and(|found| found.kind != b"autofs");
    if is_mounted && above.is_none_or(|above| above.dev() != metadata.dev()) {
        bail!(
            "{shown} is already mounted; unmount it with `dfs umount {shown}`, or choose another directory"
        );
    }
    // The same checks as in `fusermount3`, which mounts for users other than root.
    let user = rustix::process::geteuid();
    let is_sticky = metadata.mode() & libc::S_ISVTX != 0;
    if !user.is_root() {
        let writable = access(&path, Access::WRITE_OK);
        if metadata.uid() != user.as_raw() && (is_sticky || writable.is_err()) {
            bail!(
                "{shown} belongs to another user; choose an empty directory of your own, or mount it as root"
            );
        }
        writable.with_context(|| format!("{shown} must be writable by the user who mounts"))?;
    }
    Ok(())
}

/// Aborts the requests to a mount whose process was killed but cannot exit. Otherwise every process
/// that accesses the mount point would hang too.
///
/// # Errors
/// The message says what the user can do.
pub fn release_killed(mountpoint: &Path) -> anyhow::Result<()> {
    let ours = mounted_at(mountpoint).filter(|found| found.is_cairn());
    if !ours.is_some_and(|found| was_killed(&found)) {
        return Ok(());
    }
    match unmount(mountpoint, UnmountFlags::FORCE) {
        // `EBUSY` means that programs still use the mount. They get errors from now on.
        Ok(()) | Err(Errno::BUSY) => Ok(()),
        Err(error) => Err(error).with_context(|| {
            let shown = mountpoint.display();
            format!(
                "{shown} is a mount whose process was killed, and programs are blocked on it; \
             release them with `umount -f {shown}` as root"
            )
        }),
    }
}

/// Unmounts lazily, like `umount -l`. A process that may not unmount uses `fusermount3`.
pub(super) fn detach(mountpoint: &Path) -> anyhow::Result<()> {
    match unmount(mountpoint, UnmountFlags::DETACH) {
        Err(Errno::PERM) => {}
        done => return Ok(done?),
    }
    let done = Command::new("fusermount3")
        .args(["-u", "-z", "--"])
        .arg(mountpoint)
        .output()
        .context("run fusermount3")?;
    anyhow::ensure!(
        done.status.success(),
        "{}",
        String::from_utf8_lossy(&done.stderr).trim_end()
    );
    Ok(())
}

/// Changes whether a mount is read-only, and its other kernel options.
///
/// # Errors
/// No cluster is mounted there, or the system refused the change.
pub fn remount(mountpoint: &Path, read_only: bool, options: &[String]) -> anyhow::Result<()> {
    // The kernel would remount any other file system too, and make it nosuid.
    if !is_mount(mountpoint) {
        bail!(
            "{} is not a Cairn mount; list the mounts with `findmnt -t {KIND}`, or omit `remount` to mount",
            mountpoint.display()
        );
    }
    mount_remount(mountpoint, flags(read_only, options), "")
        .with_context(|| format!("remount {}", mountpoint.display()))
}
