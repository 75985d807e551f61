//! Checks of snapshots (I14): their tables agree, every kept extent has its use, and the tree of each snapshot is whole.

use std::collections::BTreeMap;

use cairn_protocol::ids::{ChunkId, InodeId};
use cairn_protocol::snapshot::in_slot;

use super::Page;
use super::file_tables::check_extent;
use crate::namespace::internal::recount::count_uses;
use crate::namespace::snapshot::prune::is_reachable;
use crate::namespace::snapshot::tree::Trees;
use crate::namespace::{extents, inode};
use crate::store::chunk_use::UseOwner;
use crate::store::history::{self, KeptRecord};
use crate::store::records::{ClusterRecord, InodeRecord};
use crate::store::snapshot::{SnapshotCounters, SnapshotRecord};
use crate::store::{self, KeyKind, Read, SnapshotReader, StoreError};

const I14: &str = "I14";

/// Checks the records of one page.
pub(super) struct Checker<'a, R> {
    read: &'a R,
    reader: &'a SnapshotReader<'a, R>,
    trees: Trees<'a, SnapshotReader<'a, R>>,
    counters: SnapshotCounters,
    snapshots: Vec<SnapshotRecord>,
}

impl<'a, R: Read> Checker<'a, R> {
    pub(super) fn new(
        read: &'a R,
        reader: &'a SnapshotReader<'a, R>,
        cluster: &ClusterRecord,
    ) -> Result<Self, StoreError> {
        Ok(Self {
            read,
            reader,
            trees: Trees::new(reader),
            counters: cluster.snapshots.unwrap_or_default(),
            snapshots: store::snapshot::all(read)?,
        })
    }

    /// Checks one record of any table. True if it is of a table of snapshots.
    pub(super) fn check(
        &mut self,
        key: &[u8],
        value: &[u8],
        page: &mut Page,
    ) -> Result<bool, StoreError> {
        let (read, is) = (self.read, |kind: KeyKind| key[0] == kind as u8);
        let is_right = if is(KeyKind::Snapshot) {
            self.is_whole(&store::snapshot::decode_value(value)?)?
        } else if is(KeyKind::SnapshotName) || is(KeyKind::SnapshotSlot) {
            store::snapshot::is_indexed_rightly(read, key)?
        } else if is(KeyKind::Snapshottable) {
            let (id, row) = store::SNAPSHOTTABLE.decode_pair(key, value)?;
            let count = self.snapshots.iter().filter(|it| it.root == id.0).count();
            let is_marked =
                |it: InodeRecord| it.snapshottable && it.nlink > 0 && it.delegated_to == 0;
            count == row.count as usize && store::inode::get(read, id)?.is_some_and(is_marked)
        } else if is(KeyKind::History) {
            self.check_kept(&history::decode_pair(key, value)?, page)?;
            true
        } else if is(KeyKind::Kept) {
            history::follow(read, value)?.is_some_and(|it| key[1..] == it.number.to_be_bytes())
        } else if is(KeyKind::XattrBorn) {
            read.get(&[&[KeyKind::Xattr as u8], &key[1..]].concat())?
                .is_some()
        } else {
            if is(KeyKind::Chunk) && self.counters.last_id > 0 {
                check_snapshot_bytes(read, store::CHUNKS.decode(key)?, page)?;
            }
            return Ok(false);
        };
        if !is_right {
            let message =
                format!("the row {key:02x?} disagrees with the other tables of snapshots");
            page.problem(I14, message);
        }
        Ok(true)
    }

    fn is_whole(&self, snapshot: &SnapshotRecord) -> Result<bool, StoreError> {
        let (read, root) = (self.read, InodeId(snapshot.root));
        Ok(snapshot.id <= self.counters.newest
            && store::snapshot::by_name(read, root, &snapshot.name)?.as_ref() == Some(snapshot)
            && store::snapshot::by_slot(read, snapshot.slot)?.as_ref() == Some(snapshot)
            && store::SNAPSHOTTABLE.get(read, root)?.is_some()
            && store::inode::get(self.reader, InodeId(in_slot(root.0, snapshot.slot)))?.is_some())
    }

