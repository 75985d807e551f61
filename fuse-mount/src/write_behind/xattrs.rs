//! Keeps and sets the extended attributes of the files that were created locally.

use std::collections::BTreeMap;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{InodeKind, Location};
use cairn_protocol::messages::operation::{OperationKind, SetXattr, XattrMode};

use super::log::entry;
use super::{LocalChange, Phase, WriteBehind};
use crate::errno::Errno;
use crate::ledger::Permit;

/// Most bytes of names and values that are kept for one file. The cluster's limits are far higher,
/// so apply accepts whatever fits.
const FILE_BYTES_MAX: usize = 2048;

/// Values by name, without the ACLs.
pub(super) type Xattrs = BTreeMap<Vec<u8>, Vec<u8>>;

/// Whether the cluster stores this attribute as it is, for anyone who may write to the file.
pub(crate) fn is_user_xattr(name: &[u8]) -> bool {
    name.strip_prefix(b"user.").is_some_and(|it| !it.is_empty())
}

impl WriteBehind {
    /// The extended attributes of an inode that was created locally, other than its ACLs.
    pub(crate) fn xattrs(&self, inode: InodeId) -> Option<Xattrs> {
        let state = self.lock();
        let own = state.own.get(&inode).filter(|it| it.created != 0)?;
        Some(own.xattrs.clone())
    }

    /// Sets a `user.` attribute of a file that was created locally.
    pub(crate) fn set_xattr(
        &self,
        permit: Permit,
        inode: InodeId,
        (name, value): (&[u8], &[u8]),
        mode: XattrMode,
    ) -> LocalChange {
        let mut state = self.lock();
        let is_local = state.phase == Phase::Active
            && state.log.journals_rewrites()
            && permit.bound_session() == 0
            && is_user_xattr(name)
            && state.may_write(inode);
        let now = state.now();
        let Some(own) = (state.own.get_mut(&inode))
            .filter(|it| is_local && it.created != 0 && it.attributes.kind() == InodeKind::File)
        else {
            return LocalChange::NotLocal;
        };
        match (mode, own.xattrs.contains_key(name)) {
            (XattrMode::Create, true) => return LocalChange::Refused(Errno::EEXIST),
            (XattrMode::Replace, false) => return LocalChange::Refused(Errno::ENODATA),
            _ => {}
        }
        let others = own.xattrs.iter().filter(|it| it.0 != name);
        let other_bytes: usize = others.map(|it| it.0.len() + it.1.len()).sum();
        if other_bytes + name.len() + value.len() > FILE_BYTES_MAX {
            return LocalChange::NotLocal;
        }
        own.xattrs.insert(name.into(), value.into());
        own.attributes.ctime_ns = now;
        let set = SetXattr {
            location: Location::inode(inode),
            follow: false,
            name: name.into(),
            value: value.into(),
            mode: XattrMode::Set as i32,
        };
        let receipt = state.push(permit, entry(OperationKind::SetXattr(set), now), Vec::new());
        state.note_step(inode, receipt.seq);
        drop(state);
        self.work.notify_one();
        LocalChange::Done(inode, receipt)
    }
}
