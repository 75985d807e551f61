//! Records write-back errors: inodes that lost a change after its system call had returned. The
//! next fsync of such an inode fails.

use cairn_protocol::ids::InodeId;
use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::messages::operation::{OperationKind, Step};

use super::{State, WriteBehind};
use crate::errno::Errno;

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
