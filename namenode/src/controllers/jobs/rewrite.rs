//! Copies live bytes of some chunks into a new chunk, and points their files to it.
//!
//! 1. `AllocateCompactionChunk`.
//! 2. Each of its datanodes pulls the pieces, syncs and seals.
//! 3. `AdvanceSynced` and `SealOpenChunk`.
//! 4. `Repoint` for each piece: a compare-and-swap of each use. To defragment a file, one `MergeExtents`.
//!
//! For a coded chunk, `encode` replaces the first three steps.
//!
//! It can stop anywhere. A use points to the old bytes until the new ones are on all disks, and a
//! chunk without uses is reclaimed after its grace period, in which readers still find it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::datanode::{CopyPiece, CopyReplica, InstructionKind, SealReplica};
use cairn_protocol::messages::storage::Layout;
use cairn_protocol::rpc::RpcError;
use futures::future::{join_all, try_join_all};
use tokio::time::Instant;

use super::encode::write_stripe;
use super::slots::{Link, Reservation};
use super::source::{Source, to_wire};
use super::transfer::Transfer;
use super::{JobError, Jobs};
use crate::controllers::chunks::replica_pairs;
use crate::controllers::datanodes::ReplicaId;
use crate::controllers::term::Term;
use crate::namespace::command::{
    AdvanceSynced, AllocateCompactionChunk, CommandKind, MergeExtents, Repoint, SealOpenChunk,
};
use crate::store::records::ChunkRecord;
use crate::store::{CHUNKS, Read, StoreError, chunk_use};

/// The pieces of one rewrite, which bounds its instruction. The rest is left for the next one.
pub(super) const PIECES_MAX: usize = 2048;
/// The uses that are read for one chunk.
pub(super) const USES_MAX: usize = 1 << 17;
/// The uses that one `Repoint` moves.
const REPOINT_LIMIT: u32 = 250;
/// The `Repoint`s of one rewrite that share a round of the log.
const REPOINTS_AT_ONCE: usize = 32;
/// Salvage depends on learning of failures quickly.
const FIRST_POLL: Duration = Duration::from_millis(200);
/// The sources of a failed job wait this many times as long as a failed copy, because each attempt
/// leaves a chunk behind for the grace period.
pub(super) const FAILURE_RETRIES: u32 = 6;
/// The longest that a chunk is left alone after its salvage failed.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(600);

/// A run of live bytes in a chunk.
pub(super) type Piece = Range<u64>;

/// The chunks that a planner must skip: those of running jobs, and until a deadline those that failed.
#[derive(Debug, Default)]
pub(super) struct Claims(BTreeMap<ChunkId, Option<Instant>>);

impl Claims {
    pub fn contains(&self, chunk: ChunkId) -> bool {
        self.0.contains_key(&chunk)
    }

    pub fn has_failed(&self, chunk: ChunkId) -> bool {
        matches!(self.0.get(&chunk), Some(Some(_)))
    }

    pub fn claim(&mut self, chunk: ChunkId) {
        self.0.insert(chunk, None);
    }

    pub fn release(&mut self, chunk: ChunkId, not_before: Option<Instant>) {
        match not_before {
            None => self.0.remove(&chunk),
            Some(_) => self.0.insert(chunk, not_before),
        };
    }

    pub fn expire(&mut self, now: Instant) {
        self.0
            .retain(|_, deadline| deadline.is_none_or(|it| now < it));
    }
}

/// A rewrite that has its slots.
#[derive(Clone, Debug)]
pub(super) struct Rewrite {
    pub layout: Layout,
    /// Ignored for a coded layout.
    pub replication: u32,
    pub targets: Vec<DatanodeId>,
    pub sources: Vec<Source>,
}

/// The runs of live bytes in a chunk; uses that touch or overlap form one. Blocks.
pub(super) fn live_pieces(
    reader: &impl Read,
    id: ChunkId,
    limit: usize,
) -> Result<Vec<Piece>, StoreError> {
    let (mut pieces, mut count) = (Vec::<Piece>::new(), 0);
    chunk_use::scan(reader, id, 0, &mut |chunk_use| {
        count += 1;
        let (start, end) = (chunk_use.offset_in_chunk, chunk_use.end());
        let is_full = pieces.len() == limit;
        match pieces.last_mut() {
            Some(last) if start <= last.end => last.end = last.end.max(end),
            _ if is_full => return Ok(false),
            _ => pieces.push(start..end),
        }
        Ok(count < USES_MAX)
    })?;
    Ok(pieces)
}

