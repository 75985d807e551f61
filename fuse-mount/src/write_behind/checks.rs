//! Decides whether apply is certain to accept an operation, by the rules that apply uses. Any other
//! operation goes to the cluster at once, so that the program gets the refusal.
//!
//! The kernel's own checks do not suffice: it knows capabilities, and not the mount's user.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, Caller, InodeKind};
use cairn_protocol::messages::operation::SetAttributes;
use cairn_protocol::names::{UNREGISTERED_ID, is_table_id};
use cairn_protocol::{acl, rules};

use super::{NewInode, State, WriteBehind};

const SET_IDS: u32 = libc::S_ISUID | libc::S_ISGID;
const WRITE: u32 = libc::W_OK as u32;
const WRITE_AND_SEARCH: u32 = WRITE | libc::X_OK as u32;

impl WriteBehind {
    /// Learns from an inode in the cluster that its owner and group are valid.
    pub(crate) fn note_owner(&self, inode: &Attributes) {
        self.lock().note_ids(inode.uid, inode.gid);
    }
}

impl State {
    /// The name table assigns its ids in order.
    pub(super) fn note_ids(&mut self, uid: u32, gid: u32) {
        for id in [uid, gid].into_iter().filter(|&it| is_table_id(it)) {
            self.name_count = self.name_count.max(id - UNREGISTERED_ID);
        }
    }

    fn are_assigned(&self, ids: impl IntoIterator<Item = u32>) -> bool {
        ids.into_iter()
            .all(|it| rules::is_assigned(it, self.name_count))
    }

    fn allows(&self, caller: &Caller, inode: &Attributes, mask: u32) -> bool {
        let owner = (inode.uid, inode.gid);
        let by_mode = caller.uid == 0 || rules::mode_allows(caller, inode.mode, owner, mask);
        // An ACL does not apply to the superuser, and the mode holds its entry for the owner.
        if !inode.has_acl || rules::owns(caller, inode.uid) {
            return by_mode;
        }
        match self.acls(InodeId(inode.inode)) {
            Some(acls) if acls.access.is_empty() => by_mode,
            Some(acls) => acl::allows(&acls.access, caller, owner, mask),
            None => false,
        }
    }

    /// The mount's user and an exclusive inode, if that user has the rights of its owner.
    pub(super) fn owned(&self, inode: InodeId) -> Option<(&Caller, &Attributes)> {
        let (actor, found) = (
            &self.works.as_ref()?.caller,
            &self.own.get(&inode)?.attributes,
        );
        rules::owns(actor, found.uid).then_some((actor, found))
    }

    /// The owner is not bound by a sticky bit.
    pub(super) fn may_change_names(&self, directory: InodeId) -> bool {
        self.delegated.contains_key(&directory)
            && self
                .owned(directory)
                .is_some_and(|(actor, it)| self.allows(actor, it, WRITE_AND_SEARCH))
    }

    pub(super) fn may_create(&self, who: &Caller, new: &NewInode<'_>) -> bool {
        self.owned(new.parent)
            .is_some_and(|(_, it)| self.allows(who, it, WRITE_AND_SEARCH))
            && rules::may_create(who, new.kind)
            && self.are_assigned([who.uid, who.gid])
    }

    pub(super) fn may_write(&self, file: InodeId) -> bool {
        self.owned(file)
            .is_some_and(|(actor, it)| self.allows(actor, it, WRITE))
    }

    pub(super) fn may_set(&self, set: &SetAttributes) -> bool {
        let Some((actor, inode)) = self.owned(InodeId(set.location.inode)) else {
            return false;
        };
        // The result of these depends on more than the mount knows, such as the groups of a renewed token.
        let is_uncertain = set.mode.unwrap_or(0) & SET_IDS != 0
            || (set.uid.or(set.gid).is_some() && (inode.mode & SET_IDS != 0 || actor.uid != 0))
            || set.replication.is_some()
            || (set.mode.is_some() && inode.kind() == InodeKind::Symlink);
        !is_uncertain && self.are_assigned(set.uid.into_iter().chain(set.gid))
    }
}
