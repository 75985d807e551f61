//! Table `quota`: the limits of the directories whose record says `has_quota`.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::quota::Quota;

use super::error::StoreError;
use super::key::KeyKind;
use super::table::Table;
use super::txn::Txn;

/// The quota of one directory.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct QuotaRecord {
    /// At least one limit is present.
    #[prost(message, required, tag = "1")]
    pub quota: Quota,
    /// The path by which it was set, for messages; empty if it was set by inode.
    #[prost(bytes = "vec", tag = "2")]
    pub path: Vec<u8>,
}

/// Write it only through [`set`].
pub const QUOTAS: Table<InodeId, QuotaRecord> = Table::new(KeyKind::Quota, "quota of");

/// Writes or removes one, and keeps the cluster's count.
pub fn set(
    txn: &mut Txn<'_>,
    directory: InodeId,
    record: Option<&QuotaRecord>,
) -> Result<(), StoreError> {
    let existed = QUOTAS.get(txn, directory)?.is_some();
    let count = &mut txn.cluster_mut().quota_count;
    *count = (*count + u64::from(record.is_some())).saturating_sub(existed.into());
    QUOTAS.set(txn, directory, record);
    Ok(())
}
