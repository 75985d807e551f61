//! Tracks files whose data is committed in the background: closed files and local appends.

use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::ids::InodeId;

use super::{Phase, WriteBehind};

/// The files that still have data to commit, and those whose data was lost.
#[derive(Debug, Default)]
pub(super) struct ClosedFiles {
    /// Files with appends whose offsets this mount chose. They are committed before a return.
    pub(super) appended: BTreeSet<InodeId>,
    /// Appended files that were still uncommitted at the return. Another client may have appended
    /// since, so their next commit fails.
    abandoned: BTreeSet<InodeId>,
    /// Closed files with data still to commit, and the loss count of each at its close.
    pub(super) closing: BTreeMap<InodeId, u64>,
    /// Files whose background commit has not begun.
    closed: BTreeSet<InodeId>,
    /// Files in `closing` that were hard-linked locally.
    pub(super) linked: BTreeSet<InodeId>,
    /// Linked files whose data was lost, until a rename reports that.
    pub(super) linked_lost: BTreeSet<InodeId>,
    /// Files whose data may be lost. None of them replaces another file before the loss is
    /// reported.
    pub(super) lost: BTreeSet<InodeId>,
}

/// Most files whose data loss is remembered.
pub(super) const LOST_MAX: usize = 65_536;

impl WriteBehind {
    /// Records that a file's local appends are committed.
    pub(crate) fn appends_committed(&self, inode: InodeId) {
        self.lock().closed_files.appended.remove(&inode);
    }

    /// Schedules the commit of a file that is being closed. Returns false if the caller must commit
    /// now: the file is not exclusive, was not created locally or has local appends, or a return
    /// has been requested.
    pub(crate) fn close_soon(&self, inode: InodeId, losses: u64) -> bool {
        let mut state = self.lock();
        let is_new = state.own.get(&inode).is_some_and(|own| own.made_here);
        let soon =
            state.phase == Phase::Active && is_new && !state.closed_files.appended.contains(&inode);
        if soon {
            state.set_unflushed(true);
            state.closed_files.closing.entry(inode).or_insert(losses);
            state.closed_files.closed.insert(inode);
            let own = state.own.get(&inode);
            if own.is_some_and(|own| own.attributes.nlink > 1) {
                state.closed_files.linked.insert(inode);
            }
            drop(state);
            self.work.notify_one();
        }
        soon
    }

    /// Takes the files whose background commit is due. The caller begins those commits.
    pub(crate) fn take_closed(&self) -> BTreeSet<InodeId> {
        std::mem::take(&mut self.lock().closed_files.closed)
    }

    /// Returns the closed files whose data is not yet committed.
    pub(crate) fn closing(&self) -> Vec<InodeId> {
        self.lock().closed_files.closing.keys().copied().collect()
    }

    /// Returns true, once, if data of a hard-linked file was lost.
    pub(crate) fn take_linked_lost(&self) -> bool {
        !std::mem::take(&mut self.lock().closed_files.linked_lost).is_empty()
    }

    /// Returns the closed, uncommitted files that were hard-linked locally.
    pub(crate) fn linked(&self) -> BTreeSet<InodeId> {
        self.lock().closed_files.linked.clone()
    }

    /// Whether a file is closed but still has data to commit.
    pub(crate) fn is_closing(&self, inode: InodeId) -> bool {
        self.lock().closed_files.closing.contains_key(&inode)
    }

    /// Whether any closed file has uncommitted data or an unreported loss.
    pub(crate) fn is_anything_left(&self) -> bool {
        let state = self.lock();
        !state.closed_files.closing.is_empty() || !state.closed_files.lost.is_empty()
    }

    /// Records that a file has nothing left to commit. `losses` is its current loss count, if
    /// known. A count that differs from the one at the close is a write-back error.
    pub(crate) fn closed(&self, inode: InodeId, losses: Option<u64>) {
        let mut state = self.lock();
        let before = state.closed_files.closing.remove(&inode);
        let is_linked = state.closed_files.linked.remove(&inode);
        if before.is_some() && losses.is_some() && before != losses {
            if is_linked && state.closed_files.linked_lost.len() < LOST_MAX {
                state.closed_files.linked_lost.insert(inode);
            }
            state.errors.failures += 1;
            state.errors.failed_inodes.insert(inode);
            if state.closed_files.lost.len() >= LOST_MAX {
                state.closed_files.lost.pop_first();
            }
            state.closed_files.lost.insert(inode);
        }
        drop(state);
        self.update_unflushed_flag();
        self.settled.notify_waiters();
    }

    /// Returns true, once, if data of a file may have been lost after it was closed.
    pub(crate) fn take_lost(&self, inode: InodeId) -> bool {
        self.lock().closed_files.lost.remove(&inode)
    }

    /// Like [`Self::take_lost`], but leaves the loss to be reported.
    pub(crate) fn is_lost(&self, inode: InodeId) -> bool {
        self.lock().closed_files.lost.contains(&inode)
    }

    /// Returns the size of a file to which an append may be applied locally.
    pub(crate) fn begin_append(&self, inode: InodeId) -> Option<u64> {
        let mut state = self.lock();
        let is_local = state.phase == Phase::Active && state.covered.contains(&inode);
        let size = state.own.get(&inode).filter(|_| is_local)?.attributes.size;
        state.closed_files.appended.insert(inode);
        Some(size)
    }

    /// Has the flusher commit a file's data with the next batch.
    pub(crate) fn commit_soon(&self, inode: InodeId) {
        self.lock().closed_files.closed.insert(inode);
        self.work.notify_one();
    }

    pub(crate) fn has_appends(&self, inode: InodeId) -> bool {
        self.lock().closed_files.appended.contains(&inode)
    }

    /// Fails the uncommitted local appends, before the delegations are returned.
    pub(crate) fn abandon_appends(&self, is_dirty: impl Fn(InodeId) -> bool) {
        let files = &mut self.lock().closed_files;
        let appended = std::mem::take(&mut files.appended);
        files
            .abandoned
            .extend(appended.into_iter().filter(|&inode| is_dirty(inode)));
    }

    /// Returns true, once, if a file's uncommitted data was abandoned.
    pub(crate) fn take_abandoned(&self, inode: InodeId) -> bool {
        self.lock().closed_files.abandoned.remove(&inode)
    }

    /// Forgets abandoned files whose commit was already in the log.
    pub(crate) fn retain_abandoned(&self, is_dirty: impl Fn(InodeId) -> bool) {
        self.lock()
            .closed_files
            .abandoned
            .retain(|&inode| is_dirty(inode));
    }
}
