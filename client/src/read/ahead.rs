//! The window of blocks that are fetched ahead of one sequential reader (ADR 58).
//!
//! A reader that has to wait earns half of what it has consumed, so at most a third of all that is
//! fetched is wasted. The window shrinks when blocks take long, because they then only queue at the
//! disks. The owner supplies the memory and the reads. Blocks expire when their reader stalls.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use cairn_protocol::trace;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::replica::READ_BYTES;
use crate::mutex::lock;

/// The block that is being read, and the next.
pub(crate) const WINDOW_MIN: u64 = 2;
/// What a reader earns in advance if it is expected to read on.
const HEAD_START_BYTES: u64 = 12 * READ_BYTES;
/// Even a reader that goes on loses a block that it has not reached this long after its arrival.
const UNUSED_MAX: Duration = Duration::from_secs(10);

/// The bounds of one reader's window, in blocks of 1 MiB.
#[derive(Clone, Copy, Debug)]
pub struct ReadAheadLimits {
    /// A block that is fewer blocks ahead when it is requested never expires.
    pub kept: u64,
    /// The largest window.
    pub most: u64,
    /// The other blocks expire when the reader has paused for this long.
    pub idle: Duration,
    /// The timeout of a read. The window shrinks when a block takes a quarter of it.
    pub timeout: Duration,
}

/// The blocks of one reader. `T` is the result of a read. Dropping it cancels the reads.
pub struct ReadAhead<T> {
    limits: ReadAheadLimits,
    window: u64,
    /// The consumed bytes by which the window has not grown yet.
    credit_bytes: u64,
    /// By their offset in the file, divided by their size.
    blocks: BTreeMap<u64, Arc<Block<T>>>,
    feedback: Arc<Mutex<Feedback>>,
}

/// What a reader and the tasks of its blocks report to each other. Locked for moments.
struct Feedback {
    used_at: Instant,
    waiting_count: usize,
    has_waited: bool,
    late_count: u64,
    has_expired: bool,
}

pub(crate) struct Block<T> {
    pub(crate) start: u64,
    /// `None` during the read, and `Some(None)` once the block has expired.
    result: watch::Receiver<Option<Option<T>>>,
    feedback: Arc<Mutex<Feedback>>,
    _task: JoinSet<()>,
}

/// Keeps the blocks behind an awaited one from expiring.
struct Waiter<'a>(&'a Mutex<Feedback>);

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut feedback = lock(self.0);
        feedback.waiting_count -= 1;
        feedback.used_at = Instant::now();
    }
}

impl<T: Clone> Block<T> {
    /// Returns `None` if the block has expired. Cancel-safe.
    pub(crate) async fn wait(&self) -> Option<T> {
        if let Some(result) = &*self.result.borrow() {
            return result.clone();
        }
        let _waiter = {
            let mut feedback = lock(&self.feedback);
            feedback.waiting_count += 1;
            feedback.has_waited = true;
            Waiter(&self.feedback)
        };
        let mut result = self.result.clone();
        result.wait_for(Option::is_some).await.ok()?.clone()?
    }
}

