//! Tables `usage` and `pending_usage`: the totals below each directory, and the changes in it that
//! its own totals and those above it do not include yet. Zero has no row.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::quota::Totals;

use super::error::StoreError;
use super::key::{self, KeyKind};
use super::read::Read;
use super::table::Table;
use super::txn::Txn;

const SETTLED: Table<InodeId, Totals> = Table::new(KeyKind::Usage, "usage of");
const PENDING: Table<InodeId, Totals> = Table::new(KeyKind::PendingUsage, "pending usage of");

/// The directory in a key of `usage`, `pending_usage` or `quota`.
pub fn decode(kind: KeyKind, key: &[u8]) -> Result<InodeId, StoreError> {
    key::decode_fields(kind, key).map(|[id]| InodeId(id))
}

/// The settled totals.
pub fn get(reader: &impl Read, directory: InodeId) -> Result<Totals, StoreError> {
    Ok(SETTLED.get(reader, directory)?.unwrap_or_default())
}

/// The pending change.
pub fn pending(reader: &impl Read, directory: InodeId) -> Result<Totals, StoreError> {
    Ok(PENDING.get(reader, directory)?.unwrap_or_default())
}

/// Changes the settled totals.
pub fn add(txn: &mut Txn<'_>, directory: InodeId, delta: Totals) -> Result<(), StoreError> {
    if delta != Totals::default() {
        let mut totals = get(txn, directory)?;
        totals += delta;
        SETTLED.set(
            txn,
            directory,
            (totals != Totals::default()).then_some(&totals),
        );
    }
    Ok(())
}

/// Changes the pending change.
pub fn add_pending(txn: &mut Txn<'_>, directory: InodeId, delta: Totals) -> Result<(), StoreError> {
    let zero = Totals::default();
    if delta == zero {
        return Ok(());
    }
    let mut totals = pending(txn, directory)?;
    if totals == zero {
        txn.cluster_mut().pending_usage_count += 1;
    }
    totals += delta;
    if totals == zero {
        let count = &mut txn.cluster_mut().pending_usage_count;
        *count = count.saturating_sub(1);
    }
    PENDING.set(txn, directory, (totals != zero).then_some(&totals));
    Ok(())
}

/// Up to `limit` directories with a pending change, from `start` on. `limit` is at least 1.
pub fn unsettled(reader: &impl Read, start: u64, limit: usize) -> Result<Vec<u64>, StoreError> {
    let rows = PENDING.page(reader, InodeId(start), limit)?;
    Ok(rows.into_iter().map(|(directory, _)| directory.0).collect())
}
