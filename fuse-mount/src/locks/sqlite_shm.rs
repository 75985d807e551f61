//! Tracks the SQLite shared-memory files that this mount has locked.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::lock::LockHolder;
use tokio::sync::Notify;

use super::owners::LockCall;
use super::slots::{Slots, is_within};
use crate::record::ShmRecord;

/// The shared-memory files that this mount holds, or held when its session ended.
#[derive(Debug, Default)]
pub(crate) struct SharedMemory {
    /// Held briefly. An entry is added or removed only in the turn of the mount's own lock owner
    /// (`MOUNT` in `fs/sqlite_shm.rs`).
    files: Mutex<BTreeMap<InodeId, ShmFile>>,
    /// Notified when a slot may have been released.
    pub(crate) freed: Notify,
}

impl SharedMemory {
    /// Returns the files, for a successor.
    pub(crate) fn export(&self) -> Vec<ShmRecord> {
        self.lock()
            .iter()
            .map(|(inode, file)| ShmRecord {
                inode: inode.0,
                users: file.users.iter().copied().collect(),
                has_slots: file.slots.is_some(),
                slots: file.slots.iter().flat_map(Slots::export).collect(),
            })
            .collect()
    }

    pub(crate) fn import(&self, from: &[ShmRecord]) {
        for file in from {
            let users = file.users.iter().copied().collect();
            let slots = file.has_slots.then(|| Slots::import(&file.slots));
            self.lock()
                .insert(InodeId(file.inode), ShmFile { users, slots });
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<InodeId, ShmFile>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `work` on a file's slots. Returns `None` if this mount does not grant them.
    pub(crate) fn with_slots<T>(
        &self,
        inode: InodeId,
        work: impl FnOnce(&mut Slots) -> T,
    ) -> Option<T> {
        self.lock().get_mut(&inode)?.slots.as_mut().map(work)
    }

    /// Returns the lock that conflicts with this one, if any. The outer `None` means that the
    /// caller must ask the cluster.
    pub(crate) fn test(&self, call: &LockCall) -> Option<Option<LockHolder>> {
        self.with_slots(call.inode, |slots| slots.conflict(call))
            .filter(|_| is_within(call))
    }

    /// Releases the slots of an owner that has closed the file.
    pub(crate) fn release(&self, inode: InodeId, owner: u64) {
        self.with_slots(inode, |slots| slots.release(owner));
        self.freed.notify_waiters();
    }
}

/// One shared-memory file.
#[derive(Debug, Default)]
pub(crate) struct ShmFile {
    /// Owners that have locked the dead-man switch (`UNIX_SHM_DMS`) or a slot, and have not closed
    /// the file. If this is empty, the mount's cluster lock is still to be released.
    pub(crate) users: BTreeSet<u64>,
    /// `None` if the cluster grants the slots.
    pub(crate) slots: Option<Slots>,
}