impl<T: Clone + Send + Sync + 'static> ReadAhead<T> {
    /// With `reads_on`, the window grows to 8 MiB at the reader's first wait.
    pub fn new(limits: ReadAheadLimits, reads_on: bool) -> Self {
        Self {
            limits,
            window: 0,
            credit_bytes: if reads_on { HEAD_START_BYTES } else { 0 },
            blocks: BTreeMap::new(),
            feedback: Arc::new(Mutex::new(Feedback {
                used_at: Instant::now(),
                waiting_count: 0,
                has_waited: false,
                late_count: 0,
                has_expired: false,
            })),
        }
    }

    /// Fills the window as [`Self::fill`] does, and takes its first block. After `None`, the caller
    /// reads from the start of `left` itself. Cancel-safe.
    pub async fn next<F>(
        &mut self,
        left: Range<u64>,
        fetch: impl FnMut(Range<u64>, u64) -> Option<F>,
    ) -> Option<T>
    where
        F: Future<Output = T> + Send + 'static,
    {
        let (start, index) = (left.start, left.start / READ_BYTES);
        self.advance(0, start);
        if self.blocks.get(&index).is_some_and(|it| it.start != start) {
            self.clear();
        }
        self.fill(left, fetch);
        let result = self.blocks.get(&index)?.wait().await;
        self.blocks.remove(&index);
        self.advance(READ_BYTES - start % READ_BYTES, start);
        result
    }

    /// Requests the blocks at the start of `left` that the window lacks. `fetch` gets the range of
    /// a block and its position in the window, and returns `None` if there is no memory for it.
    pub fn fill<F>(&mut self, left: Range<u64>, mut fetch: impl FnMut(Range<u64>, u64) -> Option<F>)
    where
        F: Future<Output = T> + Send + 'static,
    {
        self.adapt();
        let first = left.start / READ_BYTES;
        let end = left.end.div_ceil(READ_BYTES).min(first + self.window);
        if left.is_empty() || self.blocks.contains_key(&(end - 1)) {
            return;
        }
        for index in first..end {
            if self.blocks.contains_key(&index) {
                continue;
            }
            let start = left.start.max(index * READ_BYTES);
            let range = start..left.end.min((index + 1) * READ_BYTES);
            let Some(read) = fetch(range, index - first) else {
                return;
            };
            let block = self.start(start, read, index - first >= self.limits.kept);
            self.blocks.insert(index, Arc::new(block));
        }
    }

    fn adapt(&mut self) {
        let mut feedback = lock(&self.feedback);
        feedback.used_at = Instant::now();
        let has_waited = std::mem::take(&mut feedback.has_waited);
        let late_count = std::mem::take(&mut feedback.late_count);
        if std::mem::take(&mut feedback.has_expired) {
            (self.window, self.credit_bytes) = (0, 0);
            self.blocks
                .retain(|_, it| !matches!(*it.result.borrow(), Some(None)));
        } else if late_count > 0 {
            (self.window, self.credit_bytes) = (self.window.saturating_sub(late_count), 0);
        } else if has_waited {
            self.window += self.credit_bytes / (2 * READ_BYTES);
            self.credit_bytes %= 2 * READ_BYTES;
        }
        let least = WINDOW_MIN.max(self.limits.kept);
        self.window = self.window.max(least).min(self.limits.most.max(1));
    }

    fn start(
        &self,
        start: u64,
        read: impl Future<Output = T> + Send + 'static,
        expires: bool,
    ) -> Block<T> {
        let (sender, result) = watch::channel(None);
        let (feedback, limits, requested) = (self.feedback.clone(), self.limits, Instant::now());
        let mut task = JoinSet::new();
        task.spawn(trace::within(trace::current(), async move {
            let result = read.await;
            let arrived = Instant::now();
            lock(&feedback).late_count += u64::from(arrived > requested + limits.timeout / 4);
            sender.send_replace(Some(Some(result)));
            if expires {
                stalled(&feedback, limits.idle, arrived).await;
                sender.send_replace(Some(None));
                lock(&feedback).has_expired = true;
            }
        }));
        Block {
            start,
            result,
            feedback: self.feedback.clone(),
            _task: task,
        }
    }

    /// The block that contains `offset`.
    pub(crate) fn block(&self, offset: u64) -> Option<&Arc<Block<T>>> {
        let block = self.blocks.get(&(offset / READ_BYTES));
        block.filter(|it| it.start <= offset)
    }

    /// Records that the reader has consumed some bytes, and drops the blocks before `keep_from`.
    pub(crate) fn advance(&mut self, consumed: u64, keep_from: u64) {
        // One wait at most doubles a large window.
        let most = HEAD_START_BYTES.max(2 * self.window * READ_BYTES);
        self.credit_bytes = most.min(self.credit_bytes + consumed);
        while let Some(first) = self.blocks.first_entry()
            && *first.key() < keep_from / READ_BYTES
        {
            first.remove();
        }
    }

    pub(crate) fn clear(&mut self) {
        self.blocks.clear();
    }
}

