//! Which mount a path is on, and whether `/etc/fstab` expects another one there.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use rustix::fs::{major, minor};

/// Where a path lies. Both fields are `None` if nothing is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mount {
    /// The mount point that the path is on now.
    pub current: Option<PathBuf>,
    /// A mount point that `/etc/fstab` lists above the path, and that is not mounted.
    pub awaited: Option<PathBuf>,
}

/// Looks at this machine. The path need not exist.
pub(super) fn mount_of(path: &Path) -> Mount {
    let Ok(mounted) = std::fs::read("/proc/self/mountinfo") else {
        return Mount::default();
    };
    let fstab = std::fs::read("/etc/fstab").unwrap_or_default();
    locate(&resolve_existing(path), &mounted, &fstab)
}

/// Follows the symbolic links in the part of the path that exists.
pub fn resolve_existing(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let resolved = path.ancestors().find_map(|ancestor| {
        let rest = path.strip_prefix(ancestor).ok()?;
        Some(ancestor.canonicalize().ok()?.join(rest))
    });
    resolved.unwrap_or(path)
}

fn locate(path: &Path, mounted: &[u8], fstab: &[u8]) -> Mount {
    let deepest = |points: Vec<PathBuf>| {
        let above = points.into_iter().filter(|point| path.starts_with(point));
        above.max_by_key(|point| point.components().count())
    };
    let current = deepest(mounted_points(mounted));
    let awaited = deepest(mount_points(fstab).collect()).filter(|point| {
        let mut above = point.ancestors().skip(1);
        above.any(|ancestor| Some(ancestor) == current.as_deref())
    });
    Mount { current, awaited }
}

/// A mount of a cluster answers this extended attribute with the cluster's id, and does not list it.
pub const CLUSTER_ID_XATTR: &str = "system.cairn.cluster";

/// The same for the path in the cluster of the directory that is mounted. One of 0.5.0 does not answer it.
pub const MOUNTED_PATH_XATTR: &str = "system.cairn.root";

/// Asks the mount at this point which directory of its cluster it shows. Blocks.
pub fn mounted_path(point: &Path) -> Result<PathBuf, rustix::io::Errno> {
    let mut path = [0; 4096];
    match rustix::fs::getxattr(point, MOUNTED_PATH_XATTR, &mut path) {
        Ok(length) => Ok(OsString::from_vec(path[..length].to_vec()).into()),
        Err(rustix::io::Errno::NODATA | rustix::io::Errno::NOTSUP) => Ok("/".into()),
        Err(errno) => Err(errno),
    }
}

/// A line of proc_pid_mountinfo(5).
#[derive(Clone, Debug)]
pub struct MountEntry {
    id: u64,
    parent_id: u64,
    /// Major and minor number, as `0:51`.
    pub device: String,
    /// The directory of the file system that is mounted, even if it has been deleted.
    pub root: PathBuf,
    /// Where it is mounted.
    pub point: PathBuf,
    /// The options of this mount, as `ro,nosuid`.
    pub options: String,
    /// Whether mounts below it propagate to other namespaces.
    pub is_shared: bool,
    /// The type of the file system.
    pub kind: Vec<u8>,
    /// Its device file or address.
    pub source: Vec<u8>,
    /// The user who mounted it, if it is a FUSE mount.
    pub user: Option<u32>,
}

impl MountEntry {
    /// Reads a whole table.
    pub fn parse(table: &[u8]) -> Vec<Self> {
        let lines = table.split(|byte| *byte == b'\n');
        lines.filter_map(Self::parse_line).collect()
    }

    fn parse_line(line: &[u8]) -> Option<Self> {
        let fields = Vec::from_iter(line.split(|byte| *byte == b' '));
        let [id, parent_id, device, root, point, options, rest @ ..] = &fields[..] else {
            return None;
        };
        let separator = rest.iter().position(|field| field == b"-")?;
        let (tags, [_, kind, source, .., superblock_options]) = rest.split_at(separator) else {
            return None;
        };
        let path = |field| PathBuf::from(OsString::from_vec(unescape(field)));
        let text = |field| String::from_utf8_lossy(field).into_owned();
        let user = |option: &str| option.strip_prefix("user_id=")?.parse().ok();
        Some(Self {
            id: text(id).parse().ok()?,
            parent_id: text(parent_id).parse().ok()?,
            device: text(device),
            root: path(root.strip_suffix(b"//deleted").unwrap_or(root)),
            point: path(point),
            options: text(options),
            is_shared: tags.iter().any(|tag| tag.starts_with(b"shared:")),
            kind: unescape(kind),
            source: unescape(source),
            user: text(superblock_options).rsplit(',').find_map(user),
        })
    }

    /// The mount that a lookup of this mount point reaches.
    pub fn at<'a>(table: &'a [Self], point: &Path) -> Option<&'a Self> {
        table
            .iter()
            .rfind(|it| it.point == point && !it.is_hidden(table))
    }

    /// Whether another mount covers it or a directory above it. The order of the table does not
    /// show that, because a moved mount keeps its place.
    pub fn is_hidden(&self, table: &[Self]) -> bool {
        // A mount on `/` does not change the root directory of a process.
        let others = || table.iter().filter(|it| it.point.parent().is_some());
        let parent = |mount: &&Self| others().find(|it| it.id == mount.parent_id);
        let is_covered = |mount: &Self| {
            let mut siblings = others().filter(|it| it.parent_id == mount.parent_id);
            siblings.any(|it| it.point != mount.point && mount.point.starts_with(&it.point))
        };
        // A table that changes while it is read could contain a cycle.
        let mut ancestry = std::iter::successors(Some(self), parent).take(table.len());
        others().any(|it| it.parent_id == self.id && it.point == self.point)
            || ancestry.any(is_covered)
    }

    /// Whether it shows a cluster, even if the mount's process is dead.
    pub fn is_cairn(&self) -> bool {
        self.kind == b"fuse.cairn"
    }

    /// Whether `stat` reports this device for its files.
    pub fn has_device(&self, device: u64) -> bool {
        self.device == format!("{}:{}", major(device), minor(device))
    }
}

