//! Tracks whether the change feed keeps the caches current, and how far it has come.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{CacheTracker, Key, SETTLING};

impl CacheTracker {
    /// Records that the feed delivers all changes after this log index.
    pub(crate) fn subscribed(&self, index: u64) {
        let mut gate = self.change();
        gate.live = true;
        self.subscriptions.fetch_add(1, Ordering::SeqCst);
        self.step(&mut gate);
        gate.floor = gate.noted;
        self.reached.send_replace(Some(index));
    }

    /// Records the loss of the feed, after which replies get TTL 0. Returns everything that the
    /// kernel may have cached.
    pub(crate) fn lose(&self) -> Vec<Key> {
        self.reached.send_replace(None);
        let mut gate = self.change();
        gate.live = false;
        self.step(&mut gate);
        gate.recent.clear();
        gate.order.clear();
        gate.batched.clear();

        self.attributes().clear();
        self.listings().clear();
        let mut entries = std::mem::take(&mut *self.entries());
        entries.retain(|key, it| it.needs_invalidation(key));
        let now = Instant::now();
        let lately = entries
            .iter()
            .filter(|(_, entry)| now < entry.at + SETTLING)
            .map(|(key, _)| key.clone());
        self.lost_lately().extend(lately);
        entries.into_keys().collect()
    }

    /// Takes the keys whose replies came so shortly before the loss of the feed that the kernel may
    /// have processed them after their invalidation.
    pub(crate) fn take_recently_lost(&self) -> Vec<Key> {
        std::mem::take(&mut *self.lost_lately())
    }

    /// Whether the mount is subscribed to the feed.
    pub(crate) fn is_subscribed(&self) -> bool {
        self.reached.borrow().is_some()
    }

    /// Returns a number that stays the same as long as no change is missed, or `None` while changes
    /// may be missed.
    pub(crate) fn subscription(&self) -> Option<u64> {
        (self.is_subscribed() && !self.is_in_doubt())
            .then(|| self.subscriptions.load(Ordering::SeqCst))
    }

    /// Records that the invalidations up to this log index have reached the kernel.
    pub(crate) fn reach(&self, index: u64) {
        self.reached.send_replace(Some(index));
    }

    /// Whether all changes up to this log index have reached the kernel.
    pub(crate) fn has_reached(&self, index: u64) -> bool {
        self.reached
            .borrow()
            .is_some_and(|reached| reached >= index)
    }

    /// Waits until the invalidations up to this log index have reached the kernel. Returns false on
    /// timeout or if the feed is lost. Cancel-safe.
    pub(crate) async fn wait_reached(&self, index: u64, limit: Duration) -> bool {
        let decided = |reached: &Option<u64>| reached.is_none_or(|reached| reached >= index);
        let mut reached = self.reached.subscribe();
        let waited = timeout(limit, reached.wait_for(decided)).await;
        waited.is_ok_and(|heard| heard.is_ok_and(|reached| reached.is_some()))
    }

    /// Records that a change by this mount has an unknown outcome. It may even be applied later.
    pub(crate) fn mark_in_doubt(&self) {
        self.doubted.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_in_doubt(&self) -> bool {
        self.doubted.load(Ordering::SeqCst)
    }

    /// Whether a change had an unknown outcome since the last call.
    pub(crate) fn take_doubt(&self) -> bool {
        self.doubted.swap(false, Ordering::SeqCst)
    }

    /// Requests the invalidation of everything, because a locally applied operation has failed.
    pub(crate) fn request_reset(&self) {
        self.mistaken.store(true, Ordering::SeqCst);
    }

    /// Whether a reset was requested since the last call.
    pub(crate) fn take_reset(&self) -> bool {
        self.mistaken.swap(false, Ordering::SeqCst)
    }
}
