//! How whoever unmounts hears that all is stored: the kernel lets go of a mount before its process has stored the rest.
//!
//! The process listens on an abstract socket, whose name says which device the mount is. Whoever unmounts connects before, and reads
//! afterwards: nothing but the end if all was stored, else why it was not. If the process dies the connection breaks.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::Path;

use anyhow::{Context, bail};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType, connect, socket_with};
use tokio::io::AsyncReadExt;

use super::mountinfo::{Entry, mounted_at, read_table};

/// Tells a file system from later ones with the same device. `None` once no mount of any namespace shows it, or without sysfs.
fn instance(device: &str) -> Option<u64> {
    let found = std::fs::metadata(format!("/sys/class/bdi/{device}"));
    found.ok().map(|found| found.ino())
}

/// The process of an earlier mount with the same device may still be storing, and is not this one's. The number of the process is behind this.
fn prefix(mounted: &Entry) -> String {
    let instance = instance(&mounted.device).unwrap_or(0);
    format!("cairn-mount-{}-{instance}-", mounted.device)
}

/// The end of the mount's process.
#[derive(Debug)]
pub(crate) struct ExitSocket(UnixListener);

impl ExitSocket {
    /// Of what is mounted there by this process.
    pub(crate) fn of(mountpoint: &Path) -> io::Result<Self> {
        let mounted = mounted_at(mountpoint).ok_or(io::ErrorKind::NotFound)?;
        let name = format!("{}{}", prefix(&mounted), std::process::id());
        let listener = UnixListener::bind_addr(&SocketAddr::from_abstract_name(name)?)?;
        listener.set_nonblocking(true)?;
        Ok(Self(listener))
    }

    /// Tells all who wait what could not be stored; an empty word if nothing.
    pub(crate) fn say(&self, word: &str) {
        while let Ok((mut waiting, _)) = self.0.accept() {
            // Whoever has gone does not miss it.
            let _ = waiting.write_all(word.as_bytes());
        }
    }
}

/// Sockets of the processes that listen for a mount: the kernel lists one for each who waits already, too.
fn sockets_of(mounted: &Entry) -> io::Result<BTreeSet<String>> {
    let prefix = format!("@{}", prefix(mounted));
    let sockets = read_table("/proc/net/unix")?;
    let names = sockets.split_whitespace();
    let ours = names.filter(|name| name.starts_with(&prefix));
    Ok(ours.map(|name| name[1..].to_owned()).collect())
}

/// Whether a mount's process was killed and cannot end: a thread of it waits for a directory that a program holds, which waits for this
/// process. The kernel believes then that it may still answer.
pub(crate) fn was_killed(mounted: &Entry) -> bool {
    let prefix = prefix(mounted);
    let sockets = sockets_of(mounted).unwrap_or_default();
    let names = sockets.iter().filter_map(|name| name.strip_prefix(&prefix));
    let mut processes = names
        .filter_map(|name| name.parse::<u32>().ok())
        // Anybody can take such a name.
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

/// The end of whoever unmounts.
#[derive(Debug)]
pub struct Unmounting {
    processes: Vec<UnixStream>,
    /// Who mounted it.
    user: Option<u32>,
    /// As `0:51`.
    device: String,
    /// What [`instance`] said while it was mounted.
    instance: Option<u64>,
}

impl Unmounting {
    /// To be called while it is mounted.
    ///
    /// # Errors
    /// The system's reason. A process in another network namespace is not found, which is no error.
    pub fn of(mountpoint: &Path) -> io::Result<Self> {
        let mounted = mounted_at(mountpoint).ok_or(io::ErrorKind::NotFound)?;
        // One that has ended since has nothing left to store, and one that lets us wait is none of ours: anybody can take such a name.
        let sockets = sockets_of(&mounted)?;
        let reached = sockets.iter().filter_map(|name| reach(name).ok());
        Ok(Self {
            processes: reached.collect(),
            user: mounted.user,
            instance: instance(&mounted.device),
            device: mounted.device,
        })
    }

    /// Whether the same is still mounted somewhere else, as after `mount --bind` or in a container: its process does not end then.
    pub fn goes_on(&self) -> bool {
        self.instance.is_some() && instance(&self.device) == self.instance
    }

    /// Returns when all is stored that was done there. To be called when it is unmounted.
    ///
    /// # Errors
    /// What could not be stored.
    pub async fn wait(self) -> anyhow::Result<()> {
        let own = rustix::process::getuid().as_raw();
        for stream in self.processes {
            let mut stream = tokio::net::UnixStream::from_std(stream)?;
            let process = stream.peer_cred()?.uid();
            if process != 0 && process != own && Some(process) != self.user {
                // Somebody else's, who has no say in it.
                continue;
            }
            let mut word = String::new();
            let read = stream.read_to_string(&mut word).await;
            read.context("the mount's process died before it had stored everything")?;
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
