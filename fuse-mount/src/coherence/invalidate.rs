//! Queues invalidations of the kernel's caches for the dedicated threads that send them.
//!
//! Before it completes an invalidation, the kernel may issue reads and writes, and may wait for
//! lookups in the directory. So code that holds up such a request must not wait for these threads.
//!
//! Names have their own thread. The kernel invalidates a name only when no operation runs in its
//! directory, and a rename there may be waiting for an append that waits for a page invalidation.

use cairn_protocol::ids::InodeId;
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio_util::task::task_tracker::{TaskTracker, TaskTrackerToken};

use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// Capacity of each queue. A sender waits while its queue is full.
const WAITING_MAX: usize = 1024;

/// Requests invalidations of the kernel's caches. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Invalidator {
    queue: mpsc::Sender<InvalidationRequest>,
    /// Ranges of files. The program that waits for one may block others, so they bypass `queue`.
    parts: mpsc::Sender<InvalidationRequest>,
    missed: Missed,
    /// Has a token for each request that is not complete.
    pending: TaskTracker,
}

/// The requested invalidations, in order. Dropping the queue ends every wait for them.
#[derive(Debug)]
pub struct InvalidationQueue {
    queue: mpsc::Receiver<InvalidationRequest>,
    parts: mpsc::Receiver<InvalidationRequest>,
    missed: Missed,
    /// Has a token for each request that is not complete.
    pending: TaskTracker,
}

/// Invalidations for which [`Invalidator::invalidate_soon`] found the queue full. The thread has
/// work in that case, and checks this set before each request. The lock is held briefly.
type Missed = Arc<Mutex<BTreeSet<Invalidation>>>;

fn lock(missed: &Missed) -> MutexGuard<'_, BTreeSet<Invalidation>> {
    missed.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What the kernel must drop from its caches.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invalidation {
    /// The pages and attributes of an inode.
    Pages {
        /// The inode.
        inode: InodeId,
        /// The offset from which pages are dropped. The attributes are always dropped.
        from: u64,
    },
    /// The attributes, and the pages in a range. The kernel first writes back what programs have
    /// written to that range through a mapping.
    PagesOf {
        /// The inode.
        inode: InodeId,
        /// The first byte.
        from: u64,
        /// The byte after the last.
        to: u64,
    },
    /// The attributes of an inode.
    Attributes {
        /// The inode.
        inode: InodeId,
    },
    /// A directory entry, and the attributes of the directory.
    Name {
        /// The directory.
        parent: InodeId,
        /// The name.
        name: Box<[u8]>,
    },
    /// A name that no longer exists, and the entries below it. This detaches the mounts there.
    RemovedName {
        /// The directory.
        parent: InodeId,
        /// The name.
        name: Box<[u8]>,
    },
    /// A cached file size that is smaller than `size`.
    SmallerSize {
        /// The inode.
        inode: InodeId,
        /// The minimum size of the file.
        size: u64,
    },
}

/// One queued invalidation.
#[derive(Debug)]
pub struct InvalidationRequest {
    /// What to invalidate.
    pub what: Invalidation,
    /// Shared by the invalidations of one call. The caller waits until all clones are dropped.
    done: Option<Arc<oneshot::Sender<()>>>,
    _pending: TaskTrackerToken,
}

impl InvalidationRequest {
    /// Returns false if the caller has stopped waiting for it.
    pub(crate) fn is_wanted(&self) -> bool {
        self.done.as_ref().is_none_or(|done| !done.is_closed())
    }

    /// Reports that the kernel has completed the invalidation.
    pub fn done(self) {
        drop(self.done);
    }
}

impl Invalidator {
    /// Creates an invalidator and the queue that the sending thread reads.
    pub fn new() -> (Self, InvalidationQueue) {
        let (queue, of_queue) = mpsc::channel(WAITING_MAX);
        let (parts, of_parts) = mpsc::channel(WAITING_MAX);
        let missed = Missed::default();
        let caches = Self {
            queue,
            parts,
            missed: missed.clone(),
            pending: TaskTracker::new(),
        };
        let asked = InvalidationQueue {
            queue: of_queue,
            parts: of_parts,
            missed,
            pending: caches.pending.clone(),
        };
        (caches, asked)
    }

    /// Whether the kernel has completed every invalidation.
    pub(crate) fn is_idle(&self) -> bool {
        lock(&self.missed).is_empty() && self.pending.is_empty()
    }

    /// Queues an invalidation. Never waits, so a write may call it even though the thread may be
    /// waiting for that write's pages.
    pub fn invalidate_soon(&self, what: Invalidation) {
        let forget = InvalidationRequest {
            what,
            done: None,
            _pending: self.pending.token(),
        };
        if let Err(refused) = self.queue.try_send(forget) {
            lock(&self.missed).insert(refused.into_inner().what);
        }
    }

    /// Invalidates an inode's attributes and its pages from `from` on, and waits for the kernel.
    /// Cancel-safe.
    pub async fn invalidate_pages(&self, inode: InodeId, from: u64) {
        self.invalidate(vec![Invalidation::Pages { inode, from }])
            .await;
    }

