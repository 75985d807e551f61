//! Rewrites files that reads have found to consist of many small extents, after their last close.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use tokio::time::sleep;

use super::MountedFs;

/// Pause before each file, so that rewriting stays in the background.
const PAUSE: Duration = Duration::from_secs(5);
/// Most queued files. A file that does not fit is queued when it is read again.
const QUEUED_MAX: usize = 1024;

/// The files to rewrite.
#[derive(Debug, Default)]
pub(super) struct DefragmentQueue(Mutex<BTreeSet<InodeId>>);

impl DefragmentQueue {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<InodeId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn push(&self, inode: InodeId) {
        let mut queue = self.lock();
        if queue.len() < QUEUED_MAX {
            queue.insert(inode);
        }
    }
}

impl MountedFs {
    /// Rewrites queued files, one at a time. Never returns.
    pub(crate) async fn run_defragmenter(&self) {
        loop {
            sleep(PAUSE).await;
            let next = self.fragmented.lock().pop_first();
            if let Some(inode) = next.filter(|&inode| self.inodes.file(inode).is_none())
                && self.covers_files()
                && let Some(Err(error)) = self.unless_paused(self.client.defragment(inode)).await
            {
                tracing::debug!(%inode, %error, "file not defragmented");
            }
        }
    }
}
