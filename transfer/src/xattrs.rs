//! The kinds of extended attributes, and how to read those of a local file.

use std::io;
use std::path::Path;

use cairn_client::acl::{List, Tag};
use rustix::fs::{getxattr, listxattr};
use rustix::io::Errno;

/// The attribute that holds an inode's ACL.
pub const ACCESS_LIST: &str = "system.posix_acl_access";
/// The attribute that holds a directory's default ACL.
pub const DEFAULT_LIST: &str = "system.posix_acl_default";

/// Linux's limit for one value, and for the list of a file's names.
const BYTES_MAX: usize = 64 << 10;

/// A copy gets its SELinux label from the policy of the machine that it is on, as with `cp -p`.
pub(crate) const SELINUX_LABEL: &[u8] = b"security.selinux";

pub(crate) fn is_privileged(name: &[u8]) -> bool {
    name.starts_with(b"trusted.") || name.starts_with(b"security.")
}

/// False for names that belong to one kind of file system, such as `system.nfs4_acl`.
pub(crate) fn is_portable(name: &[u8]) -> bool {
    name.starts_with(b"user.") || is_privileged(name)
}

/// The names of a local file's attributes. Follows symbolic links. Blocks.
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

/// The mode for a copy that cannot have its source's ACL. With an ACL, the group bits are the mask
/// of all named entries. Without it they would grant the owning group that much.
pub(crate) fn mode_without_acl(mode: u32, acl: &[u8]) -> u32 {
    let acl = List::decode(acl);
    let group = acl.and_then(|acl| acl.entries().find(|(tag, _)| *tag == Tag::Group));
    let permissions = group.map_or(0, |(_, permissions)| u32::from(permissions));
    mode & (!0o070 | (permissions << 3))
}

pub(crate) fn is_acl(name: &[u8]) -> bool {
    name == ACCESS_LIST.as_bytes() || name == DEFAULT_LIST.as_bytes()
}
