//! Holds back the short page reads that overtake a truncation on this mount.
//!
//! The kernel pads a short read with zeros, and does not lower its size of a file while it
//! truncates that file. A reader that is woken before the truncating thread would therefore get
//! zeros up to the old size. No request says when that thread has run, so the read gives it time.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use tokio::time::{Instant, sleep};

use crate::caller::Thread;

/// The time that a thread gets to store the size after the mount's reply.
const SETTLE: Duration = Duration::from_millis(50);
/// The longest wait for that reply, which may itself wait for a page that is being read.
const REPLY_WAIT_MAX: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(5);

/// For each open file, the thread that is shortening it, and until when reads wait for that.
#[derive(Debug, Default)]
pub(super) struct Truncations(Mutex<BTreeMap<InodeId, (Thread, Instant)>>);

/// Dropped when the truncation is answered.
pub(super) struct Truncation<'a>(&'a Truncations, InodeId);

impl Truncations {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<InodeId, (Thread, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn begin(&self, inode: InodeId, thread: Thread) -> Truncation<'_> {
        let until = Instant::now() + REPLY_WAIT_MAX;
        self.lock().insert(inode, (thread, until));
        Truncation(self, inode)
    }

    /// Call this when the kernel has certainly finished: it writes to the file, or has closed it.
    pub(super) fn forget(&self, inode: InodeId) {
        self.lock().remove(&inode);
    }

    /// Returns when a short read may be answered. Cancel-safe.
    pub(super) async fn wait(&self, inode: InodeId, reader: Thread) {
        // All threads of other PID namespaces have the number 0.
        let is_racing = |&(thread, until): &(Thread, Instant)| {
            (thread != reader || thread == Thread(0)) && Instant::now() < until
        };
        while self.lock().get(&inode).is_some_and(is_racing) {
            sleep(POLL).await;
        }
    }
}

impl Drop for Truncation<'_> {
    fn drop(&mut self) {
        if let Some((_, until)) = self.0.lock().get_mut(&self.1) {
            *until = Instant::now() + SETTLE;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::time::advance;

    use super::{InodeId, SETTLE, Thread, Truncations};

    #[tokio::test(start_paused = true)]
    async fn only_other_threads_wait_and_only_until_the_kernel_has_the_size() {
        let (truncations, file) = (Truncations::default(), InodeId(2));
        let waits = |file, reader| truncations.wait(file, reader).now_or_never().is_none();
        let truncation = truncations.begin(file, Thread(1));
        advance(10 * SETTLE).await;
        assert!(waits(file, Thread(2)) && !waits(InodeId(3), Thread(2)));
        drop(truncation);
        assert!(waits(file, Thread(2)) && !waits(file, Thread(1)));
        advance(SETTLE).await;
        assert!(!waits(file, Thread(2)));
        drop(truncations.begin(file, Thread(0)));
        assert!(waits(file, Thread(0)));
        truncations.forget(file);
        assert!(!waits(file, Thread(0)));
    }
}
