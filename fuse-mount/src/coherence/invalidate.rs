//! What the kernel keeps of this mount and must drop. Those who know ask here; threads of their own tell the kernel, which may
//! ask for reads and writes, and waits for look-ups in the directory, before it is done. So nobody waits for these threads
//! who holds up such a request. Names have a thread for themselves: the kernel forgets one when nobody works in the directory,
//! and an append, which waits for pages to be forgotten, may be what a rename waits for that works there.

use cairn_protocol::ids::InodeId;
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// Requests that wait for the thread. Whoever finds no room waits.
const WAITING_MAX: usize = 1024;

/// Asks the kernel to forget. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Invalidator {
    queue: mpsc::Sender<InvalidationRequest>,
    /// Parts of files, for which a program waits that may hold up others: they wait for nothing else.
    parts: mpsc::Sender<InvalidationRequest>,
    missed: Missed,
}

/// What the kernel is to forget, in the order of asking. Once this is dropped nobody waits for it any more.
#[derive(Debug)]
pub struct InvalidationQueue {
    queue: mpsc::Receiver<InvalidationRequest>,
    parts: mpsc::Receiver<InvalidationRequest>,
    missed: Missed,
}

/// What [`Invalidator::invalidate_soon`] found no room for: there is something for the thread to do then, and it looks here
/// before each. Held for a look.
type Missed = Arc<Mutex<BTreeSet<Invalidation>>>;

fn lock(missed: &Missed) -> MutexGuard<'_, BTreeSet<Invalidation>> {
    missed.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What the kernel keeps.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invalidation {
    /// Pages of an inode, and its attributes.
    Pages {
        /// Whose.
        inode: InodeId,
        /// Pages from this byte on; all attributes go in any case.
        from: u64,
    },
    /// The same of a range only, before the end of which the kernel tells what programs have written there to a map.
    PagesOf {
        /// Whose.
        inode: InodeId,
        /// The first byte.
        from: u64,
        /// The byte after the last.
        to: u64,
    },
    /// Attributes of an inode.
    Attributes {
        /// Whose.
        inode: InodeId,
    },
    /// What a name means, or that it means nothing, and the attributes of the directory.
    Name {
        /// The directory.
        parent: InodeId,
        /// The name.
        name: Box<[u8]>,
    },
    /// A size of a file that is smaller than this one.
    SmallerSize {
        /// Whose.
        inode: InodeId,
        /// How large it is at least.
        size: u64,
    },
}

/// Something to forget.
#[derive(Debug)]
pub struct InvalidationRequest {
    /// What.
    pub what: Invalidation,
    /// Whoever asked waits until this and all else that was asked for with it is gone.
    done: Option<Arc<oneshot::Sender<()>>>,
}

impl InvalidationRequest {
    /// False if whoever waited for it has given up.
    pub(crate) fn is_wanted(&self) -> bool {
        self.done.as_ref().is_none_or(|done| !done.is_closed())
    }

    /// The kernel has forgotten it.
    pub fn done(self) {
        drop(self.done);
    }
}

impl Invalidator {
    /// With the other end, for the thread.
    pub fn new() -> (Self, InvalidationQueue) {
        let (queue, of_queue) = mpsc::channel(WAITING_MAX);
        let (parts, of_parts) = mpsc::channel(WAITING_MAX);
        let missed = Missed::default();
        let caches = Self {
            queue,
            parts,
            missed: missed.clone(),
        };
        let asked = InvalidationQueue {
            queue: of_queue,
            parts: of_parts,
            missed,
        };
        (caches, asked)
    }

    /// Has the kernel forget something. Waits for nothing, so it may be called by a write, for whose pages the thread may be
    /// waiting.
    pub fn invalidate_soon(&self, what: Invalidation) {
        let forget = InvalidationRequest { what, done: None };
        if let Err(refused) = self.queue.try_send(forget) {
            lock(&self.missed).insert(refused.into_inner().what);
        }
    }

    /// Returns when the kernel has no pages of this inode from `from` on that it had before, and no attributes. Cancel-safe.
    pub async fn invalidate_pages(&self, inode: InodeId, from: u64) {
        self.invalidate(vec![Invalidation::Pages { inode, from }])
            .await;
    }

    /// Returns when all is told that programs have written here to a map of an inode between these bytes. Cancel-safe.
    pub async fn write_back(&self, inode: InodeId, from: u64, to: u64) {
        let part = Invalidation::PagesOf { inode, from, to };
        Self::ask(&self.parts, vec![part]).await;
    }

    /// Returns when the kernel has nothing of this that it had before. Cancel-safe.
    pub async fn invalidate(&self, all: Vec<Invalidation>) {
        Self::ask(&self.queue, all).await;
    }

    async fn ask(thread: &mpsc::Sender<InvalidationRequest>, all: Vec<Invalidation>) {
        let (done, all_done) = oneshot::channel();
        let done = Arc::new(done);
        for what in all {
            let done = Some(done.clone());
            if thread
                .send(InvalidationRequest { what, done })
                .await
                .is_err()
            {
                return;
            }
        }
        drop(done);
        // Nobody sends anything: it ends when nobody has the other end any more.
        let _ = all_done.await;
    }

    /// The same; if that takes longer than `limit`, what `late` returns by then is forgotten as well, and it is false. Something
    /// in the kernel holds the threads up then: a page that somebody reads, or a directory in which somebody works.
    /// Not cancel-safe: whoever drops it must have the kernel forget everything.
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
        // At the same time: they need not wait for the same thread.
        tokio::join!(forgotten, self.invalidate(late()));
        false
    }
}

impl InvalidationQueue {
    /// Parts of files, to be told beside all the rest.
    pub fn parts(&mut self) -> mpsc::Receiver<InvalidationRequest> {
        std::mem::replace(&mut self.parts, mpsc::channel(1).1)
    }

    /// The next one; `None` when nobody can ask any more. Blocks.
    pub fn next_blocking(&mut self) -> Option<InvalidationRequest> {
        self.next_missed().or_else(|| self.queue.blocking_recv())
    }

    /// The same for tests without a thread. Cancel-safe.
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
        Some(InvalidationRequest { what, done: None })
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
        let mut told = Vec::new();
        while let Some(forget) = queue.next().await {
            told.push(forget.what);
        }
        told.sort_unstable();
        assert_eq!(
            told,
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
