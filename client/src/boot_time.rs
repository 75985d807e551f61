//! Time that goes on while the machine sleeps.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

/// The two clocks are read one after the other, and never differ by so much for that.
const SLEPT_MIN: Duration = Duration::from_millis(100);

/// An instant, and for how long the machine had slept by then: its other clocks stand still meanwhile, and the cluster's do not.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    pub(crate) at: Instant,
    slept: Duration,
}

impl Moment {
    pub(crate) fn now() -> Self {
        let since = |clock| {
            let time = clock_gettime(clock);
            let (seconds, nanos) = (time.tv_sec, time.tv_nsec);
            Duration::new(
                seconds.try_into().unwrap_or(0),
                nanos.try_into().unwrap_or(0),
            )
        };
        let awake = since(ClockId::Monotonic);
        Self {
            at: Instant::now(),
            // A process that is preempted between the two readings seems to have slept.
            slept: match cfg!(cairn_sim) {
                true => Duration::ZERO,
                false => since(ClockId::Boottime).saturating_sub(awake),
            },
        }
    }

    /// What has passed since.
    pub(crate) fn elapsed(self) -> Duration {
        self.until(Self::now())
    }

    /// Whether less than that has passed until `now`.
    pub(crate) fn is_within(self, limit: Duration, now: Self) -> bool {
        self.until(now) < limit
    }

    fn until(self, now: Self) -> Duration {
        let slept = now.slept.saturating_sub(self.slept);
        let slept = if slept < SLEPT_MIN {
            Duration::ZERO
        } else {
            slept
        };
        now.at.saturating_duration_since(self.at) + slept
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Moment;

    #[test]
    fn time_in_which_the_machine_slept_counts() {
        let begun = Moment::now();
        let ttl = Duration::from_secs(30);
        let later = |awake: u64, slept: u64| Moment {
            at: begun.at + Duration::from_secs(awake),
            slept: begun.slept + Duration::from_secs(slept),
        };
        assert!(begun.is_within(ttl, begun) && begun.is_within(ttl, later(29, 0)));
        assert!(!begun.is_within(ttl, later(30, 0)));
        assert!(!begun.is_within(ttl, later(10, 20)));
    }
}
