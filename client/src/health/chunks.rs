//! Judges the chunks: lost, short of replicas, or impossible to place.

use cairn_protocol::messages::admin::{DatanodeAdminState, StatusReply};
use cairn_protocol::messages::background::BackgroundStatus;
use cairn_protocol::messages::storage::StorageStatus;

use super::datanodes::{datanodes_in_service, may_hold_missing_data, those, volumes};
use super::wording::{all_chunks, counted, part};
use super::{Code, Finding};

pub(super) fn findings(status: &StatusReply, background: &BackgroundStatus) -> Vec<Finding> {
    let counts = &status.counts;
    let mut found = vec![
        unavailable(status, background),
        under_replicated(status, &background.storage),
        unplaceable(status, &background.storage),
        misplaced(status, background),
        cannot_leave(status),
    ];

    let count = counts.chunks_lossy;
    let all = all_chunks(status);
    let text = format!("DATA LOST: the ends of {count} of {all} are missing from every replica.");
    let advice = "Run dfs fsck to list the files, and restore them from another copy.";
    found.push(Finding::new(Code::DataLost, count, &text, advice));

    // Unavailable data has no margin to speak of.
    let margin = background.margin.as_ref();
    if let Some(margin) = margin.filter(|_| counts.chunks_unavailable == 0) {
        let text = "The leader cannot confirm yet that all data can be read.";
        let count = margin.least.is_none().into();
        found.push(Finding::new(
            Code::MarginUnknown,
            count,
            text,
            "Try again in a moment.",
        ));
    }
    let count = margin.map_or(0, |it| it.chunks_at_risk);
    let text = counted(count, "chunk is", "chunks are")
        + " at risk from the loss of one datanode, host or rack.";
    let advice = "Stop no datanode, and start the dead ones.";
    found.push(Finding::new(Code::DataAtRisk, count, &text, advice));

    let count = background.reports_pending;
    let text = format!(
        "The leader has yet to verify the replicas of {}.",
        counted(count, "datanode", "datanodes")
    );
    let advice = "If this lasts, check the leader's load, and whether datanodes keep restarting.";
    found.push(Finding::new(Code::ReportsPending, count, &text, advice));

    let count = background.chunks_delayed;
    let chunks = counted(count, "chunk", "chunks");
    let text =
        format!("The repair of {chunks} waits for dead datanodes to return (repair_delay_max).");
    let advice = "Start the datanodes, or decommission them to end the wait.";
    found.push(Finding::new(Code::RepairDelayed, count, &text, advice));

    let count = counts.chunks_held_unavailable;
    let chunks = counted(count, "chunk", "chunks");
    let text = format!("A backup refers to {chunks} without a live replica.");
    let advice = "Start the dead datanodes, or take a new backup.";
    found.push(Finding::new(
        Code::BackupDataUnavailable,
        count,
        &text,
        advice,
    ));

    let count = background.chunks_lost_in_trash;
    let chunks = counted(count, "chunk", "chunks");
    let text = format!("Deleted files have lost data in {chunks}, and cannot be restored in full.");
    let advice = "Run dfs fsck to list them.";
    found.push(Finding::new(Code::DeletedDataLost, count, &text, advice));
    found.into_iter().flatten().collect()
}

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

fn unavailable(status: &StatusReply, background: &BackgroundStatus) -> Option<Finding> {
    let replicas = ["has no live replica", "have no live replica"];
    let fragments = ["has too few live fragments", "have too few live fragments"];
    let (count, storage) = (status.counts.chunks_unavailable, &background.storage);
    let stripes = (storage.stripes_unreadable, fragments);
    let text = by_layout(status, storage, (count, replicas), stripes);
    Finding::new(
        Code::DataUnavailable,
        count,
        &format!("DATA UNAVAILABLE: {text}."),
        &way_to_data(status, background),
    )
}

/// Calls unavailable data damaged only if no absent datanode or volume can hold it.
fn way_to_data(status: &StatusReply, background: &BackgroundStatus) -> String {
    let (failed, _) = volumes(status, |it| it.failed);
    match those(status, may_hold_missing_data) {
        _ if failed > 0 => {
            "Start the dead datanodes, restore the failed volumes, and restart their datanodes.".to_owned()
        }
        (0, _) if background.reports_pending > 0 || background.is_scanning => {
            "Wait: the leader is still checking what the datanodes hold.".to_owned()
        }
        (0, _) => "No dead datanode holds a replica, so the data is damaged. The cluster salvages what is intact, \
                   and dfs fsck lists the lost files: restore or delete them, also in snapshots."
            .to_owned(),
        (count, names) => format!(
            "Start the {} that may have replicas: {names}. Run dfs fsck to list the files.",
            counted(count, "dead datanode", "dead datanodes")
        ),
    }
}

