//! Keeps the ACLs of delegated directories, and of the inodes that are created in them.
//!
//! Only `chmod` changes an ACL locally. Any other change first returns the directory or downgrades
//! the file.

use bytes::Bytes;
use cairn_protocol::acl::{self, Tag};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::InodeKind;

use super::{NewInode, State, WriteBehind};

/// An inode's ACLs in their binary form. An empty one does not exist.
#[derive(Clone, Debug, Default)]
pub(crate) struct Acls {
    /// In a stored value, the entries that the mode also holds may be outdated. So the files of a
    /// directory share one buffer, and `chmod` need not change it.
    pub(crate) access: Bytes,
    pub(crate) default: Bytes,
}

impl Acls {
    pub(super) fn is_empty(&self) -> bool {
        self.access.is_empty() && self.default.is_empty()
    }

    /// The mode and the ACLs of an inode that is created in the directory that has these.
    pub(super) fn pass_on(&self, new: &NewInode<'_>) -> (u32, Self) {
        if self.default.is_empty() || new.kind == InodeKind::Symlink {
            return (new.mode & !new.umask, Self::default());
        }
        let (mode, access) = acl::inherit(&self.default, new.mode);
        let copy_if = |inherits: bool| match inherits {
            true => self.default.clone(),
            false => Bytes::new(),
        };
        let acls = Self {
            access: copy_if(!access.is_empty()),
            default: copy_if(new.kind == InodeKind::Directory),
        };
        (mode, acls)
    }

    /// The groups that the access ACL names.
    pub(crate) fn named_groups(&self) -> Vec<u32> {
        let entries = acl::decode(&self.access).unwrap_or_default();
        let group = |entry: acl::Entry| match entry.tag {
            Tag::NamedGroup(group) => Some(group),
            _ => None,
        };
        entries.into_iter().filter_map(group).collect()
    }
}

impl WriteBehind {
    /// The current ACLs of a delegated directory or of an inode that was created locally.
    pub(crate) fn acls(&self, inode: InodeId) -> Option<Acls> {
        self.lock().acls(inode)
    }
}

impl State {
    pub(super) fn acls(&self, inode: InodeId) -> Option<Acls> {
        let own = self.own.get(&inode)?;
        let stored = match self.delegated.get(&inode) {
            Some(directory) => &directory.acls,
            None if own.created != 0 => &own.acls,
            None => return None,
        };
        Some(Acls {
            access: acl::after_chmod(&stored.access, own.attributes.mode).into(),
            default: stored.default.clone(),
        })
    }
}
