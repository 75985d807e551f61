//! Corrects the trash's byte count for clones. An entry counts its whole file, even if a live file
//! or another entry uses the same data.
//!
//! Every status request runs this, so its work is limited. What it does not reach stays counted as
//! trash.

use std::collections::BTreeSet;

use cairn_protocol::ids::{ChunkId, InodeId, MapId};
use cairn_protocol::space::EXAMINED_FILES_MAX;

use crate::store::chunk_use::{ChunkUse, UseOwner};
use crate::store::records::ClusterRecord;
use crate::store::{CHUNKS, MAP_OWNERS, Read, StoreError, chunk_use, extent, inode, trash};

/// The newest entries that are considered. The largest among them are examined.
const ENTRIES_MAX: usize = 4096;
/// Extents, and uses of chunks, that are read.
const EXTENTS_MAX: usize = 4096;
const USES_MAX: usize = 16_384;

/// By how much `cluster.trash_bytes` exceeds the bytes that only the trash uses, at least. Blocks.
pub(crate) fn trash_overcount(
    read: &impl Read,
    cluster: &ClusterRecord,
) -> Result<u64, StoreError> {
    if cluster.trash_bytes == 0 {
        return Ok(0);
    }
    let (mut overcount, mut budget) = (0, USES_MAX);
    for id in chunks_of_largest_files(read, cluster)? {
        if !CHUNKS.get(read, id)?.is_some_and(|record| record.shared) {
            continue;
        }
        let (mut counted, mut live, mut all) = (0, Coverage::default(), Coverage::default());
        chunk_use::scan(read, id, 0, &mut |range| {
            if let Some(in_trash) = is_in_trash(read, range.owner)? {
                all.add(&range);
                match in_trash {
                    true => counted += range.length,
                    false => live.add(&range),
                }
            }
            budget -= 1;
            Ok(budget > 0)
        })?;
        overcount += counted - (all.bytes - live.bytes);
        if budget == 0 {
            break;
        }
    }
    Ok(overcount)
}

fn chunks_of_largest_files(
    read: &impl Read,
    cluster: &ClusterRecord,
) -> Result<BTreeSet<ChunkId>, StoreError> {
    let mut files = Vec::new();
    // Stopping at the oldest entry avoids stepping over all that were purged.
    let mut left = cluster.trash_entries;
    trash::scan_back(read, cluster.last_trash_entry, &mut |_, entry| {
        files.push((entry.bytes, InodeId(entry.inode)));
        left = left.saturating_sub(u64::from(entry.tombstone.is_none()));
        Ok(left > 0 && files.len() < ENTRIES_MAX)
    })?;
    files.retain(|(bytes, _)| *bytes > 0);
    files.sort_unstable();
    let mut chunks = Vec::new();
    for (_, file) in files.into_iter().rev().take(EXAMINED_FILES_MAX) {
        let record = inode::get(read, file)?.unwrap_or_default();
        chunks.extend(record.inline_extents.iter().map(|extent| extent.chunk));
        if record.map != 0 {
            extent::scan(read, MapId(record.map), 0, &mut |extent| {
                chunks.push(extent.chunk);
                Ok(chunks.len() < EXTENTS_MAX)
            })?;
        }
    }
    Ok(chunks.into_iter().map(ChunkId).collect())
}

/// `None` if the owner is not a file, but a snapshot's record or a map that is being swept.
fn is_in_trash(read: &impl Read, owner: UseOwner) -> Result<Option<bool>, StoreError> {
    let file = match owner {
        UseOwner::Inode(file) => Some(file),
        UseOwner::Map(map) => MAP_OWNERS.get(read, map)?.map(|owner| InodeId(owner.inode)),
        UseOwner::Kept(_) => None,
    };
    let Some(file) = file else { return Ok(None) };
    Ok(inode::get(read, file)?.map(|record| record.trash_entry != 0))
}

/// Counts the distinct bytes of ranges that arrive in the order of their starts.
#[derive(Default)]
struct Coverage {
    end: u64,
    bytes: u64,
}

impl Coverage {
    fn add(&mut self, range: &ChunkUse) {
        self.bytes += range
            .end()
            .saturating_sub(self.end.max(range.offset_in_chunk));
        self.end = self.end.max(range.end());
    }
}
