//! One session: its lease by the client's own clock, and its sequence numbers.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cairn_protocol::messages::session::KeepAliveReply;

use crate::boot_time::Moment;
use crate::mutex::lock;

/// A session that the namenode has opened.
#[derive(Debug)]
pub(crate) struct Session {
    pub(super) id: u64,
    pub(super) state: Mutex<SessionState>,
}

#[derive(Debug)]
pub(super) struct SessionState {
    pub(super) last_sequence: u64,
    unanswered: BTreeSet<u64>,
    /// When the last successful renewal was sent. The namenode's lease starts later.
    pub(super) renewed_at: Moment,
    pub(super) ttl: Duration,
    /// How often the namenode has ended its delegations.
    pub(super) delegation_round: u64,
    pub(super) expired: bool,
}

/// A mutation's sequence number. Dropped once its outcome is known or no longer needed.
#[derive(Debug)]
pub(super) struct Ticket {
    pub(super) session: Arc<Session>,
    pub(super) sequence: u64,
    pub(super) lowest_unanswered: u64,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        lock(&self.session.state).unanswered.remove(&self.sequence);
    }
}

impl SessionState {
    pub(super) fn is_alive(&self) -> bool {
        !self.expired && self.renewed_at.is_within(self.ttl, Moment::now())
    }
}

impl Session {
    /// A session whose lease began no earlier than `asked_at`.
    pub(super) fn new(id: u64, asked_at: Moment, ttl: Duration) -> Self {
        let state = Mutex::new(SessionState {
            last_sequence: 0,
            unanswered: BTreeSet::new(),
            renewed_at: asked_at,
            ttl,
            delegation_round: 0,
            expired: false,
        });
        Self { id, state }
    }

    /// The next sequence number; `None` if the lease has expired by the local clock.
    pub(super) fn ticket(self: &Arc<Self>) -> Option<Ticket> {
        let mut state = lock(&self.state);
        if !state.is_alive() {
            return None;
        }
        state.last_sequence += 1;
        let sequence = state.last_sequence;
        state.unanswered.insert(sequence);
        let lowest_unanswered = state.unanswered.first().copied().unwrap_or(sequence);
        Some(Ticket {
            session: self.clone(),
            sequence,
            lowest_unanswered,
        })
    }

    pub(super) fn is_alive(&self) -> bool {
        lock(&self.state).is_alive()
    }

    /// Applies the reply to a keep-alive sent at `asked_at`. Returns the length of the lease.
    pub(super) fn renew(&self, asked_at: Moment, reply: &KeepAliveReply) -> Duration {
        let ttl = Duration::from_millis(reply.ttl_ms.max(1));
        let mut state = lock(&self.state);
        if state.renewed_at.at <= asked_at.at {
            (state.renewed_at, state.ttl) = (asked_at, ttl);
        }
        state.delegation_round = state.delegation_round.max(reply.delegation_round);
        ttl
    }

    pub(super) fn expire(&self) {
        lock(&self.state).expired = true;
    }
}
