//! Rescues the intact bytes of a chunk whose replicas are all damaged, when no copy can help.
//!
//! A datanode holds at most one replica of a chunk, so the bytes move into new chunks. If no
//! replica has some of them, the rest is found by bisection. The affected files stay behind.
//!
//! A stripe that cannot be rebuilt is salvaged into replicas in the same way. One that only waits for
//! dead datanodes stays as it is, unless no file uses its missing parts.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use cairn_daemon::blocking;
use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::storage::Layout;
use tokio::time::Instant;

use super::pass::{MISSES_MAX, Pass};
use super::rewrite::{PIECES_MAX, Piece, RETRY_DELAY, Rewrite, USES_MAX, copy_piece, live_pieces};
use super::source::Source;
use super::{JobError, Jobs, NO_SOURCE};
use crate::controllers::chunks::stripe::StripeView;
use crate::controllers::chunks::tracker::{Amount, Queue};
use crate::controllers::chunks::view::views;
use crate::controllers::datanodes::datanode::Datanode;
use crate::controllers::datanodes::placement::{Refusal, Requirements, choose};
use crate::controllers::datanodes::registry::Registry;
use crate::store::records::ChunkRecord;
use crate::store::{CHUNKS, Read, StoreError, chunk_use, stripe};

/// The rewrites of one job: enough for dozens of gaps among thousands of files.
const ATTEMPTS_MAX: usize = 512;
/// How long a chunk is left alone once nothing more can be read. Lost bytes rarely return.
const EXHAUSTED_DELAY: Duration = Duration::from_secs(6 * 3600);
const FAILED: &str = "its last attempt failed, and the leader's log gives the reason";

/// Plans salvages.
#[derive(Debug, Default)]
pub(super) struct Salvager {
    cursor: ChunkId,
    attempts: BTreeMap<ChunkId, Attempts>,
    /// Why the last pass left a chunk waiting.
    pub obstacle: Option<&'static str>,
}

/// The recent jobs for one chunk.
#[derive(Debug, Default)]
struct Attempts {
    /// How many have failed in a row.
    failures: u32,
    /// `None` while a job runs.
    ended_at: Option<Instant>,
    is_coded: bool,
}

impl Attempts {
    /// The pause before the next job. Bytes that are still to be moved have no redundancy, so the
    /// pause begins at `first`, and grows only if the jobs keep failing.
    fn delay(&self, is_salvaged: bool, first: Duration) -> Duration {
        match (is_salvaged, self.is_coded) {
            (false, _) => RETRY_DELAY
                .min(first.saturating_mul(2_u32.saturating_pow(self.failures.saturating_sub(1)))),
            // A source that was only restarting looks like damage in a stripe.
            (true, true) => RETRY_DELAY,
            (true, false) => EXHAUSTED_DELAY,
        }
    }
}

impl Salvager {
    fn is_due(&self, pass: &Pass<'_>, id: ChunkId) -> bool {
        self.attempts.get(&id).is_none_or(|attempts| {
            let is_salvaged = pass
                .chunks
                .with(|inventory, _| inventory.tracker.get(id).is_salvaged);
            let delay = attempts.delay(is_salvaged, pass.context.options.retry_after);
            attempts
                .ended_at
                .is_some_and(|it| it + delay <= pass.context.now)
        })
    }

