//! The bind mounts of this mount namespace. Reading the table never touches a mount, which may hang.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use rustix::mount::MountFlags;

use crate::error::{CsiError, Result};
use crate::name::{DATA, Name};

pub(super) struct MountTable(Vec<MountEntry>);

pub(super) struct MountEntry {
    pub(super) device: u64,
    /// The directory of the file system that the mount shows.
    root: PathBuf,
    path: PathBuf,
    pub(super) flags: MountFlags,
    /// Whether mounts below it propagate to other namespaces.
    pub(super) is_shared: bool,
    pub(super) is_cairn: bool,
}

impl MountTable {
    pub(super) fn read() -> Result<Self> {
        let path = Path::new("/proc/self/mountinfo");
        let text = std::fs::read(path).map_err(|error| CsiError::io("read", path, error))?;
        Ok(Self(
            text.split(|&byte| byte == b'\n')
                .filter_map(MountEntry::parse)
                .collect(),
        ))
    }

    /// The topmost mount on a path.
    pub(super) fn at(&self, path: &Path) -> Option<&MountEntry> {
        self.0.iter().rfind(|it| it.path == path)
    }

    pub(super) fn containing(&self, path: &Path) -> Option<&MountEntry> {
        path.ancestors().find_map(|it| self.at(it))
    }

    pub(super) fn is_cairn(&self, device: u64) -> bool {
        self.0.iter().any(|it| it.device == device && it.is_cairn)
    }
}

impl MountEntry {
    /// See proc_pid_mountinfo(5).
    fn parse(line: &[u8]) -> Option<Self> {
        let fields: Vec<_> = line.split(|&byte| byte == b' ').collect();
        let [_, _, device, root, path, options, rest @ ..] = &fields[..] else {
            return None;
        };
        let (tags, source) = rest.split_at(rest.iter().position(|it| it == b"-")?);
        let (major, minor) = str::from_utf8(device).ok()?.split_once(':')?;
        let flag = |option: &[u8]| match option {
            b"ro" => MountFlags::RDONLY,
            b"noexec" => MountFlags::NOEXEC,
            b"nosuid" => MountFlags::NOSUID,
            b"nodev" => MountFlags::NODEV,
            _ => MountFlags::empty(),
        };
        Some(Self {
            device: rustix::fs::makedev(major.parse().ok()?, minor.parse().ok()?),
            root: unescape(root.strip_suffix(b"//deleted").unwrap_or(root)),
            path: unescape(path),
            flags: options.split(|&byte| byte == b',').map(flag).collect(),
            is_shared: tags.iter().any(|it| it.starts_with(b"shared:")),
            is_cairn: source.get(1)? == b"fuse.cairn",
        })
    }

    pub(super) fn shows(&self, volume: &Name) -> bool {
        self.is_cairn && self.root.ends_with(Path::new(volume.as_str()).join(DATA))
    }
}

fn unescape(field: &[u8]) -> PathBuf {
    let mut parts = field.split(|&byte| byte == b'\\');
    let mut path = parts.next().unwrap_or_default().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at(part.len().min(3));
        path.push(digits.iter().fold(0, |byte, digit| byte << 3 | digit & 7));
        path.extend(rest);
    }
    OsString::from_vec(path).into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{ProptestConfig, proptest};
    use proptest::test_runner::RngSeed;

    use super::{MountEntry, MountFlags, Name};

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(50), ..ProptestConfig::default() })]

        #[test]
        fn paths_survive_the_kernels_escapes(path in "/[- \\\\\n04é]{0,12}", cut in 0..60_usize) {
            let escaped = path.replace('\\', "\\134").replace(' ', "\\040").replace('\n', "\\012");
            let line = format!("9 1 0:51 /volumes/ab/data//deleted {escaped} ro,relatime shared:4 - fuse.cairn x rw");
            let entry = MountEntry::parse(line.as_bytes()).unwrap();
            assert_eq!((entry.path.to_str(), entry.flags, entry.is_shared), (Some(&*path), MountFlags::RDONLY, true));
            assert!(entry.shows(&Name::of_volume("ab").unwrap()) && !entry.shows(&Name::of_volume("b").unwrap()));
            assert!(MountEntry::parse(&line.as_bytes()[..cut]).is_none_or(|it| !it.is_cairn));
        }
    }
}