    /// Waits until the kernel has written back the dirty mapped pages in a range of an inode.
    /// Cancel-safe.
    pub async fn write_back(&self, inode: InodeId, from: u64, to: u64) {
        let part = Invalidation::PagesOf { inode, from, to };
        self.ask(&self.parts, vec![part]).await;
    }

    /// Sends these invalidations and waits until the kernel has completed them. Cancel-safe.
    pub async fn invalidate(&self, all: Vec<Invalidation>) {
        self.ask(&self.queue, all).await;
    }

    async fn ask(&self, thread: &mpsc::Sender<InvalidationRequest>, all: Vec<Invalidation>) {
        let (done, all_done) = oneshot::channel();
        let done = Arc::new(done);
        for what in all {
            let done = Some(done.clone());
            if thread
                .send(InvalidationRequest {
                    what,
                    done,
                    _pending: self.pending.token(),
                })
                .await
                .is_err()
            {
                return;
            }
        }
        drop(done);
        // No value is ever sent. The wait ends when the last clone of the sender is dropped.
        let _ = all_done.await;
    }

    /// Like [`Self::invalidate`], but after `limit` it also invalidates what `late` returns, and
    /// returns false. The threads are then blocked in the kernel, on a page that is being read or a
    /// directory that is in use.
    ///
    /// Not cancel-safe: a caller that drops the future must invalidate everything.
    pub async fn invalidate_within(
        &self,
        all: Vec<Invalidation>,
        limit: Duration,
        late: impl FnOnce() -> Vec<Invalidation>,
    ) -> bool {
        let mut forgotten = pin!(self.invalidate(all));
        if timeout(limit, forgotten.as_mut()).await.is_ok() {
            return true;
        }
        // Concurrently, because they may go to different threads.
        tokio::join!(forgotten, self.invalidate(late()));
        false
    }
}

impl InvalidationQueue {
    /// Takes the queue of file ranges, which must be sent in parallel with the other invalidations.
    pub fn parts(&mut self) -> mpsc::Receiver<InvalidationRequest> {
        std::mem::replace(&mut self.parts, mpsc::channel(1).1)
    }

    /// Returns the next request, or `None` once every [`Invalidator`] is dropped. Blocks.
    pub fn next_blocking(&mut self) -> Option<InvalidationRequest> {
        self.next_missed().or_else(|| self.queue.blocking_recv())
    }

    /// Like [`Self::next_blocking`], for tests without a thread. Includes file ranges. Cancel-safe.
    pub async fn next(&mut self) -> Option<InvalidationRequest> {
        match self.next_missed() {
            Some(missed) => Some(missed),
            None => tokio::select! {
                biased;
                Some(part) = self.parts.recv() => Some(part),
                forget = self.queue.recv() => forget,
            },
        }
    }

    fn next_missed(&self) -> Option<InvalidationRequest> {
        let what = lock(&self.missed).pop_first()?;
        Some(InvalidationRequest {
            what,
            done: None,
            _pending: self.pending.token(),
        })
    }
}

#[cfg(test)]
mod tests {
    use cairn_protocol::ids::InodeId;
    use std::time::Duration;

    use super::{Invalidation, Invalidator, WAITING_MAX};

    fn attributes(inode: InodeId) -> Invalidation {
        Invalidation::Attributes { inode }
    }

    #[tokio::test]
    async fn what_finds_no_room_is_not_forgotten() {
        let (caches, mut queue) = Invalidator::new();
        let count = WAITING_MAX as u64 + 5;
        for inode in 0..count {
            caches.invalidate_soon(attributes(InodeId(inode)));
        }
        drop(caches);
        let mut invalidated = Vec::new();
        while let Some(forget) = queue.next().await {
            invalidated.push(forget.what);
        }
        invalidated.sort_unstable();
        assert_eq!(
            invalidated,
            Vec::from_iter((0..count).map(InodeId).map(attributes))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn what_holds_up_the_kernel_does_not_hold_up_all_the_rest() {
        const LIMIT: Duration = Duration::from_secs(5);
        let (caches, mut queue) = Invalidator::new();
        let nothing_late = || panic!("it is in time");
        let (in_time, ()) = tokio::join!(
            caches.invalidate_within(vec![attributes(InodeId(1))], LIMIT, nothing_late),
            async { queue.next().await.unwrap().done() }
        );
        assert!(in_time);
        let both = vec![attributes(InodeId(1)), attributes(InodeId(2))];
        let (in_time, ()) = tokio::join!(
            caches.invalidate_within(both, LIMIT, || vec![attributes(InodeId(3))]),
            async {
                let held = queue.next().await.unwrap();
                assert_eq!(held.what, attributes(InodeId(1)));
                for inode in [2, 3] {
                    let next = queue.next().await.unwrap();
                    assert_eq!(next.what, attributes(InodeId(inode)));
                    next.done();
                }
                held.done();
            }
        );
        assert!(!in_time);
    }
}
