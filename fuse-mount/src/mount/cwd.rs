//! Updates the paths of working directories after another client renames them or an ancestor.
//!
//! FUSE cannot notify the kernel of a rename, but the kernel moves a directory in its tree when a
//! lookup finds it under another name. A child process makes that lookup, because a thread that
//! waits for its own mount's reply would outlive `kill -9` and keep the device open. Only working
//! directories are looked up, so the mount is busy anyway. No request waits for any of this.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cairn_client::Place;
use cairn_protocol::ids::InodeId;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, StatxFlags, openat, statx};
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::watchdog::{WATCH, watch};
use crate::fs::MountedFs;
use crate::fuse::{PARK, park_workers};

/// The first argument of the child.
const LOOK_UP: &str = "--look-up-in-mount";
/// Passes the child the path below the mount point. Arguments would be visible to every user.
const PATH_VARIABLE: &str = "CAIRN_LOOK_UP";
/// Scans after a rename. The kernel moves nothing while a process holds the old parent, and a
/// program may be just entering the directory.
const ROUNDS: u32 = 4;
/// The pause after each scan, however many renames arrive.
const PAUSE: Duration = Duration::from_millis(500);
/// A child that takes longer is killed.
const CHILD_WITHIN: Duration = Duration::from_secs(5);
/// No path that the kernel shows has more components.
const DEPTH_MAX: usize = 2048;

/// Follows renames for as long as the mount is up. `device` is as in the mount table.
pub(super) async fn follow(fs: &MountedFs, mountpoint: &Path, device: &str) {
    loop {
        fs.directory_moved.notified().await;
        for _ in 0..ROUNDS {
            let (top, device) = (mountpoint.to_owned(), device.to_owned());
            let found = spawn_blocking(move || working_directories(&top, &device)).await;
            for (inode, shown) in found.unwrap_or_default() {
                if !leads_to(fs, &shown, inode).await
                    && let Err(error) = show_anew(fs, mountpoint, inode).await
                {
                    tracing::debug!(inode, %error, "working directory keeps its old path");
                }
            }
            sleep(PAUSE).await;
        }
    }
}

/// Returns the working directories in this mount by inode, each with the kernel's path below the
/// mount point. Blocks, but sends the mount no request.
fn working_directories(mountpoint: &Path, device: &str) -> BTreeMap<u64, PathBuf> {
    let of = |process: std::fs::DirEntry| {
        let link = process.path().join("cwd");
        let path = std::fs::read_link(&link).ok()?;
        let below = path.strip_prefix(mountpoint).ok()?;
        let found = statx(CWD, &link, AtFlags::STATX_DONT_SYNC, StatxFlags::INO).ok()?;
        let is_ours = format!("{}:{}", found.stx_dev_major, found.stx_dev_minor) == device;
        is_ours.then(|| (found.stx_ino, below.to_owned()))
    };
    let processes = std::fs::read_dir("/proc").into_iter().flatten();
    processes.flatten().filter_map(of).collect()
}

/// Whether a path resolves to this inode. Resolves each component separately, so that a symbolic
/// link from the old name to the new one does not count.
async fn leads_to(fs: &MountedFs, path: &Path, inode: u64) -> bool {
    let mut at = fs.root();
    for name in path {
        match fs.client.stat_link(Place::entry(at, name.as_bytes())).await {
            Ok(found) => at = InodeId(found.inode),
            Err(_) => return false,
        }
    }
    at.0 == inode
}

/// Returns the names from the root down to a directory. A directory records its parent but not its
/// name, so each parent is listed.
async fn names_to(fs: &MountedFs, mut directory: InodeId) -> anyhow::Result<Vec<OsString>> {
    let mut names = Vec::new();
    while directory != fs.root() {
        ensure!(names.len() < DEPTH_MAX, "it is nested too deeply");
        let parent = InodeId(fs.client.stat_link(directory).await?.parent);
        let mut entries = fs.client.list(parent, false)?;
        let name = loop {
            let entry = entries.next().await?.context("it has moved again")?;
            if entry.inode == directory.0 {
                break entry.name;
            }
        };
        names.push(OsString::from_vec(name));
        directory = parent;
    }
    names.reverse();
    Ok(names)
}

/// Has a child process look up a directory at its current path.
async fn show_anew(fs: &MountedFs, mountpoint: &Path, inode: u64) -> anyhow::Result<()> {
    let names = names_to(fs, InodeId(inode)).await?;
    // Not with `current_dir`, because the child also has the device open until its `exec`.
    let mut child = Command::new("/proc/self/exe")
        .arg(LOOK_UP)
        .arg(mountpoint)
        .env(PATH_VARIABLE, PathBuf::from_iter(names))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    let Ok(status) = timeout(CHILD_WITHIN, child.wait()).await else {
        // This waits for the child to exit, so there is never more than one.
        child.kill().await?;
        bail!("the lookup timed out");
    };
    ensure!(status?.success(), "the lookup failed");
    Ok(())
}

/// Does the work of a mount's child process, if this is one. A program that mounts
/// must call this first, and exit if it returns a status. Blocks.
pub fn look_up_if_asked() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    let task = arguments.next()?;
    if task == PARK {
        park_workers(arguments.next()?.as_ref());
        return Some(ExitCode::SUCCESS);
    }
    if task == WATCH {
        watch(arguments.next()?.to_str()?.parse().ok()?);
        return Some(ExitCode::SUCCESS);
    }
    if task != LOOK_UP {
        return None;
    }
    // Any user may have replaced a component with a symbolic link by now.
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW;
    let top = openat(CWD, arguments.next()?, flags, Mode::empty());
    let path = PathBuf::from(std::env::var_os(PATH_VARIABLE)?);
    let found = top.and_then(|top| {
        path.iter()
            .try_fold(top, |above, name| openat(above, name, flags, Mode::empty()))
    });
    Some(found.map_or(ExitCode::FAILURE, |_| ExitCode::SUCCESS))
}
