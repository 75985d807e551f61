//! Holds back a rolling restart while a datanode that came back without its data is refilled.
//!
//! Only such a datanode waits, and only for repairs that can proceed or that concern a last replica.
//! So a first start, a full restart and lost data block nothing.

use cairn_protocol::ids::DatanodeId;

use super::Chunks;
use super::tracker::Tally;
use crate::controllers::datanodes::datanode::Datanode;

/// Why the datanode is not ready.
pub(crate) fn objection(chunks: &Chunks, id: DatanodeId) -> Option<String> {
    chunks.datanodes.with(|registry| {
        registry
            .get(id)
            .filter(|it| it.is_refilling())
            .map(Datanode::id)
    })?;
    chunks.with(|inventory, registry| {
        let reason = match inventory.tracker.total(Tally::Refill).chunks {
            0 if inventory.agenda.is_idle()
                && !registry.has_events()
                && !registry.awaits_reports()
                && !registry.outbox().is_busy(id) =>
            {
                registry.get_mut(id)?.set_refilling(false);
                return None;
            }
            0 => "the leader is checking their chunks".to_owned(),
            count => format!("chunks left to repair: {count} (dfs status)"),
        };
        Some(format!(
            "this datanode came back without some of its replicas; {reason}"
        ))
    })
}
