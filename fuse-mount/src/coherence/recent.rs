//! Remembers recent changes, so that a reply which one of them has overtaken is not cached.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use cairn_protocol::ids::InodeId;

use super::key::Key;

/// Most changes that are remembered for replies in flight. A reply to a request from before the
/// oldest one gets TTL 0.
pub(super) const RECENT_MAX: usize = 65_536;

/// The feed position of a request: how many changes were recorded before it went to the cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FeedSeq(pub(crate) u64);

#[derive(Debug, Default)]
pub(super) struct Gate {
    /// The mount is subscribed to the feed.
    pub(super) live: bool,
    /// The current feed position. Each recording of changes advances it.
    pub(super) noted: u64,
    /// All changes after this position are in `recent`.
    pub(super) floor: u64,
    pub(super) recent: BTreeMap<Key, LastChange>,
    pub(super) order: VecDeque<(u64, Key)>,
    /// Directories whose new names arrive in batches.
    pub(super) batched: BTreeSet<InodeId>,
}

/// The feed positions of the last changes to a key.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LastChange {
    /// By any client, this mount included.
    pub(super) by_any: u64,
    pub(super) by_others: u64,
    /// By this mount, not counting access times.
    pub(super) by_self: u64,
}

/// What made a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    OtherClient,
    ThisMount,
    /// A read through this mount, which changes only the access time.
    Read,
}

/// Whose changes make a reply stale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChangeFilter {
    All,
    /// Only other clients' changes, because this is the reply to a change by this mount.
    Others,
}

impl Gate {
    pub(super) fn unchanged(&self, seq: FeedSeq, filter: ChangeFilter, key: &Key) -> bool {
        let noted = self.recent.get(key).copied().unwrap_or_default();
        let noted = match filter {
            ChangeFilter::All => noted.by_any,
            ChangeFilter::Others => noted.by_others,
        };
        self.live && seq.0 >= self.floor && noted <= seq.0
    }

    pub(super) fn add(&mut self, key: &Key, origin: Origin) {
        let noted = self.noted;
        let recent = self.recent.entry(key.clone()).or_default();
        if recent.by_any != noted {
            self.order.push_back((noted, key.clone()));
        }
        recent.by_any = noted;
        match origin {
            Origin::OtherClient => recent.by_others = noted,
            Origin::ThisMount => recent.by_self = noted,
            Origin::Read => {}
        }
    }

    pub(super) fn forget_oldest(&mut self) {
        while self.order.len() > RECENT_MAX
            && let Some((noted, key)) = self.order.pop_front()
        {
            self.floor = self.floor.max(noted);
            if self
                .recent
                .get(&key)
                .is_some_and(|recent| recent.by_any == noted)
            {
                self.recent.remove(&key);
            }
        }
    }
}
