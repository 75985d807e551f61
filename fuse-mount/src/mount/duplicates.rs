//! Refuses a mount through which a process would reach the same files under two device numbers
//! (ADR 65). `cp` and `mv` would take one file for two, and destroy it.
//!
//! Each mount shows its cluster in the kernel's mount table, as its `max_read` option. That label
//! appears atomically with the mount, follows it into bind mounts and containers, and can be read
//! while its process hangs.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{File, TryLockError};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::bail;
use cairn_daemon::disk::{CLUSTER_ID_XATTR, MountEntry, mounted_path};
use cairn_protocol::checksum::crc32c;
use rustix::io::Errno;
use tokio::runtime::Handle;

use super::detached::{self, Announcement};
use super::mountinfo::superblock_options;
use super::unmount::is_served;
use crate::config::MountConfig;
use crate::fs::MountedFs;

/// The label of a mount that neither refuses another nor is refused. As a limit on reads, every
/// label is far above the largest request, and older kernels still parse it as an `int`.
pub(super) const UNSHARED: u32 = 1 << 30;

/// How long another mount may take to name its cluster.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// Any user can hold the lock, so a mount goes ahead without it after this time.
const LOCK_TIMEOUT: Duration = Duration::from_secs(15);
const LOCK_PAUSE: Duration = Duration::from_millis(5);

/// The `max_read` option of a new mount.
pub(super) fn label(config: &MountConfig, cluster: &[u8]) -> u32 {
    match config.is_unshared {
        true => UNSHARED,
        false => UNSHARED + 1 + crc32c(cluster) % (UNSHARED - 1),
    }
}

/// Keeps a mount known to [`check`] after it has left the mount table.
pub(super) fn announce(config: &MountConfig, cluster: &[u8], device: &str) -> Option<Announcement> {
    let table = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    let label = label_in(&superblock_options(&table, device)).unwrap_or(label(config, cluster));
    Announcement::new(label, device)
        .inspect_err(|error| tracing::debug!(%error, "cannot announce the mount"))
        .ok()
}

fn label_in(options: &[String]) -> Option<u32> {
    let label = |option: &String| option.strip_prefix("max_read=")?.parse().ok();
    options.iter().find_map(label)
}

/// Makes the mounts of this machine take turns between [`check`] and mount(2). Blocks.
pub(super) fn lock(config: &MountConfig) -> Option<File> {
    if config.is_unshared {
        return None;
    }
    // It is the one file that every user who mounts can open.
    let device = File::open("/dev/fuse").ok()?;
    let deadline = Instant::now() + LOCK_TIMEOUT;
    while matches!(device.try_lock(), Err(TryLockError::WouldBlock)) && Instant::now() < deadline {
        thread::sleep(LOCK_PAUSE);
    }
    Some(device)
}

/// Fails with the remedy if a user of the new mount can already reach files of this directory, other than
/// through the device that the new mount replaces. Blocks.
pub(super) fn check(
    config: &MountConfig,
    fs: &MountedFs,
    replaced: Option<&str>,
    runtime: &Handle,
) -> anyhow::Result<()> {
    if config.is_unshared {
        return Ok(());
    }
    let cluster = &fs.client.cluster_id()[..];
    let own = runtime.block_on(fs.root_path()).unwrap_or(b"/".to_vec());
    let own = Path::new(OsStr::from_bytes(&own));
    let overlaps = |other: &Candidate| {
        let can_ask = own != Path::new("/") && other.is_accessible;
        let path = can_ask
            .then(|| ask(&other.entry, mounted_path).ok())
            .flatten();
        path.is_none_or(|it| it.starts_with(own) || own.starts_with(&it))
    };
    let table = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    let user = rustix::process::getuid().as_raw();
    let shows_cluster = |other: &Candidate| match other.label {
        Some(found) => {
            found == label(config, cluster)
                && (is_served(&other.entry) || ask_cluster(&other.entry) != Err(Errno::NOTCONN))
        }
        // A mount that 0.5.0 has begun has no label, even after a takeover.
        None => match other.is_accessible.then(|| ask_cluster(&other.entry)) {
            Some(Ok(id)) => id == cluster,
            None | Some(Err(Errno::TIMEDOUT)) => other.entry.source == config.source.as_bytes(),
            Some(Err(_)) => false,
        },
    };
    let mut others = candidates(&table, user, config.allow_other);
    others.retain(|it| Some(it.entry.device.as_str()) != replaced);
    let Some(other) = others
        .into_iter()
        .find(|it| shows_cluster(it) && overlaps(it))
    else {
        return check_detached(&table, label(config, cluster), replaced);
    };
    let (there, here) = (&other.entry.point, &config.mountpoint);
    let remedy = if !other.is_accessible {
        let owner = other.entry.user.unwrap_or_default();
        format!("That mount is private to user {owner}; unmount it first")
    } else if own != Path::new("/") {
        "Use that mount, or unmount it first".to_owned()
    } else if other.entry.root != Path::new("/")
        || ask(&other.entry, mounted_path).is_ok_and(|it| it != own)
    {
        "That mount shows only a part of the cluster; unmount it first".to_owned()
    } else if user == 0 {
        format!("For a second path, use `mount --bind {there:?} {here:?}`")
    } else {
        "For a second path, make a symbolic link to it".to_owned()
    };
    bail!(
        "the cluster is already mounted at {there:?}, and `cp` or `mv` between two mounts of it \
         can destroy a file. {remedy}. If you need a separate mount, as for other credentials, \
         accept that risk with `-o nosharecache`"
    )
}

