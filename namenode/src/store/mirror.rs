//! Table `mirror`: the directories that are one side of a mirror.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::mirror::Mirror;
use prost::Message;

use super::error::StoreError;
use super::key::{self, Key, KeyKind};
use super::read::{Read, scan_prefix};
use super::txn::Txn;

/// `0xb0, directory: u64`
fn encode(directory: InodeId) -> Vec<u8> {
    Key::new(KeyKind::Mirror).u64(directory.0).finish()
}

/// The record in a row.
pub fn decode_value(value: &[u8]) -> Result<Mirror, StoreError> {
    key::decode_record(value, || "a mirror".to_owned())
}

/// Reads one.
pub fn get(reader: &impl Read, directory: InodeId) -> Result<Option<Mirror>, StoreError> {
    key::get_record(reader, &encode(directory), || {
        format!("mirror of {directory}")
    })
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
    match record {
        Some(record) => txn.put(encode(directory), record.encode_to_vec()),
        None => txn.delete(encode(directory)),
    }
    Ok(())
}

/// Reads all, in order of inodes. Their number is limited.
pub fn all(reader: &impl Read) -> Result<Vec<Mirror>, StoreError> {
    let mut all = Vec::new();
    let table = Key::new(KeyKind::Mirror);
    scan_prefix(reader, encode(InodeId(0)), table, &mut |_, value| {
        all.push(decode_value(value)?);
        Ok(true)
    })?;
    Ok(all)
}
