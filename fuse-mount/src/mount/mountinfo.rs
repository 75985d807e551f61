//! Reads the kernel's mount table.

use std::io;
use std::path::{Path, PathBuf};

use super::unmount::is_served;
use crate::fuse::session::KIND;

/// How the kernel escapes paths, the backslash first. See getmntent(3).
const ESCAPED: [(&str, &str); 4] = [
    ("\\", "\\134"),
    (" ", "\\040"),
    ("\t", "\\011"),
    ("\n", "\\012"),
];

/// Reads a kernel table, in which any user may have put a name that is not UTF-8.
pub(crate) fn read_table(path: &str) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&std::fs::read(path)?).into_owned())
}

/// Whether a cluster is mounted there, even if the mount's process is dead.
pub fn is_mount(mountpoint: &Path) -> bool {
    mounted_at(mountpoint).is_some_and(|found| found.kind == KIND)
}

/// One entry of the mount table.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    /// `fuse.cairn`, `ext4`, ….
    pub(crate) kind: String,
    /// Major and minor number, as `0:51`.
    pub(crate) device: String,
    /// The user who mounted it, if it is a FUSE mount.
    pub(crate) user: Option<u32>,
}

/// Returns what is mounted there, if anything. Does not depend on the mount itself, which may be
/// dead or deny access to other users.
pub(crate) fn mounted_at(mountpoint: &Path) -> Option<Entry> {
    // A trailing slash would make the C library access the directory.
    let path = std::fs::canonicalize(PathBuf::from_iter(mountpoint)).or_else(|_| {
        // The parent directory can still be resolved.
        let path = std::path::absolute(mountpoint)?;
        match (path.parent(), path.file_name()) {
            (Some(above), Some(name)) => Ok(std::fs::canonicalize(above)?.join(name)),
            _ => io::Result::Ok(path),
        }
    });
    let table = read_table("/proc/self/mountinfo").ok()?;
    find(&table, &path.ok()?.to_string_lossy())
}

/// Finds the last mount on a path, which hides the earlier ones.
fn find(table: &str, path: &str) -> Option<Entry> {
    let path = ESCAPED
        .iter()
        .fold(path.to_owned(), |path, (plain, escaped)| {
            path.replace(plain, escaped)
        });
    let entry = |line: &str| {
        let (mount, source) = line.split_once(" - ")?;
        let mut mount = mount.split(' ').skip(2);
        let (device, shown) = (mount.next()?, mount.nth(1)?);
        let options = source.rsplit(' ').next()?.split(',');
        let mut user = options.filter_map(|option| option.strip_prefix("user_id="));
        (shown == path).then_some(Entry {
            kind: source.split(' ').next()?.to_owned(),
            device: device.to_owned(),
            user: user.next_back().and_then(|id| id.parse().ok()),
        })
    };
    table.lines().filter_map(entry).next_back()
}

/// Returns where this machine already has a working mount of the whole of the same source.
pub fn mounted_before(source: &str) -> Option<PathBuf> {
    let table = read_table("/proc/self/mountinfo").ok()?;
    find_source(&table, source, is_served)
}

fn find_source(table: &str, source: &str, is_served: fn(&Entry) -> bool) -> Option<PathBuf> {
    table.lines().find_map(|line| {
        let (mount, of) = line.split_once(" - ")?;
        let mut of = of.split(' ');
        let mut mount = mount.split(' ').skip(2);
        let (device, root, shown) = (mount.next()?, mount.next()?, mount.next()?);
        if of.next() != Some(KIND) || of.next() != Some(source) || root != "/" {
            return None;
        }
        let path = unescape(shown);
        let topmost = find(table, &path)?;
        (topmost.device == device && is_served(&topmost)).then(|| path.into())
    })
}

fn unescape(shown: &str) -> String {
    ESCAPED
        .iter()
        .rfold(shown.to_owned(), |path, (plain, escaped)| {
            path.replace(escaped, plain)
        })
}

/// All Cairn mounts that no other mount hides.
pub(super) fn all_mounts() -> Vec<(PathBuf, Entry)> {
    let table = read_table("/proc/self/mountinfo").unwrap_or_default();
    let mount = |line: &str| {
        let path = unescape(line.split(' ').nth(4)?);
        let topmost = find(&table, &path).filter(|it| it.kind == KIND)?;
        Some((path.into(), topmost))
    };
    table
        .lines()
        .filter(|it| it.contains(KIND))
        .filter_map(mount)
        .collect()
}

/// Like [`is_mount`] for a canonical path, which it does not access.
pub(super) fn is_listed(mountpoint: &Path) -> bool {
    all_mounts().iter().any(|it| it.0 == mountpoint)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::{Entry, find, find_source};

    #[test]
    fn the_mount_table_distinguishes_cairn_mounts() {
        let table = "25 1 8:1 / / rw,relatime shared:1 - ext4 /dev/vda rw\n\
            90 25 0:50 / /mnt/a rw - fuse.sshfs host:/ rw\n\
            91 25 0:51 / /mnt/a rw,nosuid - fuse.cairn host:9000 rw,user_id=0\n\
            92 25 0:52 / /mnt/with\\040space rw - fuse x rw\n\
            93 25 0:53 / /mnt/\\134\\011\\012 rw - tmpfs x rw\n";
        let ours = Entry {
            kind: "fuse.cairn".to_owned(),
            device: "0:51".to_owned(),
            user: Some(0),
        };
        assert_eq!(find(table, "/mnt/a").unwrap(), ours);
        assert_eq!(find(table, "/mnt/with space").unwrap().kind, "fuse");
        assert_eq!(find(table, "/mnt/\\\t\n").unwrap().kind, "tmpfs");
        assert_eq!(find(table, "/mnt"), None);
        assert_eq!(find("nonsense - \n - ", "/mnt"), None);
        let before = |source| find_source(table, source, |_| true);
        assert_eq!(before("host:9000").as_deref(), Some(Path::new("/mnt/a")));
        assert_eq!(before("host:/"), None, "another kind");
    }

    #[test]
    fn only_a_live_visible_mount_of_the_root_is_worth_binding() {
        let table = "90 25 0:50 / /dead rw - fuse.cairn c rw\n\
            91 25 0:51 /sub /part rw - fuse.cairn c rw\n\
            92 25 0:51 / /hidden rw - fuse.cairn c rw\n\
            93 92 0:52 / /hidden rw - tmpfs x rw\n\
            94 25 0:51 / /a\\040\\134040 rw - fuse.cairn c rw\n";
        let found = find_source(table, "c", |entry| entry.device != "0:50");
        assert_eq!(found.as_deref(), Some(Path::new("/a \\040")));
    }
}
