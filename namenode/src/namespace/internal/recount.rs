//! Makes the live bytes of an overcounted chunk what the leader has counted in a snapshot.
//!
//! The count holds as long as the same bytes are used. In a shared chunk each entry that changes them either makes the chunk longer or
//! lists it with its own index. A sealed chunk only loses bytes once it is filled, so its count stays an upper bound.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::ChunkId;

use super::done;
use crate::namespace::chunks;
use crate::namespace::command::{Outcome, Recount};
use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::store::{self, Read, StoreError, Txn};

/// What to propose for a chunk; `None` if it is not overcounted. Reads all its uses, so it is for a snapshot, outside of apply.
pub fn recount(read: &impl Read, id: ChunkId) -> Result<Option<Recount>, StoreError> {
    let doubt = store::OVERCOUNTED_CHUNKS.get(read, id)?;
    let (Some(doubt), Some(chunk)) = (doubt, store::CHUNKS.get(read, id)?) else {
        return Ok(None);
    };
    let (live_bytes, snapshot_bytes) = count_uses(read, id)?;
    Ok(Some(Recount {
        chunk: id.0,
        doubt_index: doubt.index,
        length: chunk.length,
        live_bytes,
        snapshot_bytes,
        is_upper_bound: false,
    }))
}

/// The distinct bytes that are used, and those of them that only snapshots use.
pub(in crate::namespace) fn count_uses(
    read: &impl Read,
    id: ChunkId,
) -> Result<(u64, u64), StoreError> {
    let (mut all, mut of_files) = ((0, 0), (0, 0));
    store::chunk_use::scan(read, id, 0, &mut |chunk_use| {
        let add = |(bytes, up_to): &mut (u64, u64)| {
            *bytes += chunk_use
                .end()
                .saturating_sub(chunk_use.offset_in_chunk.max(*up_to));
            *up_to = chunk_use.end().max(*up_to);
        };
        add(&mut all);
        if !chunk_use.owner.is_kept() {
            add(&mut of_files);
        }
        Ok(true)
    })?;
    Ok((all.0, all.0 - of_files.0))
}

/// Fails with `PreconditionFailed` unless the chunk is as it was when it was counted, or the count is
/// an upper bound. The chunk then stays listed, and keeps a live byte: only an exact count deletes it.
pub(super) fn apply(txn: &mut Txn, cmd: Recount, ctx: &Context) -> Result<Outcome, OpError> {
    let id = ChunkId(cmd.chunk);
    let mut chunk = chunks::load(txn, id)?;
    let doubt_index = store::OVERCOUNTED_CHUNKS
        .get(txn, id)?
        .map(|doubt| doubt.index);
    let is_unchanged = doubt_index == Some(cmd.doubt_index) && chunk.length == cmd.length;
    let surplus = chunk.live_bytes.checked_sub(cmd.live_bytes);
    let is_bounded = cmd.is_upper_bound && cmd.live_bytes > 0 && doubt_index.is_some();
    let Some(surplus) = surplus.filter(|_| is_unchanged || is_bounded) else {
        let message = format!("chunk {id} has changed since it was counted");
        return Err(OpError::new(ErrorCode::PreconditionFailed, message));
    };
    if is_unchanged {
        store::OVERCOUNTED_CHUNKS.delete(txn, id);
    }
    chunks::remove_live(txn, ctx.stamp, id, &mut chunk, surplus)?;
    chunks::set_snapshot_bytes(txn, &mut chunk, cmd.snapshot_bytes.min(cmd.live_bytes));
    store::CHUNKS.put(txn, id, &chunk);
    Ok(done(0, false))
}
