//! Tables `trash_of_deleter` and `deleter_bytes`: each user's trash entries that keep bytes, and
//! the sum of those bytes. Entries from before level 15 are in neither, so an upgrade needs no scan.

use std::collections::BTreeMap;

use cairn_protocol::level;

use super::error::StoreError;
use super::key::KeyKind;
use super::read::Read;
use super::records::ClusterRecord;
use super::table::{Index, Table};
use super::trash::{self, TrashRecord, VisitEntry};
use super::txn::Txn;

/// The ids of the entries that are charged to each uid.
pub const CHARGES: Index<u32, u64> = Index::new(KeyKind::TrashOfDeleter);
/// The bytes that are charged to each uid. Zero has no row.
pub const TOTALS: Table<u32, u64> = Table::with_codec(
    KeyKind::DeleterBytes,
    "trash bytes of user",
    |bytes| bytes.to_be_bytes().to_vec(),
    |value| Ok(u64::from_be_bytes(value.try_into().or(Err("not 8 bytes"))?)),
);

/// The bytes that are charged to a user.
pub fn total(reader: &impl Read, deleter: u32) -> Result<u64, StoreError> {
    Ok(TOTALS.get(reader, deleter)?.unwrap_or(0))
}

/// The bytes of every user who is charged any.
pub fn totals(reader: &impl Read) -> Result<BTreeMap<u32, u64>, StoreError> {
    TOTALS.all(reader).map(BTreeMap::from_iter)
}

/// Whether an entry was added before the cluster reached level 15.
pub fn is_legacy(cluster: &ClusterRecord, entry: u64) -> bool {
    cluster.feature_level < level::V0_4 || entry <= cluster.last_uncharged_trash_entry
}

/// Whether an entry belongs in these tables.
pub fn is_charged(cluster: &ClusterRecord, entry: u64, record: &TrashRecord) -> bool {
    record.bytes > 0 && !is_legacy(cluster, entry)
}

pub(super) fn charge(
    txn: &mut Txn<'_>,
    entry: u64,
    record: &TrashRecord,
) -> Result<(), StoreError> {
    if is_charged(txn.cluster(), entry, record) {
        CHARGES.put(txn, record.deleter, entry);
        let bytes = total(txn, record.deleter)?.saturating_add(record.bytes);
        TOTALS.put(txn, record.deleter, &bytes);
    }
    Ok(())
}

pub(super) fn refund(
    txn: &mut Txn<'_>,
    entry: u64,
    record: &TrashRecord,
) -> Result<(), StoreError> {
    if is_charged(txn.cluster(), entry, record) {
        CHARGES.delete(txn, record.deleter, entry);
        match total(txn, record.deleter)?.saturating_sub(record.bytes) {
            0 => TOTALS.delete(txn, record.deleter),
            bytes => TOTALS.put(txn, record.deleter, &bytes),
        }
    }
    Ok(())
}

/// Visits a user's charged entries from `start` on, oldest first.
pub fn scan(
    reader: &impl Read,
    deleter: u32,
    start: u64,
    visit: &mut VisitEntry<'_>,
) -> Result<(), StoreError> {
    CHARGES.scan(reader, deleter, start, &mut |entry| {
        trash::get(reader, entry)?.map_or(Ok(true), |record| visit(entry, record))
    })
}

#[cfg(test)]
mod tests {
    use super::{CHARGES, TOTALS};

    #[test]
    fn the_rows_are_as_documented() {
        let key = CHARGES.encode(7, 0x0102);
        assert_eq!(key, [0x96, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(CHARGES.decode(&key).unwrap(), (7, 0x0102));
        let key = TOTALS.encode(7);
        assert_eq!(key, [0x95, 0, 0, 0, 7]);
        assert_eq!(
            TOTALS.decode_pair(&key, &9u64.to_be_bytes()).unwrap(),
            (7, 9)
        );
    }
}
