//! Compaction: what is still used of sparsely used sealed chunks moves together into a new chunk; what is left behind has no live bytes
//! and is reclaimed after its grace, in which readers that know the old place still find it.
//!
//! ```text
//! plan ──> AllocateCompactionChunk ──> every datanode of it pulls the pieces, syncs and seals ──> AdvanceSynced ──> SealOpenChunk
//!      ──> Repoint, piece by piece: a compare-and-swap for each use
//! ```
//! Wherever it stops, nothing is lost and nothing is left: uses point to the old bytes until they point to the new ones, which are on the
//! disks of all replicas by then, and a new chunk without uses is as dead as any other. One compaction runs at a time.
//!
//! A chunk that is damaged wherever it is moves in the same way, if no copy of it can be made: a datanode holds one replica of a chunk
//! at most, so what the damaged ones still have can only come together under another name. What none of them has stays behind, and with it
//! the files that it belongs to: the rest moves in halves, in halves of those, and so on.

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cairn_protocol::ids::{ChunkId, DatanodeId, Epoch, Incarnation};
use cairn_protocol::messages::common::ReplicaTarget;
use cairn_protocol::messages::datanode::{CopyPiece, CopyReplica, CopySource, InstructionKind};
use cairn_protocol::token::{self, Grant, GrantKind};
use cairn_protocol::{ErrorCode, Failure};
use futures::future::try_join_all;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::decide::{ReplicaView, is_salvage};
use super::instruct::instruction;
use super::placement::{Candidate, Wish, choose};
use super::registry::{Datanode, Standing};
use super::soft::{Soft, settings};
use super::{Controllers, until_stopped};
use crate::keys::key_ring;
use crate::namespace::command::{
    AdvanceSynced, AllocateCompactionChunk, CommandKind, Repoint, SealOpenChunk,
};
use crate::store::records::{ChunkRecord, ChunkState};
use crate::store::{Read, StoreError, chunk, chunk_use};

/// Chunks that one look goes through: the next look goes on behind them.
const LOOK_MAX: usize = 4096;

/// A chunk is worth it when at most one byte in so many is still used.
const LIVE_PART_MAX: u64 = 2;

/// Fewer bytes than this are not worth a chunk's being moved.
const GAIN_BYTES_MIN: u64 = 64 << 10;

/// Pieces of one compaction: bounds its instruction. What is beyond them is left for the next one.
const PIECES_MAX: usize = 2048;

/// Chunks that one compaction empties.
const SOURCES_MAX: usize = 64;

/// Uses that are looked at for one chunk.
const USES_MAX: usize = 1 << 17;

/// Uses that one `Repoint` moves.
const REPOINT_LIMIT: u32 = 250;

/// Free space that a destination has besides the copy.
const MARGIN_BYTES: u64 = 1 << 20;

/// Where there is little room a chunk is left in peace for this part of the time only.
const REST_PART_WHEN_SHORT: u32 = 12;

/// A chunk whose compaction failed is left alone for this long.
const AVOID_FOR: Duration = Duration::from_secs(600);

/// The same for one that is damaged wherever it is: what all replicas lack does not come back.
const AVOID_DAMAGED_FOR: Duration = Duration::from_secs(6 * 3600);

/// Tries to move what can be read of one damaged chunk: enough for dozens of places where it is lost, among thousands of files. What is
/// left then is for the next time.
const SALVAGES_MAX: usize = 512;

/// A run of used bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Piece {
    offset: u64,
    length: u64,
}

impl Piece {
    fn end(&self) -> u64 {
        self.offset + self.length
    }

    /// What of it lies in a range, if anything does.
    fn within(&self, range: &Range<u64>) -> Option<Self> {
        let offset = self.offset.max(range.start);
        let length = self.end().min(range.end).checked_sub(offset)?;
        (length > 0).then_some(Self { offset, length })
    }
}

/// A chunk to be emptied.
#[derive(Clone, Debug)]
struct Source {
    chunk: ChunkId,
    length: u64,
    /// Those that can be read.
    replicas: Vec<ReplicaTarget>,
    pieces: Vec<Piece>,
}

impl Source {
    fn used_bytes(&self) -> u64 {
        self.pieces.iter().map(|piece| piece.length).sum()
    }
}

