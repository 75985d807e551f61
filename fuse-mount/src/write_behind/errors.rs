//! Records write-back errors: inodes that lost a change after its system call had returned. The
//! next fsync of such an inode fails. Every loss also counts for the root.

use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::ids::InodeId;

use super::{State, WriteBehind};
use crate::errno::Errno;
use crate::inode::open_list::{CrashFlags, FlagWriter};
use crate::record::ErrorRecord;

/// Most inodes in each table. Beyond that, the highest numbers are evicted, so never the root.
const FAILED_MAX: usize = 1 << 18;

/// Write-back errors that are still to be reported.
#[derive(Debug, Default)]
pub(super) struct Errors {
    failed: BTreeSet<InodeId>,
    /// Set after a loss whose place is unknown: the directories that have reported it.
    unplaced: Option<BTreeSet<InodeId>>,
    /// Errors that only a close has reported.
    close_errors: BTreeMap<InodeId, Errno>,
    /// Only a mount with a holder has one.
    flags: Option<FlagWriter>,
}

impl State {
    pub(super) fn update_crash_flags(&mut self) {
        if let Some(flags) = &mut self.errors.flags {
            flags.set(CrashFlags {
                has_loss: self.errors.failed.contains(&InodeId::ROOT),
                needed_journal: self
                    .log
                    .journal
                    .as_ref()
                    .filter(|it| it.has_pending())
                    .map(|it| it.journal().id()),
            });
        }
    }
}

impl WriteBehind {
    pub(crate) fn keep_crash_flags(&self, flags: FlagWriter) {
        let mut state = self.lock();
        state.errors.flags = Some(flags);
        state.update_crash_flags();
    }

    pub(crate) fn record_errors(&self, inodes: impl IntoIterator<Item = InodeId>) {
        let mut state = self.lock();
        let failed = &mut state.errors.failed;
        failed.extend(inodes.into_iter().chain([InodeId::ROOT]));
        while failed.len() > FAILED_MAX {
            failed.pop_last();
        }
        state.update_crash_flags();
    }

    /// Makes the next fsync of each directory fail, until the root has reported the loss.
    pub(crate) fn record_unplaced_loss(&self) {
        self.lock().errors.unplaced = Some(BTreeSet::new());
        self.record_errors([]);
    }

    /// Returns the unreported errors. The successor reports each as `EIO`.
    pub(crate) fn export_errors(&self) -> ErrorRecord {
        let errors = &self.lock().errors;
        let failed = errors.failed.iter().chain(errors.close_errors.keys());
        ErrorRecord {
            is_unplaced: errors.unplaced.is_some(),
            failed: failed.map(|it| it.0).collect(),
        }
    }

    pub(crate) fn import_errors(&self, from: ErrorRecord) {
        self.lock()
            .errors
            .failed
            .extend(from.failed.into_iter().map(InodeId));
        if from.is_unplaced {
            self.record_unplaced_loss();
        }
    }

    pub(crate) fn record_close_error(&self, inode: InodeId, errno: Errno) {
        let errors = &mut self.lock().errors.close_errors;
        if errors.len() >= FAILED_MAX {
            errors.pop_last();
        }
        errors.insert(inode, errno);
    }

    pub(crate) fn take_close_error(&self, inode: InodeId) -> Option<Errno> {
        self.lock().errors.close_errors.remove(&inode)
    }

    /// Returns true, once, if a change to this inode or below it was lost.
    pub(crate) fn take_error(&self, inode: InodeId, is_directory: bool) -> bool {
        let mut state = self.lock();
        let Errors {
            failed, unplaced, ..
        } = &mut state.errors;
        unplaced.take_if(|it| inode == InodeId::ROOT || it.len() >= FAILED_MAX);
        let may_have_lost = is_directory && unplaced.as_mut().is_some_and(|it| it.insert(inode));
        let has_lost = failed.remove(&inode);
        state.update_crash_flags();
        has_lost || may_have_lost
    }
}
