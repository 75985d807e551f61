//! The bind mounts of this mount namespace. Reading the table never touches a mount, which may hang.

use std::path::Path;

use cairn_daemon::disk::MountEntry;
use rustix::mount::MountFlags;

use crate::error::{CsiError, Result};
use crate::name::{DATA, Name};

pub(super) struct MountTable(Vec<MountEntry>);

impl MountTable {
    pub(super) fn read() -> Result<Self> {
        let path = Path::new("/proc/self/mountinfo");
        let text = std::fs::read(path).map_err(|error| CsiError::io("read", path, error))?;
        Ok(Self(MountEntry::parse(&text)))
    }

    /// The topmost mount on a path.
    pub(super) fn at(&self, path: &Path) -> Option<&MountEntry> {
        MountEntry::at(&self.0, path)
    }

    pub(super) fn containing(&self, path: &Path) -> Option<&MountEntry> {
        path.ancestors().find_map(|it| self.at(it))
    }

    pub(super) fn is_cairn(&self, device: u64) -> bool {
        self.0
            .iter()
            .any(|it| it.is_cairn() && it.has_device(device))
    }
}

pub(super) fn flags(mount: &MountEntry) -> MountFlags {
    let flag = |option| match option {
        "ro" => MountFlags::RDONLY,
        "noexec" => MountFlags::NOEXEC,
        "nosuid" => MountFlags::NOSUID,
        "nodev" => MountFlags::NODEV,
        _ => MountFlags::empty(),
    };
    mount.options.split(',').map(flag).collect()
}

pub(super) fn shows(mount: &MountEntry, volume: &Name) -> bool {
    mount.is_cairn() && mount.root.ends_with(Path::new(volume.as_str()).join(DATA))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::{MountEntry, MountFlags, Name, flags, shows};

    proptest! {
        #[test]
        fn paths_survive_the_kernels_escapes(path in "/[- \\\\\n04é]{0,12}", cut in 0..60_usize) {
            let escaped = path.replace('\\', "\\134").replace(' ', "\\040").replace('\n', "\\012");
            let line = format!("9 1 0:51 /volumes/ab/data//deleted {escaped} ro,relatime shared:4 - fuse.cairn x rw");
            let entry = MountEntry::parse(line.as_bytes()).remove(0);
            assert_eq!((entry.point.to_str(), flags(&entry), entry.is_shared), (Some(&*path), MountFlags::RDONLY, true));
            assert!(shows(&entry, &Name::of_volume("ab").unwrap()) && !shows(&entry, &Name::of_volume("b").unwrap()));
            assert!(MountEntry::parse(&line.as_bytes()[..cut]).is_empty());
        }
    }
}
