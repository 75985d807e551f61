//! Binds a volume to a pod's directory, and removes it again. All of this blocks.

use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{self, Mode, OFlags};
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount_bind, mount_remount, unmount};

use super::mount_table::{MountTable, flags, shows};
use crate::access::Access;
use crate::error::{Code, CsiError, Result};
use crate::name::{DATA, Name};

/// A target as the mount table names it. Resolves only its parent.
pub(super) fn resolve(target: &Path) -> PathBuf {
    let resolved = || {
        Some(
            target
                .parent()?
                .canonicalize()
                .ok()?
                .join(target.file_name()?),
        )
    };
    resolved().unwrap_or_else(|| target.to_owned())
}

/// A change of a mount's flags does not propagate to the kubelet's namespace. So the driver sets
/// them on this path, and the target inherits them in one step.
fn staging(target: &Path) -> PathBuf {
    target.with_added_extension("cairn-staging")
}

pub(super) fn publish(volumes: &Path, volume: &Name, target: &Path, access: &Access) -> Result<()> {
    let table = MountTable::read()?;
    if !target
        .parent()
        .and_then(|it| table.containing(it))
        .is_some_and(|it| it.is_shared)
    {
        return Err(CsiError::new(
            Code::FailedPrecondition,
            format!(
                "{target:?} is not on a shared mount, so the pod would get the node's disk; set mountPropagation: Bidirectional"
            ),
        ));
    }
    let (source, stat) = open_volume(&table, volumes, volume)?;
    let staging = staging(target);
    remove(volume, &staging)?;
    match table.at(target) {
        Some(bound) if !shows(bound, volume) || flags(bound) != access.flags => {
            return Err(CsiError::new(
                Code::AlreadyExists,
                format!("{target:?} has another volume or other mount options"),
            ));
        }
        Some(bound) if bound.has_device(stat.st_dev) => return Ok(()),
        // It belongs to a mount that has been replaced.
        Some(_) => remove(volume, target)?,
        None => {}
    }
    if let Some(group) = access
        .group
        .filter(|_| !access.flags.contains(MountFlags::RDONLY))
    {
        super::group::apply(&source, group)
            .map_err(|error| CsiError::io("apply fsGroup to", target, error))?;
    }
    let bound = bind(&source, &staging, target, access.flags)
        .map_err(|error| CsiError::io("bind the volume to", target, error));
    bound.and(remove(volume, &staging))
}

/// The descriptor pins what was checked, even if the node's mount disappears.
fn open_volume(table: &MountTable, volumes: &Path, volume: &Name) -> Result<(OwnedFd, fs::Stat)> {
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    let failed = |error| CsiError::io("open the node's mount at", volumes, error);
    let mut directory = fs::open(volumes, flags, Mode::empty()).map_err(failed)?;
    let check = |directory: &OwnedFd| {
        // Unlike `stat`, this is never answered from the kernel's cache.
        fs::fstatvfs(directory).map_err(failed)?;
        let stat = fs::fstat(directory).map_err(failed)?;
        if !table.is_cairn(stat.st_dev) {
            return Err(CsiError::new(
                Code::Unavailable,
                format!("{volumes:?} is not on a mount of Cairn"),
            ));
        }
        Ok(stat)
    };
    check(&directory)?;
    for name in [volume.as_str(), DATA] {
        directory = fs::openat(directory, name, flags | OFlags::NOFOLLOW, Mode::empty()).map_err(
            |error| match error {
                Errno::NOENT | Errno::NOTDIR | Errno::LOOP => {
                    CsiError::not_found("volume", volume.as_str())
                }
                other => failed(other),
            },
        )?;
    }
    check(&directory).map(|stat| (directory, stat))
}

fn bind(
    source: &OwnedFd,
    staging: &Path,
    target: &Path,
    flags: MountFlags,
) -> rustix::io::Result<()> {
    for path in [staging, target] {
        match fs::mkdir(path, Mode::empty()) {
            Err(Errno::EXIST) if !path.is_symlink() => {}
            other => other?,
        }
    }
    mount_bind(format!("/proc/self/fd/{}", source.as_raw_fd()), staging)?;
    mount_remount(staging, MountFlags::BIND | flags, "")?;
    mount_bind(staging, target)
}

pub(super) fn unpublish(volume: &Name, target: &Path) -> Result<()> {
    remove(volume, &staging(target))?;
    remove(volume, target)
}

/// Unmounts and removes the empty directory; never deletes a file.
fn remove(volume: &Name, path: &Path) -> Result<()> {
    while let Some(bound) = MountTable::read()?.at(path) {
        // The volume may have been renamed meanwhile.
        if !bound.is_cairn() {
            return Err(CsiError::new(
                Code::FailedPrecondition,
                format!("the mount on {path:?} is not volume {volume}"),
            ));
        }
        unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW)
            .map_err(|error| CsiError::io("unmount", path, error))?;
    }
    match fs::rmdir(path) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(error) => Err(CsiError::io("remove", path, error)),
    }
}
