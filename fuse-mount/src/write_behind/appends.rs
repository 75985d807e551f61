//! Tracks appends whose offsets the mount chose, until they are committed.

use std::collections::BTreeSet;

use cairn_protocol::ids::InodeId;

use super::{Phase, WriteBehind};

/// The files with local appends.
#[derive(Debug, Default)]
pub(super) struct Appends {
    /// Files with appends whose offsets this mount chose. They are committed before a return.
    pub(super) appended: BTreeSet<InodeId>,
    /// Files whose background commit has not begun.
    due: BTreeSet<InodeId>,
}

impl WriteBehind {
    /// Records that a file's local appends are committed.
    pub(crate) fn appends_committed(&self, inode: InodeId) {
        self.lock().appends.appended.remove(&inode);
    }

    /// Takes the files whose background commit is due. The caller begins those commits.
    pub(crate) fn take_due_appends(&self) -> BTreeSet<InodeId> {
        std::mem::take(&mut self.lock().appends.due)
    }

    /// Returns the size of a file to which an append may be applied locally.
    pub(crate) fn begin_append(&self, inode: InodeId) -> Option<u64> {
        let mut state = self.lock();
        let is_local = state.phase == Phase::Active && state.covered.contains(&inode);
        let size = state.own.get(&inode).filter(|_| is_local)?.attributes.size;
        state.appends.appended.insert(inode);
        Some(size)
    }

    /// Has the flusher commit a file's data with the next batch.
    pub(crate) fn commit_soon(&self, inode: InodeId) {
        self.lock().appends.due.insert(inode);
        self.work.notify_one();
    }

    pub(crate) fn has_appends(&self, inode: InodeId) -> bool {
        self.lock().appends.appended.contains(&inode)
    }

    /// Takes the files with local appends, before the delegations are returned.
    pub(crate) fn take_appended(&self) -> BTreeSet<InodeId> {
        std::mem::take(&mut self.lock().appends.appended)
    }
}
