//! Allows one operation at a time on each volume, snapshot or target path of this process.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use crate::error::{Code, CsiError, Result};

/// Stays below the 512 threads that the runtime has for blocking calls.
const OPERATIONS_MAX: usize = 400;

#[derive(Clone, Default)]
pub(crate) struct InFlight(Arc<Mutex<BTreeSet<String>>>);

pub(crate) struct OperationGuard {
    all: InFlight,
    subject: String,
}

impl InFlight {
    pub(crate) fn begin(&self, subject: String) -> Result<OperationGuard> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= OPERATIONS_MAX {
            return Err(CsiError::new(
                Code::Unavailable,
                format!("{OPERATIONS_MAX} operations are in progress"),
            ));
        }
        if !all.insert(subject.clone()) {
            return Err(CsiError::new(
                Code::Aborted,
                format!("an operation on {subject} is in progress"),
            ));
        }
        Ok(OperationGuard {
            all: self.clone(),
            subject,
        })
    }
}

impl Drop for OperationGuard {
    fn drop(&mut self) {
        self.all
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .remove(&self.subject);
    }
}