    pub fn plan(&mut self, pass: &mut Pass<'_>) -> Result<Vec<Rewrite>, StoreError> {
        let is_recent = |ended_at| pass.context.now < ended_at + EXHAUSTED_DELAY;
        self.attempts
            .retain(|_, it| it.ended_at.is_none_or(is_recent));
        self.obstacle = None;
        let (mut jobs, mut misses) = (Vec::new(), 0);
        for id in pass.rotated(Queue::Salvage, self.cursor) {
            self.cursor = ChunkId(id.0 + 1);
            if !self.is_due(pass, id) {
                let has_failed = self
                    .attempts
                    .get(&id)
                    .is_some_and(|it| it.failures > 0 && it.ended_at.is_some());
                self.obstacle = self.obstacle.or(has_failed.then_some(FAILED));
                continue;
            }
            let record = CHUNKS.get(pass.reader, id)?.unwrap_or_default();
            let source = source(pass, id, record)?;
            match pass
                .chunks
                .datanodes
                .with(|registry| plan_one(pass, registry, source?))
            {
                Ok(rewrite) => {
                    pass.reserve(&rewrite.reservation());
                    let attempts = self.attempts.entry(id).or_default();
                    attempts.ended_at = None;
                    attempts.is_coded = rewrite.sources[0].record.stripe.is_some();
                    jobs.push(rewrite);
                }
                Err(refusal) => {
                    pass.is_blocked |= refusal == Refusal::Busy;
                    self.obstacle = self
                        .obstacle
                        .or((refusal == Refusal::NoTarget).then_some(NO_SOURCE));
                    misses += 1;
                }
            }
            if misses == MISSES_MAX {
                break;
            }
        }
        Ok(jobs)
    }

    pub fn finish(&mut self, rewrite: &Rewrite, done: Option<Amount>, now: Instant) {
        let chunk = rewrite.sources[0].chunk;
        if done.is_some_and(|it| it.chunks == 0) {
            // The job reached its limit of pieces, and the next one continues at once.
            self.attempts.remove(&chunk);
        } else if let Some(attempts) = self.attempts.get_mut(&chunk) {
            attempts.ended_at = Some(now);
            attempts.failures = if done.is_some() {
                0
            } else {
                attempts.failures + 1
            };
        }
    }
}

fn source(
    pass: &Pass<'_>,
    chunk: ChunkId,
    record: ChunkRecord,
) -> Result<Result<Source, Refusal>, StoreError> {
    let datanodes = &pass.chunks.datanodes;
    let Some(stripe) = stripe::of(pass.reader, &record)? else {
        let replicas = datanodes.with(|registry| {
            pass.sources(
                registry,
                views(registry, &record)
                    .iter()
                    .filter(|it| it.askable && it.is_salvageable()),
            )
        });
        return Ok(replicas.map(|it| Source::replicated(chunk, record, it)));
    };
    let mut is_used = false;
    let view = datanodes.with(|registry| StripeView::new(registry, &stripe));
    let awaits_datanodes = !view.may_be_decodable() && !view.is_beyond_repair();
    for missing in view.missing_ranges().filter(|_| awaits_datanodes) {
        chunk_use::scan(
            pass.reader,
            chunk,
            missing.start.saturating_sub(record.longest_use),
            &mut |it| {
                is_used |= it.offset_in_chunk < missing.end && it.end() > missing.start;
                Ok(!is_used && it.offset_in_chunk < missing.end)
            },
        )?;
    }
    Ok(if is_used {
        Err(Refusal::NoTarget)
    } else {
        datanodes.with(|registry| Source::coded(registry, &stripe))
    })
}

fn plan_one(pass: &Pass<'_>, registry: &Registry, source: Source) -> Result<Rewrite, Refusal> {
    let ChunkRecord {
        replication,
        live_bytes,
        ..
    } = source.record;
    let free = |it: &Datanode| it.space().free_for_compaction();
    let requirements = Requirements {
        class: registry.class_for(&source.record),
        free_bytes: &|it| Some(free(it)).filter(|free| *free >= live_bytes),
        is_busy: &|it| pass.is_target_busy(it.id(), live_bytes, free(it)),
    };
    // Fewer intact replicas are better than damaged ones, but a single one is not.
    let wanted = replication as usize;
    let eligible = registry
        .targets()
        .filter_map(requirements.free_bytes)
        .take(wanted);
    let count = eligible.count().max(wanted.min(2));
    let targets = choose(
        registry,
        count,
        "",
        &requirements,
        &mut pass.chunks.term.rng(),
    )?;
    Ok(Rewrite {
        layout: Layout::new(None, source.record.class()),
        replication,
        targets,
        sources: vec![source],
    })
}