/// What moves together.
#[derive(Clone, Debug)]
struct Plan {
    replication: u32,
    length: u64,
    /// Of a chunk that is damaged wherever it is.
    is_damaged: bool,
    sources: Vec<Source>,
}

/// Why nothing was moved.
struct GivenUp {
    reason: String,
    /// No datanode has some of it.
    is_lost: bool,
}

impl From<String> for GivenUp {
    fn from(reason: String) -> Self {
        let is_lost = false;
        Self { reason, is_lost }
    }
}

/// The new chunk.
#[derive(Clone, Debug)]
struct Target {
    chunk: ChunkId,
    epoch: Epoch,
    replicas: Vec<(DatanodeId, Incarnation)>,
}

/// Compacts until `stop`.
pub(super) async fn run(
    controllers: Arc<Controllers>,
    stop: CancellationToken,
) -> Result<(), StoreError> {
    until_stopped(stop, async {
        let (mut walk, mut damaged) = (ChunkId(0), ChunkId(0));
        loop {
            tokio::time::sleep(controllers.options.compaction_interval).await;
            let Some(term) = controllers.term_unless_halted()? else {
                continue;
            };
            if let Some(plan) = find_damaged(&controllers, term, &mut damaged)? {
                salvage(&controllers, term, plan).await?;
            }
            if let Some(plan) = find(&controllers, term, &mut walk)? {
                compact(&controllers, term, &plan).await;
            }
        }
    })
    .await
}

/// The next chunk, from `walk` on, that is damaged wherever it is.
fn find_damaged(
    controllers: &Controllers,
    term: u64,
    walk: &mut ChunkId,
) -> Result<Option<Plan>, StoreError> {
    let store = controllers.store();
    let snapshot = store.snapshot();
    let Some(mut soft) = controllers.soft_of(term) else {
        return Ok(None);
    };
    let soft = &mut *soft;
    let now = Instant::now();
    let is_avoided = |id: &ChunkId| {
        let until = soft.compaction_avoid.get(id);
        until.is_some_and(|until| *until > now)
    };
    let damaged = soft.damaged_everywhere.range(*walk..).copied();
    let some: Vec<ChunkId> = damaged
        .filter(|id| !is_avoided(id))
        .take(SOURCES_MAX)
        .collect();
    for id in &some {
        *walk = ChunkId(id.0.saturating_add(1));
        let Some(record) = chunk::get(&snapshot, *id)? else {
            continue;
        };
        let Some(replicas) = soft.replicas_that(&record, is_salvage) else {
            continue;
        };
        // What is declared lost stays behind.
        let held = 0..record.held_length();
        let pieces = used_pieces(&snapshot, *id, PIECES_MAX)?.into_iter();
        let source = Source {
            chunk: *id,
            length: record.length,
            replicas,
            pieces: pieces.filter_map(|piece| piece.within(&held)).collect(),
        };
        if !source.pieces.is_empty() {
            return Ok(Some(Plan {
                replication: record.replication,
                length: source.used_bytes(),
                is_damaged: true,
                sources: vec![source],
            }));
        }
        soft.compaction_avoid.insert(*id, now + AVOID_DAMAGED_FOR);
    }
    if some.len() < SOURCES_MAX {
        *walk = ChunkId(0);
    }
    Ok(None)
}

/// What is used of a chunk; `None` if some of that is lost.
fn source(
    reader: &impl Read,
    chunk: ChunkId,
    record: &ChunkRecord,
    replicas: Vec<ReplicaTarget>,
    pieces_max: usize,
) -> Result<Option<Source>, StoreError> {
    let pieces = used_pieces(reader, chunk, pieces_max)?;
    let held = record.held_length();
    let is_held = |piece: &Piece| piece.end() <= held;
    Ok(pieces.iter().all(is_held).then_some(Source {
        chunk,
        length: record.length,
        replicas,
        pieces,
    }))
}

