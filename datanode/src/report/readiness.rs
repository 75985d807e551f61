//! Whether a rolling restart may go on from this datanode to the next one.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The heartbeat writes it, and `/readyz/node` reads it.
#[derive(Debug, Default)]
pub(crate) struct Readiness(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    is_connected: bool,
    /// The leader's reason to wait.
    objection: Option<String>,
    /// A leader had no objection. Later faults are not due to this start, so they do not count.
    has_recovered: bool,
}

impl Readiness {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records whether the last heartbeat succeeded.
    pub fn set_connected(&self, is_connected: bool) {
        self.lock().is_connected = is_connected;
    }

    /// Records the reply to a heartbeat. Before a full report, the leader may not know of a loss.
    pub fn set_objection(&self, objection: Option<String>, has_reported: bool) {
        let mut state = self.lock();
        state.has_recovered |= has_reported && objection.is_none();
        state.objection = objection;
    }

    pub fn is_refilling(&self) -> bool {
        self.lock().objection.is_some()
    }

    pub fn check(&self) -> Result<(), String> {
        let state = self.lock();
        match (state.is_connected, state.has_recovered, &state.objection) {
            (true, true, _) => Ok(()),
            (true, false, Some(objection)) => Err(objection.clone()),
            _ => Err(
                "this datanode reaches no leader, or has not reported its replicas yet".to_owned(),
            ),
        }
    }
}
