//! Whether programs may have written to a map of a file what this mount has not been told.
//!
//! The kernel tells that only when it is made to drop the pages, all of them, and a database would be read anew after each transaction. It
//! also tells it whenever a map goes, so there is something only while a process has a shared map, and `/proc` shows those. It stops showing one
//! a moment before that is told, so a file through which anything has come from a map counts as mapped until it is closed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use cairn_protocol::ids::InodeId;
use futures::StreamExt;

use crate::caller::Thread;

/// Stands for whoever has written to a map: nothing is seen of it, so it may have anything.
pub(crate) const MAPPER: Thread = Thread(0);

/// Who has opened a file for writing, by inode and handle. Held for a look-up.
#[derive(Debug, Default)]
pub(crate) struct Openers(Mutex<BTreeMap<(InodeId, u64), Thread>>);

impl Openers {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<(InodeId, u64), Thread>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A thread has opened a file for writing.
    pub(crate) fn note(&self, inode: InodeId, handle: u64, thread: Thread) {
        self.lock().insert((inode, handle), thread);
    }

    /// A file counts as mapped until all who have it open now have closed it: the kernel tells a map's pages through any of their handles.
    pub(crate) fn note_mapped(&self, inode: InodeId) {
        for (_, opener) in self.lock().range_mut((inode, 0)..=(inode, u64::MAX)) {
            *opener = MAPPER;
        }
    }

    /// The file is closed, and has no map through this handle any more.
    pub(crate) fn forget(&self, inode: InodeId, handle: u64) {
        self.lock().remove(&(inode, handle));
    }

    pub(crate) fn of(&self, inode: InodeId) -> BTreeSet<Thread> {
        let openers = self.lock();
        let of_file = openers.range((inode, 0)..=(inode, u64::MAX));
        of_file.map(|(_, thread)| *thread).collect()
    }
}