/// A piece of the source with this index, in its wire form.
pub(super) fn copy_piece(source_index: u32, piece: &Piece) -> CopyPiece {
    CopyPiece {
        source_index,
        offset: piece.start,
        length: piece.end - piece.start,
    }
}

/// About how much each target stores of `bytes`.
pub(super) fn target_bytes(layout: Layout, bytes: u64) -> u64 {
    bytes.div_ceil(layout.code.map_or(1, |it| it.data.into()))
}

impl Rewrite {
    pub fn reservation(&self) -> Reservation {
        let mut reservation = Reservation::new();
        let mut add = |link, bytes| *reservation.entry(link).or_default() += bytes;
        let (bytes, count) = (
            self.sources.iter().map(|it| it.bytes).sum(),
            self.targets.len() as u64,
        );
        let share = target_bytes(self.layout, bytes);
        self.targets.iter().for_each(|it| add(Link::To(*it), share));
        // Each target of replicas reads the sources itself. For a stripe, only the encoder does.
        let encoder = self.layout.code.map(|_| Link::From(self.encoder()));
        for (link, bytes) in self.sources.iter().flat_map(Source::links) {
            match encoder {
                None => add(link, bytes * count),
                Some(encoder) if encoder != link => add(link, bytes),
                Some(_) => {}
            }
        }
        encoder
            .into_iter()
            .for_each(|link| add(link, share * count));
        reservation
    }

    /// The datanode that writes a stripe. It reads the first source from its own disk.
    pub fn encoder(&self) -> DatanodeId {
        self.sources[0].first_replica().datanode.datanode.into()
    }

    /// Moves the pieces, and returns the bytes written on all targets together.
    pub async fn perform(&self, jobs: &Jobs, pieces: &[CopyPiece]) -> Result<u64, JobError> {
        self.perform_with(jobs, pieces, None).await
    }

    /// With `merge`, the pieces are extents of its file, which it replaces.
    pub async fn perform_with(
        &self,
        jobs: &Jobs,
        pieces: &[CopyPiece],
        merge: Option<&MergeExtents>,
    ) -> Result<u64, JobError> {
        let next_chunk = ChunkId(jobs.chunks.term.cluster()?.next_chunk);
        jobs.chunks
            .with(|inventory, _| inventory.transfers.begin_rewrite(next_chunk));
        let (sources, bytes) = (self.sources.len(), pieces.iter().map(|it| it.length).sum());
        let result = self.move_pieces(jobs, pieces, bytes, merge).await;
        jobs.chunks.with(|inventory, _| {
            inventory.transfers.end_rewrite(next_chunk);
            // The new chunk looked sparse while its uses arrived.
            result
                .iter()
                .for_each(|chunk| inventory.agenda.touch(*chunk));
        });
        match &result {
            Ok(chunk) => {
                jobs.conversions.resurvey(*chunk);
                tracing::info!(%chunk, sources, bytes, layout = %self.layout, "compacted");
            }
            Err(error) => {
                tracing::warn!(sources, bytes, layout = %self.layout, reason = %error, "compaction abandoned")
            }
        }
        result.map(|_| target_bytes(self.layout, bytes) * self.targets.len() as u64)
    }

    async fn move_pieces(
        &self,
        jobs: &Jobs,
        pieces: &[CopyPiece],
        length: u64,
        merge: Option<&MergeExtents>,
    ) -> Result<ChunkId, JobError> {
        let id = match self.layout.code {
            Some(code) => write_stripe(jobs, self, code, pieces, length).await?,
            None => self.write_replicas(jobs, pieces, length).await?,
        };
        if let Some(merge) = merge {
            let merge = MergeExtents {
                chunk: id.0,
                ..merge.clone()
            };
            return jobs
                .commit(CommandKind::MergeExtents(merge))
                .await
                .map(|_| id);
        }
        let mut target_offset = 0;
        for batch in pieces.chunks(REPOINTS_AT_ONCE) {
            let mut repoints = Vec::new();
            for piece in batch {
                let command = Repoint {
                    source_chunk: self.sources[piece.source_index as usize].chunk.0,
                    source_offset: piece.offset,
                    length: piece.length,
                    target_chunk: id.0,
                    target_offset,
                    limit: REPOINT_LIMIT,
                };
                repoints.push(repoint(jobs, CommandKind::Repoint(command)));
                target_offset += piece.length;
            }
            // None may be left in flight when the job ends: the chunk then counts as filled.
            join_all(repoints)
                .await
                .into_iter()
                .collect::<Result<(), _>>()?;
        }
        Ok(id)
    }

