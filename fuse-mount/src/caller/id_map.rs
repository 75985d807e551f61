//! Presents the mount's user in the cluster as a local user, so that the kernel grants the local
//! user what the cluster grants the mount. Only the FUSE adapter sees local ids.
//!
//! The two uids are swapped, and so are the two primary groups, which loses no information. The
//! kernel cannot know the user's other groups in the cluster. As the group of a directory, they
//! appear as the local primary group, or `chmod` would clear its set-group-ID bit. Elsewhere, and on a
//! mount that other local users may enter, they add an ACL entry for the local user.

use cairn_protocol::acl::{Entry, Tag};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, Caller, InodeKind};

use crate::record::LocalUser;

/// One user's ids on this machine and in the cluster.
#[derive(Debug)]
pub(crate) struct IdMap {
    pub(crate) local: LocalUser,
    pub(crate) remote: Caller,
    /// Whether other local users can use the mount. Some may share the user's primary group.
    pub(crate) admits_others: bool,
    /// The mount's top directory.
    pub(crate) root: InodeId,
}

fn swap(id: u32, [first, second]: [u32; 2]) -> u32 {
    match id {
        _ if id == first => second,
        _ if id == second => first,
        _ => id,
    }
}

impl IdMap {
    /// Whether the local user already has the uid and all groups of the cluster's user.
    pub(crate) fn is_redundant(&self) -> bool {
        let mut groups = self.remote.groups.iter().chain([&self.remote.gid]);
        self.local.uid == self.remote.uid && groups.all(|&it| self.is_local_member(it))
    }

    /// Translates a uid in either direction.
    pub(crate) fn swap_uid(&self, uid: u32) -> u32 {
        swap(uid, [self.local.uid, self.remote.uid])
    }

    /// Translates a gid in either direction.
    pub(crate) fn swap_gid(&self, gid: u32) -> u32 {
        swap(gid, [self.local.gid, self.remote.gid])
    }

    fn is_local_member(&self, gid: u32) -> bool {
        gid == self.local.gid || self.local.groups.contains(&gid)
    }

    fn is_remote_member(&self, gid: u32) -> bool {
        gid == self.remote.gid || self.remote.groups.contains(&gid)
    }

    /// Whether the user is in this group, and the kernel does not know it.
    fn is_hidden_member(&self, gid: u32) -> bool {
        self.is_remote_member(gid) && !self.is_local_member(self.swap_gid(gid))
    }

    /// The owner and the permissions that the kernel sees. The top directory keeps other local users
    /// out, because the kernel serves much from its caches without a request.
    pub(crate) fn shown_owner_and_mode(&self, inode: &Attributes) -> (u32, u32) {
        if self.local.is_sole && inode.inode == self.root.0 {
            (self.local.uid, inode.mode & 0o7000 | 0o700)
        } else {
            (self.swap_uid(inode.uid), inode.mode & 0o7777)
        }
    }

    /// The group that the kernel sees.
    pub(crate) fn shown_gid(&self, inode: &Attributes) -> u32 {
        if !self.admits_others
            && inode.kind() == InodeKind::Directory
            && self.is_hidden_member(inode.gid)
        {
            self.local.gid
        } else {
            self.swap_gid(inode.gid)
        }
    }

    /// Translates an ACL in either direction.
    pub(crate) fn swap_acl(&self, entries: &mut [Entry]) {
        for entry in entries.iter_mut() {
            match &mut entry.tag {
                Tag::User(uid) => *uid = self.swap_uid(*uid),
                Tag::NamedGroup(gid) => *gid = self.swap_gid(*gid),
                Tag::Owner | Tag::Group | Tag::Mask | Tag::Other => {}
            }
        }
        entries.sort_by_key(|it| it.tag);
    }

    /// An entry that gives the user what an ACL gives the user's groups, if the kernel needs one.
    pub(crate) fn entry_for_groups(&self, entries: &[Entry], inode: &Attributes) -> Option<Entry> {
        let tag = Tag::User(self.remote.uid);
        let (mut permissions, mut is_needed) = (0, false);
        for entry in entries {
            let gid = match entry.tag {
                Tag::Group => inode.gid,
                Tag::NamedGroup(gid) => gid,
                other if other == tag => return None,
                _ => continue,
            };
            if self.is_remote_member(gid) {
                permissions |= entry.permissions;
                is_needed |= entry.tag.is_named() || !self.is_local_member(self.shown_gid(inode));
            }
        }
        (is_needed && inode.uid != self.remote.uid).then_some(Entry { tag, permissions })
    }
}
