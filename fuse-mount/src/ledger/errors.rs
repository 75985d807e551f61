//! Write-back errors: changes that were lost after their system call had returned. The next fsync of
//! the inode fails, and every loss also counts for the root.

use std::collections::BTreeSet;

use cairn_protocol::ids::InodeId;
use futures::FutureExt;

use super::{Fence, Ledger, Receipt, Records};
use crate::errno::{Errno, Outcome};
use crate::record::{ErrorRecord, LossRecord};

/// Beyond this many records, a further loss counts for every directory.
const RECORDS_MAX: usize = 1 << 18;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SyncError {
    /// Only a close has reported it, whose result shells ignore.
    OfClose(Errno),
    Unreported,
}

impl Records {
    pub(super) fn accepts_error(&mut self) -> bool {
        let is_full = self.by_inode.len() >= RECORDS_MAX;
        if is_full {
            self.unplaced = Some(BTreeSet::new());
        }
        !is_full
    }
}

impl Ledger {
    /// Records that a change of an inode, or below it, was lost. With `fails_names`, the next new
    /// name in it or for it fails too.
    pub(crate) fn record_error(&self, inode: InodeId, fails_names: bool) {
        let mut records = self.lock();
        records.update(self.root(), |it| it.error = Some(SyncError::Unreported));
        if records.accepts_error() {
            records.update(inode, |it| {
                it.error = Some(SyncError::Unreported);
                if fails_names {
                    it.add_loss(Errno::EIO, None, &[inode]);
                }
            });
        }
    }

    /// Makes the next fsync of each directory fail, until the root has reported the loss.
    pub(crate) fn record_unplaced_loss(&self) {
        self.lock().unplaced = Some(BTreeSet::new());
        self.record_error(self.root(), false);
    }

    /// Whether an unmount would report a loss.
    pub(crate) fn has_loss(&self) -> bool {
        self.lock()
            .by_inode
            .get(&self.root())
            .is_some_and(|it| it.error.is_some())
    }

    /// Records that a program has emptied or removed a file, and so needs none of its lost data.
    pub(crate) fn note_replaced(&self, inode: InodeId) {
        self.update(inode, |it| {
            it.error.take_if(|it| *it != SyncError::Unreported);
            it.fence.take_if(|it| *it == Fence::UntilRewritten);
            it.forgive_loss();
        });
    }

    /// Fails once if a change to this file was lost, and no call has reported that.
    pub(crate) fn report_unreported(&self, inode: InodeId) -> Outcome<()> {
        let error = self.update(inode, |it| {
            it.error.take_if(|it| *it == SyncError::Unreported)
        });
        error.map_or(Ok(()), |_| Err(Errno::EIO))
    }

    /// The result of a file's fsync. It reports each error once.
    pub(crate) fn report_to_file(&self, inode: InodeId) -> Outcome<()> {
        self.update(inode, |it| {
            let error = it.error.take().inspect(|_| it.forgive_loss());
            match error {
                None => Ok(()),
                Some(SyncError::OfClose(errno)) => Err(errno),
                Some(SyncError::Unreported) => Err(Errno::EIO),
            }
        })
    }

    /// The result of a directory's fsync. That of the root answers for the whole mount.
    pub(crate) fn report_to_directory(&self, inode: InodeId) -> Outcome<()> {
        let reported = self.report_to_file(inode);
        let records = &mut *self.lock();
        let may_have_lost = records.unplaced.as_mut().is_some_and(|it| it.insert(inode));
        records
            .unplaced
            .take_if(|it| inode == self.root() || it.len() >= RECORDS_MAX);
        if inode == self.root() && reported.is_err() {
            while let Some(&(directory, _)) = records.lost.first() {
                records.take_losses_in(directory, None);
            }
        }
        if may_have_lost {
            Err(Errno::EIO)
        } else {
            reported
        }
    }

    /// Fails once if the previous process had not yet reported lost data to this handle.
    pub(crate) fn report_to_handle(&self, inode: InodeId, handle: u64) -> Outcome<()> {
        self.update(inode, |it| {
            if !it.handles.remove(&handle) {
                return Ok(());
            }
            it.error.get_or_insert(SyncError::OfClose(Errno::EIO));
            Err(Errno::EIO)
        })
    }

    /// Whether a successor must fail this handle's next flush. All operations are complete.
    pub(crate) fn owes_error(&self, inode: InodeId, handle: u64) -> bool {
        let results = self.end_deferral(inode).into_iter().map(Receipt::result);
        results
            .map(tokio::task::unconstrained)
            .any(|it| matches!(it.now_or_never(), Some(Err(_))))
            || self.update(inode, |it| {
                it.handles.contains(&handle) || it.fence.is_some()
            })
    }

    pub(crate) fn inherit_error(&self, inode: InodeId, handle: u64) {
        self.update(inode, |it| it.handles.insert(handle));
    }

    /// Returns the errors that no fsync has reported. The successor reports each as `EIO`.
    pub(crate) fn export(&self) -> ErrorRecord {
        let records = self.lock();
        let failed = records.by_inode.iter().filter(|(_, it)| it.error.is_some());
        ErrorRecord {
            is_unplaced: records.unplaced.is_some(),
            failed: failed.map(|(it, _)| it.0).collect(),
            fenced: records
                .by_inode
                .iter()
                .filter(|(_, it)| it.fence == Some(Fence::UntilRewritten))
                .map(|(it, _)| it.0)
                .collect(),
            lost: records
                .by_inode
                .iter()
                .filter(|(_, it)| it.loss.is_some() || it.incomplete.is_some())
                .map(|(inode, it)| {
                    let places = it.lost_in().iter().chain(it.incomplete.map(|_| inode));
                    let directories = places.map(|it| it.0).collect();
                    (inode.0, LossRecord { directories })
                })
                .collect(),
        }
    }

    pub(crate) fn import(&self, from: ErrorRecord) {
        for inode in from.failed {
            self.update(InodeId(inode), |it| it.error = Some(SyncError::Unreported));
        }
        for inode in from.fenced {
            self.fence(InodeId(inode), Fence::UntilRewritten);
        }
        for (inode, LossRecord { directories }) in from.lost {
            let directories = Vec::from_iter(directories.into_iter().map(InodeId));
            self.update(InodeId(inode), |it| {
                it.add_loss(Errno::EIO, None, &directories);
            });
        }
        if from.is_unplaced {
            self.record_unplaced_loss();
        }
    }
}
