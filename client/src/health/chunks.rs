//! Judges the chunks: lost, short of replicas, or impossible to place.

use cairn_protocol::messages::admin::{DatanodeAdminState, StatusReply};
use cairn_protocol::messages::background::BackgroundStatus;
use cairn_protocol::messages::reachability::is_unreachable;
use cairn_protocol::messages::storage::StorageStatus;

use super::datanodes::{datanodes_in_service, is_gone, is_missed, just_elected};
use super::faults;
use super::warnings::warnings;
use super::wording::{all_chunks, all_datanodes, counted, part};

/// Describes `total` chunks, of which `stripes` are coded. Each kind has a singular and a plural phrase.
fn by_layout(
    status: &StatusReply,
    storage: &StorageStatus,
    (total, of_chunks): (u64, [&str; 2]),
    (stripes, of_stripes): (u64, [&str; 2]),
) -> String {
    let kinds = [
        (total.saturating_sub(stripes), all_chunks(status), of_chunks),
        (
            stripes,
            counted(storage.stripes, "stripe", "stripes"),
            of_stripes,
        ),
    ];
    let present = kinds.into_iter().filter(|(count, ..)| *count > 0);
    Vec::from_iter(present.map(|(count, all, [one, many])| part(count, &all, one, many)))
        .join(", and ")
}

pub(super) fn unavailable(status: &StatusReply, storage: &StorageStatus) -> String {
    let replicas = ["has no live replica", "have no live replica"];
    let fragments = ["has too few live fragments", "have too few live fragments"];
    by_layout(
        status,
        storage,
        (status.counts.chunks_unavailable, replicas),
        (storage.stripes_unreadable, fragments),
    )
}

fn under_replicated(status: &StatusReply, storage: &StorageStatus) -> String {
    let replicas = [
        "has fewer replicas than it should",
        "have fewer replicas than they should",
    ];
    let fragments = ["lacks fragments", "lack fragments"];
    by_layout(
        status,
        storage,
        (status.counts.chunks_under_replicated, replicas),
        (storage.stripes_degraded, fragments),
    )
}

pub(super) fn lost(status: &StatusReply, background: Option<&BackgroundStatus>) -> Option<String> {
    let storage = &background.map(|it| it.storage).unwrap_or_default();
    let counts = &status.counts;
    if just_elected(status) {
        return None;
    }
    if counts.chunks_unavailable > 0 {
        let damaged = "the cluster salvages what is intact, and `dfs fsck` lists the lost files; \
            restore or delete them, also in snapshots";
        // A datanode whose replicas were replaced still has them on its disks.
        let dead = status
            .datanodes
            .iter()
            .filter(|one| is_gone(one) || is_missed(one));
        let is_checking = background.is_some_and(|it| it.reports_pending > 0 || it.is_scanning);
        let way_out = match dead.count() {
            _ if faults::failed_volumes(status).is_some() => {
                "; start the dead datanodes, restore the volumes that are out of service, and restart their datanodes".to_owned()
            }
            0 if is_checking => "; the leader is still checking what the datanodes hold".to_owned(),
            0 => format!("; no dead datanode holds one, so the data is damaged: {damaged}"),
            dead => format!(
                "; start the {} replicas. `dfs fsck` lists the files",
                counted(dead, "dead datanode that may have", "dead datanodes that may have")
            ),
        };
        return Some(format!(
            "DATA UNAVAILABLE: {}{way_out}.",
            unavailable(status, storage)
        ));
    }
    if counts.chunks_lossy > 0 {
        return Some(format!(
            "DATA LOST: the ends of {} of {} are missing from every replica; dfs fsck lists the files.",
            counts.chunks_lossy,
            all_chunks(status)
        ));
    }
    let datanodes = &status.datanodes;
    if !datanodes.iter().any(|datanode| datanode.alive) {
        return Some("No datanode is alive: files can be neither written nor read.".to_owned());
    }
    let all_late = datanodes.iter().all(|one| !one.alive || one.late);
    all_late.then(|| {
        "All datanodes have missed their heartbeats: files can be neither written nor read."
            .to_owned()
    })
}