/// Goes on with the walk through all chunks, and gathers what can move together.
fn find(
    controllers: &Controllers,
    term: u64,
    walk: &mut ChunkId,
) -> Result<Option<Plan>, StoreError> {
    let store = controllers.store();
    let snapshot = store.snapshot();
    let cluster = snapshot.cluster_record()?;
    let now_ns = controllers.now_ns(&cluster);
    let before_ns = |rest: Duration| {
        let rest_ns = u64::try_from(rest.as_nanos()).unwrap_or(u64::MAX);
        now_ns.saturating_sub(rest_ns)
    };
    let rest = controllers.options.compaction_rest;
    let rested_ns = before_ns(rest);
    let sparse = sparse_chunks(&snapshot, before_ns(rest / REST_PART_WHEN_SHORT), walk)?;
    let capacity = settings(&snapshot)?.chunk_size;
    let Some(mut soft) = controllers.soft_of(term) else {
        return Ok(None);
    };
    soft.compaction_avoid
        .retain(|_, until| *until > Instant::now());
    let candidates = soft.compaction_candidates();
    let mut free_bytes: Vec<u64> = candidates.iter().map(|one| one.free_bytes).collect();
    free_bytes.sort_unstable_by_key(|free| Reverse(*free));
    let mut plan: Option<Plan> = None;
    let mut pieces_left = PIECES_MAX;
    for (id, record) in sparse {
        if record.state() == ChunkState::Idle {
            // Whoever looks at idle chunks saw it when it was full of bytes in use, and would let it wait for a writer.
            soft.work.touch(id);
            controllers.work.notify_one();
            continue;
        }
        if record.settled_ns > rested_ns && !soft.is_short_of_room(&record) {
            continue;
        }
        let (replication, taken) = plan.as_ref().map_or((record.replication, 0), |plan| {
            (plan.replication, plan.length)
        });
        let capacity = capacity.min(room_for(replication, &free_bytes));
        let fits = record.replication == replication && taken + record.live_bytes <= capacity;
        if !fits || pieces_left == 0 || soft.compaction_avoid.contains_key(&id) {
            continue;
        }
        let is_good = |view: &ReplicaView| view.standing == Standing::Good;
        let Some(replicas) = soft.replicas_that(&record, is_good) else {
            continue;
        };
        let source = source(&snapshot, id, &record, replicas, pieces_left)?;
        // One that is overcounted may have no uses at all.
        let Some(source) = source.filter(|source| !source.pieces.is_empty()) else {
            continue;
        };
        pieces_left -= source.pieces.len();
        let plan = plan.get_or_insert_with(|| Plan {
            replication,
            length: 0,
            is_damaged: false,
            sources: Vec::new(),
        });
        plan.length += source.used_bytes();
        plan.sources.push(source);
        if plan.sources.len() == SOURCES_MAX {
            break;
        }
    }
    Ok(plan.filter(|plan| plan.length > 0))
}

/// How much may move together into a chunk with so many replicas, where datanodes have this much room, most first. All of them may be on
/// one disk.
fn room_for(replication: u32, free_bytes: &[u64]) -> u64 {
    let last = (replication as usize).saturating_sub(1);
    free_bytes.get(last).copied().unwrap_or(0) / u64::from(replication.max(1))
}

/// Sealed chunks of which little is used, and of which nothing changed for a while, and idle ones that had better be sealed for that.
fn sparse_chunks(
    reader: &impl Read,
    before_ns: u64,
    walk: &mut ChunkId,
) -> Result<Vec<(ChunkId, ChunkRecord)>, StoreError> {
    let mut sparse = Vec::new();
    let mut looks = 0;
    let mut next = ChunkId(0);
    chunk::scan(reader, *walk, &mut |id, record| {
        looks += 1;
        next = ChunkId(id.0.saturating_add(1));
        let is_idle = record.state() == ChunkState::Idle;
        if (is_idle && is_mostly_unused(&record))
            || (is_sparse(&record) && record.settled_ns <= before_ns)
        {
            sparse.push((id, record));
        }
        Ok(looks < LOOK_MAX)
    })?;
    *walk = if looks < LOOK_MAX { ChunkId(0) } else { next };
    Ok(sparse)
}

/// Whether so little of what a chunk has is still used that giving back the rest is worth something.
pub(super) fn is_mostly_unused(record: &ChunkRecord) -> bool {
    let live = record.live_bytes;
    live <= record.length / LIVE_PART_MAX && record.length - live >= GAIN_BYTES_MIN
}

