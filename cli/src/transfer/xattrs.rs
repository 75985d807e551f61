//! Reads and writes the extended attributes that `-p` preserves, locally and in the cluster.
//!
//! Linux presents ACLs as extended attributes too. They are left out here, because they must be set
//! together with the mode.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use cairn_client::{AttributeChange, FileSystem, Result};
use cairn_daemon::blocking;
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Attributes;
use cairn_protocol::messages::operation::XattrMode;
use rustix::fs::{XattrFlags, fsetxattr, getxattr, listxattr};
use rustix::io::Errno;

use super::losses::{Attribute, Loss};

/// Linux's limit for one value, and for the list of a file's names.
const BYTES_MAX: usize = 64 << 10;

/// Setting a `user.` attribute needs write permission, even for the owner.
const OWNER_WRITE: u32 = 0o200;

/// An extended attribute.
#[derive(Debug)]
pub(crate) struct Xattr {
    name: Vec<u8>,
    value: Vec<u8>,
}

/// A copy gets its SELinux label from the policy of the machine that it is on, as with `cp -p`.
pub(crate) const SELINUX_LABEL: &[u8] = b"security.selinux";

fn is_preserved(name: &[u8]) -> bool {
    !name.starts_with(b"system.posix_acl_") && name != SELINUX_LABEL
}

/// Linux removes a program's capabilities when the file is written. The cluster does not.
pub(crate) fn check_capability(name: &[u8], source: &Attributes) -> std::result::Result<(), Loss> {
    if name == b"security.capability" && (source.uid != 0 || source.mode & 0o022 != 0) {
        let cause = "users other than root can write to the source";
        return Err(Loss::failure(Attribute::Xattr(name), cause));
    }
    Ok(())
}

pub(crate) fn is_privileged(name: &[u8]) -> bool {
    name.starts_with(b"trusted.") || name.starts_with(b"security.")
}

/// False for names that belong to one kind of file system, such as `system.nfs4_acl`.
pub(crate) fn is_portable(name: &[u8]) -> bool {
    name.starts_with(b"user.") || is_privileged(name)
}

/// The names of a local file's attributes. Follows symbolic links. Blocks.
pub(crate) fn local_names(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    let mut names = all_local_names(path)?;
    names.retain(|name| is_preserved(name));
    Ok(names)
}

/// The same with the names of ACLs and labels.
pub(crate) fn all_local_names(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    let mut list = vec![0_u8; BYTES_MAX];
    let length = match listxattr(path, &mut list[..]) {
        Err(Errno::NOTSUP) => 0,
        listed => listed?,
    };
    let names = list[..length].split(|byte| *byte == 0);
    let names = names.filter(|name| !name.is_empty());
    Ok(names.map(<[u8]>::to_vec).collect())
}

pub(crate) fn local_value(path: &Path, name: &[u8]) -> rustix::io::Result<Vec<u8>> {
    let mut value = vec![0_u8; BYTES_MAX];
    let length = getxattr(path, name, &mut value[..])?;
    value.truncate(length);
    Ok(value)
}

/// Copies the portable ones among `names` from a local file to `target`, one value at a time. May
/// make `target` writable: the caller sets the mode afterwards.
pub(crate) async fn upload(
    fs: &FileSystem,
    local: &Path,
    names: &[Vec<u8>],
    target: &Attributes,
) -> Result<Vec<Loss>> {
    let inode = InodeId(target.inode);
    if target.mode & OWNER_WRITE == 0 && names.iter().any(|name| is_portable(name)) {
        let writable = AttributeChange {
            mode: Some(target.mode | OWNER_WRITE),
            ..AttributeChange::default()
        };
        fs.set_attributes(inode, writable).await?;
    }
    let mut losses = Vec::new();
    for name in names {
        if !is_portable(name) {
            continue;
        }
        let attribute = Attribute::Xattr(name);
        let (path, wanted) = (local.to_path_buf(), name.clone());
        let value = match blocking(move || local_value(&path, &wanted)).await {
            Ok(value) => value,
            // Removed since it was listed.
            Err(Errno::NODATA) => continue,
            Err(error) => {
                losses.push(Loss::failure(attribute, error));
                continue;
            }
        };
        let set = fs.set_xattr(inode, name.clone(), value, XattrMode::Set, true);
        let Err(error) = set.await else { continue };
        losses.push(match error.code() {
            ErrorCode::NotPermitted if is_privileged(name) => {
                Loss::warning(attribute, ErrorCode::NotPermitted.text())
            }
            ErrorCode::TooLarge => Loss::failure(attribute, "over the cluster's limit for a file"),
            _ => return Err(error),
        });
    }
    Ok(losses)
}

/// The attributes of an inode in the cluster. Costs one request, and one more for each value.
pub(crate) async fn download(fs: &FileSystem, inode: InodeId) -> Result<Vec<Xattr>> {
    let mut xattrs = Vec::new();
    for name in fs.list_xattrs(inode, true).await? {
        if !is_preserved(&name) {
            continue;
        }
        match fs.get_xattr(inode, name.clone(), true).await {
            Ok(value) => xattrs.push(Xattr { name, value }),
            // Removed since it was listed.
            Err(error) if error.code() == ErrorCode::NoAttribute => {}
            Err(error) => return Err(error),
        }
    }
    Ok(xattrs)
}

/// Sets attributes of a local copy of `source`. May make the copy writable: the caller sets the
/// mode afterwards. Blocks.
pub(crate) fn set_local(
    file: &File,
    xattrs: &[Xattr],
    source: &Attributes,
) -> io::Result<Vec<Loss>> {
    if xattrs.is_empty() {
        return Ok(Vec::new());
    }
    let mode = file.metadata()?.permissions().mode() & 0o7777;
    if mode & OWNER_WRITE == 0 {
        file.set_permissions(Permissions::from_mode(mode | OWNER_WRITE))?;
    }
    let losses = xattrs.iter().map(|xattr| set_one(file, xattr, source));
    Ok(losses.filter_map(|set| set.err()).collect())
}

fn set_one(file: &File, xattr: &Xattr, source: &Attributes) -> std::result::Result<(), Loss> {
    let name = xattr.name.as_slice();
    let attribute = Attribute::Xattr(name);
    check_capability(name, source)?;
    fsetxattr(file, name, &xattr.value, XattrFlags::empty()).map_err(|error| match error {
        Errno::PERM if is_privileged(name) => Loss::warning(attribute, error),
        // ext4 limits a file's attributes to one block, and reports that as a full disk.
        Errno::NOSPC | Errno::TOOBIG | Errno::RANGE => Loss::failure(
            attribute,
            "too large for this file system, or no space left",
        ),
        _ => Loss::failure(attribute, error),
    })
}
