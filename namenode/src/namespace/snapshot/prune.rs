//! Removes kept records that no snapshot can reach.
//!
//! The leader decides outside of apply. Views never change and a new snapshot sees no record that is already kept, so a record that
//! was found unreachable stays so. One that was found reachable stays so until a snapshot is deleted, which moves the cursor back.

use cairn_protocol::ids::{InodeId, MapId};
use cairn_protocol::snapshot::in_slot;

use super::history::lowered_replication;
use super::tree::Trees;
use super::{counters, counters_mut};
use crate::namespace::command::Prune;
use crate::namespace::context::Stamp;
use crate::namespace::extents::{self, STEP_EXTENTS_MAX};
use crate::store::chunk_use::UseOwner;
use crate::store::history::{self, KeptRecord};
use crate::store::snapshot::SnapshotRecord;
use crate::store::{self, KeyKind, Read, SnapshotReader, StoreError, Txn};

/// Most records that one step removes.
const REMOVED_MAX: usize = 1024;

/// A plan ends after about this many records and inodes were read.
const LOOKUPS_MAX: usize = 32_768;

/// The next step; `None` if every kept record has been judged. Blocks.
pub fn plan(read: &impl Read) -> Result<Option<Prune>, StoreError> {
    let counters = read.cluster_record()?.snapshots.unwrap_or_default();
    if counters.prune_cursor >= counters.next_kept {
        return Ok(None);
    }
    let snapshots = store::snapshot::all(read)?;
    let reader = SnapshotReader::new(read);
    let mut trees = Trees::new(&reader);
    let mut step = Prune {
        numbers: Vec::new(),
        from: counters.prune_cursor,
        to: counters.next_kept,
        deletions: counters.deletions(),
    };
    history::scan(read, step.from, &mut |kept| {
        if step.numbers.len() == REMOVED_MAX || trees.lookups >= LOOKUPS_MAX {
            step.to = kept.number;
            return Ok(false);
        }
        trees.lookups += 1;
        if !is_reachable(&reader, &mut trees, &snapshots, &kept)? {
            step.numbers.push(kept.number);
        }
        Ok(true)
    })?;
    Ok(Some(step))
}

/// `snapshots` are in order of ids.
pub(in crate::namespace) fn is_reachable<R: Read>(
    reader: &R,
    trees: &mut Trees<R>,
    snapshots: &[SnapshotRecord],
    kept: &KeptRecord,
) -> Result<bool, StoreError> {
    // Each versioned key begins with the inode or the map that the record belongs to.
    let Some(id) = kept.key.get(1..).and_then(<[u8]>::first_chunk) else {
        return Ok(false);
    };
    let id = u64::from_be_bytes(*id);
    let newer = &snapshots[snapshots.partition_point(|it| it.id <= kept.born)..];
    for snapshot in newer.iter().take_while(|it| it.id <= kept.until) {
        let inode = if kept.is(KeyKind::Extent) || kept.is(KeyKind::MapOwner) {
            trees.lookups += 1;
            let map = MapId(in_slot(id, snapshot.slot));
            store::MAP_OWNERS.get(reader, map)?.map(|owner| owner.inode)
        } else {
            Some(id)
        };
        if let Some(inode) = inode
            && trees.contains(InodeId(in_slot(inode, snapshot.slot)))?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(in crate::namespace) fn apply(
    txn: &mut Txn,
    cmd: &Prune,
    stamp: Stamp,
) -> Result<(), StoreError> {
    let (mut to, mut extents_read) = (cmd.to, 0);
    for (index, &number) in cmd.numbers.iter().enumerate() {
        if index == REMOVED_MAX || extents_read >= STEP_EXTENTS_MAX {
            to = number;
            break;
        }
        let Some(kept) = history::get(txn, number)? else {
            continue;
        };
        history::delete(txn, &kept);
        for extent in kept.extents()? {
            extents::release_whole(txn, stamp, UseOwner::Kept(number), &extent)?;
        }
        if let Some(lowered) = lowered_replication(txn, &kept)? {
            extents_read += lowered.extents;
            for chunk in lowered.chunks {
                store::GENEROUS_CHUNKS.put(txn, chunk, &stamp.time_ns);
            }
        }
    }
    let now = counters(txn);
    if now.prune_cursor == cmd.from && now.deletions() == cmd.deletions {
        counters_mut(txn).prune_cursor = to.min(now.next_kept);
    }
    Ok(())
}
