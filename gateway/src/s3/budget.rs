//! The memory that the bodies of all S3 requests and responses share.
//!
//! A request waits once, for the least that it needs to finish, so requests cannot deadlock. Memory
//! that only adds speed is taken without waiting, and only while half of the budget stays free.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use s3s::{S3Result, s3_error};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

/// A body up to this size needs no share: it is smaller than the buffer of its connection.
pub(super) const FREE_BYTES: u64 = 64 << 10;

/// Shorter than the read timeouts of the SDKs.
const WAIT_MAX: Duration = Duration::from_secs(20);

#[derive(Clone)]
pub(super) struct Budget {
    free: Arc<Semaphore>,
    /// The part of `free` that uploads may hold, so that slow ones cannot block every read.
    for_uploads: Arc<Semaphore>,
    total: u64,
}

/// Returns to the budget when it is dropped.
#[derive(Default)]
pub(super) struct Share(Option<OwnedSemaphorePermit>);

impl Budget {
    pub(super) fn new(total: u64) -> Self {
        let free = Arc::new(Semaphore::new(total as usize));
        let for_uploads = Arc::new(Semaphore::new(total as usize / 4 * 3));
        Self {
            free,
            for_uploads,
            total,
        }
    }

    /// Waits in order of arrival. Fails with `SlowDown`, which SDKs retry.
    pub(super) async fn reserve(&self, bytes: u64) -> S3Result<Share> {
        Self::acquire(&self.free, bytes).await
    }

    /// An upload holds this, and then reserves the same bytes.
    pub(super) async fn admit_upload(&self, bytes: u64) -> S3Result<Share> {
        Self::acquire(&self.for_uploads, bytes).await
    }

    async fn acquire(pool: &Arc<Semaphore>, bytes: u64) -> S3Result<Share> {
        if bytes <= FREE_BYTES {
            return Ok(Share(None));
        }
        let permit = Arc::clone(pool).acquire_many_owned(bytes.try_into().unwrap_or(u32::MAX));
        match timeout(WAIT_MAX, permit).await {
            Ok(Ok(permit)) => Ok(Share(Some(permit))),
            _ => Err(s3_error!(
                SlowDown,
                "other requests use all the memory for S3 (gateway.s3_memory_max)"
            )),
        }
    }

    pub(super) fn spare(&self, bytes: u64) -> Option<Share> {
        if (self.free.available_permits() as u64) < self.total / 2 + bytes {
            return None;
        }
        let permit = Arc::clone(&self.free).try_acquire_many_owned(bytes.try_into().ok()?);
        Some(Share(Some(permit.ok()?)))
    }
}

impl Share {
    /// Returns all but `bytes` to the budget.
    pub(super) fn shrink(self, bytes: usize) -> Self {
        Self(self.0.map(|mut all| all.split(bytes).unwrap_or(all)))
    }

    /// Lasts until the connection has sent these bytes, or is closed.
    pub(super) fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Charged {
            bytes,
            _share: self,
        })
    }
}

struct Charged {
    bytes: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::{Budget, FREE_BYTES};

    const MIB: u64 = 1 << 20;

    #[tokio::test(start_paused = true)]
    async fn requests_wait_for_memory_and_then_are_refused() {
        let budget = Budget::new(4 * MIB);
        let _uploads = budget.admit_upload(3 * MIB).await.unwrap();
        assert!(budget.admit_upload(MIB).await.is_err());
        let unsent = budget.spare(2 * MIB).unwrap().attach("piece".into());
        assert!(budget.spare(MIB).is_none());
        let held = budget.reserve(2 * MIB).await.unwrap();
        let refused = budget.reserve(MIB).await.err().unwrap();
        assert_eq!(refused.code().as_str(), "SlowDown");
        assert!(budget.reserve(FREE_BYTES).await.is_ok());
        let (waited, ()) = tokio::join!(budget.reserve(MIB), async { drop(unsent) });
        drop(waited.unwrap());
        let _response = held.shrink(1);
        assert!(budget.reserve(4 * MIB - 1).await.is_ok());
        assert!(budget.reserve(4 * MIB).await.is_err());
    }
}