fn check_detached(table: &[u8], label: u32, replaced: Option<&str>) -> anyhow::Result<()> {
    let all = MountEntry::parse(table);
    // Any user can announce a device, but only a hidden Cairn mount counts among those in the table.
    let listed = all
        .iter()
        .filter(|it| !it.is_cairn() || !it.is_hidden(&all));
    let listed = listed
        .map(|it| it.device.as_str())
        .chain(replaced)
        .collect();
    let Some(process) = detached::find_user(label, &listed) else {
        return Ok(());
    };
    bail!(
        "process {process} still works in an earlier mount of the cluster, which was detached or \
         covered, and `cp` or `mv` between two mounts of it can destroy a file. Make that process \
         leave the directory, or end it. To accept that risk instead, give `-o nosharecache`"
    )
}

/// A Cairn mount that has a user in common with the new one.
struct Candidate {
    entry: MountEntry,
    label: Option<u32>,
    /// Whether the kernel lets this process use it.
    is_accessible: bool,
}

/// One mount of each file system in a mountinfo table, and if possible one that shows its root.
fn candidates(table: &[u8], user: u32, allow_other: bool) -> Vec<Candidate> {
    let all = MountEntry::parse(table);
    let mut visible = Vec::from_iter(all.iter().filter(|it| it.is_cairn() && !it.is_hidden(&all)));
    visible.sort_by_key(|it| it.root != Path::new("/"));
    let mut devices = BTreeSet::new();
    visible.retain(|it| devices.insert(it.device.clone()));
    let describe = |entry: &MountEntry| {
        let options = superblock_options(table, &entry.device);
        Candidate {
            label: label_in(&options),
            is_accessible: entry.user == Some(user) || options.iter().any(|it| it == "allow_other"),
            entry: entry.clone(),
        }
    };
    let described = visible.into_iter().map(describe);
    described
        .filter(|it| allow_other || it.is_accessible)
        .collect()
}

fn ask_cluster(mount: &MountEntry) -> Result<Vec<u8>, Errno> {
    ask(mount, |point| {
        let mut id = [0; 16];
        let length = rustix::fs::getxattr(point, CLUSTER_ID_XATTR, &mut id);
        length.map(|it| id[..it].to_vec())
    })
}

/// Asks a mount on a thread that is abandoned if the mount does not reply.
fn ask<T: Send + 'static>(
    mount: &MountEntry,
    question: fn(&Path) -> Result<T, Errno>,
) -> Result<T, Errno> {
    let (point, (sender, receiver)) = (mount.point.clone(), sync_channel(1));
    let ask = move || sender.send(question(&point));
    // Without the thread, the channel is closed.
    let _ = thread::Builder::new().spawn(ask);
    receiver
        .recv_timeout(REPLY_TIMEOUT)
        .unwrap_or(Err(Errno::TIMEDOUT))
}

#[cfg(test)]
mod tests {
    use super::candidates;

    #[test]
    fn only_visible_mounts_with_a_user_in_common_count() {
        let table =
            b"90 25 0:50 /sub /part rw - fuse.cairn c rw,user_id=0,allow_other,max_read=7\n\
            91 25 0:50 / /whole rw - fuse.cairn c rw,user_id=0,allow_other,max_read=7\n\
            92 25 0:51 / /hidden rw - fuse.cairn c rw,user_id=0,allow_other\n\
            93 92 0:52 / /hidden rw - tmpfs x rw\n\
            94 25 0:53 / /ada rw - fuse.cairn allow_other rw,user_id=1000\n\
            95 25 0:54 /sub /bob rw - fuse.cairn c rw,user_id=1001,max_read=8\n";
        let found = |user, allow_other| {
            let found = candidates(table, user, allow_other).into_iter();
            Vec::from_iter(found.map(|it| format!("{} {:?}", it.entry.point.display(), it.label)))
        };
        assert_eq!(found(1002, false), ["/whole Some(7)"]);
        assert_eq!(found(1001, false), ["/whole Some(7)", "/bob Some(8)"]);
        assert_eq!(
            found(0, true),
            ["/whole Some(7)", "/ada None", "/bob Some(8)"]
        );
    }
}
