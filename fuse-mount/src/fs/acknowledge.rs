//! Decides when a local operation may be acknowledged: at once if it is in the journal or if the
//! caller's own close will report its loss, and otherwise after its commit.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use cairn_protocol::ids::InodeId;
use futures::FutureExt;

use super::MountedFs;
use crate::caller::Thread;
use crate::errno::{Errno, Outcome, to_errno};
use crate::write_behind::{FlushError, Receipt};

/// Most operations that wait for one file's close.
const DEFERRED_MAX: usize = 16;

/// The open files whose creation is not in a journal. The lock is held briefly.
#[derive(Debug, Default)]
pub(super) struct NewFiles(Mutex<BTreeMap<InodeId, NewFile>>);

#[derive(Debug)]
struct NewFile {
    /// `None` after any close, which may have been the creator's last.
    creator: Option<Thread>,
    deferred: Vec<Receipt>,
}

impl NewFiles {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<InodeId, NewFile>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Leaves the result of a file's creation to its close.
    pub(super) fn insert(&self, inode: InodeId, creation: Receipt) {
        if !creation.is_journaled() {
            let creator = Some(Thread::current());
            self.lock().insert(
                inode,
                NewFile {
                    creator,
                    deferred: vec![creation],
                },
            );
        }
    }

    pub(super) fn remove(&self, inode: InodeId) {
        self.lock().remove(&inode);
    }

    /// Leaves the result of a change to the file's close, if the caller still has to close it.
    fn defer(&self, inode: InodeId, change: &Receipt) -> bool {
        let creator = self.lock().get(&inode).and_then(|it| it.creator);
        if !creator.is_some_and(|it| it.shares_process_with(Thread::current())) {
            return false;
        }
        let mut files = self.lock();
        let file = files
            .get_mut(&inode)
            .filter(|it| it.creator.is_some() && it.deferred.len() < DEFERRED_MAX);
        file.map(|it| it.deferred.push(change.clone())).is_some()
    }

    /// Returns the deferred operations, and defers no more.
    fn end_deferral(&self, inode: InodeId) -> Vec<Receipt> {
        self.lock().get_mut(&inode).map_or_else(Vec::new, |file| {
            file.creator = None;
            file.deferred.clone()
        })
    }

    pub(super) fn has_failed(&self, inode: InodeId) -> bool {
        let results = self.end_deferral(inode).into_iter().map(Receipt::result);
        results
            .map(tokio::task::unconstrained)
            .any(|it| matches!(it.now_or_never(), Some(Err(_))))
    }
}

impl MountedFs {
    /// Returns once the operation would survive the death of this process.
    pub(super) async fn acknowledge(&self, receipt: Receipt) -> Outcome<()> {
        if receipt.is_journaled() {
            return Ok(());
        }
        let committed = async {
            self.write_behind.wait_step(receipt.seq).await;
            receipt.result().await
        };
        let result = Box::pin(self.await_log(committed)).await.and_then(|it| {
            it.map_err(|error| match error {
                FlushError::Refused(error) => to_errno(error),
                FlushError::NotSent | FlushError::Unknown { .. } => Errno::EIO,
            })
        });
        // The kernel assumes that the operation had no effect, but it may still be committed.
        result.inspect_err(|_| self.tracker.request_reset())
    }

    /// Like [`Self::acknowledge`], for a change of one inode.
    pub(super) async fn acknowledge_change(&self, inode: InodeId, receipt: Receipt) -> Outcome<()> {
        if receipt.is_journaled() || self.new_files.defer(inode, &receipt) {
            return Ok(());
        }
        self.acknowledge(receipt).await
    }

    /// Reports the operations that were left to a file's close, after `flushed` has reported its data.
    pub(super) async fn acknowledge_deferred(
        &self,
        inode: InodeId,
        flushed: Outcome<()>,
    ) -> Outcome<()> {
        let deferred = self.new_files.end_deferral(inode);
        flushed?;
        for receipt in deferred {
            self.acknowledge(receipt).await?;
        }
        Ok(())
    }
}
