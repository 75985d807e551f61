//! Defragments a file: points ranges of it to a copy of their bytes, with one extent for each.
//!
//! It is a compare-and-swap on the file's version. As with compaction, the file keeps its version
//! and times, and the change feed reports nothing.

use cairn_protocol::ErrorCode;
use cairn_protocol::checksum::combine;
use cairn_protocol::ids::{ChunkId, InodeId};

use super::done;
use crate::namespace::command::{MergeExtents, Outcome};
use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::namespace::{chunks, extents};
use crate::store::records::{ChunkState, ExtentRecord};
use crate::store::{self, Txn};

/// The extents that one command replaces.
const EXTENTS_MAX: usize = 4096;

/// Fails with `PreconditionFailed` if the file has changed, or the copy is not synced and unused.
pub(super) fn apply(txn: &mut Txn, cmd: &MergeExtents, ctx: &Context) -> Result<Outcome, OpError> {
    let refusal = |why| {
        let message = format!("cannot merge extents of inode {}: {why}", cmd.inode);
        OpError::new(ErrorCode::PreconditionFailed, message)
    };
    let id = InodeId(cmd.inode);
    let file = store::inode::get(txn, id)?.filter(|it| it.version == cmd.version);
    let mut file = file.ok_or_else(|| refusal("it has changed"))?;
    let copy = chunks::load(txn, ChunkId(cmd.chunk))?;
    let is_ready = copy.compaction && copy.state() == ChunkState::Sealed && copy.live_bytes == 0;
    let (mut offset_in_chunk, mut budget) = (0_u64, EXTENTS_MAX);
    for &[start, end] in cmd.ranges.as_chunks::<2>().0 {
        let (range, length) = (start..end, end.saturating_sub(start));
        let old = extents::intersecting(txn, &file, &range, budget)?;
        let is_exact = old.first().is_some_and(|it| it.offset_in_file == start)
            && old.last().is_some_and(|it| extents::end(it) == end)
            && old.iter().map(|it| it.length).sum::<u64>() == length;
        if !is_exact {
            return Err(refusal("a range is no run of whole extents"));
        }
        if !is_ready || offset_in_chunk + length > copy.synced_length.min(copy.held_length()) {
            return Err(refusal("the copy is incomplete or in use"));
        }
        budget -= old.len();
        let merged = ExtentRecord {
            offset_in_file: start,
            chunk: cmd.chunk,
            offset_in_chunk,
            length,
            crc32c: old
                .iter()
                .try_fold(0, |crc, it| Some(combine(crc, it.crc32c?, it.length))),
        };
        extents::cut(txn, ctx.stamp, id, &mut file, &range, old.len())?;
        extents::add_copied(txn, id, &mut file, &merged)?;
        offset_in_chunk += length;
    }
    store::inode::put_unnoticed(txn, id, &file);
    Ok(done(0, false))
}
