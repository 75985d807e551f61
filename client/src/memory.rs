//! Budgets for the file contents that the client holds: bytes in flight, and bytes read ahead.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cairn_protocol::fair::{FairPool, Permit};
use cairn_protocol::limits::BUFFER_BYTES;
use tokio::sync::futures::Notified;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};

use crate::config::ClusterConfig;

/// Bytes of files that a [`crate::FileSystem`] holds, by its own count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUse {
    /// Written or on their way, and not yet committed: at most
    /// [`ClusterConfig::in_flight_bytes_max`].
    pub in_flight_bytes: usize,
    /// Read ahead for open files, and for streams beyond their first 8 MiB, including bytes that
    /// callers still hold: at most
    /// [`ClusterConfig::read_ahead_bytes_max`].
    pub read_ahead_bytes: usize,
}

/// The most pipelines of one stream.
const PIPELINES_MAX: usize = 4;

/// A pipeline stays busy with the memory of this many windows: one in flight, two that wait for
/// their sync and commit, and one that the writer fills.
const WINDOWS_PER_PIPELINE: usize = 4;

/// The budgets of one file system. The semaphores are never closed.
pub(crate) struct Memory {
    /// One permit per byte that is written and not yet committed, over all writers.
    pub(crate) in_flight: Arc<Semaphore>,
    /// Admits to `in_flight` the writers that act for other users, as those of a gateway do.
    by_user: FairPool,
    /// While this much of `by_user` stays free, no user has exceeded its share.
    headroom: u64,
    /// Signals that a writer waits for `in_flight`.
    pub(crate) backpressure: Backpressure,
    /// One permit per byte that is read ahead, over all open files.
    pub(crate) read_ahead: Arc<Semaphore>,
    /// The part of `read_ahead` that windows do not grow into, so that every reader gets some.
    read_ahead_reserve: usize,
    /// The part of `in_flight` that one stream may use.
    pub(crate) stream_bytes_max: usize,
    /// How many pipelines that keeps busy.
    pub(crate) pipelines_max: usize,
    /// One permit for each pipeline that a stream has beside its first.
    pub(crate) extra_pipelines: Arc<Semaphore>,
}

/// Memory for bytes in flight, until it is dropped.
pub(crate) type Reservation = (OwnedSemaphorePermit, Option<Permit>);

impl Memory {
    pub(crate) fn new(config: &ClusterConfig) -> Self {
        let total = config.in_flight_bytes_max;
        let pipeline_bytes = WINDOWS_PER_PIPELINE * config.write_window_bytes;
        let stream_bytes_max = (total / 2).max(total.saturating_sub(2 * pipeline_bytes));
        Self {
            stream_bytes_max,
            pipelines_max: (stream_bytes_max / pipeline_bytes).clamp(1, PIPELINES_MAX),
            extra_pipelines: Arc::new(Semaphore::new((total / pipeline_bytes).saturating_sub(1))),
            read_ahead_reserve: config.read_ahead_bytes_max / 8,
            in_flight: Arc::new(Semaphore::new(config.in_flight_bytes_max)),
            by_user: FairPool::with_headroom(config.in_flight_bytes_max as u64),
            headroom: config.in_flight_bytes_max as u64 / 4,
            backpressure: Backpressure::default(),
            read_ahead: Arc::new(Semaphore::new(config.read_ahead_bytes_max)),
        }
    }

    /// Memory for a block that is read ahead, if there is some. An extra block is one that its
    /// reader's window has grown by.
    pub(crate) fn try_read_ahead(&self, is_extra: bool) -> Option<OwnedSemaphorePermit> {
        if is_extra && self.read_ahead.available_permits() <= self.read_ahead_reserve {
            return None;
        }
        let pool = self.read_ahead.clone();
        pool.try_acquire_many_owned(BUFFER_BYTES as u32).ok()
    }

    /// Whether some writer might have to wait for `bytes`.
    pub(crate) fn is_short_of(&self, bytes: usize) -> bool {
        self.in_flight.available_permits() < bytes
            || self.by_user.available() < self.headroom + bytes as u64
    }

    /// Like [`Memory::reserve`], within the user's share if there is a user.
    pub(crate) async fn reserve_for(&self, uid: Option<u32>, bytes: usize) -> Option<Reservation> {
        let share = match uid {
            Some(uid) => Some(self.by_user.acquire(uid, bytes as u64).await),
            None => None,
        };
        Some((self.reserve(bytes).await?, share))
    }

    /// Reserves memory for bytes in flight. Waits until other writers have committed enough.
    pub(crate) async fn reserve(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        // The count is far below u32::MAX. Without a permit the bytes are merely uncounted.
        let bytes = u32::try_from(bytes).ok()?;
        if let Ok(permit) = self.in_flight.clone().try_acquire_many_owned(bytes) {
            return Some(permit);
        }
        let _backpressure = self.backpressure.begin();
        self.in_flight.clone().acquire_many_owned(bytes).await.ok()
    }
}

/// Signals lingering write-back tasks that other writers wait for memory.
#[derive(Default)]
pub(crate) struct Backpressure {
    waiting: AtomicUsize,
    begun: Notify,
    /// Signals waiters that the cluster has no space for the bytes that hold the memory.
    full: Notify,
}

/// Counts one waiter until it is dropped.
pub(crate) struct BackpressureGuard<'a>(&'a Backpressure);

impl Backpressure {
    pub(crate) fn begin(&self) -> BackpressureGuard<'_> {
        self.waiting.fetch_add(1, Ordering::SeqCst);
        self.begun.notify_waiters();
        BackpressureGuard(self)
    }

    pub(crate) fn exists(&self) -> bool {
        self.waiting.load(Ordering::SeqCst) > 0
    }

    /// Completes when the next wait begins, even if that is before the first poll.
    pub(crate) fn begun(&self) -> Notified<'_> {
        self.begun.notified()
    }

    /// Reports that the cluster had no space for dirty bytes, which therefore keep their memory.
    pub(crate) fn report_full(&self) {
        self.full.notify_waiters();
    }

    /// Completes at the next [`Backpressure::report_full`], even if that is before the first poll.
    pub(crate) fn full(&self) -> Notified<'_> {
        self.full.notified()
    }
}

impl Drop for BackpressureGuard<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::{ClusterConfig, Memory};

    #[test]
    fn a_user_at_its_share_causes_commits_and_leaves_memory_for_others() {
        let memory = Memory::new(&ClusterConfig {
            in_flight_bytes_max: 64 << 20,
            ..ClusterConfig::new(Vec::new(), crate::Caller::default())
        });
        let reserve = |uid| memory.reserve_for(uid, 1 << 20).now_or_never().flatten();
        assert!(!memory.is_short_of(1 << 20));
        let held = Vec::from_iter(std::iter::from_fn(|| reserve(Some(1))));
        assert_eq!(held.len(), 48);
        assert!(memory.is_short_of(1 << 20));
        assert!(reserve(Some(2)).is_some());
    }
}
