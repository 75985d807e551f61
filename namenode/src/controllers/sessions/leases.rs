//! When the holders of write leases were last heard, and the expiry of their leases.
//!
//! This is soft state: a new leader, or one that was stalled or alone, gives every holder a full
//! term. Safety does not depend on it, because apply fences a writer whose lease has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::lease::{HARD_LIMIT, Lease};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::Sessions;
use crate::controllers::term::lock;
use crate::namespace::command::{CommandKind, ExpireLease};
use crate::store::{LEASES, StoreError};

/// Between two scans of the leases.
const INTERVAL: Duration = Duration::from_secs(30);

/// Leases that one scan ends at most.
const EXPIRE_MAX: usize = 1024;

/// When each holder was last heard.
#[derive(Debug, Default)]
pub(super) struct LeaseHolders(BTreeMap<u64, Instant>);

impl LeaseHolders {
    pub fn renew(&mut self, holder: u64, now: Instant) {
        self.0.insert(holder, now);
    }

    /// The term of a holder that was not seen before begins now.
    pub fn silence(&mut self, holder: u64, now: Instant) -> Duration {
        now.saturating_duration_since(*self.0.entry(holder).or_insert(now))
    }

    /// The leases past the hard limit. Evicts the holders that have no lease.
    fn expired(&mut self, leases: Vec<(InodeId, Lease)>, now: Instant) -> Vec<ExpireLease> {
        let holders: BTreeSet<u64> = leases.iter().map(|(_, lease)| lease.holder).collect();
        self.0.retain(|holder, _| holders.contains(holder));
        leases
            .into_iter()
            .filter(|(_, lease)| self.silence(lease.holder, now) >= HARD_LIMIT)
            .map(|(inode, lease)| ExpireLease {
                inode: inode.0,
                number: lease.number,
            })
            .take(EXPIRE_MAX)
            .collect()
    }
}

/// Ends the leases of silent holders while the term lasts.
pub(crate) async fn run(sessions: &Sessions) -> Result<!, StoreError> {
    loop {
        let before = Instant::now();
        sleep(INTERVAL).await;
        let was_deaf = before.elapsed() > 2 * INTERVAL || !sessions.term.group.reaches_majority();
        let store = sessions.term.store();
        let leases = cairn_daemon::blocking(move || LEASES.all(&store.snapshot())).await?;
        if was_deaf {
            *lock(&sessions.lease_holders) = LeaseHolders::default();
        }
        let expired = lock(&sessions.lease_holders).expired(leases, Instant::now());
        join_all(expired.into_iter().map(|lease| expire(sessions, lease))).await;
    }
}

async fn expire(sessions: &Sessions, lease: ExpireLease) {
    // A file that may yet be shortened must not count as closed.
    let file = crate::store::inode::get(&sessions.term.store().snapshot(), InodeId(lease.inode));
    if file.is_ok_and(|it| it.is_some_and(|it| it.tail.is_some())) {
        return;
    }
    match sessions.term.propose(CommandKind::ExpireLease(lease)).await {
        Ok(_) => tracing::info!(inode = lease.inode, "write lease expired"),
        // The next scan finds it again.
        Err(error) => tracing::debug!(inode = lease.inode, %error, "cannot end a write lease now"),
    }
}

#[cfg(test)]
mod tests {
    use super::{HARD_LIMIT, InodeId, Instant, Lease, LeaseHolders};

    #[test]
    fn a_lease_expires_a_full_term_after_its_holder_was_last_heard_or_first_seen() {
        let lease = |holder| {
            (
                InodeId(holder),
                Lease {
                    number: 5,
                    holder,
                    uid: 0,
                },
            )
        };
        let (mut holders, start) = (LeaseHolders::default(), Instant::now());
        holders.renew(9, start);
        assert_eq!(holders.expired(vec![lease(1), lease(2)], start), []);
        holders.renew(2, start + HARD_LIMIT / 2);
        let expired = holders.expired(vec![lease(1), lease(2), lease(3)], start + HARD_LIMIT);
        assert_eq!(expired.iter().map(|it| it.inode).collect::<Vec<_>>(), [1]);
        assert!(!holders.0.contains_key(&9), "it has no lease");
    }
}
