//! Answers `Probe` from memory, so that a writer can distinguish a slow disk from a frozen process.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cairn_protocol::Failure;
use cairn_protocol::busy_timer::BusyTimer;
use cairn_protocol::messages::reachability::PROBE_BYTES;
use cairn_protocol::messages::transfer::{Probe, ProbeReply};
use cairn_protocol::rpc::{Peer, Reply, Request};

/// The disk time of each open write stream, by the token that opened it.
#[derive(Clone, Debug, Default)]
pub(crate) struct DiskTimers(Arc<Mutex<HashMap<Vec<u8>, BusyTimer>>>);

/// One stream's timer, which probes find until this is dropped.
pub(super) struct DiskTimer {
    pub(super) busy: BusyTimer,
    all: DiskTimers,
    token: Vec<u8>,
}

impl DiskTimers {
    /// The caller has verified the token.
    pub(super) fn register(&self, token: &[u8]) -> DiskTimer {
        let busy = self.lock().entry(token.to_vec()).or_default().clone();
        DiskTimer {
            busy,
            all: self.clone(),
            token: token.to_vec(),
        }
    }

    pub(crate) fn probe(&self, peer: &Peer, request: &Request) -> Result<Reply, Failure> {
        let Probe { token } = request.decode()?;
        let disk_us = self
            .lock()
            .get(&token)
            .map(|timer| timer.total().as_micros() as u64);
        if disk_us.is_some() {
            peer.standing.prove();
        }
        let echo = request
            .payload
            .slice(..request.payload.len().min(PROBE_BYTES));
        Ok(Reply::new(&ProbeReply { disk_us }).with_payload(echo))
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Vec<u8>, BusyTimer>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for DiskTimer {
    fn drop(&mut self) {
        self.all.lock().remove(&self.token);
    }
}
