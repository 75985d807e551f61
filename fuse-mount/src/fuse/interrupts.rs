//! Tracks the requests that the kernel may interrupt: waits for locks. A signal does not interrupt
//! any other request, because programs do not expect `EINTR` from a file.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fuser::RequestId;
use tokio_util::sync::CancellationToken;

/// The interruptible requests in progress.
#[derive(Clone, Debug, Default)]
pub(crate) struct Interrupts(Arc<Mutex<BTreeMap<u64, CancellationToken>>>);

/// Keeps a request interruptible until it is dropped.
pub(super) struct Registration {
    interrupts: Interrupts,
    request: u64,
    pub(super) interrupted: CancellationToken,
}

impl Interrupts {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, CancellationToken>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a request interruptible. Call this before the request's handler returns, because fuser
    /// repeats an earlier interrupt only at that point.
    pub(super) fn register(&self, RequestId(request): RequestId) -> Registration {
        let interrupted = CancellationToken::new();
        self.lock().insert(request, interrupted.clone());
        Registration {
            interrupts: self.clone(),
            request,
            interrupted,
        }
    }

    /// Does nothing to a request that is not registered.
    pub(super) fn interrupt(&self, RequestId(request): RequestId) {
        if let Some(interrupted) = self.lock().get(&request) {
            interrupted.cancel();
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.interrupts.lock().remove(&self.request);
    }
}