    async fn write_replicas(
        &self,
        jobs: &Jobs,
        pieces: &[CopyPiece],
        length: u64,
    ) -> Result<ChunkId, JobError> {
        let allocate = CommandKind::AllocateCompactionChunk(AllocateCompactionChunk {
            replication: self.replication,
            class: self.layout.class,
            capacity: length,
            datanodes: self.targets.iter().map(|id| id.0).collect(),
        });
        let id = ChunkId(jobs.commit(allocate).await?.id);
        let record = CHUNKS.get(&jobs.chunks.term.store().snapshot(), id)?;
        let record = record.ok_or_else(|| JobError::Other("the new chunk is gone".to_owned()))?;
        let filled = self.fill(jobs, (id, &record), pieces, length).await;
        // After a failure it is sealed empty, and reclaimed.
        let seal = SealOpenChunk {
            chunk: id.0,
            epoch: record.epoch,
        };
        jobs.commit(CommandKind::SealOpenChunk(seal)).await?;
        filled.map(|()| id)
    }

    async fn fill(
        &self,
        jobs: &Jobs,
        (id, record): (ChunkId, &ChunkRecord),
        pieces: &[CopyPiece],
        length: u64,
    ) -> Result<(), JobError> {
        let seal = &SealReplica {
            epoch: record.epoch,
            length,
        };
        let mut transfers = Vec::new();
        for replica in &record.replicas {
            let mut transfer =
                Transfer::begin(&jobs.chunks, ReplicaId::listed(id, replica), seal.clone());
            let instruction = move || {
                self.instruction(&jobs.chunks.term, seal, pieces)
                    .map(InstructionKind::Copy)
            };
            transfers.push(async move { transfer.run(FIRST_POLL, instruction).await });
        }
        try_join_all(transfers).await?;
        let synced = AdvanceSynced {
            chunk: id.0,
            synced_length: length,
            confirmed_incarnations: replica_pairs(record),
        };
        jobs.commit(CommandKind::AdvanceSynced(synced))
            .await
            .map(drop)
    }

    fn instruction(
        &self,
        term: &Term,
        seal: &SealReplica,
        pieces: &[CopyPiece],
    ) -> Result<CopyReplica, RpcError> {
        let (pieces, piece_sources) = to_wire(term, &self.sources, pieces)?;
        Ok(CopyReplica {
            epoch: seal.epoch,
            length: seal.length,
            pieces,
            piece_sources,
            ..CopyReplica::default()
        })
    }
}

async fn repoint(jobs: &Jobs, command: CommandKind) -> Result<(), JobError> {
    loop {
        match jobs.commit(command.clone()).await {
            Ok(outcome) if outcome.more => {}
            result => return result.map(drop),
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_protocol::ids::{ChunkId, InodeId};

    use super::live_pieces;
    use crate::store::chunk_use::{ChunkUse, UseOwner};
    use crate::store::{AppliedState, Store, StoreOptions, chunk_use};

    #[test]
    fn uses_that_touch_or_overlap_move_as_one_piece() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(&dir.path().join("state"), StoreOptions::small()).unwrap();
        let mut txn = store.begin();
        for (inode, offset_in_chunk, length) in
            [(1, 10, 10), (2, 15, 10), (3, 25, 5), (4, 40, 1), (5, 50, 1)]
        {
            let owner = UseOwner::Inode(InodeId(inode));
            chunk_use::put(
                &mut txn,
                ChunkId(7),
                &ChunkUse {
                    offset_in_chunk,
                    owner,
                    offset_in_file: 0,
                    length,
                },
            );
        }
        txn.commit(AppliedState::default()).unwrap();
        let pieces = |limit| live_pieces(&store.snapshot(), ChunkId(7), limit).unwrap();
        assert_eq!(pieces(9), [10..30, 40..41, 50..51]);
        assert_eq!(pieces(2), [10..30, 40..41]);
    }
}
