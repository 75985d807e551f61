//! Finds the data to convert, in rounds over all chunks, while policies or stripes exist.
//!
//! A round has two cursors. The first only counts the backlog. The second follows at the pace of
//! the jobs, surveys each wanted chunk afresh, and gathers its pieces into batches.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use cairn_daemon::blocking;
use cairn_protocol::ids::ChunkId;
use tokio::time::{Instant, sleep, timeout};

use super::fleet::Fleet;
use super::queue::{Batch, Deferral, Queue};
use super::survey::{Survey, Surveyor, Target};
use crate::controllers::chunks::decide::Health;
use crate::controllers::chunks::tracker::Amount;
use crate::controllers::datanodes::layouts::obstacle;
use crate::controllers::jobs::Jobs;
use crate::controllers::jobs::rewrite::copy_piece;
use crate::namespace::command::{CommandKind, SealOpenChunk};
use crate::store::records::{ChunkState, ClusterRecord};
use crate::store::{CHUNKS, StoreError};

/// A step ends after the chunk with which it has read this many records.
const STEP_RECORDS: usize = 8192;
/// The batches that wait for datanodes.
const READY_MAX: usize = 64;
/// Datanodes accept this many sources in one instruction.
const INPUTS_MAX: usize = 256;
/// Less replicated data than this, or than half a chunk, is not worth a stripe.
const STRIPE_BYTES_MIN: u64 = 1 << 20;
/// The pause after a round is this many times its work, unless a policy changes.
const REST_FACTOR: u32 = 20;
/// The chunks that may overtake the second cursor.
const NOMINATED_MAX: usize = 1 << 20;
/// How long a batch waits for more sources while the walk is busy.
const DRAFT_AGE_MAX: Duration = Duration::from_secs(300);

struct Walk<'a> {
    jobs: &'a Jobs,
    cluster: ClusterRecord,
    /// The chunks of this round that each cursor has not reached.
    uncounted: Range<u64>,
    ungathered: Range<u64>,
    /// The cluster's count when this round began.
    policy_changes: u64,
    /// The second cursor was still in an earlier round when this one began.
    is_lagging: bool,
    next_flush: Instant,
    work: Duration,
    next_round: Instant,
    /// Batches that can take more sources.
    drafts: BTreeMap<Target, Batch>,
}

pub(crate) async fn run(jobs: &Jobs) -> Result<!, StoreError> {
    let mut walk = Walk {
        jobs,
        cluster: ClusterRecord::default(),
        uncounted: 0..0,
        ungathered: 0..0,
        policy_changes: 0,
        is_lagging: false,
        next_flush: Instant::now() + DRAFT_AGE_MAX,
        work: Duration::ZERO,
        next_round: Instant::now(),
        drafts: BTreeMap::new(),
    };
    loop {
        let start = Instant::now();
        walk.refresh()?;
        if walk.count().await? | walk.gather().await? {
            sleep(start.elapsed().max(Duration::from_millis(1))).await;
        } else {
            let _ = timeout(
                jobs.chunks.term.options.interval,
                jobs.conversions.drained.notified(),
            )
            .await;
        }
    }
}

