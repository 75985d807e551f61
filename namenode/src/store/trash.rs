//! Tables `trash` and `trash_of_directory`: deleted names in the order of their deletion, and the
//! same entries by directory. Both change together with the cluster's trash counters.
//! A tombstone is only in the first table, and is not counted.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::trash::TrashDetails;

use super::error::StoreError;
use super::key::{Key, KeyKind};
use super::read::Read;
use super::table::{Index, Table};
use super::trash_of_deleter;
use super::txn::Txn;

/// One deleted or replaced name.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct TrashRecord {
    /// The directory that held the name.
    #[prost(uint64, tag = "1")]
    pub directory: u64,
    /// The name.
    #[prost(bytes = "vec", tag = "2")]
    pub name: Vec<u8>,
    /// The inode that it referred to.
    #[prost(uint64, tag = "3")]
    pub inode: u64,
    /// The user who deleted it.
    #[prost(uint32, tag = "4")]
    pub deleter: u32,
    /// When it was deleted, or the tree that it was in.
    #[prost(fixed64, tag = "5")]
    pub deleted_ns: u64,
    /// The inode's allocated bytes if this entry keeps it; else 0.
    #[prost(uint64, tag = "6")]
    pub bytes: u64,
    /// Another inode took over the name.
    #[prost(bool, tag = "7")]
    pub is_replaced: bool,
    /// A directory that was removed together with its contents.
    #[prost(bool, tag = "8")]
    pub is_tree: bool,
    /// Level 9.
    #[prost(message, optional, tag = "9")]
    pub details: Option<TrashDetails>,
    /// Present once the entry was restored or purged. Level 9.
    #[prost(message, optional, tag = "10")]
    pub tombstone: Option<Tombstone>,
    /// When the entry was added. Unlike `deleted_ns`, it never falls as ids rise. Level 10.
    #[prost(fixed64, tag = "200")]
    pub recorded_ns: u64,
}

/// What a restored or purged entry remembers of its inode.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Tombstone {
    /// `InodeKind`.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    /// The owner.
    #[prost(uint32, tag = "2")]
    pub uid: u32,
    /// When it was created.
    #[prost(fixed64, tag = "3")]
    pub btime_ns: u64,
    /// When it was last modified.
    #[prost(fixed64, tag = "4")]
    pub mtime_ns: u64,
}

/// Is called with each entry and its id until it returns false.
pub type VisitEntry<'v> = dyn FnMut(u64, TrashRecord) -> Result<bool, StoreError> + 'v;

/// The entries by id. Write it only through this module.
pub const ENTRIES: Table<u64, TrashRecord> = Table::new(KeyKind::Trash, "trash entry");
/// The ids of each directory's entries.
pub const BY_DIRECTORY: Index<InodeId, u64> = Index::new(KeyKind::TrashOfDirectory);

/// Reads one.
pub fn get(reader: &impl Read, entry: u64) -> Result<Option<TrashRecord>, StoreError> {
    ENTRIES.get(reader, entry)
}

/// Adds an entry, and returns its id.
pub fn add(txn: &mut Txn<'_>, record: &TrashRecord) -> Result<u64, StoreError> {
    let cluster = txn.cluster_mut();
    cluster.last_trash_entry += 1;
    let entry = cluster.last_trash_entry;
    put(txn, entry, record)?;
    Ok(entry)
}

/// Writes an entry that does not exist.
pub fn put(txn: &mut Txn<'_>, entry: u64, record: &TrashRecord) -> Result<(), StoreError> {
    ENTRIES.put(txn, entry, record);
    if record.tombstone.is_some() {
        return Ok(());
    }
    let cluster = txn.cluster_mut();
    cluster.trash_entries += 1;
    cluster.trash_bytes = cluster.trash_bytes.wrapping_add(record.bytes);
    BY_DIRECTORY.put(txn, InodeId(record.directory), entry);
    trash_of_deleter::charge(txn, entry, record)
}

/// Removes an entry that exists. `record` is its value.
pub fn delete(txn: &mut Txn<'_>, entry: u64, record: &TrashRecord) -> Result<(), StoreError> {
    ENTRIES.delete(txn, entry);
    if record.tombstone.is_some() {
        return Ok(());
    }
    let cluster = txn.cluster_mut();
    cluster.trash_entries = cluster.trash_entries.saturating_sub(1);
    cluster.trash_bytes = cluster.trash_bytes.wrapping_sub(record.bytes);
    BY_DIRECTORY.delete(txn, InodeId(record.directory), entry);
    trash_of_deleter::refund(txn, entry, record)
}

/// Visits the entries from `start` on, oldest first.
pub fn scan(reader: &impl Read, start: u64, visit: &mut VisitEntry<'_>) -> Result<(), StoreError> {
    ENTRIES.scan(reader, start, visit)
}

/// An id below which all entries were deleted before `since_ns`, found by bisection.
pub fn first_since(reader: &impl Read, since_ns: u64) -> Result<u64, StoreError> {
    let (mut first, mut low) = (0, 0);
    let mut high = reader.cluster_record()?.last_trash_entry + 1;
    while since_ns > 0 && low < high {
        let middle = low.midpoint(high);
        let mut found = None;
        scan(reader, middle, &mut |id, record| {
            found = Some((id, record.recorded_ns));
            Ok(false)
        })?;
        match found {
            // An entry from before level 10 proves nothing about those below it.
            Some((id, 0)) => low = id + 1,
            Some((id, time_ns)) if time_ns < since_ns => (first, low) = (id + 1, id + 1),
            _ => high = middle,
        }
    }
    Ok(first)
}

/// Visits the entries up to and including `last`, newest first.
pub fn scan_back(
    reader: &impl Read,
    last: u64,
    visit: &mut VisitEntry<'_>,
) -> Result<(), StoreError> {
    let end = Key::new(KeyKind::Trash).u64(last).end();
    reader.scan_back(&ENTRIES.encode(0), &end, &mut |key, value| {
        let (entry, record) = ENTRIES.decode_pair(key, value)?;
        visit(entry, record)
    })
}
