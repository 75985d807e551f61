//! Judges the namenodes: their quorum, their faults and their disk space.

use cairn_protocol::messages::admin::{NamenodeStatus, StatusReply};

use super::wording::{counted, list, part};
use super::{Code, Finding};

/// True if there is a leader and a majority of the namenodes answers. Otherwise nothing can be read
/// or changed.
pub fn has_quorum(status: &StatusReply) -> bool {
    no_quorum(status).is_none()
}

fn voters(status: &StatusReply) -> impl Iterator<Item = &NamenodeStatus> {
    status.namenodes.iter().filter(|it| it.role != "learner")
}

/// The namenode that reported the status may not know that it is no longer the leader.
fn no_quorum(status: &StatusReply) -> Option<Finding> {
    let count = voters(status).count();
    let reachable = voters(status).filter(|it| it.reachable).count();
    let needed = count / 2 + 1;
    let all = counted(count, "namenode", "namenodes");
    let answer = part(reachable, &all, "answers", "answer");
    if count > 0 && reachable < needed {
        let needed = counted(needed, "is", "are");
        let text = format!("NO QUORUM: {answer}, and {needed} needed to read or change anything.");
        return Finding::new(Code::NoQuorum, 1, &text, "Start the missing namenodes.");
    }
    let text = format!("NO LEADER: {answer} and none is the leader.");
    let advice = "An election is in progress. Try again in a moment.";
    Finding::new(Code::NoLeader, status.local.into(), &text, advice)
}

/// The namenodes with room on their disks are no majority of those that vote.
fn no_room(status: &StatusReply) -> Option<Finding> {
    let count = voters(status).count();
    let low = voters(status).filter(|it| it.disk_low).count();
    if count - low > count / 2 {
        return None;
    }
    let text = format!(
        "NO SPACE FOR METADATA: the disks of {low} of {} are almost full, so nothing can be created or written.",
        counted(count, "namenode", "namenodes")
    );
    let advice = "Free space on their disks, or delete files.";
    Finding::new(Code::MetadataFull, low as u64, &text, advice)
}

pub(super) fn findings(status: &StatusReply) -> Vec<Finding> {
    let all = counted(status.namenodes.len(), "namenode", "namenodes");
    let those = |which: fn(&NamenodeStatus) -> bool| {
        let those = Vec::from_iter(status.namenodes.iter().filter(|it| which(it)));
        let names = list(those.iter().map(|it| &it.address), ", ");
        (those.len() as u64, names)
    };
    let mut found = vec![no_quorum(status), no_room(status)];

    let (count, names) = those(|it| !it.reachable);
    let text = format!("{} not answer: {names}.", part(count, &all, "does", "do"));
    let advice = format!("Start {names}. Replace a namenode whose disk is lost.");
    found.push(Finding::new(Code::NamenodeDown, count, &text, &advice));

    let faults = Vec::from_iter(status.namenodes.iter().filter_map(|it| {
        let fault = match it.fault.as_str() {
            "" if it.lagging && it.reachable && it.role != "learner" => {
                "lags behind the leader".to_owned()
            }
            "" => return None,
            fault => format!("reported that {fault}"),
        };
        Some(format!("Namenode {} {fault}", it.address))
    }));
    let (count, text) = (faults.len() as u64, list(&faults, ". ") + ".");
    let advice = "Check the namenode's log, disk and network.";
    found.push(Finding::new(Code::NamenodeUnsound, count, &text, advice));

    let (count, names) = those(|it| it.reachable && it.role == "learner");
    let text = format!("Namenode {names} has not finished joining.");
    let advice = "Repeat dfs namenode add, or remove the namenode.";
    found.push(Finding::new(Code::NamenodeJoining, count, &text, advice));

    let (count, names) = those(|it| it.disk_low);
    let text = format!("The disks of {count} of {all} are almost full.");
    let advice = format!("Free space on the disk of {names}.");
    found.push(Finding::new(Code::NamenodeDiskLow, count, &text, &advice));
    found.into_iter().flatten().collect()
}
