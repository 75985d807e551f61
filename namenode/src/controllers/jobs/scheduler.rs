//! Runs the planners in order of priority, and the jobs that they start.
//!
//! Planning and jobs share one task, so no job ends between a planner's read and its decision.

use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep_until};

use super::balance::{Balancer, Move};
use super::compact::{Compaction, Compactor};
use super::convert::{self, Conversion};
use super::pass::Pass;
use super::replicate::{CopyOrder, Replicator};
use super::rewrite::Rewrite;
use super::salvage::Salvager;
use super::slots::{Admission, Reservation, Slots};
use super::{JobError, JobKind, Jobs, compact, salvage};
use crate::controllers::chunks::decide::Urgency;
use crate::controllers::chunks::examine::Context;
use crate::controllers::chunks::tracker::Amount;
use crate::controllers::term::lock;
use crate::store::{Read, StoreError};

/// The shortest pause between passes, in which finished jobs accumulate.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// The pause is at least this many times as long as the pass, which bounds its share of a core.
const PAUSE_FACTOR: u32 = 4;
/// The longest pause while work waits for bandwidth.
const PAUSE_WHILE_BLOCKED: Duration = Duration::from_millis(100);
/// A datanode that keeps restarting holds up moves for at most this long.
const RETURN_WAIT_MAX: Duration = Duration::from_secs(600);

enum Job {
    Repair(CopyOrder),
    Salvage(Rewrite),
    Spread(CopyOrder),
    Compaction(Compaction),
    Balance(Move),
    Conversion(Conversion),
}

impl Job {
    fn kind(&self) -> JobKind {
        match self {
            Self::Repair(_) => JobKind::Repair,
            Self::Salvage(_) => JobKind::Salvage,
            Self::Spread(_) => JobKind::Spread,
            Self::Compaction(_) => JobKind::Compaction,
            Self::Balance(_) => JobKind::Balance,
            Self::Conversion(it) if it.is_merge() => JobKind::Compaction,
            Self::Conversion(_) => JobKind::Conversion,
        }
    }

    fn reservation(&self) -> Reservation {
        match self {
            Self::Repair(copy) | Self::Spread(copy) | Self::Balance(Move { copy, .. }) => {
                copy.reservation()
            }
            Self::Salvage(rewrite) | Self::Compaction(Compaction { rewrite, .. }) => {
                rewrite.reservation()
            }
            Self::Conversion(it) => it.rewrite.reservation(),
        }
    }

    /// Compaction runs on all datanodes at once and in normal operation, so it gets only a quarter
    /// of their bandwidth, unless space is short.
    fn weight(&self) -> u64 {
        match self {
            Self::Compaction(it) if !it.is_urgent => 4,
            Self::Conversion(it) if it.is_merge() => 4,
            _ => 1,
        }
    }

    async fn perform(self, jobs: &Jobs) -> (Self, Result<Amount, JobError>) {
        let result = match &self {
            Self::Repair(copy) | Self::Spread(copy) | Self::Balance(Move { copy, .. }) => {
                copy.perform(jobs).await
            }
            Self::Salvage(rewrite) => salvage::perform(jobs, rewrite).await.inspect_err(|error| {
                tracing::warn!(chunk = %rewrite.sources[0].chunk, %error, "salvage failed");
            }),
            Self::Compaction(it) => compact::perform(jobs, &it.rewrite).await,
            Self::Conversion(it) => it.perform(jobs).await,
        };
        (self, result)
    }
}

#[derive(Default)]
struct Scheduler {
    slots: Slots,
    replicator: Replicator,
    salvager: Salvager,
    compactor: Compactor,
    balancer: Balancer,
    waiting_since: Option<Instant>,
    loans: convert::Loans,
}

pub(crate) async fn run(jobs: &Jobs) -> Result<!, StoreError> {
    let (mut scheduler, mut running) = (Scheduler::default(), FuturesUnordered::new());
    loop {
        let start = Instant::now();
        let (planned, pause) = scheduler.plan(jobs)?;
        running.extend(planned.into_iter().map(|job| job.perform(jobs)));
        let earliest = Instant::now()
            + (start.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, Duration::from_secs(1));
        let mut due = earliest.max(start + pause);
        loop {
            tokio::select! {
                biased;
                Some((job, result)) = running.next() => scheduler.finish(jobs, &job, result)?,
                () = sleep_until(due) => break,
                () = jobs.conversions.wait_ready(), if due > earliest => {}
                () = jobs.chunks.wait_queued(), if due > earliest => {}
            }
            due = earliest;
        }
    }
}

