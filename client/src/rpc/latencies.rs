//! Tracks how long each datanode takes for reads, to find a replica that is much slower than another.
//!
//! Hedging does not cover that: it adapts to a datanode that is always slow.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tokio::time::Instant;

use super::datanodes::ReadKind;
use crate::mutex::lock;

/// A slow datanode takes this many times as long as another replica.
const FACTOR: u32 = 3;
/// The reads that an average spans, and needs before it counts.
const WINDOW: u32 = 8;
/// An average without new reads expires, which gives its datanode another chance.
const LIFE: Duration = Duration::from_secs(10);
/// Small reads count as slow at this fraction of the time for bulk reads.
const SMALL_DIVISOR: u32 = 6;

#[derive(Default)]
pub(super) struct Latencies {
    /// A quicker bulk read is never slow.
    slow_min: Duration,
    /// By datanode, and by whether the reads were small.
    averages: Mutex<BTreeMap<(u64, bool), Average>>,
}

struct Average {
    time: Duration,
    count: u32,
    updated: Instant,
}

impl Latencies {
    pub(super) fn new(slow_min: Duration) -> Self {
        Self {
            slow_min,
            ..Self::default()
        }
    }

    pub(super) fn note(&self, datanode: u64, kind: ReadKind, time: Duration) {
        let (mut averages, key) = (lock(&self.averages), (datanode, kind == ReadKind::Small));
        let old = averages.get(&key).filter(|it| it.updated.elapsed() < LIFE);
        let (old, count) = old.map_or((time, 1), |it| (it.time, WINDOW.min(it.count + 1)));
        let time = (old * (count - 1) + time) / count;
        averages.insert(
            key,
            Average {
                time,
                count,
                updated: Instant::now(),
            },
        );
    }

    pub(super) fn since_bulk_reply(&self, datanode: u64) -> Duration {
        let averages = lock(&self.averages);
        let average = averages.get(&(datanode, false));
        average.map_or(Duration::MAX, |it| it.updated.elapsed())
    }

    /// Those of the replicas that should be asked last. One without an average counts as quick,
    /// until its own reads show whether all are slow.
    pub(super) fn slow_among(
        &self,
        replicas: impl Iterator<Item = u64> + Clone,
        kind: ReadKind,
    ) -> Vec<u64> {
        let (averages, is_small) = (lock(&self.averages), kind == ReadKind::Small);
        let time = |datanode| {
            let average = averages.get(&(datanode, is_small));
            average
                .filter(|it| it.count == WINDOW && it.updated.elapsed() < LIFE)
                .map_or(Duration::ZERO, |it| it.time)
        };
        let best = replicas.clone().map(time).min().unwrap_or_default();
        let limit = (best * FACTOR).max(self.slow_min / if is_small { SMALL_DIVISOR } else { 1 });
        replicas
            .filter(|&datanode| time(datanode) > limit)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slow(milliseconds: [u64; 3]) -> impl Fn() -> Vec<u64> {
        let latencies = Latencies::new(Duration::from_millis(30));
        for (datanode, time) in (0..3).zip(milliseconds) {
            (0..WINDOW).for_each(|_| {
                latencies.note(datanode, ReadKind::Bulk, Duration::from_millis(time))
            });
        }
        move || latencies.slow_among(0..3, ReadKind::Sequential)
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_replica_that_is_slow_beside_others_is_asked_last_for_a_while() {
        assert_eq!(slow([200, 150, 300])(), [0_u64; 0]);
        assert_eq!(slow([20, 1, 1])(), [0_u64; 0]);
        let one = slow([10, 100, 12]);
        assert_eq!(one(), [1]);
        tokio::time::advance(LIFE).await;
        assert_eq!(one(), [0_u64; 0]);
    }
}
