//! Merges a change into the limits of background work. The leader's controllers obey them.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::background::BackgroundSettings;

use super::{done, set_settings};
use crate::namespace::command::{Outcome, SetBackgroundSettings};
use crate::namespace::error::OpError;
use crate::store::Txn;

const MIB: u64 = 1 << 20;
const TIB: u64 = 1 << 40;
const DAY_MS: u64 = 24 * 3600 * 1000;

pub(super) fn apply(txn: &mut Txn, cmd: &SetBackgroundSettings) -> Result<Outcome, OpError> {
    let change = &cmd.change;
    check(change)?;
    if let Some(settings) = &cmd.settings {
        set_settings::check(settings)?;
        txn.cluster_mut().settings = Some(settings.clone());
    }
    let stored = txn.cluster_mut().background.get_or_insert_default();
    stored.bandwidth = change.bandwidth.or(stored.bandwidth);
    stored.copies_per_datanode = change.copies_per_datanode.or(stored.copies_per_datanode);
    stored.repair_delay_max_ms = change.repair_delay_max_ms.or(stored.repair_delay_max_ms);
    Ok(done(0, false))
}

fn check(change: &BackgroundSettings) -> Result<(), OpError> {
    let message = if let Some(bytes) = change.bandwidth
        && !(MIB..=TIB).contains(&bytes)
    {
        format!("background_bandwidth must be 1 MiB/s to 1 TiB/s, not {bytes} B/s")
    } else if let Some(copies) = change.copies_per_datanode
        && !(1..=64).contains(&copies)
    {
        format!("copies_per_datanode must be 1 to 64, not {copies}")
    } else if change.repair_delay_max_ms > Some(DAY_MS) {
        "repair_delay_max must be 0 to 24h".to_owned()
    } else {
        return Ok(());
    };
    Err(OpError::new(ErrorCode::InvalidArgument, message))
}