impl Walk<'_> {
    /// Begins a round if one is due. A change of policy does not interrupt a round, or frequent
    /// changes would starve the newest chunks.
    fn refresh(&mut self) -> Result<(), StoreError> {
        let (term, now) = (&self.jobs.chunks.term, Instant::now());
        let before = std::mem::replace(&mut self.cluster, term.cluster()?).storage();
        let storage = self.cluster.storage();
        let is_needed = storage.policy_count + storage.stripes > 0;
        self.jobs.conversions.with(|queue| {
            queue.claims.expire(now);
            if !is_needed {
                queue.counted_changes = storage.policy_changes;
            } else if self.uncounted.is_empty() {
                queue.counted_changes = self.policy_changes;
            }
            if storage.policy_changes != before.policy_changes {
                queue.deferred.clear();
            }
            if !is_needed || queue.wanted.is_empty() {
                queue.wanted.clear();
                queue.surveyed = Amount::default();
            }
        });
        if !self.uncounted.is_empty() {
            return Ok(());
        }
        if is_needed && (now >= self.next_round || storage.policy_changes != self.policy_changes) {
            self.uncounted = 0..self.cluster.next_chunk;
            self.is_lagging = !self.ungathered.is_empty();
            if !self.is_lagging {
                self.ungathered = self.uncounted.clone();
            }
            (self.policy_changes, self.work) = (storage.policy_changes, Duration::ZERO);
        }
        Ok(())
    }

    /// Advances the first cursor. Returns whether there was work.
    async fn count(&mut self) -> Result<bool, StoreError> {
        let Range { start, end } = self.uncounted;
        if start >= end {
            return Ok(false);
        }
        let (term, begun) = (&self.jobs.chunks.term, Instant::now());
        let (store, now_ns, rest, fleet) = (
            term.store(),
            term.now_ns(&self.cluster),
            term.options.compaction_rest,
            self.fleet(),
        );
        let (surveys, next) = blocking(move || {
            let snapshot = store.snapshot();
            let (mut surveyor, mut surveys, mut next) = (
                Surveyor::new(&snapshot, now_ns, rest, fleet),
                Vec::new(),
                end,
            );
            CHUNKS
                .scan(&snapshot, ChunkId(start), &mut |id, record| {
                    if id.0 >= end || surveyor.record_count >= STEP_RECORDS {
                        next = id.0.min(end);
                        return Ok(false);
                    }
                    surveys.push(surveyor.survey(id, &record)?);
                    Ok(true)
                })
                .map(|()| (surveys, next))
        })
        .await?;
        self.jobs.conversions.with(|queue| {
            // New work does not wait for the end of a conversion that takes weeks.
            if self.is_lagging && queue.nominated.len() < NOMINATED_MAX {
                let moving = surveys
                    .iter()
                    .filter(|it| !it.moves.is_empty())
                    .map(|it| it.chunk);
                queue
                    .nominated
                    .extend(moving.filter(|it| !queue.wanted.contains(it.0)));
            }
            queue.wanted.remove_range(start..next);
            surveys.iter().for_each(|it| record(queue, it));
        });
        self.uncounted.start = next;
        self.work += begun.elapsed();
        self.next_round = Instant::now()
            + term
                .options
                .compaction_interval
                .max(self.work * REST_FACTOR);
        Ok(true)
    }

    /// Surveys nominated chunks, and advances the second cursor. Returns whether there was work.
    async fn gather(&mut self) -> Result<bool, StoreError> {
        let Some(chunks) = self.jobs.conversions.with(|queue| self.take(queue)) else {
            return Ok(false);
        };
        let (term, has_work) = (&self.jobs.chunks.term, !chunks.is_empty());
        let (store, now_ns, rest, fleet) = (
            term.store(),
            term.now_ns(&self.cluster),
            term.options.compaction_rest,
            self.fleet(),
        );
        let is_compacted = |id: &ChunkId| self.jobs.conversions.with(|it| it.compacted.remove(id));
        let compacted = chunks.iter().copied().filter(is_compacted).collect();
        let survey_all = move || {
            let snapshot = store.snapshot();
            let mut surveyor = Surveyor::new(&snapshot, now_ns, rest, fleet);
            surveyor.compacted = compacted;
            let surveys = chunks
                .into_iter()
                .map(|id| surveyor.survey(id, &CHUNKS.get(&snapshot, id)?.unwrap_or_default()));
            surveys.collect::<Result<Vec<_>, StoreError>>()
        };
        if has_work {
            // A new chunk looks sparse while its uses arrive.
            let filling = self
                .jobs
                .chunks
                .with(|inventory, _| inventory.transfers.lowest_filling());
            for survey in blocking(survey_all).await? {
                self.jobs.conversions.with(|queue| record(queue, &survey));
                if !survey.record.compaction || survey.chunk < filling {
                    self.add(survey).await;
                }
            }
        }
        let is_idle = self.uncounted.is_empty()
            && self.ungathered.is_empty()
            && self
                .jobs
                .conversions
                .with(|queue| queue.nominated.is_empty());
        if is_idle || self.drafts.is_empty() || Instant::now() >= self.next_flush {
            self.flush();
            self.next_flush = Instant::now() + DRAFT_AGE_MAX;
        }
        Ok(has_work)
    }

    /// The next chunks to gather; `None` if enough batches are ready.
    fn take(&mut self, queue: &mut Queue) -> Option<Vec<ChunkId>> {
        let limit = READY_MAX.checked_sub(queue.ready.len() + 1)? + 1;
        let mut wanted = queue.wanted.iter();
        wanted.advance_to(self.ungathered.start);
        let end = if self.is_lagging {
            self.ungathered.end
        } else {
            self.uncounted.start
        };
        let mut counted = wanted.take_while(|id| *id < end);
        // Neither kind starves the other.
        let mut chunks = BTreeSet::from_iter(counted.by_ref().take(limit).map(ChunkId));
        self.ungathered.start = counted.next().unwrap_or(end);
        chunks.extend(std::iter::from_fn(|| queue.nominated.pop_first()).take(limit));
        queue.compacted.retain(|id| !queue.claims.contains(*id));
        Some(
            chunks
                .into_iter()
                .filter(|id| !queue.claims.contains(*id))
                .collect(),
        )
    }

    /// Adds the largest move of a chunk to a batch. Its other moves follow when that job has ended.
    async fn add(&mut self, survey: Survey) {
        let (
            Jobs {
                chunks,
                conversions,
                ..
            },
            chunk,
        ) = (self.jobs, survey.chunk);
        let replication = self
            .cluster
            .settings
            .as_ref()
            .map_or(1, |it| it.replication);
        let (health, largest) = chunks.with(|inventory, registry| {
            let placeable = survey.moves.iter().filter(|(it, _)| {
                obstacle(registry, it.layout, it.replication.min(replication)).is_none()
            });
            (
                inventory.tracker.get(chunk).health,
                placeable.max_by_key(|it| it.1.bytes),
            )
        });
        let Some((&target, selection)) = largest else {
            if !survey.moves.is_empty() {
                conversions.with(|queue| queue.defer(chunk, Some(Deferral::NoDatanodes)));
            }
            return;
        };
        if health == Health::Unavailable {
            return conversions.with(|queue| queue.defer(chunk, Some(Deferral::Unreadable)));
        }
        if survey.record.state() == ChunkState::Idle {
            let seal = SealOpenChunk {
                chunk: chunk.0,
                epoch: survey.record.epoch,
            };
            if chunks.datanodes.with(|it| !it.is_halted(&self.cluster))
                && chunks
                    .term
                    .try_commit(CommandKind::SealOpenChunk(seal))
                    .await
            {
                conversions.nominate(chunk);
            }
            return;
        }
        if !conversions.claim([chunk].into_iter()) {
            return;
        }
        let pieces = Vec::from_iter(selection.pieces.iter().map(|it| copy_piece(0, it)));
        self.merge(Batch {
            target,
            sources: vec![(chunk, pieces.iter().map(|it| it.length).sum())],
            pieces,
            input_count: survey.record.stripe.map_or(1, |it| it.code.data as usize),
            must_move: survey.must_move() || target.layout.code.is_none(),
            policy_changes: self.cluster.storage().policy_changes,
            has_compaction: survey.record.stripe.is_some()
                && survey.record.layout() == target.layout,
            merge: None,
        });
    }

    fn fleet(&self) -> Fleet {
        self.jobs
            .chunks
            .datanodes
            .with(|registry| Fleet::of(registry))
    }

    fn chunk_size(&self) -> u64 {
        self.cluster.settings.as_ref().map_or(0, |it| it.chunk_size)
    }

    /// Joins a batch with the draft of its target. If both do not fit, the larger one is ready.
    fn merge(&mut self, mut batch: Batch) {
        if let Some(mut draft) = self.drafts.remove(&batch.target) {
            let fits = draft.bytes() + batch.bytes() <= self.chunk_size()
                && draft.pieces.len() + batch.pieces.len() <= batch.target.pieces_max()
                && draft.input_count + batch.input_count <= INPUTS_MAX;
            if fits {
                batch
                    .pieces
                    .iter_mut()
                    .for_each(|it| it.source_index = draft.sources.len() as u32);
                draft.sources.append(&mut batch.sources);
                draft.pieces.append(&mut batch.pieces);
                draft.input_count += batch.input_count;
                draft.must_move |= batch.must_move;
                draft.has_compaction |= batch.has_compaction;
                batch = draft;
            } else {
                if draft.bytes() < batch.bytes() {
                    std::mem::swap(&mut draft, &mut batch);
                }
                self.jobs.conversions.submit(draft);
                // The end of a large tree does not stay behind for its size.
                batch.must_move = true;
            }
        }
        self.drafts.insert(batch.target, batch);
    }

    fn flush(&mut self) {
        for batch in std::mem::take(&mut self.drafts).into_values() {
            if batch.must_move || batch.bytes() >= STRIPE_BYTES_MIN.min(self.chunk_size() / 2) {
                self.jobs.conversions.submit(batch);
            } else {
                self.jobs
                    .conversions
                    .with(|queue| queue.abandon(&batch, Deferral::TooSmall, None));
            }
        }
    }
}

fn record(queue: &mut Queue, survey: &Survey) {
    if survey.moves.is_empty() {
        queue.wanted.remove(survey.chunk.0);
        let reason = survey.is_lossy.then_some(Deferral::Unreadable);
        return queue.defer(
            survey.chunk,
            reason.or(survey.is_shared.then_some(Deferral::Shared)),
        );
    }
    if matches!(
        queue.deferral(survey.chunk),
        Some(Deferral::Shared | Deferral::Unreadable)
    ) {
        queue.defer(survey.chunk, None);
    }
    queue.wanted.insert(survey.chunk.0);
    queue.surveyed.chunks += 1;
    queue.surveyed.bytes += survey
        .moves
        .iter()
        .map(|(target, it)| target.stored_bytes(it.bytes))
        .sum::<u64>();
}
