//! Local paths that are the cluster itself: folders in which one is mounted.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cairn_client::FileSystem;
use cairn_daemon::blocking;

use crate::paths::join;

/// How often a mount is compared with the cluster.
const LOOKS: u32 = 3;

/// The folder where a cluster is mounted that a local path lies in or has below it.
pub(crate) fn mount_with(local: &Path) -> Option<PathBuf> {
    let local = existing(local)?;
    let table = fs::read_to_string("/proc/self/mountinfo").ok()?;
    find(&table, &local)
}

/// What there is of a path: a target may still have to be made.
pub(crate) fn existing(local: &Path) -> Option<PathBuf> {
    let absolute = std::path::absolute(local).ok()?;
    let mut above = absolute.ancestors();
    above.find_map(|path| fs::canonicalize(path).ok())
}

fn find(table: &str, local: &Path) -> Option<PathBuf> {
    let mounts = table.lines().filter_map(|line| {
        let (mount, of) = line.split_once(" - ")?;
        let folder = mount.split(' ').nth(4)?;
        of.starts_with("fuse.cairn ")
            .then(|| PathBuf::from(folder.replace("\\040", " ")))
    });
    let mut mounts = mounts.filter(|folder| local.starts_with(folder) || folder.starts_with(local));
    mounts.next()
}

/// How a local path and a folder where this cluster is mounted lie to each other.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Overlap {
    /// The path, or the nearest above it that exists, is this one in the cluster.
    Within(Vec<u8>),
    /// All of the cluster lies below it.
    Above,
}

/// `None` if neither lies in the other.
pub(crate) async fn overlap(cluster: &FileSystem, local: &Path) -> Option<Overlap> {
    let local = local.to_owned();
    let found = blocking(move || Some((mount_with(&local)?, existing(&local)?)));
    let (mount, local) = found.await?;
    // The root may change between two looks at it.
    let mut is_same = false;
    for _ in 0..LOOKS {
        is_same = is_same || is_root(cluster, &mount).await?;
    }
    is_same.then(|| match local.strip_prefix(&mount) {
        Ok(below) if below.as_os_str().is_empty() => Overlap::Within(b"/".to_vec()),
        Ok(below) => Overlap::Within(join(b"/", below.as_os_str().as_bytes())),
        Err(_) => Overlap::Above,
    })
}

/// Whether a folder shows the root of this cluster: no two were founded in the same nanosecond, or had their roots changed in one.
async fn is_root(cluster: &FileSystem, mount: &Path) -> Option<bool> {
    // Whoever has the root for itself tells first what it did there.
    let root = cluster.stat("/").await.ok()?;
    let mount = mount.to_owned();
    let shown = blocking(move || fs::metadata(mount)).await.ok()?;
    let ctime_ns = shown.ctime().checked_mul(1_000_000_000)? + shown.ctime_nsec();
    Some(u64::try_from(ctime_ns).ok()? == root.ctime_ns)
}

/// Whether a path in the cluster is another one, or lies in it.
pub(crate) fn is_within(path: &[u8], directory: &[u8]) -> bool {
    let path = Path::new(std::ffi::OsStr::from_bytes(path));
    path.starts_with(std::ffi::OsStr::from_bytes(directory))
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::{find, is_within};

    #[test]
    fn a_mount_is_found_from_within_and_from_above() {
        let table = "30 1 8:1 / / rw - ext4 /dev/sda rw\n\
            31 30 0:50 / /mnt/my\\040files rw - fuse.cairn 127.0.0.1:9000 rw,user_id=0\n";
        let mount = Some(PathBuf::from("/mnt/my files"));
        for local in ["/mnt/my files", "/mnt/my files/a/b", "/mnt", "/"] {
            assert_eq!(find(table, Path::new(local)), mount, "{local}");
        }
        for local in ["/mnt/my", "/home"] {
            assert_eq!(find(table, Path::new(local)), None, "{local}");
        }
    }

    #[test]
    fn names_that_begin_alike_are_not_within_each_other() {
        assert!(is_within(b"/a/b", b"/a") && is_within(b"/a", b"/a") && is_within(b"/a", b"/"));
        assert!(!is_within(b"/ab", b"/a") && !is_within(b"/a", b"/a/b"));
    }
}