fn under_replicated(status: &StatusReply, storage: &StorageStatus) -> Option<Finding> {
    let replicas = [
        "has fewer replicas than it should",
        "have fewer replicas than they should",
    ];
    let fragments = ["lacks fragments", "lack fragments"];
    let count = status.counts.chunks_under_replicated;
    let stripes = (storage.stripes_degraded, fragments);
    let text = by_layout(status, storage, (count, replicas), stripes) + ".";
    let advice = match status.counts.copies_running {
        _ if status.paused => "Nothing is repaired until you run dfs admin resume.",
        0 => "The repair starts by itself when it can.",
        _ => "The repair is running.",
    };
    Finding::new(Code::UnderReplicated, count, &text, advice)
}

/// What copying does not mend.
fn unplaceable(status: &StatusReply, storage: &StorageStatus) -> Option<Finding> {
    let counts = &status.counts;
    let (what, remedy) = match storage.stripes_degraded {
        0 => ("replica", "lower the replication (dfs setrep)"),
        stripes if stripes >= counts.chunks_under_replicated => ("fragment", "free space"),
        _ => (
            "replica or fragment",
            "lower the replication (dfs setrep) of files that are not erasure-coded",
        ),
    };
    let count = counts
        .chunks_unplaceable
        .min(counts.chunks_under_replicated);
    let text = format!(
        "For {count} of them no datanode can take another {what}, with {} in service.",
        datanodes_in_service(status)
    );
    let advice = match those(status, may_hold_missing_data) {
        (0, _) => format!("Add datanodes, or {remedy}."),
        (_, names) => format!("Start {names}, add datanodes, or {remedy}."),
    };
    Finding::new(Code::Unplaceable, count, &text, &advice)
}

fn misplaced(status: &StatusReply, background: &BackgroundStatus) -> Option<Finding> {
    let replicas = [
        "is misplaced, with replicas in too few racks or hosts",
        "are misplaced, with replicas in too few racks or hosts",
    ];
    let fragments = [
        "is misplaced, with too many fragments on one datanode, host or rack",
        "are misplaced, with too many fragments on one datanode, host or rack",
    ];
    let (count, storage) = (background.chunks_misplaced, &background.storage);
    let stripes = (storage.stripes_misplaced, fragments);
    let text = by_layout(status, storage, (count, replicas), stripes) + ".";
    let advice = "The data moves by itself if enough datanodes, hosts and racks have space.";
    Finding::new(Code::Misplaced, count, &text, advice)
}

/// Why datanodes that are being decommissioned do not get done with it; `None` if nothing holds
/// them up.
pub fn cannot_leave(status: &StatusReply) -> Option<Finding> {
    let leaving = status
        .datanodes
        .iter()
        .filter(|it| it.state() == DatanodeAdminState::Decommissioning && it.replica_count > 0);
    let leaving = Vec::from_iter(leaving.map(|it| it.address.datanode.to_string()));
    let names = leaving.join(", ");
    let (text, advice) = match (
        status.counts.chunks_staying,
        status.counts.chunks_unavailable,
    ) {
        (0, 0) => return None,
        (0, _) => (
            format!("Datanode {names} cannot be decommissioned while it holds unavailable data."),
            "Run dfs fsck to list the files.".to_owned(),
        ),
        (staying, _) => (
            format!(
                "Datanode {names} cannot be decommissioned yet: for {staying} of {} no datanode can take another replica, with {} in service.",
                all_chunks(status),
                datanodes_in_service(status)
            ),
            format!(
                "Start or add datanodes, lower the replication (dfs setrep), narrow any erasure code (dfs storage set), \
                 or cancel (dfs datanode recommission {}).",
                leaving.join(" ")
            ),
        ),
    };
    Finding::new(
        Code::DecommissionBlocked,
        leaving.len() as u64,
        &text,
        &advice,
    )
}
