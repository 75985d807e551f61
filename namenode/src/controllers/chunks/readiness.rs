//! Holds back a rolling restart while a datanode that came back without its data is refilled.
//!
//! Only such a datanode waits, and only for repairs that have a target or that concern a last replica.
//! So a first start, a full restart and lost data block nothing.

use cairn_protocol::ids::DatanodeId;

use super::Chunks;
use super::tracker::Tally;
use crate::controllers::datanodes::datanode::Datanode;
use crate::controllers::datanodes::registry::Registry;

/// The datanode has lost a replica. A process that is ready already stays so, but its next one waits.
pub(super) fn begin_refill(registry: &mut Registry, id: DatanodeId) {
    if let Some(datanode) = registry.get_mut(id) {
        datanode.set_refilling(true);
    }
}

/// Why the datanode is not ready. `was_refilling` is its own word, which outlasts a leader.
pub(crate) fn objection(chunks: &Chunks, id: DatanodeId, was_refilling: bool) -> Option<String> {
    if !was_refilling
        && !chunks
            .datanodes
            .with(|it| it.get(id).is_some_and(Datanode::is_refilling))
    {
        return None;
    }
    let pause = if chunks.datanodes.is_halted().unwrap_or(false) {
        ", and repair is paused"
    } else {
        ""
    };
    chunks.with(|inventory, registry| {
        begin_refill(registry, id);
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
            count => format!("chunks left to repair: {count}{pause} (dfs status)"),
        };
        Some(format!(
            "this datanode came back without some of its replicas; {reason}"
        ))
    })
}
