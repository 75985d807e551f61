//! Table `mirror`: the directories that are one side of a mirror.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::mirror::Mirror;

use super::error::StoreError;
use super::key::{self, KeyKind};
use super::read::Read;
use super::table::Table;
use super::txn::Txn;

const MIRRORS: Table<InodeId, Mirror> = Table::new(KeyKind::Mirror, "mirror of");

/// The record in a row.
pub fn decode_value(value: &[u8]) -> Result<Mirror, StoreError> {
    key::decode_record(value, || "a mirror".to_owned())
}

/// Reads one.
pub fn get(reader: &impl Read, directory: InodeId) -> Result<Option<Mirror>, StoreError> {
    MIRRORS.get(reader, directory)
}

/// Writes or removes one, and keeps the cluster's count of fences.
pub fn set(
    txn: &mut Txn<'_>,
    directory: InodeId,
    record: Option<&Mirror>,
) -> Result<(), StoreError> {
    let old = get(txn, directory)?;
    let fences = |it: Option<&Mirror>| u64::from(it.is_some_and(|it| it.state().is_fenced()));
    let count = &mut txn.cluster_mut().fence_count;
    *count = (*count + fences(record)).saturating_sub(fences(old.as_ref()));
    MIRRORS.set(txn, directory, record);
    Ok(())
}

/// Reads all, in order of inodes. Their number is limited.
pub fn all(reader: &impl Read) -> Result<Vec<Mirror>, StoreError> {
    Ok(MIRRORS.all(reader)?.into_iter().map(|row| row.1).collect())
}
