//! When to ask a second replica although the first may still answer. The first answer counts, so a datanode that hangs, or whose disk
//! does, costs a moment and not a timeout (J. Dean, L. A. Barroso, "The Tail at Scale", CACM 56(2), 2013).
//!
//! The delay follows what reads of the kind took lately, and only a small part of all reads may be hedged: where everything is slow,
//! asking twice would make it slower.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use super::datanodes::ReadKind;
use crate::mutex::lock;

/// Answers whose times are remembered.
const SAMPLES: usize = 64;
/// With fewer answers nothing is known yet.
const SAMPLES_MIN: usize = 16;
/// An answer is late when it takes so many times as long as nearly all of the last ones.
const LATE_FACTOR: u32 = 3;
/// Nearly all: 95 of 100.
const PERCENTILE: usize = 95;
/// While nothing is known, so many times the least delay passes.
const UNKNOWN_FACTOR: u32 = 10;
/// One read in so many may be hedged …
const READS_PER_HEDGE: u32 = 20;
/// … and so many at once, after a while without any.
const HEDGES_MAX: u32 = 32;

/// What this client knows about how long reads take.
pub(crate) struct Hedging {
    delay_min: Duration,
    small: Mutex<Latencies>,
    bulk: Mutex<Latencies>,
    /// In parts of a hedge: each read adds one, each hedge takes [`READS_PER_HEDGE`].
    budget: AtomicU32,
}

#[derive(Default)]
struct Latencies {
    /// Each without and with the time behind the same reader's earlier requests.
    last: Vec<(Duration, Duration)>,
    next: usize,
    /// Found anew after every [`SAMPLES_MIN`] answers.
    high: Option<(Duration, Duration)>,
}

impl Latencies {
    fn note(&mut self, took: (Duration, Duration)) {
        if self.last.len() < SAMPLES {
            self.last.push(took);
        } else {
            self.last[self.next % SAMPLES] = took;
        }
        self.next = self.next.wrapping_add(1);
        if self.next.is_multiple_of(SAMPLES_MIN) {
            let mut sorted = self.last.clone();
            sorted.sort_unstable();
            // Pipelined replies follow each other closely even over a long link.
            let round_trip = sorted.iter().map(|it| it.1).min();
            let index = sorted.len() * PERCENTILE / 100;
            let served = sorted[index].0.max(round_trip.unwrap_or_default());
            sorted.sort_unstable_by_key(|it| it.1);
            self.high = Some((served, sorted[index].1));
        }
    }
}

impl Hedging {
    pub(crate) fn new(delay_min: Duration) -> Self {
        Self {
            delay_min: delay_min.max(Duration::from_millis(1)),
            small: Mutex::default(),
            bulk: Mutex::default(),
            budget: AtomicU32::new(HEDGES_MAX * READS_PER_HEDGE),
        }
    }

    fn latencies(&self, kind: ReadKind) -> &Mutex<Latencies> {
        match kind {
            ReadKind::Small => &self.small,
            ReadKind::Bulk | ReadKind::Sequential => &self.bulk,
        }
    }

    /// How long to wait for an answer before another replica is asked, too.
    pub(crate) fn delay(&self, kind: ReadKind) -> Duration {
        self.late(lock(self.latencies(kind)).high.map(|it| it.1))
    }

    /// The same for a datanode that answers none of a sequential reader's requests.
    pub(crate) fn silence_max(&self) -> Duration {
        self.late(lock(&self.bulk).high.map(|it| it.0))
    }

    fn late(&self, high: Option<Duration>) -> Duration {
        match high {
            Some(high) => high.saturating_mul(LATE_FACTOR).max(self.delay_min),
            None => self.delay_min.saturating_mul(UNKNOWN_FACTOR),
        }
    }

    /// A read was answered after `took`, of which it spent `served` outside the reader's own queue.
    pub(crate) fn note(&self, kind: ReadKind, served: Duration, took: Duration) {
        lock(self.latencies(kind)).note((served, took));
        // Relaxed: a count of its own.
        let _ = self
            .budget
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |parts| {
                (parts < HEDGES_MAX * READS_PER_HEDGE).then_some(parts + 1)
            });
    }

    /// Whether one more read may be hedged now; if so, it is counted.
    pub(crate) fn spend(&self) -> bool {
        let spent = self
            .budget
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |parts| {
                parts.checked_sub(READS_PER_HEDGE)
            });
        spent.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{HEDGES_MAX, Hedging, READS_PER_HEDGE, SAMPLES};
    use crate::rpc::datanodes::ReadKind;

    const FLOOR: Duration = Duration::from_millis(20);

    fn note(hedging: &Hedging, kind: ReadKind, took: Duration) {
        hedging.note(kind, took, took);
    }

    #[test]
    fn the_allowed_silence_ignores_a_deep_queue_but_not_a_long_link() {
        for (round_trip, expected) in [(1, FLOOR), (100, 15 * FLOOR)] {
            let (hedging, served) = (Hedging::new(FLOOR), Duration::from_millis(2));
            for queued in 0..SAMPLES as u64 {
                let took = Duration::from_millis(round_trip + 2 * queued);
                hedging.note(ReadKind::Sequential, served, took);
            }
            assert_eq!(hedging.silence_max(), expected);
        }
    }

    #[test]
    fn the_delay_follows_what_reads_of_the_kind_take() {
        let hedging = Hedging::new(FLOOR);
        assert_eq!(hedging.delay(ReadKind::Small), FLOOR * 10);
        for _ in 0..SAMPLES {
            note(&hedging, ReadKind::Small, Duration::from_millis(1));
        }
        assert_eq!(hedging.delay(ReadKind::Small), FLOOR);
        assert_eq!(hedging.delay(ReadKind::Bulk), FLOOR * 10);
        for _ in 0..SAMPLES {
            note(&hedging, ReadKind::Small, Duration::from_millis(50));
        }
        assert_eq!(hedging.delay(ReadKind::Small), Duration::from_millis(150));
    }

    #[test]
    fn one_outlier_in_many_does_not_count() {
        let hedging = Hedging::new(FLOOR);
        for index in 0..SAMPLES {
            let took = if index == 7 { 9_000 } else { 10 };
            note(&hedging, ReadKind::Bulk, Duration::from_millis(took));
        }
        assert_eq!(
            hedging.delay(ReadKind::Sequential),
            Duration::from_millis(30)
        );
    }

    #[test]
    fn only_a_part_of_all_reads_is_hedged() {
        let hedging = Hedging::new(FLOOR);
        let spent = (0..1000).filter(|_| hedging.spend()).count();
        assert_eq!(spent, HEDGES_MAX as usize);
        for _ in 0..READS_PER_HEDGE - 1 {
            note(&hedging, ReadKind::Small, FLOOR);
        }
        assert!(!hedging.spend());
        note(&hedging, ReadKind::Small, FLOOR);
        assert!(hedging.spend() && !hedging.spend());
    }
}