fn is_sparse(record: &ChunkRecord) -> bool {
    let live = record.live_bytes;
    let gain = is_mostly_unused(record);
    // Once nothing uses what is lost, moving the rest ends the matter.
    record.state() == ChunkState::Sealed && live > 0 && (gain || record.lost_bytes > 0)
}

/// The runs of bytes that are used, overlapping and touching uses as one.
fn used_pieces(reader: &impl Read, id: ChunkId, limit: usize) -> Result<Vec<Piece>, StoreError> {
    let mut pieces: Vec<Piece> = Vec::new();
    let mut looks = 0;
    chunk_use::scan(reader, id, 0, &mut |chunk_use| {
        looks += 1;
        let (start, end) = (chunk_use.offset_in_chunk, chunk_use.end());
        let is_full = pieces.len() == limit;
        match pieces.last_mut() {
            Some(last) if start <= last.end() => {
                last.length = last.length.max(end - last.offset);
            }
            _ if is_full => return Ok(false),
            _ => pieces.push(Piece {
                offset: start,
                length: end - start,
            }),
        }
        Ok(looks < USES_MAX)
    })?;
    Ok(pieces)
}

/// Moves what can be read of a damaged chunk.
async fn salvage(controllers: &Controllers, term: u64, plan: Plan) -> Result<(), StoreError> {
    let chunks: Vec<ChunkId> = plan.sources.iter().map(|source| source.chunk).collect();
    let (mut parts, mut tries) = (VecDeque::from([plan]), 0);
    // The largest first.
    while let Some(part) = parts.pop_front() {
        tries += 1;
        match compact(controllers, term, &part).await {
            Moved::All => {}
            Moved::NotWhole if tries < SALVAGES_MAX => {
                let store = controllers.store();
                parts.extend(part.divided(&store.snapshot())?);
            }
            Moved::NotWhole | Moved::None => return Ok(()),
        }
    }
    if let Some(mut soft) = controllers.soft_of(term) {
        soft.salvaged.extend(chunks);
    }
    Ok(())
}

impl Plan {
    /// The parts of what moves out of one chunk: two, cut where no use is cut in two; where there is no such place, one for each use. None if it
    /// is one use alone.
    fn divided(&self, reader: &impl Read) -> Result<Vec<Self>, StoreError> {
        let [source] = self.sources.as_slice() else {
            return Ok(Vec::new());
        };
        let (mut uses, mut cuts, mut reach) = (Vec::new(), Vec::new(), 0);
        for piece in &source.pieces {
            chunk_use::scan(reader, source.chunk, piece.offset, &mut |chunk_use| {
                let (offset, length) = (chunk_use.offset_in_chunk, chunk_use.length);
                let one = Piece { offset, length };
                if offset >= piece.end() || uses.len() == USES_MAX {
                    return Ok(false);
                }
                if one.end() <= piece.end() && uses.last() != Some(&one) {
                    if !uses.is_empty() && offset >= reach {
                        cuts.push(offset);
                    }
                    reach = reach.max(one.end());
                    uses.push(one);
                }
                Ok(true)
            })?;
        }
        let part = |pieces: Vec<Piece>| {
            let source = Source {
                pieces,
                ..source.clone()
            };
            Self {
                length: source.used_bytes(),
                sources: vec![source],
                ..self.clone()
            }
        };
        if let Some(&middle) = cuts.get(cuts.len() / 2) {
            let within = |range: Range<u64>| {
                let pieces = source.pieces.iter();
                part(pieces.filter_map(|piece| piece.within(&range)).collect())
            };
            return Ok(vec![within(0..middle), within(middle..u64::MAX)]);
        }
        // One that is as long as all of them together cannot be moved, and those in it can.
        uses.retain(|one| source.pieces != [*one]);
        Ok(uses.into_iter().map(|one| part(vec![one])).collect())
    }
}

/// What came of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Moved {
    All,
    /// Nothing, for no datanode has some of it.
    NotWhole,
    /// Nothing.
    None,
}

