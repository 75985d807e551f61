//! Finds out whether a file may have a shared memory map.

use std::time::Duration;

use cairn_daemon::blocking;
use cairn_protocol::ids::InodeId;
use tokio::time::timeout;

use super::MountedFs;
use crate::caller::Thread;
use crate::locks::mmap::MAPPER;

/// Most threads that are inspected for one file.
pub(super) const LOOKS_MAX: usize = 32;

/// Timeout of an inspection. Reading the maps of a process that waits for a disk can block for
/// long.
pub(super) const LOOK_WITHIN: Duration = Duration::from_secs(1);

impl MountedFs {
    /// Returns false if neither this thread's process nor any process that has opened the file for
    /// writing has a shared map of it. Cancel-safe.
    pub(super) async fn may_be_mapped(&self, inode: InodeId, thread: Thread) -> bool {
        let mut threads = self.openers.of(inode);
        threads.insert(thread);
        if threads.len() > LOOKS_MAX || threads.contains(&MAPPER) {
            return true;
        }
        let look = blocking(move || threads.iter().any(|it| it.may_have_mapped(inode.0)));
        let Ok(is_seen) = timeout(LOOK_WITHIN, look).await else {
            // Each further inspection would block another thread.
            self.openers.note_mapped(inode);
            return true;
        };
        // A process may have exited during the inspection.
        is_seen || self.openers.of(inode).contains(&MAPPER)
    }
}
