//! The cluster's time: this machine's date, but never before what the log has stamped (ADR 14).
//!
//! A leader whose date was in the future leaves stamps there. Time goes on from them at half its pace until the date has caught up:
//! graces end and tokens expire meanwhile, after twice their time.

use std::sync::{Arc, Mutex, PoisonError};

use cairn_daemon::clock::Clock;
use tokio::time::Instant;

/// A new stamp that is further behind our count was not merely under way: its leader counts from elsewhere, after a restart.
const UNDER_WAY_NS: u64 = 2_000_000_000;

/// Tells the cluster's time. Cheap to clone; clones tell the same.
#[derive(Clone)]
pub struct ClusterClock {
    machine: Clock,
    /// Held for a look.
    stamps: Arc<Mutex<Stamps>>,
}

#[derive(Default)]
struct Stamps {
    latest_ns: u64,
    /// The one that is counted from, and when it was seen.
    anchor: Option<(u64, Instant)>,
}

impl Stamps {
    fn counted_ns(&self) -> u64 {
        self.anchor.map_or(0, |(stamp_ns, seen)| {
            stamp_ns.saturating_add((seen.elapsed() / 2).as_nanos() as u64)
        })
    }
}

impl ClusterClock {
    pub(super) fn new(machine: Clock) -> Self {
        let stamps = Arc::default();
        Self { machine, stamps }
    }

    /// Nanoseconds since 1970, at least `last_stamp_ns`. With 0, by the stamps that it was shown before.
    pub fn now_ns(&self, last_stamp_ns: u64) -> u64 {
        let mut stamps = self.stamps.lock().unwrap_or_else(PoisonError::into_inner);
        if last_stamp_ns > stamps.latest_ns {
            stamps.latest_ns = last_stamp_ns;
            let behind_ns = stamps.counted_ns().checked_sub(last_stamp_ns);
            if behind_ns.is_none_or(|behind_ns| behind_ns > UNDER_WAY_NS) {
                stamps.anchor = Some((last_stamp_ns, self.machine.now()));
            }
        }
        self.machine.now_ns().max(stamps.counted_ns())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cairn_daemon::clock::Clock;
    use tokio::time::advance;

    use super::ClusterClock;

    const SECOND: u64 = 1_000_000_000;

    #[tokio::test(start_paused = true)]
    async fn time_goes_on_from_a_stamp_in_the_future_until_the_date_has_caught_up() {
        let clock = ClusterClock::new(Clock::manual(0));
        assert_eq!(clock.now_ns(100 * SECOND), 100 * SECOND);
        for expected in [140, 180, 240] {
            advance(Duration::from_secs(80)).await;
            assert_eq!(clock.now_ns(0), expected * SECOND);
            assert_eq!(clock.now_ns(100 * SECOND), expected * SECOND);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_does_not_stay_ahead_of_a_leader_that_has_restarted() {
        let clock = ClusterClock::new(Clock::manual(0));
        clock.now_ns(1000 * SECOND);
        advance(Duration::from_secs(200)).await;
        assert_eq!(clock.now_ns(1000 * SECOND), 1100 * SECOND);
        assert_eq!(clock.now_ns(1001 * SECOND), 1001 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn a_wrong_date_that_stamped_nothing_leaves_nothing() {
        let machine = Clock::manual(0);
        let clock = ClusterClock::new(machine.clone());
        machine.jump_forwards(Duration::from_secs(100));
        assert_eq!(clock.now_ns(0), 100 * SECOND);
        machine.jump_backwards(Duration::from_secs(100));
        assert_eq!(clock.now_ns(0), 0);
    }
}
