//! Measures how much of the time some work is in progress, including work that has not ended.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// A stopwatch that its clones share.
#[derive(Clone, Debug, Default)]
pub struct BusyTimer(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    completed: Duration,
    since: Option<Instant>,
}

impl BusyTimer {
    /// Starts or stops the timer.
    pub fn set_busy(&self, is_busy: bool) {
        let mut state = self.lock();
        if is_busy {
            state.since.get_or_insert_with(Instant::now);
        } else if let Some(since) = state.since.take() {
            state.completed += since.elapsed();
        }
    }

    /// Runs the timer during `work`.
    pub async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        self.set_busy(true);
        let output = work.await;
        self.set_busy(false);
        output
    }

    /// The busy time so far.
    pub fn total(&self) -> Duration {
        let state = self.lock();
        state.completed + state.since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
