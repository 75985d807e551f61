//! Rewrites sparse chunks together, so that their unused bytes can be reclaimed.
//!
//! The planner goes through the queue in rounds. After a round that left nothing waiting it pauses,
//! so that chunks which become sparse at about the same time share a new chunk.

use std::collections::{BTreeMap, BTreeSet};

use cairn_daemon::blocking;
use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::datanode::CopyPiece;
use tokio::time::Instant;

use super::convert::Conversions;
use super::headroom::NO_HEADROOM;
use super::pass::{CHUNKS_MAX, MISSES_MAX, Pass};
use super::rewrite::{Claims, PIECES_MAX, RETRY_DELAY, Rewrite, copy_piece, live_pieces};
use super::source::Source;
use super::{JobError, Jobs, NO_SOURCE};
use crate::controllers::chunks::Inventory;
use crate::controllers::chunks::decide::is_sparse;
use crate::controllers::chunks::examine::rewrite_bytes;
use crate::controllers::chunks::tracker::{Amount, Queue};
use crate::controllers::chunks::view::views;
use crate::controllers::datanodes::datanode::Datanode;
use crate::controllers::datanodes::layouts::obstacle;
use crate::controllers::datanodes::placement::{Refusal, Requirements, choose};
use crate::controllers::datanodes::registry::Registry;
use crate::redundancy::Standing;
use crate::store::records::ChunkRecord;
use crate::store::{CHUNKS, Read, StoreError};

/// The chunks that one job empties.
const SOURCES_MAX: usize = 64;
/// On a datanode that is nearly full, a chunk rests for only this part of the usual time.
const REST_DIVISOR: u32 = 12;

/// A rewrite that can take more sources. It holds no slots yet.
struct Draft {
    rewrite: Rewrite,
    free_bytes: u64,
}

/// Plans compactions.
#[derive(Debug, Default)]
pub(super) struct Compactor {
    cursor: ChunkId,
    /// The current round skipped a chunk whose datanodes were busy.
    has_skipped: bool,
    paused_until: Option<Instant>,
    /// The sources of failed jobs.
    claims: Claims,
    /// Why the last round left a chunk waiting, and why the current one has.
    pub obstacle: Option<&'static str>,
    next_obstacle: Option<&'static str>,
}

impl Compactor {
    pub fn plan(
        &mut self,
        pass: &mut Pass<'_>,
        conversions: &Conversions,
    ) -> Result<Vec<Rewrite>, StoreError> {
        let now = pass.context.now;
        if self.paused_until.is_some_and(|until| now < until) {
            return Ok(Vec::new());
        }
        let queued = pass.queued(Queue::Compaction, self.cursor);
        // One draft for each replication and class.
        let mut drafts = BTreeMap::<(u32, i32), Draft>::new();
        let (mut jobs, mut misses) = (Vec::new(), 0);
        for &id in &queued {
            self.cursor = ChunkId(id.0 + 1);
            if self.claims.contains(id) || conversions.is_claimed(id) {
                continue;
            }
            let record = CHUNKS.get(pass.reader, id)?.unwrap_or_default();
            if record.stripe.is_some() && is_sparse(&record) {
                if pass
                    .chunks
                    .datanodes
                    .with(|registry| obstacle(registry, record.layout(), 0).is_none())
                {
                    conversions.nominate(id);
                }
                self.next_obstacle = self
                    .next_obstacle
                    .or(conversions.with(|queue| queue.obstacle_of(id)));
                continue;
            }
            let key = (record.replication, record.class);
            let is_full = |it: &Draft| {
                it.free_bytes < record.live_bytes || it.rewrite.sources.len() == SOURCES_MAX
            };
            if is_sparse(&record) && drafts.get(&key).is_some_and(is_full) {
                jobs.extend(
                    drafts
                        .remove(&key)
                        .and_then(|it| self.start(pass, conversions, it)),
                );
            }
            match pass.chunks.with(|inventory, registry| {
                add(
                    pass,
                    (inventory, registry),
                    (id, record),
                    &mut drafts,
                    &mut self.next_obstacle,
                )
            }) {
                Ok(()) => misses = 0,
                Err(Refusal::NoTarget) => {}
                Err(Refusal::Busy) => (self.has_skipped, misses) = (true, misses + 1),
            }
            if misses == MISSES_MAX {
                break;
            }
        }
        jobs.extend(
            drafts
                .into_values()
                .filter_map(|it| self.start(pass, conversions, it)),
        );
        pass.is_blocked |= self.has_skipped;
        if misses < MISSES_MAX && queued.len() < CHUNKS_MAX {
            self.cursor = ChunkId(0);
            self.claims.expire(now);
            self.obstacle = self.next_obstacle.take();
            let is_drained = !std::mem::take(&mut self.has_skipped);
            self.paused_until =
                is_drained.then_some(now + pass.context.options.compaction_interval);
        } else {
            pass.has_more |= misses < MISSES_MAX && !jobs.is_empty();
        }
        Ok(jobs)
    }