/// `opening` states the margin, if the leader reports one.
pub(super) fn incomplete(
    status: &StatusReply,
    storage: &StorageStatus,
    opening: Option<String>,
) -> Option<String> {
    let counts = &status.counts;
    if just_elected(status) {
        return Some(
            "The leader has just been elected and is waiting for datanodes to report; try again in a moment."
                .to_owned(),
        );
    }
    if counts.chunks_under_replicated > 0 {
        // What is only on datanodes that have just fallen silent may not be readable.
        let late = status
            .datanodes
            .iter()
            .filter(|one| one.late && one.alive)
            .count();
        let readable = match late {
            0 => opening.unwrap_or_else(|| "All data can be read; ".to_owned()),
            late => {
                opening.unwrap_or_default()
                    + &part(late, &all_datanodes(status), "has", "have")
                    + " missed heartbeats; "
            }
        };
        return Some(format!(
            "{readable}{}.{}{}",
            under_replicated(status, storage),
            unplaceable(status, storage),
            warnings(status)
        ));
    }
    let missed = status
        .datanodes
        .iter()
        .filter(|node| is_missed(node) && !is_unreachable(node))
        .count();
    (missed > 0).then(|| {
        format!(
            "{}No chunk is known to lack a replica, but {}.{}",
            opening.unwrap_or_default(),
            part(
                missed,
                &all_datanodes(status),
                "holds replicas and has missed its heartbeats",
                "hold replicas and have missed their heartbeats",
            ),
            warnings(status)
        )
    })
}

pub(super) fn misplaced(status: &StatusReply, background: &BackgroundStatus) -> Option<String> {
    let count = background.chunks_misplaced;
    let storage = &background.storage;
    let replicas = [
        "is misplaced, with replicas in too few racks or hosts",
        "are misplaced, with replicas in too few racks or hosts",
    ];
    let fragments = [
        "is misplaced, with too many fragments on one datanode, host or rack",
        "are misplaced, with too many fragments on one datanode, host or rack",
    ];
    (count > 0).then(|| {
        by_layout(
            status,
            storage,
            (count, replicas),
            (storage.stripes_misplaced, fragments),
        ) + "."
    })
}

pub(super) fn delayed(background: &BackgroundStatus) -> Option<String> {
    (background.chunks_delayed > 0).then(|| {
        let chunks = counted(background.chunks_delayed, "chunk", "chunks");
        format!("The repair of {chunks} waits for dead datanodes to return (repair_delay_max).")
    })
}

/// Why datanodes that are being decommissioned do not get done with it, and the ways out; `None` if
/// nothing holds them up.
pub fn cannot_leave(status: &StatusReply) -> Option<String> {
    let datanodes = status.datanodes.iter();
    let leaving = datanodes.filter(|one| one.state() == DatanodeAdminState::Decommissioning);
    let leaving: Vec<String> = leaving
        .filter(|one| one.replica_count > 0)
        .map(|one| one.address.datanode.to_string())
        .collect();
    let (staying, lost) = (
        status.counts.chunks_staying,
        status.counts.chunks_unavailable,
    );
    if leaving.is_empty() || (staying == 0 && lost == 0) {
        return None;
    }
    if staying == 0 {
        return Some(format!(
            "Datanode {} cannot be decommissioned while it holds unavailable data (dfs fsck lists the files).",
            leaving.join(", ")
        ));
    }
    Some(format!(
        "Datanode {} cannot be decommissioned yet: for {staying} of {} no datanode can take another replica, with {} in service; start or add datanodes, \
         lower the replication (dfs setrep) or narrow any erasure code (dfs storage set), or cancel (dfs datanode recommission {}).",
        leaving.join(", "),
        all_chunks(status),
        datanodes_in_service(status),
        leaving.join(" ")
    ))
}

/// What copying does not mend, with a space before it; empty if there is nothing of that kind.
fn unplaceable(status: &StatusReply, storage: &StorageStatus) -> String {
    let count = status.counts.chunks_unplaceable;
    if count == 0 {
        return String::new();
    }
    let missed = status.datanodes.iter().any(is_missed);
    let start = if missed {
        "start the missing ones, "
    } else {
        ""
    };
    let (what, remedy) = match storage.stripes_degraded {
        0 => ("replica", "lower the replication (dfs setrep)"),
        stripes if stripes >= status.counts.chunks_under_replicated => ("fragment", "free space"),
        _ => (
            "replica or fragment",
            "lower the replication (dfs setrep) of files that are not erasure-coded",
        ),
    };
    format!(
        " For {count} of them no datanode can take another {what}, with {} in service: {start}add datanodes, or {remedy}.",
        datanodes_in_service(status)
    )
}
