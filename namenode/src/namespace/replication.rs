//! A file's wish for replicas reaches the chunks that it uses: a chunk has as many as the most demanding of
//! its files asks for.

use std::collections::BTreeSet;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::{ChunkId, InodeId};
use cairn_protocol::messages::common::Location;

use super::chunks;
use super::context::Stamp;
use super::error::OpError;
use super::extents;
use super::path::{self, Node};
use super::snapshot::history;
use crate::store::chunk_use::UseOwner;
use crate::store::records::ChunkRecord;
use crate::store::{self, Read, StoreError, Txn};

/// Most extents of a file whose replication is changed: it happens in one log entry.
pub(super) const EXTENTS_MAX: usize = 65_536;

/// Uses of a chunk that are looked at, when a file asks for less, to find out whether the chunk may do with fewer replicas. With more of them
/// it is [listed](store::generous_chunk): a tree of small files that share it asks for less file by file.
const USES_SEEN: usize = 64;

/// Most uses of a listed chunk that are looked at, which takes some tenths of a second. One with more keeps its replicas until it is compacted.
const USES_MAX: usize = 65_536;

/// Tells the chunks of a file, whose record is stored, what it asks for now. Less takes effect on chunks that no other file wants
/// more of; a later commit into one that is open raises it again.
pub(super) fn spread(
    txn: &mut Txn,
    location: &Location,
    node: &Node,
    stamp: Stamp,
) -> Result<(), OpError> {
    let whole = 0..node.inode.size;
    let found = extents::intersecting(txn, &node.inode, &whole, EXTENTS_MAX + 1)?;
    if found.len() > EXTENTS_MAX {
        let message = format!(
            "{} has more than {EXTENTS_MAX} extents: copy it to a new file with this replication",
            path::show(location)
        );
        return Err(OpError::new(ErrorCode::TooLarge, message));
    }
    txn.count_extents(found.len());
    let ids: BTreeSet<u64> = found.iter().map(|extent| extent.chunk).collect();
    for id in ids.into_iter().map(ChunkId) {
        let mut chunk = chunks::load(txn, id)?;
        let wish = node.inode.replication;
        if wish > chunk.replication {
            chunks::raise_replication(txn, id, &mut chunk, wish);
        } else if wish < chunk.replication {
            let uses_max = match store::GENEROUS_CHUNKS.contains(txn, id)? {
                true => 0,
                false => USES_SEEN,
            };
            match wish_for(txn, id, &chunk, uses_max)? {
                Wish::Fewer(wish) => chunks::lower_replication(txn, id, &mut chunk, wish),
                Wish::All => continue,
                Wish::Unknown => {
                    store::GENEROUS_CHUNKS.put(txn, id, &stamp.time_ns);
                    continue;
                }
            }
        } else {
            continue;
        }
        store::CHUNKS.put(txn, id, &chunk);
    }
    Ok(())
}

/// Has a chunk that is listed as generous do with as many replicas as its files ask for, and takes it off the list.
pub(super) fn settle(txn: &mut Txn, id: ChunkId) -> Result<(), OpError> {
    store::GENEROUS_CHUNKS.delete(txn, id);
    let mut chunk = chunks::load(txn, id)?;
    if let Wish::Fewer(wish) = wish_for(txn, id, &chunk, USES_MAX)? {
        chunks::lower_replication(txn, id, &mut chunk, wish);
        store::CHUNKS.put(txn, id, &chunk);
    }
    Ok(())
}

/// Whether [`settle`] would lower the chunk's replication. Blocks.
pub(crate) fn is_generous(
    read: &impl Read,
    id: ChunkId,
    chunk: &ChunkRecord,
) -> Result<bool, StoreError> {
    Ok(matches!(
        wish_for(read, id, chunk, USES_MAX)?,
        Wish::Fewer(1..)
    ))
}

/// What the files with bytes in a chunk ask for.
enum Wish {
    /// As many replicas as it has.
    All,
    /// Fewer: this is the most.
    Fewer(u32),
    /// There are too many to look at all of them.
    Unknown,
}

/// Looks at no more than `uses_max` uses.
fn wish_for(
    read: &impl Read,
    id: ChunkId,
    chunk: &ChunkRecord,
    uses_max: usize,
) -> Result<Wish, StoreError> {
    let (mut seen, mut owners) = (0, BTreeSet::new());
    let mut wish = Wish::Fewer(0);
    store::chunk_use::scan(read, id, 0, &mut |chunk_use| {
        seen += 1;
        if seen > uses_max {
            wish = Wish::Unknown;
            return Ok(false);
        }
        if !owners.insert(chunk_use.owner) {
            return Ok(true);
        }
        let wanted = wanted_by(read, chunk_use.owner)?;
        if wanted >= chunk.replication {
            wish = Wish::All;
            return Ok(false);
        }
        if let Wish::Fewer(most) = &mut wish {
            *most = wanted.max(*most);
        }
        Ok(true)
    })?;
    Ok(wish)
}

/// The replicas that the file behind a use asks for, now or in a snapshot; 0 for a map that is only waiting for the sweep.
pub(crate) fn wanted_by(read: &impl Read, owner: UseOwner) -> Result<u32, StoreError> {
    let of_inode =
        |id| Ok::<_, StoreError>(store::inode::get(read, id)?.map_or(0, |it| it.replication));
    match owner {
        UseOwner::Inode(id) => of_inode(id),
        UseOwner::Map(map) => {
            let owner = store::MAP_OWNERS.get(read, map)?;
            let live = owner.map_or(Ok(0), |owner| of_inode(InodeId(owner.inode)))?;
            Ok(live.max(history::kept_replication_of_map(read, map)?))
        }
        UseOwner::Kept(number) => {
            let kept = store::history::get(read, number)?;
            kept.map_or(Ok(0), |kept| history::replication_of(read, &kept))
        }
    }
}
