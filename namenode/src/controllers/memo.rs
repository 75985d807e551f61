//! A result that requests share, so that any number of them costs a bounded part of one core.

use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use super::term::lock;

/// A result is reused for this many times as long as it took to compute.
const REUSE_FACTOR: u32 = 20;
/// A result that is this cheap is always fresh.
const CHEAP: Duration = Duration::from_millis(1);
const REUSE_MAX: Duration = Duration::from_secs(1);

/// The last result, when it was complete, and until when it is reused.
#[derive(Debug, Default)]
pub(crate) struct Memo<T>(Mutex<Option<(T, Instant, Instant)>>);

impl<T: Clone> Memo<T> {
    /// The last result, unless it is older than this.
    pub fn latest(&self, age_max: Duration) -> Option<T> {
        let last = lock(&self.0);
        last.as_ref()
            .filter(|it| it.1.elapsed() < age_max)
            .map(|it| it.0.clone())
    }

    /// Computes without holding a lock.
    pub fn get<E>(&self, compute: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let start = Instant::now();
        if let Some((value, ..)) = lock(&self.0).as_ref().filter(|it| start < it.2) {
            return Ok(value.clone());
        }
        let (value, end) = (compute()?, Instant::now());
        let reuse = ((end - start).saturating_sub(CHEAP) * REUSE_FACTOR).min(REUSE_MAX);
        *lock(&self.0) = Some((value.clone(), end, end + reuse));
        Ok(value)
    }
}