impl Scheduler {
    /// Returns the new jobs, and the longest pause before the next pass.
    fn plan(&mut self, jobs: &Jobs) -> Result<(Vec<Job>, Duration), StoreError> {
        let (chunks, store) = (&*jobs.chunks, jobs.chunks.term.store());
        let snapshot = store.snapshot();
        let cluster = snapshot.cluster_record()?;
        let context = Context::new(&chunks.term, &cluster);
        let (now, interval) = (context.now, context.options.interval);
        self.slots
            .advance(cluster.background.unwrap_or_default(), now);
        let mut planned = Vec::new();
        if chunks
            .datanodes
            .with(|registry| registry.is_halted(&cluster))
        {
            lock(&jobs.progress).note_drained();
            return Ok((planned, interval));
        }
        let may_move = self.may_move(jobs, &context);
        let pass = &mut Pass {
            chunks,
            reader: &snapshot,
            context,
            slots: &mut self.slots,
            admission: Admission::Urgent,
            is_blocked: false,
            has_more: false,
            headroom: None.into(),
        };
        let urgent = self.replicator.plan(pass, Urgency::LastReplica)?;
        planned.extend(urgent.into_iter().map(Job::Repair));
        // A chunk without any intact replica must not wait behind those that have several.
        let salvages = self.salvager.plan(pass)?;
        planned.extend(salvages.into_iter().map(Job::Salvage));
        use Urgency::{Crowded, Degraded, Leaving, Reduced, Spread};
        for urgency in [Degraded, Crowded, Reduced, Leaving, Spread] {
            if may_move || !urgency.is_spread() {
                let job = if urgency.is_spread() {
                    Job::Spread
                } else {
                    Job::Repair
                };
                planned.extend(
                    self.replicator
                        .plan(pass.next_turn(), urgency)?
                        .into_iter()
                        .map(job),
                );
            }
        }
        let begun = Instant::now();
        let compactions = self.compactor.plan(pass.next_turn(), jobs)?;
        lock(&jobs.progress).add_planning(JobKind::Compaction, begun.elapsed());
        planned.extend(compactions.into_iter().map(Job::Compaction));
        if may_move {
            let moves = self.balancer.plan(pass.next_turn())?;
            planned.extend(moves.into_iter().map(Job::Balance));
        }
        let conversions = convert::plan(pass.next_turn(), &jobs.conversions, &mut self.loans)?;
        planned.extend(conversions.into_iter().map(Job::Conversion));
        let mut progress = lock(&jobs.progress);
        progress.set_obstacle(JobKind::Salvage, self.salvager.obstacle);
        progress.set_obstacle(JobKind::Compaction, self.compactor.obstacle);
        progress.set_backlog(JobKind::Balance, self.balancer.backlog());
        planned
            .iter()
            .for_each(|job| progress.start(job.kind(), now));
        let pause = match (pass.has_more, pass.is_blocked) {
            (true, _) => Duration::ZERO,
            (false, true) => interval.min(PAUSE_WHILE_BLOCKED),
            (false, false) => {
                progress.note_drained();
                interval
            }
        };
        Ok((planned, pause))
    }

    /// A replica that returns makes a move unnecessary, so moves wait for datanodes that are starting.
    fn may_move(&mut self, jobs: &Jobs, context: &Context<'_>) -> bool {
        let (now, settings) = (context.now, context.cluster.settings.as_ref());
        let dead_after = Duration::from_millis(settings.map_or(0, |it| it.datanode_dead_after_ms));
        let (is_adopting, awaits_returns) = jobs.chunks.with(|inventory, registry| {
            (
                inventory.deletions.is_adopting(),
                registry.awaits_returns(now, dead_after),
            )
        });
        self.waiting_since = awaits_returns.then(|| self.waiting_since.unwrap_or(now));
        let may_move = !is_adopting
            && self
                .waiting_since
                .is_none_or(|since| now - since > RETURN_WAIT_MAX);
        let obstacle = (!may_move).then_some("datanodes that are starting may bring replicas back");
        lock(&jobs.progress).set_obstacle(JobKind::Spread, obstacle);
        may_move
    }

    fn finish(
        &mut self,
        jobs: &Jobs,
        job: &Job,
        result: Result<Amount, JobError>,
    ) -> Result<(), StoreError> {
        let done = match result {
            Err(JobError::Store(error)) => return Err(error),
            result => result.ok(),
        };
        let now = Instant::now();
        // A failed job keeps its charge, or a datanode that fails quickly would attract all jobs.
        // So does a copy, which for a rebuild receives more than it writes.
        let is_copy = matches!(job, Job::Repair(_) | Job::Spread(_) | Job::Balance(_));
        self.slots.release(
            job.reservation(),
            done.filter(|_| !is_copy).map_or(u64::MAX, |it| it.bytes),
            job.weight(),
            now,
        );
        lock(&jobs.progress).finish(job.kind(), done, now);
        match job {
            Job::Repair(_) | Job::Spread(_) | Job::Conversion(_) => {}
            Job::Salvage(rewrite) => self.salvager.finish(rewrite, done, now),
            Job::Compaction(it) => self.compactor.finish(jobs, &it.rewrite, done, now),
            Job::Balance(finished) => self.balancer.finish(finished, now),
        }
        Ok(())
    }
}
