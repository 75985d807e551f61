//! The deadlines of recalled exclusive delegations, and evictions (ADR 56).
//!
//! A client trusts its delegations and locks until its lease ends. So the leader takes nothing
//! away early: it stops renewing the lease, and acts when that has expired.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_protocol::ids::{InodeId, SessionId};
use futures::future::join_all;
use tokio::time::Instant;

use super::Sessions;
use crate::controllers::term::lock;
use crate::namespace::command::{CommandKind, RecallDelegation};
use crate::namespace::kept_by;
use crate::store::StoreError;

/// Renewals stop after this fraction of `session_ttl` without progress.
const STALL_DIVISOR: u32 = 4;

/// They stop after this many times `session_ttl` in any case.
const RECALL_TTLS_MAX: u32 = 8;

/// How often the leader repeats a recall for which no request waits any more.
const REMINDER: Duration = Duration::from_secs(2);

/// The status names a holder whose recall is older.
const BLOCKING_AFTER: Duration = Duration::from_secs(3);

/// It names a holder for this long after a revocation, unless the holder commits something.
const REVOCATION_SHOWN: Duration = Duration::from_secs(600);

/// For each holder. A further directory is noted once an earlier one has been returned.
const DIRECTORIES_MAX: usize = 8;
const WAITERS_MAX: usize = 8;

#[derive(Clone, Debug)]
pub(crate) struct Recall {
    since: Instant,
    told_at: Instant,
    /// The addresses of some clients that have waited.
    pub waiters: BTreeSet<String>,
}

#[derive(Debug)]
struct Holder {
    recalls: BTreeMap<InodeId, Recall>,
    progress_at: Instant,
}

/// The sessions that others wait for.
#[derive(Debug, Default)]
pub(crate) struct Holders {
    recalled: BTreeMap<SessionId, Holder>,
    /// When each lost its delegations although it was in contact.
    revoked: BTreeMap<SessionId, Instant>,
    evicted: BTreeSet<SessionId>,
}

impl Holders {
    pub fn note_recall(&mut self, id: SessionId, directory: InodeId, waiter: &str, now: Instant) {
        let holder = self.recalled.entry(id).or_insert_with(|| Holder {
            recalls: BTreeMap::new(),
            progress_at: now,
        });
        if holder.recalls.len() == DIRECTORIES_MAX && !holder.recalls.contains_key(&directory) {
            return;
        }
        let recall = holder.recalls.entry(directory).or_insert_with(|| Recall {
            since: now,
            told_at: now,
            waiters: BTreeSet::new(),
        });
        recall.told_at = now;
        if !waiter.is_empty() && recall.waiters.len() < WAITERS_MAX {
            recall.waiters.insert(waiter.to_owned());
        }
    }

    fn note_reminder(&mut self, id: SessionId, directory: InodeId, now: Instant) {
        let holder = self.recalled.get_mut(&id);
        if let Some(recall) = holder.and_then(|it| it.recalls.get_mut(&directory)) {
            recall.told_at = now;
        }
    }

    /// The session has committed data, and with `is_flush` pending operations.
    pub fn note_commit(&mut self, id: SessionId, is_flush: bool, now: Instant) {
        self.revoked.remove(&id);
        if let Some(holder) = self.recalled.get_mut(&id).filter(|_| is_flush) {
            holder.progress_at = now;
        }
    }

    pub fn note_return(&mut self, id: SessionId, is_returned: impl Fn(InodeId) -> bool) {
        if let Some(holder) = self.recalled.get_mut(&id) {
            holder.recalls.retain(|&it, _| !is_returned(it));
            if holder.recalls.is_empty() {
                self.recalled.remove(&id);
            }
        }
    }

    pub fn note_revocation(&mut self, id: SessionId, now: Instant) {
        self.revoked.retain(|_, at| now - *at < REVOCATION_SHOWN);
        if self.recalled.remove(&id).is_some() {
            self.revoked.insert(id, now);
        }
    }

    /// No holder could commit anything for a while.
    pub fn excuse_all(&mut self, now: Instant) {
        for holder in self.recalled.values_mut() {
            holder.progress_at = now;
            holder.recalls.values_mut().for_each(|it| it.since = now);
        }
    }

    pub fn evict(&mut self, id: SessionId) {
        self.evicted.insert(id);
    }