/// Returns when the reader has paused for `idle`, or is too slow to reach a block that has arrived.
async fn stalled(feedback: &Mutex<Feedback>, idle: Duration, arrived: Instant) {
    loop {
        let used_at = match &*lock(feedback) {
            Feedback {
                waiting_count: 0,
                used_at,
                ..
            } => arrived.max(*used_at),
            _ => Instant::now(),
        };
        let deadline = (used_at + idle).min(arrived + UNUSED_MAX);
        if Instant::now() >= deadline {
            return;
        }
        sleep_until(deadline).await;
    }
}

/// Makes bytes hold their part of a budget until the last slice of them is dropped.
pub(crate) fn counted(bytes: Bytes, permit: impl Send + 'static) -> Bytes {
    struct Owner<P> {
        bytes: Bytes,
        _permit: P,
    }
    impl<P> AsRef<[u8]> for Owner<P> {
        fn as_ref(&self) -> &[u8] {
            &self.bytes
        }
    }
    Bytes::from_owner(Owner {
        bytes,
        _permit: permit,
    })
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const NEAR: Duration = Duration::from_millis(5);
    const LIMITS: ReadAheadLimits = ReadAheadLimits {
        kept: 2,
        most: 128,
        idle: Duration::from_secs(1),
        timeout: Duration::from_secs(5),
    };

    struct Reader {
        ahead: ReadAhead<(Range<u64>, Arc<()>)>,
        offset: u64,
        /// Each block holds a clone.
        memory: Arc<()>,
    }

    impl Reader {
        fn new() -> Self {
            Self {
                ahead: ReadAhead::new(LIMITS, false),
                offset: 100,
                memory: Arc::default(),
            }
        }

        fn held(&self) -> usize {
            Arc::strong_count(&self.memory) - 1
        }

        async fn take(&mut self, count: usize, latency: Duration) {
            for _ in 0..count {
                let fetch = |range, _| {
                    let memory = self.memory.clone();
                    Some(async move {
                        sleep(latency).await;
                        (range, memory)
                    })
                };
                let (range, _) = self.ahead.next(self.offset..1 << 40, fetch).await.unwrap();
                assert_eq!(
                    range,
                    self.offset..(self.offset + 1).next_multiple_of(READ_BYTES)
                );
                self.offset = range.end;
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_waits_earns_half_of_what_it_consumes() {
        let mut reader = Reader::new();
        for consumed in 1..=600 {
            reader.take(1, NEAR).await;
            assert!(reader.ahead.window <= WINDOW_MIN + consumed / 2);
        }
        assert_eq!(reader.ahead.window, LIMITS.most);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_stalls_returns_its_memory_and_starts_again() {
        let mut reader = Reader::new();
        reader.take(600, NEAR).await;
        assert!(reader.held() >= 127);
        sleep(2 * LIMITS.idle).await;
        assert_eq!(reader.held(), 0);
        reader.take(1, NEAR).await;
        assert_eq!(reader.ahead.window, WINDOW_MIN);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_trickles_returns_its_memory() {
        let mut reader = Reader::new();
        reader.take(600, NEAR).await;
        for _ in 0..60 {
            sleep(LIMITS.idle / 2).await;
            reader.take(1, NEAR).await;
        }
        assert!(reader.held() <= 2, "{}", reader.held());
    }

    #[tokio::test(start_paused = true)]
    async fn queues_at_the_disks_shrink_the_window() {
        let mut reader = Reader::new();
        reader.take(600, NEAR).await;
        reader.take(400, LIMITS.timeout / 2).await;
        assert_eq!(reader.ahead.window, WINDOW_MIN);
    }
}