/// Counts the chunk as done unless it has pieces left that were not tried.
pub(super) async fn perform(jobs: &Jobs, rewrite: &Rewrite) -> Result<Amount, JobError> {
    let Source {
        chunk,
        ref record,
        ref missing,
        ..
    } = rewrite.sources[0];
    let store = jobs.chunks.term.store();
    let pieces = blocking(move || live_pieces(&store.snapshot(), chunk, PIECES_MAX)).await?;
    // The largest parts come first. What is declared lost stays behind.
    let mut parts = VecDeque::from([clip(&pieces, 0..record.held_length())]);
    let (mut bytes, mut attempts) = (0, 0);
    while let Some(part) = parts.pop_front().filter(|part| !part.is_empty()) {
        let is_missing = missing.iter().any(|it| !clip(&part, it.clone()).is_empty());
        if !is_missing {
            attempts += 1;
            let wire = Vec::from_iter(part.iter().map(|it| copy_piece(0, it)));
            match rewrite.perform(jobs, &wire).await {
                Ok(written) => {
                    bytes += written;
                    continue;
                }
                Err(error) if attempts >= ATTEMPTS_MAX => return Err(error),
                Err(JobError::Unreadable(_)) => {}
                Err(JobError::SourceAbsent(_)) if record.stripe.is_some() => {}
                Err(error) => return Err(error),
            }
        }
        if !missing.iter().any(|it| clip(&part, it.clone()) == part) {
            let store = jobs.chunks.term.store();
            parts.extend(blocking(move || split(&store.snapshot(), chunk, &part)).await?);
        }
    }
    let is_done = pieces.len() < PIECES_MAX || bytes == 0;
    jobs.chunks.with(|inventory, _| {
        inventory
            .tracker
            .update(chunk, |it| it.is_salvaged = is_done && it.needs_salvage)
    });
    Ok(Amount {
        chunks: is_done.into(),
        bytes,
    })
}

fn clip(pieces: &[Piece], range: Range<u64>) -> Vec<Piece> {
    let clipped = pieces
        .iter()
        .map(|it| it.start.max(range.start)..it.end.min(range.end));
    clipped.filter(|it| !it.is_empty()).collect()
}

/// Halves the pieces at an offset that cuts no use. Without such an offset, each use is a part of
/// its own. A single use has no parts. Blocks.
fn split(
    reader: &impl Read,
    chunk: ChunkId,
    pieces: &[Piece],
) -> Result<Vec<Vec<Piece>>, StoreError> {
    let (mut uses, mut cuts, mut reach) = (Vec::new(), Vec::new(), 0);
    for piece in pieces {
        chunk_use::scan(reader, chunk, piece.start, &mut |chunk_use| {
            let range = chunk_use.offset_in_chunk..chunk_use.end();
            if range.start >= piece.end || uses.len() == USES_MAX {
                return Ok(false);
            }
            if range.end <= piece.end && uses.last() != Some(&range) {
                cuts.extend((!uses.is_empty() && range.start >= reach).then_some(range.start));
                reach = reach.max(range.end);
                uses.push(range);
            }
            Ok(true)
        })?;
    }
    if let Some(&middle) = cuts.get(cuts.len() / 2) {
        return Ok(vec![
            clip(pieces, 0..middle),
            clip(pieces, middle..u64::MAX),
        ]);
    }
    // A use that spans all the others cannot move, but those within it may.
    Ok(uses
        .into_iter()
        .map(|it| vec![it])
        .filter(|part| part != pieces)
        .collect())
}

#[cfg(test)]
mod tests {
    use super::{Attempts, Duration};

    #[test]
    fn the_pause_is_short_while_bytes_are_left_and_grows_with_failures() {
        let seconds = |failures, is_coded, is_salvaged| {
            let attempts = Attempts {
                failures,
                is_coded,
                ended_at: None,
            };
            attempts
                .delay(is_salvaged, Duration::from_secs(5))
                .as_secs()
        };
        assert_eq!(
            [0, 1, 2, 3, 8, u32::MAX].map(|it| seconds(it, true, false)),
            [5, 5, 10, 20, 600, 600]
        );
        assert_eq!([true, false].map(|it| seconds(0, it, true)), [600, 21_600]);
    }
}
