//! Reports the result of a mount's final commits to the process that unmounts it.
//!
//! The kernel releases a mount before the mount's process has committed the remaining data. That
//! process listens on an abstract socket whose name includes the mount's device. The unmounting
//! process connects before the unmount and reads afterwards. It gets just the end of the stream if
//! everything was committed, and otherwise the error. If the mount's process dies, the connection
//! breaks.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::Path;

use anyhow::{Context, bail};
use cairn_daemon::disk::MountEntry;
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, connect, socket_with};
use tokio::io::AsyncReadExt;

use super::mountinfo::mounted_at;

/// Distinguishes a file system from later ones with the same device number. Returns `None` once no
/// mount in any namespace shows it, or without sysfs.
pub(super) fn instance(device: &str) -> Option<u64> {
    let found = std::fs::metadata(format!("/sys/class/bdi/{device}"));
    found.ok().map(|found| found.ino())
}

/// Returns the socket name up to the process id. It includes the instance, because the process of
/// an earlier mount with the same device may still be committing.
pub(super) fn prefix(mounted: &MountEntry) -> String {
    let instance = instance(&mounted.device).unwrap_or(0);
    format!("cairn-mount-{}-{instance}-", mounted.device)
}

/// The mount process's end of the socket.
#[derive(Debug)]
pub(crate) struct ExitSocket(UnixListener);

impl ExitSocket {
    /// Binds the socket for the file system that this process has mounted there.
    pub(crate) fn of(mountpoint: &Path) -> io::Result<Self> {
        let mounted = mounted_at(mountpoint).ok_or(io::ErrorKind::NotFound)?;
        let name = format!("{}{}", prefix(&mounted), std::process::id());
        let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)?;
        listener.set_nonblocking(true)?;
        Ok(Self(listener))
    }

    /// Sends every waiting process the commit error, or an empty string on success.
    pub(crate) fn say(&self, word: &str) {
        while let Ok((mut waiting, _)) = self.0.accept() {
            // The process may have stopped waiting.
            let _ = waiting.write_all(word.as_bytes());
        }
    }
}

/// Returns the names of the sockets that listen for a mount. The kernel repeats a name for each
/// waiting connection, hence the set.
fn sockets_of(mounted: &MountEntry) -> io::Result<BTreeSet<String>> {
    sockets_named(&prefix(mounted))
}

/// Returns the abstract sockets whose names start with `prefix`.
pub(super) fn sockets_named(prefix: &str) -> io::Result<BTreeSet<String>> {
    let prefix = format!("@{prefix}");
    // Any user can bind a name that is not UTF-8.
    let table = std::fs::read("/proc/net/unix")?;
    let sockets = String::from_utf8_lossy(&table);
    let names = sockets.split_whitespace();
    let ours = names.filter(|name| name.starts_with(&prefix));
    Ok(ours.map(|name| name[1..].to_owned()).collect())
}

/// Whether a process serves the mount. Sends it no request, which could block.
pub(super) fn is_served(mounted: &MountEntry) -> bool {
    sockets_of(mounted).is_ok_and(|sockets| !sockets.is_empty()) && !was_killed(mounted)
}

/// Whether a mount's process was killed but cannot exit. One of its threads then waits for a
/// directory that a program holds, and that program waits for the mount. The kernel still expects a
/// reply.
pub(crate) fn was_killed(mounted: &MountEntry) -> bool {
    let prefix = prefix(mounted);
    let sockets = sockets_of(mounted).unwrap_or_default();
    let names = sockets.iter().filter_map(|name| name.strip_prefix(&prefix));
    let mut processes = names
        .filter_map(|name| name.parse::<u32>().ok())
        // Check the owner, because any user can bind such a name.
        .filter(|process| {
            let owner = std::fs::metadata(format!("/proc/{process}")).map(|found| found.uid());
            owner.is_ok_and(|owner| owner == 0 || Some(owner) == mounted.user)
        })
        .peekable();
    processes.peek().is_some()
        && processes.all(|process| {
            let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
            let is_dead = stat
                .rsplit(") ")
                .next()
                .is_some_and(|state| state.starts_with('Z'));
            let threads = std::fs::read_dir(format!("/proc/{process}/task"));
            is_dead && threads.is_ok_and(|threads| threads.count() > 1)
        })
}

/// The unmounting process's end of the socket.
#[derive(Debug)]
pub struct Unmounting {
    processes: Vec<UnixStream>,
    /// The user who mounted it.
    user: Option<u32>,
    /// The device number, as in `0:51`.
    device: String,
    /// The result of [`instance`] while it was mounted.
    instance: Option<u64>,
}

impl Unmounting {
    /// Connects to the mount's process. Call this before the unmount.
    ///
    /// # Errors
    /// Nothing is mounted there, or a system call failed. A process in another network namespace is
    /// not found, which is not an error.
    pub fn of(mountpoint: &Path) -> io::Result<Self> {
        let mounted = mounted_at(mountpoint).ok_or(io::ErrorKind::NotFound)?;
        // Failed connections are ignored. A process that has exited has nothing left to commit, and
        // a socket that would block is not a mount's: any user can bind such a name.
        let sockets = sockets_of(&mounted)?;
        let reached = sockets.iter().filter_map(|name| reach(name).ok());
        Ok(Self {
            processes: reached.collect(),
            user: mounted.user,
            instance: instance(&mounted.device),
            device: mounted.device,
        })
    }

    /// Whether the file system is still mounted elsewhere, as after `mount --bind` or in a
    /// container. Its process does not exit in that case.
    pub fn goes_on(&self) -> bool {
        self.instance.is_some() && instance(&self.device) == self.instance
    }

    /// Waits until the mount has committed everything. Call this after the unmount.
    ///
    /// # Errors
    /// A commit failed, or the mount's process died first.
    pub async fn wait(self) -> anyhow::Result<()> {
        let own = rustix::process::getuid().as_raw();
        for stream in self.processes {
            let mut stream = tokio::net::UnixStream::from_std(stream)?;
            let process = stream.peer_cred()?.uid();
            if process != 0 && process != own && Some(process) != self.user {
                // The socket belongs to an unrelated user, so its result does not count.
                continue;
            }
            let mut word = String::new();
            let read = stream.read_to_string(&mut word).await;
            read.context("the mount process died before it had flushed all changes")?;
            if !word.is_empty() {
                bail!("{word}");
            }
        }
        Ok(())
    }
}

fn reach(name: &str) -> io::Result<UnixStream> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    connect(
        &socket,
        &SocketAddrUnix::new_abstract_name(name.as_bytes())?,
    )?;
    Ok(socket.into())
}
