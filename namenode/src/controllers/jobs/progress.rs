//! Counts the jobs of each kind, and measures their rate.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use cairn_protocol::messages::background::JobStatus;
use tokio::time::Instant;

use crate::controllers::chunks::tracker::Amount;

const WINDOW: Duration = Duration::from_secs(60);
const BUCKET: Duration = Duration::from_secs(1);

/// The kinds of job, in order of priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum JobKind {
    Repair,
    Salvage,
    Spread,
    Compaction,
    Balance,
    Conversion,
}

impl JobKind {
    pub const ALL: [Self; 6] = [
        Self::Repair,
        Self::Salvage,
        Self::Spread,
        Self::Compaction,
        Self::Balance,
        Self::Conversion,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Repair => "repair",
            Self::Salvage => "salvage",
            Self::Spread => "spread",
            Self::Compaction => "compaction",
            Self::Balance => "balance",
            Self::Conversion => "conversion",
        }
    }
}

#[derive(Debug, Default)]
struct Counters {
    status: JobStatus,
    /// The bytes completed in each second of the window in which a job started or ended.
    buckets: VecDeque<(Instant, u64)>,
}

impl Counters {
    fn add(&mut self, bytes: u64, now: Instant) {
        match self.buckets.back_mut() {
            Some((start, sum)) if now < *start + BUCKET => *sum += bytes,
            _ => {
                self.buckets.retain(|(start, _)| now < *start + WINDOW);
                self.buckets.push_back((now, bytes));
            }
        }
    }
}

/// The counters of all kinds.
#[derive(Debug, Default)]
pub(super) struct Progress(BTreeMap<JobKind, Counters>);

impl Progress {
    pub fn start(&mut self, kind: JobKind, now: Instant) {
        let counters = self.0.entry(kind).or_default();
        counters.status.running += 1;
        counters.add(0, now);
    }

    /// `done` is `None` if the job failed.
    pub fn finish(&mut self, kind: JobKind, done: Option<Amount>, now: Instant) {
        let counters = self.0.entry(kind).or_default();
        counters.status.running -= 1;
        counters.status.failed += u64::from(done.is_none());
        let done = done.unwrap_or_default();
        counters.status.completed_chunks += done.chunks;
        counters.status.completed_bytes += done.bytes;
        counters.add(done.bytes, now);
    }

    /// No job waits for a slot. A kind with none running has then stopped, and has no rate.
    pub fn note_drained(&mut self) {
        let stopped = self.0.values_mut().filter(|it| it.status.running == 0);
        stopped.for_each(|it| it.buckets.clear());
    }

    /// For a kind whose backlog the tracker does not count.
    pub fn set_backlog(&mut self, kind: JobKind, backlog: Amount) {
        let status = &mut self.0.entry(kind).or_default().status;
        (status.backlog_chunks, status.backlog_bytes) = (backlog.chunks, backlog.bytes);
    }

    pub fn add_planning(&mut self, kind: JobKind, time: Duration) {
        self.0.entry(kind).or_default().status.planning_us += time.as_micros() as u64;
    }

    /// For a kind whose obstacle only its planner knows.
    pub fn set_obstacle(&mut self, kind: JobKind, obstacle: Option<&str>) {
        self.0.entry(kind).or_default().status.obstacle = obstacle.map(str::to_owned);
    }

    /// The rate of work that began within the window counts from its beginning.
    pub fn status(&mut self, kind: JobKind, now: Instant) -> JobStatus {
        let Counters { status, buckets } = self.0.entry(kind).or_default();
        buckets.retain(|(start, _)| now < *start + WINDOW);
        let span = buckets
            .front()
            .map_or(WINDOW, |it| (now - it.0).max(BUCKET));
        let bytes: u64 = buckets.iter().map(|it| it.1).sum();
        status.bytes_per_second = (bytes as f64 / span.as_secs_f64()) as u64;
        status.kind = kind.name().to_owned();
        status.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::{Amount, BUCKET, Instant, JobKind, Progress};

    #[test]
    fn the_rate_counts_from_the_first_job_and_ends_a_minute_after_the_last() {
        let (mut progress, start, kind) = (Progress::default(), Instant::now(), JobKind::Repair);
        (0..3).for_each(|_| progress.start(kind, start));
        progress.finish(
            kind,
            Some(Amount {
                chunks: 1,
                bytes: 400,
            }),
            start + 2 * BUCKET,
        );
        progress.finish(kind, None, start + 3 * BUCKET);
        let status = progress.status(kind, start + 4 * BUCKET);
        assert_eq!(
            (status.running, status.failed, status.bytes_per_second),
            (1, 1, 100)
        );
        let status = progress.status(kind, start + 63 * BUCKET);
        assert_eq!((status.completed_bytes, status.bytes_per_second), (400, 0));
        progress.finish(
            kind,
            Some(Amount {
                chunks: 1,
                bytes: 400,
            }),
            start + 64 * BUCKET,
        );
        progress.note_drained();
        assert_eq!(
            progress.status(kind, start + 64 * BUCKET).bytes_per_second,
            0
        );
    }
}