    fn check_kept(&mut self, kept: &KeptRecord, page: &mut Page) -> Result<(), StoreError> {
        let number = kept.number;
        let is_listed = history::get(self.read, number)?.as_ref() == Some(kept);
        if !is_listed || kept.born >= kept.until || number >= self.counters.next_kept {
            page.problem(
                I14,
                format!("kept record {number} is not listed, or its numbers are wrong"),
            );
        }
        for extent in kept.extents()? {
            check_extent(self.read, UseOwner::Kept(number), &extent, page)?;
        }
        if let Some(live) = self.read.get(&kept.key)? {
            let born = history::split_born(self.read, &kept.key, &live)?.0;
            if self
                .snapshots
                .iter()
                .any(|it| born < it.id && kept.is_seen_by(it.id))
            {
                page.problem(
                    I14,
                    format!("a snapshot sees both kept record {number} and its successor"),
                );
            }
        }
        if number < self.counters.prune_cursor
            && !is_reachable(self.reader, &mut self.trees, &self.snapshots, kept)?
        {
            page.problem(
                I14,
                format!("no snapshot needs kept record {number}, and pruning has passed it"),
            );
        }
        Ok(())
    }
}

fn check_snapshot_bytes(read: &impl Read, id: ChunkId, page: &mut Page) -> Result<(), StoreError> {
    let stored = store::CHUNKS
        .get(read, id)?
        .map_or(0, |chunk| chunk.snapshot_bytes);
    let (_, counted) = count_uses(read, id)?;
    if stored != counted && store::OVERCOUNTED_CHUNKS.get(read, id)?.is_none() {
        page.problem(
            I14,
            format!("snapshots alone use {counted} bytes of chunk {id}, not {stored}"),
        );
    }
    Ok(())
}

/// Checks the sums, and walks the tree of every snapshot.
pub(super) fn check_totals(read: &impl Read, page: &mut Page) -> Result<(), StoreError> {
    let counters = read.cluster_record()?.snapshots.unwrap_or_default();
    let snapshots = store::snapshot::all(read)?;
    let mut bytes = 0;
    store::CHUNKS.scan(read, ChunkId(0), &mut |_, chunk| {
        bytes += chunk.snapshot_bytes;
        Ok(true)
    })?;
    let found = (
        snapshots.len(),
        snapshots.last().map_or(0, |it| it.id),
        bytes,
    );
    if found != (counters.count as usize, counters.newest, counters.bytes) {
        page.problem(
            I14,
            format!("count, newest and bytes are {found:?}, and the cluster has {counters:?}"),
        );
    }
    let mut below: BTreeMap<InodeId, u32> = BTreeMap::new();
    for snapshot in &snapshots {
        check_tree(&SnapshotReader::new(read), snapshot, page)?;
        let mut id = InodeId(snapshot.root);
        while id != InodeId::ROOT {
            *below.entry(id).or_default() += 1;
            let Some(record) = store::inode::get(read, id)?.filter(|it| it.nlink > 0) else {
                page.problem(
                    I14,
                    format!("the directory of snapshot {} was removed", snapshot.id),
                );
                break;
            };
            id = InodeId(record.parent);
        }
    }
    store::inode::scan(read, InodeId(0), &mut |id, record| {
        let has_row = record.snapshottable && store::SNAPSHOTTABLE.get(read, id)?.is_some();
        if record.snapshots_below != below.get(&id).copied().unwrap_or(0)
            || record.snapshottable != has_row
        {
            page.problem(
                I14,
                format!("inode {id} has a wrong count or mark of snapshots"),
            );
        }
        Ok(true)
    })
}

fn check_tree(
    reader: &impl Read,
    snapshot: &SnapshotRecord,
    page: &mut Page,
) -> Result<(), StoreError> {
    let mut pending = vec![InodeId(in_slot(snapshot.root, snapshot.slot))];
    while let Some(id) = pending.pop() {
        let Some(record) = store::inode::get(reader, id)? else {
            page.problem(I14, format!("snapshot {} lacks inode {id}", snapshot.id));
            continue;
        };
        let (mut entries, mut xattrs) = (0, 0);
        if inode::is_directory(&record) {
            store::dirent::scan(reader, id, b"", &mut |_, entry| {
                entries += 1;
                pending.push(InodeId(entry.inode));
                Ok(true)
            })?;
        }
        store::xattr::scan(reader, id, &mut |_, _| {
            xattrs += 1;
            Ok(true)
        })?;
        let found = extents::intersecting(reader, &record, &(0..record.size), usize::MAX)?;
        let allocated = found.iter().map(|extent| extent.length).sum();
        if (entries, xattrs, allocated)
            != (record.entry_count, record.xattr_count, record.allocated)
        {
            let message = format!(
                "snapshot {} lacks entries, attributes or extents of inode {id}",
                snapshot.id
            );
            page.problem(I14, message);
        }
    }
    Ok(())
}