async fn compact(controllers: &Controllers, term: u64, plan: &Plan) -> Moved {
    if let Some(mut soft) = controllers.soft_of(term) {
        // Before the new chunk exists, so that nobody takes it for one that a former leader left behind.
        soft.compacting = true;
    }
    let done = try_compact(controllers, term, plan).await;
    let Some(mut soft) = controllers.soft_of(term) else {
        return Moved::None;
    };
    soft.compacting = false;
    let sources = plan.sources.len();
    match done {
        Ok(chunk) => {
            tracing::info!(%chunk, sources, bytes = plan.length, "compacted");
            Moved::All
        }
        Err(GivenUp { reason, is_lost }) => {
            tracing::warn!(sources, bytes = plan.length, reason, "compaction abandoned");
            let avoid = match plan.is_damaged && is_lost {
                true => AVOID_DAMAGED_FOR,
                false => AVOID_FOR,
            };
            let until = Instant::now() + avoid;
            for source in &plan.sources {
                soft.compaction_avoid.insert(source.chunk, until);
            }
            match is_lost {
                true => Moved::NotWhole,
                false => Moved::None,
            }
        }
    }
}

async fn try_compact(
    controllers: &Controllers,
    term: u64,
    plan: &Plan,
) -> Result<ChunkId, GivenUp> {
    let target = allocate(controllers, term, plan).await?;
    let copied = copy_everywhere(controllers, term, plan, &target).await;
    let synced = match copied {
        Ok(()) => advance_synced(controllers, plan, &target)
            .await
            .map_err(GivenUp::from),
        Err(why) => Err(why),
    };
    // Also one that came to nothing: it is then sealed empty, and reclaimed.
    let (chunk, epoch) = (target.chunk.0, target.epoch.0);
    propose(
        controllers,
        CommandKind::SealOpenChunk(SealOpenChunk { chunk, epoch }),
    )
    .await?;
    synced?;
    let mut target_offset = 0;
    for source in &plan.sources {
        for piece in &source.pieces {
            repoint(controllers, source.chunk, piece, &target, target_offset).await?;
            target_offset += piece.length;
        }
    }
    Ok(target.chunk)
}

async fn propose(controllers: &Controllers, command: CommandKind) -> Result<(u64, bool), String> {
    let proposed = controllers.group.propose(command).await;
    let outcome = proposed.map_err(|error| error.to_string())?.outcome;
    if outcome.code != 0 {
        return Err(outcome.message);
    }
    Ok((outcome.id, outcome.more))
}

async fn allocate(controllers: &Controllers, term: u64, plan: &Plan) -> Result<Target, String> {
    let datanodes = {
        let mut soft = controllers.soft_of(term).ok_or("the term is over")?;
        let soft = &mut *soft;
        let candidates = soft.compaction_candidates();
        let wanted = plan.replication as usize;
        let roomy = candidates
            .iter()
            .filter(|one| one.free_bytes >= plan.length);
        let wish = Wish {
            // Fewer sound replicas are better than damaged ones, but never a single one; the rest are made later.
            count: match plan.is_damaged {
                true => roomy.count().clamp(wanted.min(2), wanted),
                false => wanted,
            },
            bytes: plan.length,
            host: "",
        };
        choose(&candidates, &wish, &mut soft.rng).map_err(|error| error.to_string())?
    };
    let command = CommandKind::AllocateCompactionChunk(AllocateCompactionChunk {
        replication: plan.replication,
        datanodes: datanodes.iter().map(|id| id.0).collect(),
    });
    let (id, _) = propose(controllers, command).await?;
    let store = controllers.store();
    let record = chunk::get(&store.snapshot(), ChunkId(id)).map_err(|error| error.to_string())?;
    let record = record.ok_or("the new chunk is gone")?;
    Ok(Target {
        chunk: ChunkId(id),
        epoch: Epoch(record.epoch),
        replicas: record
            .replicas
            .iter()
            .map(|replica| {
                (
                    DatanodeId(replica.datanode),
                    Incarnation(replica.incarnation),
                )
            })
            .collect(),
    })
}

async fn copy_everywhere(
    controllers: &Controllers,
    term: u64,
    plan: &Plan,
    target: &Target,
) -> Result<(), GivenUp> {
    let copies = target.replicas.iter().map(|&(datanode, incarnation)| {
        wait_for_copy(controllers, term, plan, target, datanode, incarnation)
    });
    try_join_all(copies).await.map(|_| ())
}

