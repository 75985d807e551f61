//! Copies live bytes of some chunks into a new chunk, and points their files to it.
//!
//! 1. `AllocateCompactionChunk`.
//! 2. Each of its datanodes pulls the pieces, syncs and seals.
//! 3. `AdvanceSynced` and `SealOpenChunk`.
//! 4. `Repoint` for each piece: a compare-and-swap of each use.
//!
//! It can stop anywhere. A use points to the old bytes until the new ones are on all disks, and a
//! chunk without uses is reclaimed after its grace period, in which readers still find it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::common::ReplicaTarget;
use cairn_protocol::messages::datanode::{CopyPiece, CopyReplica, CopySource, SealReplica};
use cairn_protocol::rpc::RpcError;
use cairn_protocol::token::GrantKind;
use futures::future::try_join_all;
use tokio::time::Instant;

use super::pass::link_from;
use super::slots::{Link, Reservation};
use super::transfer::Transfer;
use super::{JobError, Jobs};
use crate::controllers::chunks::replica_pairs;
use crate::controllers::datanodes::ReplicaId;
use crate::controllers::term::Term;
use crate::namespace::command::{
    AdvanceSynced, AllocateCompactionChunk, CommandKind, Repoint, SealOpenChunk,
};
use crate::store::records::ChunkRecord;
use crate::store::{Read, StoreError, chunk, chunk_use};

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
/// How long a chunk is left alone after its rewrite failed.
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

/// A chunk to be emptied.
#[derive(Clone, Debug)]
pub(super) struct Source {
    pub chunk: ChunkId,
    pub record: ChunkRecord,
    /// Those that can be read, at least one.
    pub replicas: Vec<ReplicaTarget>,
}

/// A rewrite that has its slots.
#[derive(Clone, Debug)]
pub(super) struct Rewrite {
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

impl Rewrite {
    pub fn reservation(&self) -> Reservation {
        let mut reservation = Reservation::new();
        for source in &self.sources {
            for target in &self.targets {
                for link in [link_from(&source.replicas[0]), Link::To(*target)] {
                    *reservation.entry(link).or_default() += source.record.live_bytes;
                }
            }
        }
        reservation
    }

    /// Moves the pieces, and returns the bytes written on all targets together.
    pub async fn perform(&self, jobs: &Jobs, pieces: &[CopyPiece]) -> Result<u64, JobError> {
        let next_chunk = ChunkId(jobs.chunks.term.cluster()?.next_chunk);
        jobs.chunks
            .with(|inventory, _| inventory.transfers.begin_rewrite(next_chunk));
        let (sources, bytes) = (self.sources.len(), pieces.iter().map(|it| it.length).sum());
        let result = self.move_pieces(jobs, pieces, bytes).await;
        jobs.chunks.with(|inventory, _| {
            inventory.transfers.end_rewrite(next_chunk);
            // The new chunk looked sparse while its uses arrived.
            result
                .iter()
                .for_each(|chunk| inventory.agenda.touch(*chunk));
        });
        match &result {
            Ok(chunk) => tracing::info!(%chunk, sources, bytes, "compacted"),
            Err(error) => tracing::warn!(sources, bytes, reason = %error, "compaction abandoned"),
        }
        result.map(|_| bytes * self.targets.len() as u64)
    }

    async fn move_pieces(
        &self,
        jobs: &Jobs,
        pieces: &[CopyPiece],
        length: u64,
    ) -> Result<ChunkId, JobError> {
        let allocate = CommandKind::AllocateCompactionChunk(AllocateCompactionChunk {
            replication: self.replication,
            datanodes: self.targets.iter().map(|id| id.0).collect(),
        });
        let id = ChunkId(jobs.commit(allocate).await?.id);
        let record = chunk::get(&jobs.chunks.term.store().snapshot(), id)?;
        let record = record.ok_or_else(|| JobError::Other("the new chunk is gone".to_owned()))?;
        let filled = self.fill(jobs, (id, &record), pieces, length).await;
        // After a failure it is sealed empty, and reclaimed.
        let seal = SealOpenChunk {
            chunk: id.0,
            epoch: record.epoch,
        };
        jobs.commit(CommandKind::SealOpenChunk(seal)).await?;
        filled?;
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
            try_join_all(repoints).await?;
        }
        Ok(id)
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
            let instruction = move || self.instruction(&jobs.chunks.term, seal, pieces);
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
        let sources = self.sources.iter().map(|source| {
            let grant = GrantKind::Read {
                offset: 0,
                len: source.record.length,
            };
            Ok(CopySource {
                chunk: source.chunk.0,
                sources: source.replicas.clone(),
                token: term.mint(source.chunk, grant, term.options.copy_timeout)?,
            })
        });
        Ok(CopyReplica {
            epoch: seal.epoch,
            length: seal.length,
            pieces: pieces.to_vec(),
            piece_sources: sources.collect::<Result<_, RpcError>>()?,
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
