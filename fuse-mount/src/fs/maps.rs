//! Whether programs may have written to a map of a file what this mount has not been told.
//!
//! The kernel tells that only when it is made to drop the pages, all of them, and a database would be read anew after each transaction. It
//! also tells it whenever a map goes, so there is something only while a process has a shared map, and `/proc` shows those. It stops showing one
//! a moment before that is told, so a file through which anything has come from a map counts as mapped until it is closed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_daemon::blocking;
use tokio::time::timeout;

use super::MountedFs;
use crate::process::Thread;

/// Threads that are looked at for one file.
const LOOKS_MAX: usize = 32;
/// A process that waits for some disk may not show its maps for long.
const LOOK_WITHIN: Duration = Duration::from_secs(1);
/// Stands for whoever has written to a map: nothing is seen of it, so it may have anything.
const MAPPER: Thread = Thread(0);

/// Who has opened a file for writing, by inode and handle. Held for a look-up.
#[derive(Debug, Default)]
pub(crate) struct Openers(Mutex<BTreeMap<(u64, u64), Thread>>);

impl Openers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(u64, u64), Thread>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A thread has opened a file for writing.
    pub(crate) fn note(&self, inode: u64, handle: u64, thread: Thread) {
        self.lock().insert((inode, handle), thread);
    }

    /// A file counts as mapped until all who have it open now have closed it: the kernel tells a map's pages through any of their handles.
    pub(crate) fn note_mapped(&self, inode: u64) {
        for (_, opener) in self.lock().range_mut((inode, 0)..=(inode, u64::MAX)) {
            *opener = MAPPER;
        }
    }

    /// The file is closed, and has no map through this handle any more.
    pub(super) fn forget(&self, inode: u64, handle: u64) {
        self.lock().remove(&(inode, handle));
    }

    fn of(&self, inode: u64) -> BTreeSet<Thread> {
        let openers = self.lock();
        let of_file = openers.range((inode, 0)..=(inode, u64::MAX));
        of_file.map(|(_, thread)| *thread).collect()
    }
}

impl MountedFs {
    /// False if neither this thread's process has a shared map of the file, nor any that has opened it for writing. Cancel-safe.
    pub(super) async fn may_be_mapped(&self, inode: u64, thread: Thread) -> bool {
        let mut threads = self.openers.of(inode);
        threads.insert(thread);
        if threads.len() > LOOKS_MAX || threads.contains(&MAPPER) {
            return true;
        }
        let look = blocking(move || threads.iter().any(|it| it.may_have_mapped(inode)));
        let Ok(is_seen) = timeout(LOOK_WITHIN, look).await else {
            // Each further look would hold up another thread.
            self.openers.note_mapped(inode);
            return true;
        };
        // One may have gone during the look.
        is_seen || self.openers.of(inode).contains(&MAPPER)
    }
}
