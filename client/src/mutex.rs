//! Locks a standard mutex, ignoring poison.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Every update is complete when the guard is dropped, so a poisoned mutex holds valid data.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
