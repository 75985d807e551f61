//! The client's position in the change feed, as replies report it, and its own sessions.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::mutex::lock;

/// Sessions of this client that are remembered as its own.
const OWN_SESSIONS_MAX: usize = 16;

/// Log indexes that only grow, and the client's recent sessions.
#[derive(Debug, Default)]
pub(crate) struct FeedPosition {
    /// The last entry in which another session may have changed what the replies so far reported.
    changed_index: AtomicU64,
    /// The last entry that any answer so far reflects.
    applied_index: AtomicU64,
    /// This client's sessions, the current one last. Never held across an await.
    sessions: Mutex<VecDeque<u64>>,
}

impl FeedPosition {
    pub(crate) fn changed_index(&self) -> u64 {
        self.changed_index.load(Ordering::SeqCst)
    }

    pub(crate) fn applied_index(&self) -> u64 {
        self.applied_index.load(Ordering::SeqCst)
    }

    /// Records the indexes of a reply.
    pub(crate) fn answered(&self, changed_index: u64, applied_index: u64) {
        self.changed_index
            .fetch_max(changed_index, Ordering::SeqCst);
        self.applied_index
            .fetch_max(applied_index, Ordering::SeqCst);
    }

    /// The current session, 0 if there was none yet.
    pub(crate) fn session(&self) -> u64 {
        lock(&self.sessions).back().copied().unwrap_or(0)
    }

    pub(crate) fn is_own(&self, session: u64) -> bool {
        lock(&self.sessions).contains(&session)
    }

    pub(crate) fn opened(&self, session: u64) {
        let mut sessions = lock(&self.sessions);
        sessions.push_back(session);
        if sessions.len() > OWN_SESSIONS_MAX {
            sessions.pop_front();
        }
    }
}
