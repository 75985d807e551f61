//! Judges the chunks: lost, short of replicas, or impossible to place.

use cairn_protocol::messages::admin::{DatanodeAdminState, StatusReply};

use super::datanodes::{datanodes_in_service, is_missed, just_elected};
use super::faults;
use super::warnings::warnings;
use super::wording::{all_chunks, all_datanodes, counted, part};

pub(super) fn lost(status: &StatusReply) -> Option<String> {
    let counts = &status.counts;
    if just_elected(status) {
        return None;
    }
    if counts.chunks_unavailable > 0 {
        let damaged = "only files whose bytes are all on some replica can be rescued; `dfs fsck` says whether that is over, and names the files that \
            are lost: write them anew, or remove them, and purge the old ones from the trash";
        let dead = status
            .datanodes
            .iter()
            .filter(|one| !one.alive && one.replica_count > 0);
        let way_out = match dead.count() {
            _ if faults::failed_volumes(status).is_some() => {
                "; start the datanodes that are dead, restore the volumes that are out of service, and restart their datanodes".to_owned()
            }
            0 => format!("; no datanode is dead that has any: {damaged}"),
            dead => format!(
                "; start the {} replicas. What is unavailable then is damaged: {damaged}",
                counted(dead, "dead datanode that has", "dead datanodes that have")
            ),
        };
        return Some(format!(
            "DATA UNAVAILABLE: {} no live replica{way_out}.",
            part(
                counts.chunks_unavailable,
                &all_chunks(status),
                "has",
                "have"
            )
        ));
    }
    if counts.chunks_lossy > 0 {
        return Some(format!(
            "DATA LOST: the ends of {} of {} are on no disk any more; dfs fsck names the files.",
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
        "No datanode has been heard for some seconds: while that is so, files can be neither written nor read.".to_owned()
    })
}

pub(super) fn incomplete(status: &StatusReply) -> Option<String> {
    let counts = &status.counts;
    if just_elected(status) {
        return Some(
            "The leader has just been elected and has not heard all datanodes yet; ask again in a moment."
                .to_owned(),
        );
    }
    if counts.chunks_under_replicated > 0 {
        // What is only on datanodes that have just fallen silent may not be readable.
        let late = status.datanodes.iter().filter(|one| one.late).count();
        let readable = match late {
            0 => "All data can be read".to_owned(),
            late => {
                part(late, &all_datanodes(status), "has", "have")
                    + " not been heard for some seconds"
            }
        };
        return Some(format!(
            "{readable}; {}, {} running.{}{}",
            part(
                counts.chunks_under_replicated,
                &all_chunks(status),
                "has fewer replicas than it should",
                "have fewer replicas than they should",
            ),
            counted(counts.copies_running, "copy is", "copies are"),
            unplaceable(status),
            warnings(status)
        ));
    }
    let missed = status
        .datanodes
        .iter()
        .filter(|node| is_missed(node))
        .count();
    (missed > 0).then(|| {
        format!(
            "No chunk is known to lack a replica, but {}.{}",
            part(
                missed,
                &all_datanodes(status),
                "is not heard, and replicas are on it",
                "are not heard, and replicas are on them",
            ),
            warnings(status)
        )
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
            "Datanode {} cannot leave while it has some of the data that is unavailable (dfs fsck lists the files).",
            leaving.join(", ")
        ));
    }
    Some(format!(
        "Datanode {} cannot leave yet: for {staying} of {} there is no other datanode to go to, with {} in service; add datanodes, \
         ask for fewer replicas (dfs setrep), or take it back (dfs datanode recommission {}).",
        leaving.join(", "),
        all_chunks(status),
        datanodes_in_service(status),
        leaving.join(" ")
    ))
}

/// What copying does not mend, with a space before it; empty if there is nothing of that kind.
fn unplaceable(status: &StatusReply) -> String {
    let count = status.counts.chunks_unplaceable;
    if count == 0 {
        return String::new();
    }
    let missed = status.datanodes.iter().any(is_missed);
    let start = if missed {
        "start those that are missing, "
    } else {
        ""
    };
    format!(
        " For {count} of them there is no other datanode to go to, with {} in service: {start}add datanodes, or ask for fewer replicas (dfs setrep).",
        datanodes_in_service(status)
    )
}
