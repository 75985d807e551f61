//! Table `expiry`: the expiry policies of directories. A row may outlive its directory.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::expiry::ExpiryPolicy;

use super::error::StoreError;
use super::key::{Key, KeyKind};
use super::read::Read;
use super::table::{Index, Table};
use super::txn::Txn;

const POLICIES: Table<u64, ExpiryPolicy> = Table::new(KeyKind::Expiry, "expiry policy of");
const BY_SETTER: Index<u32, InodeId> = Index::new(KeyKind::ExpiryOfSetter);

/// The directories of the policies that a user has set.
pub fn set_by(reader: &impl Read, uid: u32) -> Result<Vec<InodeId>, StoreError> {
    BY_SETTER.page(reader, uid, InodeId(0), usize::MAX)
}

/// Reads one.
pub fn get(reader: &impl Read, id: InodeId) -> Result<Option<ExpiryPolicy>, StoreError> {
    POLICIES.get(reader, id.0)
}

/// Writes one.
pub fn put(txn: &mut Txn<'_>, policy: &ExpiryPolicy) {
    POLICIES.put(txn, policy.directory, policy);
    BY_SETTER.put(txn, policy.setter.uid, InodeId(policy.directory));
}

/// Removes one.
pub fn delete(txn: &mut Txn<'_>, policy: &ExpiryPolicy) {
    POLICIES.delete(txn, policy.directory);
    BY_SETTER.delete(txn, policy.setter.uid, InodeId(policy.directory));
}

/// Reads as many as always fit into a reply, from the directory `first` on.
pub fn page(reader: &impl Read, first: u64) -> Result<Vec<ExpiryPolicy>, StoreError> {
    let rows = POLICIES.page(reader, first, 32)?;
    Ok(rows.into_iter().map(|row| row.1).collect())
}

/// `0xc2, path: bytes`: marks the path of a policy until that is cleared, even if its directory goes.
/// From level 16 the value is the directory of the latest such policy, in big-endian order.
pub fn path_key(path: &[u8]) -> Vec<u8> {
    Key::new(KeyKind::ExpiryPath).bytes(path).finish()
}

/// `0xc2, 0x00, parent: u64, name: bytes`: the same marker for a name in a directory, which stays
/// valid when that directory is moved. From level 16.
pub fn name_key(parent: InodeId, name: &[u8]) -> Vec<u8> {
    path_key(&[&[0][..], &parent.0.to_be_bytes(), name].concat())
}