/// The mounts of this process; none without `/proc`. Blocks.
pub fn mount_table() -> Vec<MountEntry> {
    MountEntry::parse(&std::fs::read("/proc/self/mountinfo").unwrap_or_default())
}

/// The mount points in a mountinfo table. It leaves out a directory that is bound onto itself, as systemd does with
/// `ReadWritePaths=` whether or not a disk is mounted there.
fn mounted_points(table: &[u8]) -> Vec<PathBuf> {
    let entries = MountEntry::parse(table);
    let is_shown_by = |entry: &MountEntry, outer: &MountEntry| {
        let below = entry.point.strip_prefix(&outer.point);
        outer.device == entry.device
            && outer.point != entry.point
            && below.is_ok_and(|below| outer.root.join(below) == entry.root)
    };
    let real = entries
        .iter()
        .filter(|entry| !entries.iter().any(|outer| is_shown_by(entry, outer)));
    real.map(|entry| entry.point.clone()).collect()
}

/// The second field of each line of a table in the format of fstab(5).
fn mount_points(table: &[u8]) -> impl Iterator<Item = PathBuf> {
    table.split(|byte| *byte == b'\n').filter_map(|line| {
        let fields = line.split(u8::is_ascii_whitespace);
        let mut fields = fields.filter(|field| !field.is_empty());
        fields.next().filter(|device| device[0] != b'#')?;
        let point = fields.next().filter(|point| point[0] == b'/')?;
        Some(PathBuf::from(OsString::from_vec(unescape(point))))
    })
}

/// Replaces octal escapes such as `\040`.
fn unescape(mut field: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Some((&first, rest)) = field.split_first() {
        let digits = rest.get(..3).filter(|_| first == b'\\');
        let escaped = digits.and_then(|it| u8::from_str_radix(str::from_utf8(it).ok()?, 8).ok());
        bytes.push(escaped.unwrap_or(first));
        field = &rest[if escaped.is_some() { 3 } else { 0 }..];
    }
    bytes
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::{MountEntry, locate, mount_points};

    const MOUNTED: &[u8] =
        b"1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 8:2 / /data/1 rw - xfs /dev/b rw\n\
        3 2 8:2 /cairn /data/1/cairn rw - xfs /dev/b rw\n\
        4 1 8:1 /data/disk\\0402/cairn /data/disk\\0402/cairn rw - ext4 /dev/a rw\n\
        5 1 8:1 /srv/spare /data/3 rw - ext4 /dev/a rw\n";
    const FSTAB: &[u8] = b"# /dev/x /var xfs\n/dev/a / ext4\n/dev/s none swap\n\
        UUID=b\t/data/1/ xfs nofail\n  UUID=c  /data/disk\\0402 xfs nofail\n";

    #[test]
    fn a_mount_point_of_fstab_is_awaited_until_it_is_mounted() {
        let of = |path: &str| {
            let mount = locate(Path::new(path), MOUNTED, FSTAB);
            (mount.current.unwrap(), mount.awaited)
        };
        assert_eq!(of("/data/1/cairn"), ("/data/1".into(), None));
        assert_eq!(of("/data/3/cairn"), ("/data/3".into(), None));
        assert_eq!(of("/data/10"), ("/".into(), None));
        assert_eq!(of("/var/lib"), ("/".into(), None));
        let awaited = Some(PathBuf::from("/data/disk 2"));
        assert_eq!(of("/data/disk 2/cairn"), ("/".into(), awaited));
    }

    #[test]
    fn a_lookup_reaches_only_mounts_that_no_other_covers() {
        let table = MountEntry::parse(
            b"1 1 8:1 / / rw - ext4 a rw\n2 3 0:2 / /q rw - tmpfs moved rw\n\
            3 1 0:3 / /q rw - fuse.cairn c rw\n4 1 0:4 / /p/m rw - fuse.cairn c rw\n\
            5 4 0:5 / /p/m/n rw - tmpfs x rw\n6 1 0:6 / /p rw - tmpfs x rw\n\
            7 3 0:7 / /q/under rw - tmpfs x rw\n8 2 0:8 / /q/over rw - tmpfs x rw\n",
        );
        let at = |point: &str| MountEntry::at(&table, point.as_ref()).map(|it| it.id);
        assert_eq!(["/", "/q", "/p", "/q/over"].map(at), [1, 2, 6, 8].map(Some));
        assert_eq!(["/p/m", "/p/m/n", "/q/under"].map(at), [None; 3]);
    }

    #[test]
    fn any_name_reads_back_from_its_escaped_form() {
        let mut rng = StdRng::seed_from_u64(1);
        for _ in 0..1000 {
            let name: String = (0..rng.random_range(1..12))
                .map(|_| b"a07 \t\n\\#"[rng.random_range(0..8)] as char)
                .collect();
            let escape = |it: char| match it {
                ' ' | '\t' | '\n' | '\\' => format!("\\{:03o}", it as u8),
                plain => plain.to_string(),
            };
            let line = format!("dev /{} fs", String::from_iter(name.chars().map(escape)));
            let found: Vec<_> = mount_points(line.as_bytes()).collect();
            assert_eq!(found, [PathBuf::from(format!("/{name}"))]);
        }
    }
}
