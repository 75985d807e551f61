//! Reports and counts what a restore has to leave out.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Result;
use cairn_client::{Error, ErrorCode};

use crate::backup::index::below;
use crate::observer::Observer;
use crate::text::{escape, told};

pub(super) struct Faults {
    /// Where the top of the backup is restored.
    target: Vec<u8>,
    observer: Arc<dyn Observer>,
    count: AtomicU64,
}

/// Whether an error concerns one name. After any other, the restore stops, and can be repeated.
fn is_local(error: &anyhow::Error) -> bool {
    use ErrorCode::{NoSpace, QuotaExceeded, SessionExpired, Unauthenticated};
    error.downcast_ref::<Error>().is_none_or(|it| {
        matches!(it, Error::Refused { .. })
            && ![NoSpace, QuotaExceeded, SessionExpired, Unauthenticated].contains(&it.code())
    })
}

impl Faults {
    pub(super) fn new(target: Vec<u8>, observer: Arc<dyn Observer>) -> Self {
        let count = AtomicU64::new(0);
        Self {
            target,
            observer,
            count,
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Something that the operator must know, and that is no fault.
    pub(super) fn warn(&self, path: &[u8], text: &str) {
        let path = escape(&below(&self.target, path));
        self.observer.warn(&format!("{path}: {text}"));
    }

    pub(super) fn report(&self, path: &[u8], text: &str) {
        self.count.fetch_add(1, Ordering::Relaxed);
        self.warn(path, text);
    }

    /// Reports an error that concerns only this name, and passes any other on.
    pub(super) fn check<T>(&self, path: &[u8], result: Result<T>) -> Result<Option<T>> {
        match result {
            Err(error) if is_local(&error) => {
                self.report(path, &format!("not restored: {}", told(&error)));
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}