    pub fn is_evicted(&self, id: SessionId) -> bool {
        self.evicted.contains(&id)
    }

    pub fn forget(&mut self, id: SessionId) {
        self.recalled.remove(&id);
        self.revoked.remove(&id);
        self.evicted.remove(&id);
    }

    fn waited(&self, id: SessionId, now: Instant) -> Option<Duration> {
        let recalls = self.recalled.get(&id)?.recalls.values();
        recalls.map(|it| now - it.since).max()
    }

    /// Why the session's lease is not renewed, if it is not.
    pub fn refusal(&self, id: SessionId, ttl: Duration, now: Instant) -> Option<&'static str> {
        if self.is_evicted(id) {
            return Some("an operator is evicting it");
        }
        let is_overdue = now - self.recalled.get(&id)?.progress_at > ttl / STALL_DIVISOR
            || self.waited(id, now)? > ttl * RECALL_TTLS_MAX;
        is_overdue.then_some("it has not returned a directory that other clients need")
    }

    pub fn recalls(&self, id: SessionId) -> BTreeMap<InodeId, Recall> {
        let holder = self.recalled.get(&id);
        holder.map(|it| it.recalls.clone()).unwrap_or_default()
    }

    /// How long the session has kept others waiting, if that is unusual.
    pub fn blocking_for(&self, id: SessionId, now: Instant) -> Option<Duration> {
        self.waited(id, now).filter(|it| *it > BLOCKING_AFTER)
    }

    pub fn revoked_for(&self, id: SessionId, now: Instant) -> Option<Duration> {
        Some(now - *self.revoked.get(&id)?).filter(|it| *it < REVOCATION_SHOWN)
    }

    /// The sessions that may be blocking others, or were revoked.
    pub fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.recalled.keys().chain(self.revoked.keys()).copied()
    }
}

/// Drops the recalls that have ended, and repeats the others, so that a holder is never revoked for
/// a recall that it has missed.
pub(super) async fn remind(sessions: &Sessions) -> Result<(), StoreError> {
    let (store, now) = (sessions.term.store(), Instant::now());
    let mut recalls = Vec::new();
    for (&id, holder) in &lock(&sessions.holders).recalled {
        recalls.extend(holder.recalls.iter().map(|it| (id, *it.0, it.1.told_at)));
    }
    let mut reminders = Vec::new();
    for (id, directory, told_at) in recalls {
        if kept_by(&store.snapshot(), SessionId(0), directory)? != Some(id) {
            lock(&sessions.holders).note_return(id, |it| it == directory);
        } else if now - told_at >= REMINDER {
            lock(&sessions.holders).note_reminder(id, directory, now);
            let directory = directory.0;
            let recall = CommandKind::RecallDelegation(RecallDelegation { directory });
            reminders.push(sessions.term.try_commit(recall));
        }
    }
    join_all(reminders).await;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(16);
    const HOLDER: SessionId = SessionId(1);

    fn recalled(now: Instant) -> Holders {
        let mut holders = Holders::default();
        holders.note_recall(HOLDER, InodeId(5), "10.0.0.1", now);
        holders
    }

    #[test]
    fn only_flushes_extend_a_recall_and_only_within_a_bound() {
        for (is_flush, seconds_max) in [(false, 4), (true, 128)] {
            let start = Instant::now();
            let mut holders = recalled(start);
            let refused_at = (0..1000).find(|&seconds| {
                let now = start + Duration::from_secs(seconds);
                holders.note_recall(HOLDER, InodeId(5), "", now);
                holders.note_commit(HOLDER, is_flush, now);
                holders.refusal(HOLDER, TTL, now).is_some()
            });
            assert_eq!(refused_at, Some(seconds_max + 1));
        }
    }

    #[test]
    fn the_return_of_one_directory_does_not_end_the_recall_of_another() {
        let start = Instant::now();
        let mut holders = recalled(start);
        holders.note_recall(HOLDER, InodeId(6), "", start);
        holders.note_return(HOLDER, |it| it == InodeId(5));
        assert!(holders.refusal(HOLDER, TTL, start + TTL).is_some());
        holders.note_return(HOLDER, |it| it == InodeId(6));
        assert!(holders.refusal(HOLDER, TTL, start + TTL).is_none());
    }
}