    /// Takes the slots, unless the draft of another replication has taken them.
    fn start(
        &mut self,
        pass: &mut Pass<'_>,
        conversions: &Conversions,
        Draft { rewrite, .. }: Draft,
    ) -> Option<Rewrite> {
        let reservation = rewrite.reservation();
        if reservation.keys().any(|link| pass.is_busy(*link))
            || !conversions.claim(rewrite.sources.iter().map(|it| it.chunk))
        {
            self.has_skipped = true;
            return None;
        }
        pass.reserve(&reservation);

        Some(rewrite)
    }

    pub fn finish(
        &mut self,
        conversions: &Conversions,
        rewrite: &Rewrite,
        done: Option<Amount>,
        now: Instant,
    ) {
        for source in &rewrite.sources {
            conversions.release(source.chunk);
            self.claims
                .release(source.chunk, done.is_none().then_some(now + RETRY_DELAY));
        }
        // The job had too many pieces, and the rest need not wait for the next round.
        if done.is_some_and(|it| it.bytes > 0 && it.chunks < rewrite.sources.len() as u64) {
            (self.paused_until, self.has_skipped) = (None, true);
        }
    }
}

/// Adds a chunk to the draft of its replication, or begins one. The caller has made sure it fits.
fn add(
    pass: &Pass<'_>,
    (inventory, registry): (&mut Inventory, &Registry),
    (chunk, record): (ChunkId, ChunkRecord),
    drafts: &mut BTreeMap<(u32, i32), Draft>,
    obstacle: &mut Option<&'static str>,
) -> Result<(), Refusal> {
    if !is_sparse(&record) {
        // Apply does not report a chunk that gains live bytes.
        inventory.agenda.touch(chunk);
        return Err(Refusal::NoTarget);
    }
    let mut holders = record
        .replicas
        .iter()
        .filter_map(|it| registry.get(it.datanode.into()));
    let divisor = if holders.any(|it| it.space().is_nearly_full()) {
        REST_DIVISOR
    } else {
        1
    };
    let is_young = pass.context.age(&record) < pass.context.options.compaction_rest / divisor;
    if is_young || inventory.transfers.may_be_filling(chunk, &record) {
        return Err(Refusal::NoTarget);
    }
    if pass.would_be_held((chunk, &record), false)
        && !pass.spend(registry, rewrite_bytes(&record).into())
    {
        *obstacle = Some(NO_HEADROOM);
        return Err(Refusal::NoTarget);
    }
    let mut note = |refusal: &Refusal| {
        *obstacle = obstacle.or((*refusal == Refusal::NoTarget).then_some(NO_SOURCE))
    };
    let views = views(registry, &record);
    let replicas = pass
        .sources(
            registry,
            views
                .iter()
                .filter(|it| it.askable && it.is(Standing::Good)),
        )
        .inspect_err(&mut note)?;
    let key = (record.replication, record.class);
    let mut draft = match drafts.remove(&key) {
        Some(draft) => draft,
        None => begin(pass, registry, &record).inspect_err(note)?,
    };
    draft.free_bytes -= record.live_bytes;
    draft
        .rewrite
        .sources
        .push(Source::replicated(chunk, record, replicas));
    drafts.insert(key, draft);
    Ok(())
}

