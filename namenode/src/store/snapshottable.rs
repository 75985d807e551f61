//! Table `snapshottable`: the directories that may have snapshots, with their schedules.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::snapshot::SnapshotSchedule;
use prost::Message;

use super::error::StoreError;
use super::key::{self, Key, KeyKind, KeyReader};
use super::read::{Read, scan_prefix};
use super::txn::Txn;

/// A snapshottable directory.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SnapshottableRecord {
    /// How many snapshots it has.
    #[prost(uint32, tag = "1")]
    pub count: u32,
    /// Its schedule.
    #[prost(message, required, tag = "2")]
    pub schedule: SnapshotSchedule,
    /// The hour since 1970 of the last hourly snapshot.
    #[prost(uint64, tag = "3")]
    pub last_hour: u64,
    /// The day since 1970 of the last daily snapshot.
    #[prost(uint64, tag = "4")]
    pub last_day: u64,
    /// When the names in its `.snapshot` last changed.
    #[prost(fixed64, tag = "5")]
    pub changed_ns: u64,
    /// The index of the log entry that changed them.
    #[prost(uint64, tag = "6")]
    pub changed_index: u64,
}

/// `0xa4, directory: u64`
fn encode(directory: InodeId) -> Vec<u8> {
    Key::new(KeyKind::Snapshottable).u64(directory.0).finish()
}

/// The directory and the record in a row.
pub fn decode_pair(key: &[u8], value: &[u8]) -> Result<(InodeId, SnapshottableRecord), StoreError> {
    let id = InodeId(KeyReader::new(KeyKind::Snapshottable, key)?.u64()?);
    Ok((id, key::decode_record(value, || object(id))?))
}

fn object(directory: InodeId) -> String {
    format!("snapshottable directory {directory}")
}

/// Reads one.
pub fn get(
    reader: &(impl Read + ?Sized),
    directory: InodeId,
) -> Result<Option<SnapshottableRecord>, StoreError> {
    key::get_record(reader, &encode(directory), || object(directory))
}

/// Writes one.
pub fn put(txn: &mut Txn<'_>, directory: InodeId, record: &SnapshottableRecord) {
    txn.put(encode(directory), record.encode_to_vec());
}

/// Removes one.
pub fn delete(txn: &mut Txn<'_>, directory: InodeId) {
    txn.delete(encode(directory));
}

/// Visits those from `start` on, in order of ids, until `visit` returns false.
pub fn scan(
    reader: &(impl Read + ?Sized),
    start: InodeId,
    visit: &mut dyn FnMut(InodeId, SnapshottableRecord) -> Result<bool, StoreError>,
) -> Result<(), StoreError> {
    let table = Key::new(KeyKind::Snapshottable);
    scan_prefix(reader, encode(start), table, &mut |key, value| {
        let (id, record) = decode_pair(key, value)?;
        visit(id, record)
    })
}
