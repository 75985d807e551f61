//! How a pod asks to use a volume.

use rustix::mount::MountFlags;

use crate::error::{CsiError, Result};
use crate::messages::VolumeCapability;

const READER_MODES: [i32; 2] = [2, 3];
/// Without `SINGLE_NODE_SINGLE_WRITER`, which the driver would have to enforce.
const WRITER_MODES: [i32; 4] = [1, 4, 5, 7];

pub(crate) struct Access {
    pub(crate) flags: MountFlags,
    /// The pod's `fsGroup`.
    pub(crate) group: Option<u32>,
}

impl Access {
    /// Ignores `fs_type`, for which orchestrators fill in a default.
    pub(crate) fn of(capability: &VolumeCapability) -> Result<Self> {
        let (Some(mount), None) = (&capability.mount, &capability.block) else {
            return Err(CsiError::invalid(
                "Cairn has no block volumes; use volumeMode Filesystem",
            ));
        };
        let mut flags = MountFlags::NOSUID | MountFlags::NODEV;
        let mode = capability.access_mode.as_ref().map_or(0, |it| it.mode);
        if READER_MODES.contains(&mode) {
            flags |= MountFlags::RDONLY;
        } else if !WRITER_MODES.contains(&mode) {
            return Err(CsiError::invalid(format!(
                "access mode {mode} is not supported"
            )));
        }
        for option in mount.mount_flags.iter().flat_map(|it| it.split(',')) {
            match option.trim() {
                "ro" => flags |= MountFlags::RDONLY,
                "noexec" => flags |= MountFlags::NOEXEC,
                "" | "defaults" | "rw" | "nosuid" | "nodev" => {}
                other => {
                    let name = other.split('=').next().unwrap_or_default();
                    return Err(CsiError::invalid(format!(
                        "mount option {name:?} is not supported: a volume takes ro and noexec, and shares the others with the node's mount"
                    )));
                }
            }
        }
        let group = Some(&mount.volume_mount_group).filter(|it| !it.is_empty());
        let group = group.map(|it| numeric_id("fsGroup", it)).transpose()?;
        Ok(Self { flags, group })
    }
}

/// A user or group id in the range that Kubernetes allows.
pub(crate) fn numeric_id(field: &str, text: &str) -> Result<u32> {
    let id = text
        .trim()
        .parse::<i32>()
        .ok()
        .and_then(|id| id.try_into().ok());
    id.ok_or_else(|| {
        CsiError::invalid(format!(
            "{field} {text:?} is not a number from 0 to {}",
            i32::MAX
        ))
    })
}
