//! The end of a sealed chunk is lost: every replica of its set is known, and none holds it. Reads of those bytes fail, unless
//! `ShortenFile` removes them. What the replicas do hold can be confirmed, copied and relied on again.

use cairn_protocol::ids::ChunkId;
use cairn_protocol::{ErrorCode, level};

use super::done;
use crate::namespace::chunks;
use crate::namespace::command::{DeclareLost, Outcome};
use crate::namespace::error::OpError;
use crate::store::records::ChunkState;
use crate::store::{self, Txn};

/// Fails with `PreconditionFailed` unless the chunk is sealed at this epoch with exactly this replica set, and its replicas were to
/// be longer: a copy that joined meanwhile may have what the others lack.
pub(super) fn apply(txn: &mut Txn, cmd: &DeclareLost) -> Result<Outcome, OpError> {
    let id = ChunkId(cmd.chunk);
    let mut chunk = chunks::load(txn, id)?;
    let sealed_so = chunk.state() == ChunkState::Sealed
        && chunk.epoch == cmd.epoch
        && chunk.stripe.is_none()
        && !chunk.is_fragment();
    let is_unsynced = txn.cluster().feature_level >= level::V0_5
        && cmd.held_length >= chunk.synced_length
        && (chunk.lost_bytes == 0 || chunk.is_loss_unsynced);
    if !sealed_so
        || (cmd.held_length == 0 && !is_unsynced)
        || cmd.held_length >= chunk.held_length()
    {
        let message = format!(
            "chunk {} is not sealed at epoch {} with replicas of more than {} bytes",
            id, cmd.epoch, cmd.held_length
        );
        return Err(OpError::new(ErrorCode::PreconditionFailed, message));
    }
    chunks::check_set(id, &chunk, &cmd.decided_on)?;
    chunk.is_loss_unsynced = is_unsynced;
    chunk.lost_bytes = chunk.length - cmd.held_length;
    chunk.synced_length = chunk.synced_length.min(cmd.held_length);
    store::CHUNKS.put(txn, id, &chunk);
    txn.touched_chunk(id);
    Ok(done(0, false))
}
