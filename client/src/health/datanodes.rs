//! Judges the datanodes: which are in service, full, awaited or gone, and what that prevents.

use cairn_protocol::messages::admin::{DatanodeAdminState, DatanodeStatus, StatusReply};
use cairn_protocol::messages::reachability::is_unreachable;
use cairn_protocol::space::SpaceBreakdown;

use super::wording::{counted, part};

/// Datanodes that live are heard by a new leader within this time.
const AWAITED_MS: u64 = 2000;

/// Datanodes that new replicas can go to, one of a chunk each.
pub fn datanodes_in_service(status: &StatusReply) -> usize {
    let in_service = DatanodeAdminState::InService as i32;
    let datanodes = status.datanodes.iter();
    let has_disk = |one: &DatanodeStatus| {
        one.volumes.is_empty()
            || one
                .volumes
                .iter()
                .any(|volume| !volume.failed && !volume.is_barred())
    };
    let able = datanodes.filter(|one| one.alive && one.state == in_service && has_disk(one));
    able.count()
}

/// Whether a datanode is dead though it is meant to run, and all that it had is elsewhere.
pub fn is_gone(datanode: &DatanodeStatus) -> bool {
    !datanode.alive
        && !is_unreachable(datanode)
        && !is_awaited(datanode)
        && datanode.replica_count == 0
        && datanode.state() != DatanodeAdminState::Maintenance
        && datanode.state() != DatanodeAdminState::Decommissioned
}

/// Whether a datanode that is to take new data has no room for any.
pub fn is_almost_full(datanode: &DatanodeStatus) -> bool {
    datanode.full && datanode.alive && datanode.state == DatanodeAdminState::InService as i32
}

/// Replicas on it count, and it is not heard.
pub(super) fn is_missed(datanode: &DatanodeStatus) -> bool {
    (datanode.late || !datanode.alive) && datanode.replica_count > 0
}

/// True of a datanode that a namenode has not heard yet and may not have had the time to hear.
pub fn is_awaited(datanode: &DatanodeStatus) -> bool {
    datanode.heartbeat_age_ms == u64::MAX && datanode.silent_ms < AWAITED_MS
}

/// A leader that has just been elected knows what is committed, and not yet who is alive.
pub(super) fn just_elected(status: &StatusReply) -> bool {
    let unheard = |one: &DatanodeStatus| one.heartbeat_age_ms == u64::MAX;
    // Who stays away is late after some seconds, and dead later: then there is nothing to wait for.
    let may_come = |one: &DatanodeStatus| is_awaited(one) || unheard(one) && one.alive && !one.late;
    status.datanodes.iter().any(may_come)
}

/// Whether writes fail although enough datanodes are in service, because too many of them are full.
pub fn is_full(status: &StatusReply) -> bool {
    shortfall(status).is_some_and(|shortfall| shortfall.is_full)
}

/// Why new files cannot be written, if too few datanodes accept them.
pub fn cannot_write(status: &StatusReply) -> Option<String> {
    let Shortfall { is_full, counts } = shortfall(status)?;
    let reason = if is_full {
        let advice = SpaceBreakdown::new(&status.counts, None).advice();
        format!("the cluster is full ({counts}). {advice}")
    } else {
        format!("{counts}; start or add datanodes")
    };
    Some(format!("NO NEW DATA CAN BE WRITTEN: {reason}."))
}

struct Shortfall {
    is_full: bool,
    /// How many datanodes accept writes and how many must, as a clause.
    counts: String,
}

/// While datanodes are down, writes continue on the others if there are two (`degraded_count` in
/// the namenode). Full datanodes do not count as down.
fn shortfall(status: &StatusReply) -> Option<Shortfall> {
    if just_elected(status) {
        return None;
    }
    let datanodes = || status.datanodes.iter();
    let meant = datanodes().filter(|one| one.state() != DatanodeAdminState::Decommissioned);
    let (meant, asked) = (meant.count(), status.replication as usize);
    let there = datanodes_in_service(status);
    let needed = if there < asked && meant >= asked {
        there.max(asked.min(2))
    } else {
        asked
    };
    let full = datanodes().filter(|one| is_almost_full(one)).count();
    let able = there.saturating_sub(full);
    (able < needed).then(|| Shortfall {
        is_full: there >= needed,
        counts: format!(
            "{} writes, and {} needed",
            part(
                able,
                &counted(meant, "datanode", "datanodes"),
                "accepts",
                "accept"
            ),
            counted(needed, "is", "are")
        ),
    })
}
