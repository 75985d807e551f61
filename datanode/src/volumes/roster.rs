//! Tells a disk that is not mounted from a new one, so that nothing is written beneath its mount point.
//!
//! `VOLUMES` on each volume is a durable file of TOML. It lists every volume that the datanode has used, with the mount point that
//! the volume was on. Software of level 1 ignores it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cairn_daemon::disk::Disk;
use cairn_daemon::durable::{self, Magic};
use cairn_daemon::identity::Identity;

const NAME: &str = "VOLUMES";
const MAGIC: Magic = *b"CAIRNvls";
const VERSION: u32 = 1;

/// The mount point of each known volume; empty if the disk does not know its mounts.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Roster(BTreeMap<String, String>);

fn key(path: &Path) -> String {
    let normal: PathBuf = path.components().collect();
    normal.to_string_lossy().into_owned()
}

impl Roster {
    /// Merges the copies on all volumes, and forgets the volumes that are no longer configured. Blocks.
    pub(super) fn read(disk: &dyn Disk, paths: &[PathBuf]) -> Self {
        let copies = paths.iter().filter_map(|path| Self::read_copy(disk, path));
        let mut all: BTreeMap<_, _> = copies.flat_map(|copy| copy.0).collect();
        all.retain(|known, _| paths.iter().any(|path| key(path) == *known));
        Self(all)
    }

    /// A copy that cannot be read is rewritten, or its volume is left out for the same reason.
    fn read_copy(disk: &dyn Disk, volume: &Path) -> Option<Self> {
        let content = durable::read(disk, &volume.join(NAME), &MAGIC, VERSION).ok()??;
        toml::from_slice(&content.payload).ok().map(Self)
    }

    /// Why a path without an identity must not be initialised as a new volume. Blocks.
    pub(super) fn absence(&self, disk: &dyn Disk, path: &Path) -> Option<String> {
        if !Identity::is_absent(disk, path) {
            return None;
        }
        let mount = disk.mount_of(path);
        let recorded = self.0.get(&key(path)).map(PathBuf::from);
        let is_unmounted = |point: &PathBuf| {
            let mut above = point.ancestors().skip(1);
            above.any(|ancestor| Some(ancestor) == mount.current.as_deref())
        };
        if let Some(point) = recorded.clone().filter(is_unmounted).or(mount.awaited) {
            return Some(format!("{} is not mounted", point.display()));
        }
        let is_missing = recorded.is_some() && matches!(disk.exists(path), Ok(false));
        is_missing.then(|| {
            "the directory is missing: mount its disk, or create it on a new disk".to_owned()
        })
    }

    /// Adds the volumes that are in use, and writes the list to each of them. Blocks.
    pub(super) fn record(mut self, disk: &dyn Disk, volumes: &[&Path]) {
        for volume in volumes {
            let point = disk.mount_of(volume).current.unwrap_or_default();
            self.0.insert(key(volume), key(&point));
        }
        let text = toml::to_string(&self.0).expect("TOML holds any map of strings");
        for volume in volumes {
            if Self::read_copy(disk, volume).as_ref() != Some(&self)
                && let Err(error) =
                    durable::write(disk, &volume.join(NAME), &MAGIC, VERSION, text.as_bytes())
            {
                // A full disk must still serve its replicas.
                tracing::warn!(%error, "cannot record the list of volumes");
            }
        }
    }
}