/// Orders one replica, and asks for it again, until it is there.
async fn wait_for_copy(
    controllers: &Controllers,
    term: u64,
    plan: &Plan,
    target: &Target,
    datanode: DatanodeId,
    incarnation: Incarnation,
) -> Result<(), GivenUp> {
    let options = &controllers.options;
    let deadline = Instant::now() + options.copy_timeout;
    while Instant::now() < deadline {
        let kind = InstructionKind::Copy(order(controllers, plan, target)?);
        let instructions = vec![instruction(target.chunk, incarnation, kind)];
        let answer = controllers.instruct(term, datanode, instructions, options.instruct_timeout);
        let result = answer.await.ok().and_then(|mut results| results.pop());
        if let Some(result) = result {
            let failure = result.failure.map(Failure::from);
            if let Some(failure) = failure.filter(|failure| failure.code != ErrorCode::Overloaded) {
                return Err(GivenUp {
                    is_lost: failure.code.is_about_bytes(),
                    reason: format!("datanode {datanode}: {failure}"),
                });
            }
            let is_there = result.state.is_some_and(|state| {
                state.incarnation == incarnation.0
                    && state.sealed
                    && !state.bad
                    && !state.gone
                    && (state.epoch, state.length) == (target.epoch.0, plan.length)
            });
            if is_there {
                return Ok(());
            }
        }
        if controllers.soft_of(term).is_none() {
            return Err("the term is over".to_owned().into());
        }
        tokio::time::sleep(options.compaction_poll).await;
    }
    Err(format!("datanode {datanode} took too long").into())
}

/// A token lives as long as the copy may take, so each request brings fresh ones.
fn order(controllers: &Controllers, plan: &Plan, target: &Target) -> Result<CopyReplica, String> {
    let store = controllers.store();
    let cluster = store
        .snapshot()
        .cluster_record()
        .map_err(|error| error.to_string())?;
    let keys =
        key_ring(&cluster, controllers.now_ms(&cluster)).map_err(|error| error.to_string())?;
    let expires_at_ms = controllers.expires_at_ms(&cluster, controllers.options.copy_timeout);
    let mut order = CopyReplica {
        epoch: target.epoch.0,
        length: plan.length,
        ..CopyReplica::default()
    };
    for (index, source) in (0..).zip(&plan.sources) {
        let grant = Grant {
            chunk: source.chunk,
            kind: GrantKind::Read {
                offset: 0,
                len: source.length,
            },
            expires_at_ms,
        };
        order.piece_sources.push(CopySource {
            chunk: source.chunk.0,
            sources: source.replicas.clone(),
            token: token::mint(&keys, &grant),
        });
        order
            .pieces
            .extend(source.pieces.iter().map(|piece| CopyPiece {
                source_index: index,
                offset: piece.offset,
                length: piece.length,
            }));
    }
    Ok(order)
}

async fn advance_synced(
    controllers: &Controllers,
    plan: &Plan,
    target: &Target,
) -> Result<(), String> {
    let pairs = target.replicas.iter();
    let confirmed = pairs.flat_map(|(datanode, incarnation)| [datanode.0, incarnation.0]);
    let command = CommandKind::AdvanceSynced(AdvanceSynced {
        chunk: target.chunk.0,
        synced_length: plan.length,
        confirmed_incarnations: confirmed.collect(),
    });
    propose(controllers, command).await.map(|_| ())
}

async fn repoint(
    controllers: &Controllers,
    source: ChunkId,
    piece: &Piece,
    target: &Target,
    target_offset: u64,
) -> Result<(), String> {
    loop {
        let command = CommandKind::Repoint(Repoint {
            source_chunk: source.0,
            source_offset: piece.offset,
            length: piece.length,
            target_chunk: target.chunk.0,
            target_offset,
            limit: REPOINT_LIMIT,
        });
        if !propose(controllers, command).await?.1 {
            return Ok(());
        }
    }
}

