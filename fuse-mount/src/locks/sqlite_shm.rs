//! The SQLite shared-memory files that this mount has locked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use cairn_client::Custodian;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::lock::LockHolder;
use futures::StreamExt;
use tokio::sync::Notify;

use super::owners::LockCall;
use super::slots::{Slots, is_within};

/// The files of that kind that this mount has, or had when its session ended.
#[derive(Debug, Default)]
pub(crate) struct SharedMemory {
    /// Held for a look-up. An entry is made and removed only in the turn of [`MOUNT`].
    files: Mutex<BTreeMap<InodeId, ShmFile>>,
    /// Somebody may have let go of a slot.
    pub(crate) freed: Notify,
}

impl SharedMemory {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<InodeId, ShmFile>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` if the slots of the file are not granted here.
    pub(crate) fn with_slots<T>(
        &self,
        inode: InodeId,
        work: impl FnOnce(&mut Slots) -> T,
    ) -> Option<T> {
        self.lock().get_mut(&inode)?.slots.as_mut().map(work)
    }

    /// A lock that is in the way of this one, if any is; `None` if the cluster has to be asked.
    pub(crate) fn test(&self, call: &LockCall) -> Option<Option<LockHolder>> {
        self.with_slots(call.inode, |slots| slots.conflict(call))
            .filter(|_| is_within(call))
    }

    /// An owner has closed the file.
    pub(crate) fn release(&self, inode: InodeId, owner: u64) {
        self.with_slots(inode, |slots| slots.release(owner));
        self.freed.notify_waiters();
    }
}

/// One of them.
#[derive(Debug, Default)]
pub(crate) struct ShmFile {
    /// Owners that have locked the switch or a slot, and not closed the file. Without any the cluster is still to be told.
    pub(crate) users: BTreeSet<u64>,
    /// `None` if the cluster grants them.
    pub(crate) slots: Option<Slots>,
}
