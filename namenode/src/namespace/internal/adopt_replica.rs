//! During recovery, makes a chunk's record agree with a replica that was copied or has grown since the restored state.
//!
//! Chunks are append-only, so a replica that covers the recorded length has the recorded bytes. The record takes the replica's
//! seal, and no replica has to be truncated. No file uses the additional bytes, and compaction reclaims them.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::{ChunkId, DatanodeId};

use super::done;
use crate::namespace::chunks;
use crate::namespace::command::{AdoptReplica, Outcome};
use crate::namespace::error::OpError;
use crate::store::records::{ChunkRecord, ChunkState, ReplicaRecord};
use crate::store::{self, Txn};

pub(super) fn apply(txn: &mut Txn, cmd: AdoptReplica) -> Result<Outcome, OpError> {
    let (id, datanode) = (ChunkId(cmd.chunk), DatanodeId(cmd.datanode));
    let before = chunks::load(txn, id)?;
    let is_allowed = txn.cluster().is_recovering()
        && cmd.incarnation < txn.cluster().next_incarnation
        && store::DATANODES.get(txn, datanode)?.is_some();
    let Some(after) = adopted(&before, cmd).filter(|_| is_allowed) else {
        let message = format!("the replica of chunk {id} on datanode {datanode} is not adopted");
        return Err(OpError::new(ErrorCode::PreconditionFailed, message));
    };
    if after.replicas.len() > before.replicas.len() {
        chunks::add_replica_row(txn, datanode, id)?;
    }
    txn.cluster_mut().chunk_bytes += after.length - before.length;
    store::CHUNKS.put(txn, id, &after);
    txn.touched_chunk(id);
    Ok(done(0, false))
}

/// The record after the adoption; `None` if the replica is of no use, or if the record already agrees with it.
pub fn adopted(chunk: &ChunkRecord, replica: AdoptReplica) -> Option<ChunkRecord> {
    let is_usable = chunk.state() == ChunkState::Sealed
        && chunk.stripe.is_none()
        && replica.incarnation != 0
        && replica.epoch >= chunk.epoch
        && (chunk.held_length()..=chunk.capacity).contains(&replica.length);
    if !is_usable {
        return None;
    }
    let mut after = chunk.clone();
    after.epoch = replica.epoch;
    if replica.sealed && chunk.lost_bytes == 0 {
        after.length = replica.length;
    }
    let mut set = after.replicas.iter_mut();
    match set.find(|listed| listed.datanode == replica.datanode) {
        Some(listed) => listed.incarnation = replica.incarnation,
        None => after.replicas.push(ReplicaRecord {
            datanode: replica.datanode,
            incarnation: replica.incarnation,
        }),
    }
    (after != *chunk).then_some(after)
}