impl Soft {
    fn compaction_candidates(&self) -> Vec<Candidate> {
        let free_bytes = |known: &Datanode| known.free_bytes_for_compaction(MARGIN_BYTES);
        self.datanodes.candidates(&BTreeSet::new(), free_bytes)
    }

    /// A datanode with a replica of this chunk has little room left.
    fn is_short_of_room(&self, record: &ChunkRecord) -> bool {
        let replicas = record.replicas.iter();
        let mut known = replicas.filter_map(|one| self.datanodes.get(DatanodeId(one.datanode)));
        known.any(Datanode::is_short_of_room)
    }

    /// Where those replicas of a chunk are that `test` chooses, if there are any.
    fn replicas_that(
        &self,
        record: &ChunkRecord,
        test: impl Fn(&ReplicaView) -> bool,
    ) -> Option<Vec<ReplicaTarget>> {
        let views = self.views(record);
        let chosen = views.iter().filter(|view| view.askable && test(view));
        let targets: Vec<ReplicaTarget> = chosen
            .filter_map(|view| {
                Some(ReplicaTarget {
                    datanode: self.datanodes.address(view.datanode)?,
                    incarnation: view.incarnation.0,
                })
            })
            .collect();
        (!targets.is_empty()).then_some(targets)
    }
}

#[cfg(test)]
mod tests {
    use cairn_protocol::ids::{ChunkId, InodeId};

    use super::{GAIN_BYTES_MIN, Piece, is_sparse, sparse_chunks, used_pieces};
    use crate::store::chunk_use::{ChunkUse, UseOwner};
    use crate::store::records::{ChunkRecord, ChunkState};
    use crate::store::{AppliedState, Store, StoreOptions, chunk, chunk_use};

    fn record(state: ChunkState, live_bytes: u64) -> ChunkRecord {
        ChunkRecord {
            state: state.into(),
            length: 4 * GAIN_BYTES_MIN,
            live_bytes,
            settled_ns: 5,
            ..ChunkRecord::default()
        }
    }

    #[test]
    fn only_sealed_chunks_with_much_to_gain_are_compacted() {
        let half = 2 * GAIN_BYTES_MIN;
        assert!(is_sparse(&record(ChunkState::Sealed, half)));
        assert!(!is_sparse(&record(ChunkState::Sealed, half + 1)));
        assert!(!is_sparse(&record(ChunkState::Sealed, 0)), "reclaim's");
        assert!(!is_sparse(&record(ChunkState::Open, half)));
        assert!(!is_sparse(&record(ChunkState::Idle, half)));
        let mut small = record(ChunkState::Sealed, 1);
        small.length = GAIN_BYTES_MIN;
        assert!(!is_sparse(&small));
    }

    fn store(dir: &std::path::Path) -> Store {
        Store::open(&dir.join("state"), StoreOptions::default()).unwrap()
    }

    #[test]
    fn chunks_that_changed_lately_are_left_in_peace() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let mut txn = store.begin();
        chunk::put(&mut txn, ChunkId(1), &record(ChunkState::Sealed, 1));
        txn.commit(AppliedState::default()).unwrap();
        let mut walk = ChunkId(0);
        let mut found = |before| sparse_chunks(&store.snapshot(), before, &mut walk).unwrap();
        assert_eq!(found(4).len(), 0);
        assert_eq!(found(5).len(), 1);
    }

    #[test]
    fn uses_that_touch_or_overlap_move_as_one_piece() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let mut txn = store.begin();
        for (inode, offset_in_chunk, length) in [(1, 10, 10), (2, 15, 10), (3, 25, 5), (4, 40, 1)] {
            let owner = UseOwner::Inode(InodeId(inode));
            let chunk_use = ChunkUse {
                offset_in_chunk,
                owner,
                offset_in_file: 0,
                length,
            };
            chunk_use::put(&mut txn, ChunkId(7), &chunk_use);
        }
        txn.commit(AppliedState::default()).unwrap();
        let piece = |offset, length| Piece { offset, length };
        let pieces = |limit| used_pieces(&store.snapshot(), ChunkId(7), limit).unwrap();
        assert_eq!(pieces(9), [piece(10, 20), piece(40, 1)]);
        assert_eq!(pieces(1), [piece(10, 20)]);
    }
}
