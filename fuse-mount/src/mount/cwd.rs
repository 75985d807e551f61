//! Gives working directories their new paths after others have renamed them, or a directory above.
//!
//! The kernel cannot be told of a rename, but moves a directory in its tree when a look-up finds it under another name. That look-up
//! is made by a child process: a thread of ours that waits for our own answer would outlive `kill -9`, and keep the device open. It is
//! made only for a directory in which a program works, so the mount is busy anyway. Nobody waits for any of this.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cairn_client::{FileSystem, Place};
use cairn_protocol::ids::InodeId;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, StatxFlags, openat, statx};
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::fs::MountedFs;

/// The first argument of the child.
const LOOK_UP: &str = "--look-up-in-mount";
/// Tells it the path below the mount point: arguments are there for every user to read.
const PATH_VARIABLE: &str = "CAIRN_LOOK_UP";
/// Looks after a rename: the kernel moves nothing while somebody holds the old parent, and a program may be just on its way in.
const ROUNDS: u32 = 4;
/// After each, however much is renamed.
const PAUSE: Duration = Duration::from_millis(500);
/// A child that takes longer is ended.
const CHILD_WITHIN: Duration = Duration::from_secs(5);
/// No path that the kernel shows has more names.
const DEPTH_MAX: usize = 2048;

/// Runs for as long as the mount is up. `device`: as in the table of mounts.
pub(super) async fn follow(fs: &MountedFs, mountpoint: &Path, device: &str) {
    loop {
        fs.directory_moved.notified().await;
        for _ in 0..ROUNDS {
            let (top, device) = (mountpoint.to_owned(), device.to_owned());
            let found = spawn_blocking(move || working_directories(&top, &device)).await;
            for (inode, shown) in found.unwrap_or_default() {
                if !leads_to(&fs.client, &shown, inode).await
                    && let Err(error) = show_anew(&fs.client, mountpoint, inode).await
                {
                    tracing::debug!(inode, %error, "working directory keeps its old path");
                }
            }
            sleep(PAUSE).await;
        }
    }
}

/// Inodes in which programs work, with the paths below the mount point that the kernel has. Blocks, but sends the mount no request.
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

/// Name by name, so that a symbolic link from the old name to the new one does not count.
async fn leads_to(fs: &FileSystem, path: &Path, inode: u64) -> bool {
    let mut at = InodeId::ROOT;
    for name in path {
        match fs.stat_link(Place::entry(at, name.as_bytes())).await {
            Ok(found) => at = InodeId(found.inode),
            Err(_) => return false,
        }
    }
    at.0 == inode
}

/// The names from the root down to a directory, which knows its parent but not its name.
async fn names_to(fs: &FileSystem, mut directory: InodeId) -> anyhow::Result<Vec<OsString>> {
    let mut names = Vec::new();
    while directory != InodeId::ROOT {
        ensure!(names.len() < DEPTH_MAX, "it lies too deep");
        let parent = InodeId(fs.stat_link(directory).await?.parent);
        let mut entries = fs.list(parent, false)?;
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

/// Has a child look a directory up where it is now.
async fn show_anew(fs: &FileSystem, mountpoint: &Path, inode: u64) -> anyhow::Result<()> {
    let names = names_to(fs, InodeId(inode)).await?;
    // Not by `current_dir`: until its `exec` the child has the device open, too.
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
        // Waits for its end: there is never more than one.
        child.kill().await?;
        bail!("the look-up took too long");
    };
    ensure!(status?.success(), "the look-up failed");
    Ok(())
}

/// A program that mounts calls this first of all, and ends if it gets a status: it was started by its own mount then, to look up a
/// directory there. Blocks.
pub fn look_up_if_asked() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next()? != LOOK_UP {
        return None;
    }
    // Anybody may have put a symbolic link in the place of a name by now.
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW;
    let top = openat(CWD, arguments.next()?, flags, Mode::empty());
    let path = PathBuf::from(std::env::var_os(PATH_VARIABLE)?);
    let found = top.and_then(|top| {
        path.iter()
            .try_fold(top, |above, name| openat(above, name, flags, Mode::empty()))
    });
    Some(found.map_or(ExitCode::FAILURE, |_| ExitCode::SUCCESS))
}