/// Chooses datanodes that have space for at least the live bytes of `first`.
fn begin(pass: &Pass<'_>, registry: &Registry, first: &ChunkRecord) -> Result<Draft, Refusal> {
    let settings = pass.context.cluster.settings.as_ref();
    let chunk_size = settings.map_or(0, |it| it.chunk_size);
    let ChunkRecord {
        replication,
        live_bytes,
        ..
    } = *first;
    // All replicas may end up on one disk.
    let free = |it: &Datanode| it.space().free_for_compaction() / u64::from(replication.max(1));
    let requirements = Requirements {
        class: registry.class_for(first),
        free_bytes: &|it| Some(free(it)).filter(|free| live_bytes <= chunk_size.min(*free)),
        is_busy: &|it| pass.is_target_busy(it.id(), live_bytes, free(it)),
    };
    let targets = choose(
        registry,
        replication as usize,
        "",
        &requirements,
        &mut pass.chunks.term.rng(),
    )?;
    let chosen = targets.iter().filter_map(|id| registry.get(*id));
    let free_bytes = chosen
        .map(|it| free(it) - pass.slots.incoming_bytes(it.id()))
        .fold(chunk_size, u64::min);
    Ok(Draft {
        rewrite: Rewrite {
            layout: first.layout(),
            replication,
            targets,
            sources: Vec::new(),
        },
        free_bytes,
    })
}

/// What one job moves.
#[derive(Default)]
struct Selection {
    pieces: Vec<CopyPiece>,
    emptied_count: u64,
    /// The sources that have no uses, or a use of their lost end.
    immovable: BTreeSet<ChunkId>,
}

/// Blocks.
fn select(reader: &impl Read, sources: &[Source]) -> Result<Selection, StoreError> {
    let mut selection = Selection::default();
    for (index, source) in (0..).zip(sources) {
        let limit = PIECES_MAX - selection.pieces.len();
        if limit == 0 {
            break;
        }
        let pieces = live_pieces(reader, source.chunk, limit)?;
        if pieces
            .last()
            .is_none_or(|last| last.end > source.record.held_length())
        {
            selection.immovable.insert(source.chunk);
        } else if pieces.iter().map(|it| it.end - it.start).sum::<u64>() <= source.record.live_bytes
        {
            selection.emptied_count += u64::from(pieces.len() < limit);
            selection
                .pieces
                .extend(pieces.iter().map(|it| copy_piece(index, it)));
        }
    }
    Ok(selection)
}

pub(super) async fn perform(jobs: &Jobs, rewrite: &Rewrite) -> Result<Amount, JobError> {
    let (store, sources) = (jobs.chunks.term.store(), rewrite.sources.clone());
    let selection = blocking(move || select(&store.snapshot(), &sources)).await?;
    for source in rewrite
        .sources
        .iter()
        .filter(|it| selection.immovable.contains(&it.chunk))
    {
        // It is queued again when it loses more live bytes, and stays queued if it just has.
        let bytes = rewrite_bytes(&source.record);
        jobs.chunks.with(|inventory, _| {
            inventory
                .tracker
                .update(source.chunk, |it| it.is_sparse &= it.rewrite_bytes != bytes)
        });
    }
    if selection.pieces.is_empty() {
        return Ok(Amount::default());
    }
    let bytes = rewrite.perform(jobs, &selection.pieces).await?;
    Ok(Amount {
        chunks: selection.emptied_count,
        bytes,
    })
}
