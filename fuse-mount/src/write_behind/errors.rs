//! Records write-back errors: inodes that lost a change after its system call had returned. The
//! next fsync of such an inode fails.

use cairn_protocol::ids::InodeId;
use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::messages::operation::{OperationKind, Step};

use super::{State, WriteBehind};
use crate::errno::Errno;
use crate::inode::journal::UnflushedFlag;
use crate::record::ErrorRecord;

/// Most inodes with an unreported error.
const FAILED_MAX: usize = 1 << 18;

/// Write-back errors that are still to be reported.
#[derive(Debug, Default)]
pub(super) struct Errors {
    /// How many operations and commits have failed.
    pub(super) failures: u64,
    /// How many of those failures have been reported to a caller.
    pub(super) failures_reported: u64,
    pub(super) failed_inodes: FailedInodes,
    /// Errors that only a close has reported. Bounded like `failed_inodes`.
    close_errors: BTreeMap<InodeId, Errno>,
    /// Only a mount with a holder has one.
    unflushed: Option<UnflushedFlag>,
}

/// The inodes with an unreported error. Beyond [`FAILED_MAX`], the lowest numbers are evicted.
#[derive(Debug, Default)]
pub(super) struct FailedInodes(BTreeSet<InodeId>);

impl FailedInodes {
    pub(super) fn insert(&mut self, inode: InodeId) {
        if self.0.len() >= FAILED_MAX {
            self.0.pop_first();
        }
        self.0.insert(inode);
    }

    /// Adds the inodes that an operation would have created or changed.
    pub(super) fn insert_step(&mut self, step: &Step) {
        let place = match &step.operation.kind {
            Some(OperationKind::Create(create)) => &create.location,
            Some(OperationKind::Mkdir(mkdir)) => &mkdir.location,
            Some(OperationKind::Symlink(symlink)) => &symlink.location,
            Some(OperationKind::Unlink(unlink)) => &unlink.location,
            Some(OperationKind::Rmdir(rmdir)) => &rmdir.location,
            Some(OperationKind::SetAttributes(set)) => &set.location,
            Some(OperationKind::Commit(commit)) => &commit.location,
            Some(OperationKind::Truncate(truncate)) => &truncate.location,
            Some(OperationKind::Rename(rename)) => {
                self.insert(InodeId(rename.source.inode));
                &rename.target
            }
            Some(OperationKind::Link(link)) => {
                self.insert(InodeId(link.source.inode));
                &link.location
            }
            _ => return,
        };
        self.insert(InodeId(place.inode));
        if step.inode != 0 {
            self.insert(InodeId(step.inode));
        }
    }
}

impl State {
    pub(super) fn set_unflushed(&mut self, is_set: bool) {
        if let Some(flag) = &mut self.errors.unflushed {
            flag.set(is_set);
        }
    }

    /// Records an error for each inode with an operation after this sequence number.
    pub(super) fn fail_after(&mut self, flushed: u64) {
        let directories = self.delegated.iter().map(|(inode, it)| (inode, &it.step));
        let own = self.own.iter().map(|(inode, it)| (inode, &it.step));
        for (inode, step) in directories.chain(own).chain(&self.common) {
            if *step > flushed {
                self.errors.failed_inodes.insert(*inode);
            }
        }
    }
}

impl WriteBehind {
    pub(crate) fn keep_unflushed_flag(&self, flag: UnflushedFlag) {
        self.lock().errors.unflushed = Some(flag);
    }

    pub(super) fn update_unflushed_flag(&self) {
        let flushed = *self.flushed.borrow();
        let mut state = self.lock();
        let is_set = state.log.last > flushed
            || !state.closed_files.closing.is_empty()
            || state.errors.failures > state.errors.failures_reported;
        state.set_unflushed(is_set);
    }

    /// Returns the unreported errors. The successor reports each as `EIO`.
    pub(crate) fn export_errors(&self) -> ErrorRecord {
        let State {
            errors,
            closed_files,
            ..
        } = &*self.lock();
        let failed = errors
            .failed_inodes
            .0
            .iter()
            .chain(errors.close_errors.keys());
        ErrorRecord {
            is_unreported: errors.failures > errors.failures_reported,
            failed: failed.map(|it| it.0).collect(),
            lost: closed_files.lost.iter().map(|it| it.0).collect(),
            linked_lost: closed_files.linked_lost.iter().map(|it| it.0).collect(),
        }
    }

    pub(crate) fn import_errors(&self, from: ErrorRecord) {
        let inodes = |numbers: Vec<u64>| numbers.into_iter().map(InodeId).collect();
        let mut state = self.lock();
        state.errors.failures = from.is_unreported.into();
        state.errors.failed_inodes = FailedInodes(inodes(from.failed));
        state.closed_files.lost = inodes(from.lost);
        state.closed_files.linked_lost = inodes(from.linked_lost);
    }

    pub(crate) fn record_close_error(&self, inode: InodeId, errno: Errno) {
        let errors = &mut self.lock().errors.close_errors;
        if errors.len() >= FAILED_MAX {
            errors.pop_first();
        }
        errors.insert(inode, errno);
    }

    pub(crate) fn take_close_error(&self, inode: InodeId) -> Option<Errno> {
        self.lock().errors.close_errors.remove(&inode)
    }

    /// Returns true, once, if a change to this inode was lost.
    pub(crate) fn take_error(&self, inode: InodeId) -> bool {
        self.lock().errors.failed_inodes.0.remove(&inode)
    }
}
