//! Judges the namenodes: quorum, disk space and cluster time.

use cairn_protocol::messages::admin::StatusReply;

use super::wording::{counted, part};

/// True if there is a leader and a majority of the namenodes answers. Otherwise nothing can be read
/// or changed.
pub fn has_quorum(status: &StatusReply) -> bool {
    no_quorum(status).is_none()
}

/// The namenode that reported the status may not know that it is no longer the leader.
pub(super) fn no_quorum(status: &StatusReply) -> Option<String> {
    let voters = || {
        status
            .namenodes
            .iter()
            .filter(|namenode| namenode.role != "learner")
    };
    let (count, reachable) = (
        voters().count(),
        voters().filter(|namenode| namenode.reachable).count(),
    );
    let needed = count / 2 + 1;
    let all = counted(count, "namenode", "namenodes");
    let answer = part(reachable, &all, "answers", "answer");
    if count > 0 && reachable < needed {
        return Some(format!(
            "NO QUORUM: {answer}, and {} needed to read or change anything; start the missing ones.",
            counted(needed, "is", "are")
        ));
    }
    status
        .local
        .then(|| format!("NO LEADER: {answer} and none is the leader; try again in a moment."))
}

/// The namenodes with room on their disks are no majority of those that vote.
pub(super) fn no_room(status: &StatusReply) -> Option<String> {
    let voters = || {
        let namenodes = status.namenodes.iter();
        namenodes.filter(|namenode| namenode.role != "learner")
    };
    let count = voters().count();
    let low = voters().filter(|namenode| namenode.disk_low).count();
    (low > 0 && count - low < count / 2 + 1).then(|| {
        format!(
            "NO SPACE FOR METADATA: the disks of {low} of {} are almost full, so nothing can be created or written; free space on them, or delete files.",
            counted(count, "namenode", "namenodes")
        )
    })
}

/// New files bear dates of the future, and nothing else tells why.
pub(super) fn time_is_ahead(status: &StatusReply) -> String {
    let ahead = match status.time_ahead_ms / 60_000 {
        minutes @ 0..120 => counted(minutes, "minute", "minutes"),
        minutes @ 120..2_880 => format!("{} hours", minutes / 60),
        minutes => format!("{} days", minutes / 1_440),
    };
    format!(
        "The cluster's time is {ahead} ahead of the leader's clock. Until the clock catches up, new files get future dates, and tokens and deleted data last twice as long: check the clocks of all namenodes."
    )
}
