//! Rescues the intact bytes of a chunk whose replicas are all damaged, when no copy can help.
//!
//! A datanode holds at most one replica of a chunk, so the bytes move into new chunks. If no
//! replica has some of them, the rest is found by bisection. The affected files stay behind.
//!
//! A stripe that cannot be rebuilt is salvaged into replicas in the same way. One that only waits for
//! dead datanodes stays as it is, unless no file uses its missing parts.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use cairn_daemon::blocking;
use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::storage::Layout;
use tokio::time::Instant;

use super::pass::{MISSES_MAX, Pass};
use super::rewrite::{
    Claims, PIECES_MAX, Piece, RETRY_DELAY, Rewrite, USES_MAX, copy_piece, live_pieces,
};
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

/// Plans salvages.
#[derive(Debug, Default)]
pub(super) struct Salvager {
    cursor: ChunkId,
    claims: Claims,
    /// Why the last pass left a chunk waiting.
    pub obstacle: Option<&'static str>,
}

impl Salvager {
    pub fn plan(&mut self, pass: &mut Pass<'_>) -> Result<Vec<Rewrite>, StoreError> {
        self.claims.expire(pass.context.now);
        self.obstacle = None;
        let (mut jobs, mut misses) = (Vec::new(), 0);
        for id in pass.rotated(Queue::Salvage, self.cursor) {
            self.cursor = ChunkId(id.0 + 1);
            if self.claims.contains(id) {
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
                    self.claims.claim(id);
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
        let delay = match done {
            None => Some(RETRY_DELAY),
            // A source that was only restarting looks like damage in a stripe.
            Some(done) if done.chunks > 0 && rewrite.sources[0].record.stripe.is_some() => {
                Some(RETRY_DELAY)
            }
            Some(done) => (done.chunks > 0).then_some(EXHAUSTED_DELAY),
        };
        self.claims
            .release(rewrite.sources[0].chunk, delay.map(|it| now + it));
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
