//! A member that answers, but never catches up, must not keep the leader's log for ever.
//!
//! The library purges nothing while a stream of entries is behind the place of the purge, and each snapshot moves that place on.
//! A failed request ends the stream: then the log is purged, and the member gets a snapshot if it needs one.

use super::group::GroupOptions;
use super::snapshot::BUILDS_POSTPONED_MAX;

/// For how long the entries that go to one member have been old ones.
#[derive(Clone)]
pub(super) struct Lag {
    /// Who lacks no more than so many is in the way of no purge.
    entries_kept: u64,
    /// So many may be committed while it catches up: as many as while it receives a snapshot.
    entries_granted: u64,
    /// What was committed when it fell behind.
    behind_since: Option<u64>,
}

impl Lag {
    pub(super) fn new(options: &GroupOptions) -> Self {
        Self {
            entries_kept: options.entries_kept,
            entries_granted: BUILDS_POSTPONED_MAX.saturating_mul(options.snapshot_every_entries),
            behind_since: None,
        }
    }

    /// Whether the request that begins with entry `first` must fail. Never twice in a row: the log may be all that the member gets.
    pub(super) fn ends_stream(&mut self, first: u64, committed: u64) -> bool {
        let since = self.behind_since.take().unwrap_or(committed);
        if first.saturating_add(self.entries_kept) > committed {
            return false;
        }
        let ends = committed.saturating_sub(since) > self.entries_granted;
        self.behind_since = (!ends).then_some(since);
        ends
    }
}

#[cfg(test)]
mod tests {
    use super::{GroupOptions, Lag};

    /// At which commits the stream ends, of a member that lacks so many entries at each.
    fn ends(lacks: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut lag = Lag::new(&GroupOptions {
            snapshot_every_entries: 100,
            entries_kept: 20,
            ..GroupOptions::default()
        });
        (1000..5000)
            .filter(|&committed| lag.ends_stream(committed + 1 - lacks(committed), committed))
            .collect()
    }

    #[test]
    fn only_the_stream_of_a_member_that_never_catches_up_is_ended() {
        assert_eq!(ends(|_| 21), [2601, 4203]);
        assert!(ends(|_| 20).is_empty());
        assert!(ends(|committed| committed % 1000).is_empty());
    }
}
