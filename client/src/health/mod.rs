//! Whether all data is safe, in one sentence: what `dfs status`, the console and scripts tell first, and the same.

mod faults;

use std::fmt::Display;

use cairn_protocol::messages::admin::{DatanodeAdminState, DatanodeStatus, StatusReply};

/// How worried to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Safety {
    /// Every chunk is known to have all its replicas, and everybody answers.
    Safe,
    /// Everything can be read and changed, as far as is known; something is missing, under way, or not known yet.
    Warned,
    /// Something cannot be read or changed, or is lost.
    Bad,
}

/// A judgement and the sentence that gives its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// How worried to be.
    pub safety: Safety,
    /// Every chunk is known to have all its replicas; namenodes may be missing.
    pub all_replicas: bool,
    /// For people: a sentence, or a few.
    pub text: String,
}

/// `1 file`, `2 files`.
pub fn counted(count: impl Display + PartialEq + From<u8>, one: &str, many: &str) -> String {
    let word = if count == 1_u8.into() { one } else { many };
    format!("{count} {word}")
}

/// `1 of 3 datanodes is`, `2 of 3 datanodes are`.
fn part(count: impl Display + PartialEq + From<u8>, of: &str, one: &str, many: &str) -> String {
    counted(count, &format!("of {of} {one}"), &format!("of {of} {many}"))
}

fn all_chunks(status: &StatusReply) -> String {
    counted(status.counts.chunks, "chunk", "chunks")
}

fn all_datanodes(status: &StatusReply) -> String {
    counted(status.datanodes.len(), "datanode", "datanodes")
}

/// Judges what the leader told of the cluster, the most serious thing first.
pub fn verdict(status: &StatusReply) -> Verdict {
    let mut verdict = of_data(status);
    if let Some((safety, text)) = faults::overriding(status) {
        verdict.safety = verdict.safety.max(safety);
        verdict.text = match status.counts.chunks_unavailable {
            _ if !has_quorum(status) => format!("{} {text}", verdict.text),
            0 => text,
            count => format!(
                "{text} {count} of {} have no live replica.",
                all_chunks(status)
            ),
        };
    }
    for (safety, text) in faults::additional(status) {
        verdict.safety = verdict.safety.max(safety);
        verdict.text = format!("{} {text}", verdict.text);
    }
    if status.time_ahead_ms > 0 {
        verdict.safety = verdict.safety.max(Safety::Warned);
        verdict.text = format!("{} {}", verdict.text, time_is_ahead(status));
    }
    verdict
}

/// New files bear dates of the future, and nothing else tells why.
fn time_is_ahead(status: &StatusReply) -> String {
    let ahead = match status.time_ahead_ms / 60_000 {
        minutes @ 0..120 => counted(minutes, "minute", "minutes"),
        minutes @ 120..2_880 => format!("{} hours", minutes / 60),
        minutes => format!("{} days", minutes / 1_440),
    };
    format!(
        "The cluster's time is {ahead} ahead of the leader's clock, and until that has caught up new files bear such dates, and tokens and deleted data last twice as long: check the clocks of all namenodes."
    )
}

fn of_data(status: &StatusReply) -> Verdict {
    let judged = |safety, text: String| Verdict {
        safety,
        all_replicas: false,
        text,
    };
    if let Some(text) = no_quorum(status) {
        return judged(Safety::Bad, text);
    }
    if let Some(text) = lost(status) {
        let is_heard = |one: &DatanodeStatus| one.alive && !one.late;
        // One damaged file must not hide what else is to be done.
        let stops = cannot_write(status).filter(|_| status.datanodes.iter().any(is_heard));
        let all = [Some(text), stops, cannot_leave(status)];
        let text = Vec::from_iter(all.into_iter().flatten()).join(" ");
        return judged(Safety::Bad, text);
    }
    if let Some(text) = no_room(status) {
        return judged(Safety::Bad, text);
    }
    let mut verdict = match incomplete(status) {
        Some(text) => judged(Safety::Warned, text),
        None => complete(status),
    };
    if let Some(text) = cannot_write(status) {
        verdict.safety = Safety::Bad;
        verdict.text = format!("{text} {}", verdict.text);
    }
    if let Some(text) = cannot_leave(status) {
        verdict.safety = verdict.safety.max(Safety::Warned);
        verdict.text = format!("{} {text}", verdict.text);
    }
    verdict
}

/// Datanodes that new replicas can go to, one of a chunk each.
pub fn datanodes_in_service(status: &StatusReply) -> usize {
    let in_service = DatanodeAdminState::InService as i32;
    let datanodes = status.datanodes.iter();
    let has_disk = |one: &DatanodeStatus| {
        one.volumes.is_empty() || one.volumes.iter().any(|volume| !volume.failed)
    };
    let able = datanodes.filter(|one| one.alive && one.state == in_service && has_disk(one));
    able.count()
}

/// Why datanodes that are being decommissioned do not get done with it, and the ways out; `None` if nothing holds them up.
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

/// Nothing is known to be missing.
fn complete(status: &StatusReply) -> Verdict {
    let safe = "All data is safe: every chunk has all its replicas.";
    let troubles = troubles(status);
    let safety = match troubles.as_str() {
        "" => Safety::Safe,
        _ => Safety::Warned,
    };
    Verdict {
        safety,
        all_replicas: true,
        text: format!("{safe}{troubles}"),
    }
}

/// What may become a danger to data, or to work: a sentence for each, with a space before it.
fn troubles(status: &StatusReply) -> String {
    let (namenodes, datanodes) = (&status.namenodes, &status.datanodes);
    // One that is dead is told of by itself.
    let live = || datanodes.iter().filter(|one| one.alive);
    let volumes = || live().flat_map(|datanode| &datanode.volumes);
    let silent = namenodes.iter().filter(|one| !one.reachable).count();
    let low = namenodes.iter().filter(|one| one.disk_low).count();
    let away = datanodes
        .iter()
        .filter(|one| !one.alive && one.state() == DatanodeAdminState::Maintenance)
        .count();
    let gone = datanodes.iter().filter(|one| is_gone(one)).count();
    let failed = volumes().filter(|volume| volume.failed).count();
    let hanging = volumes().filter(|volume| volume.hanging).count();
    let full = datanodes.iter().filter(|one| is_almost_full(one)).count();
    let all_namenodes = counted(namenodes.len(), "namenode", "namenodes");
    let all_disks = counted(volumes().count(), "disk", "disks") + " of datanodes";
    let all_datanodes = all_datanodes(status);
    let all = [
        (
            silent,
            part(silent, &all_namenodes, "does", "do") + " not answer",
        ),
        (
            low,
            format!("The disks of {low} of {all_namenodes} are almost full"),
        ),
        (
            away,
            part(
                away,
                &all_datanodes,
                "is away for maintenance, and its",
                "are away for maintenance, and their",
            ) + " replicas are not made anew before that is over (dfs datanode recommission)",
        ),
        (
            gone,
            part(
                gone,
                &all_datanodes,
                "is dead, and nothing is missed that was on it: start it, or have the cluster forget it",
                "are dead, and nothing is missed that was on them: start them, or have the cluster forget them",
            ) + " (dfs datanode forget)",
        ),
        (failed, part(failed, &all_disks, "has", "have") + " failed"),
        (
            hanging,
            part(hanging, &all_disks, "does", "do") + " not answer",
        ),
        (
            full,
            part(
                full,
                &all_datanodes,
                "is almost full, and takes",
                "are almost full, and take",
            ) + " no new data",
        ),
    ];
    let there = all.into_iter().filter(|(count, _)| *count > 0);
    there.map(|(_, text)| format!(" {text}.")).collect()
}

/// Whether a datanode is dead though it is meant to run, and all that it had is elsewhere.
pub fn is_gone(datanode: &DatanodeStatus) -> bool {
    !datanode.alive
        && !is_awaited(datanode)
        && datanode.replica_count == 0
        && datanode.state() != DatanodeAdminState::Maintenance
        && datanode.state() != DatanodeAdminState::Decommissioned
}

/// Whether a datanode that is to take new data has no room for any.
pub fn is_almost_full(datanode: &DatanodeStatus) -> bool {
    datanode.full && datanode.alive && datanode.state == DatanodeAdminState::InService as i32
}

/// The namenodes with room on their disks are no majority of those that vote.
fn no_room(status: &StatusReply) -> Option<String> {
    let voters = || {
        let namenodes = status.namenodes.iter();
        namenodes.filter(|namenode| namenode.role != "learner")
    };
    let count = voters().count();
    let low = voters().filter(|namenode| namenode.disk_low).count();
    (low > 0 && count - low < count / 2 + 1).then(|| {
        format!(
            "NO ROOM FOR METADATA: the disks of {low} of {} are almost full, and only what removes is accepted; make room on them, or remove files.",
            counted(count, "namenode", "namenodes")
        )
    })
}

/// Why new files cannot be written, if there are too few datanodes for them. While some are away a cluster makes do with those that are there,
/// if they are two (`degraded_count` in the namenode); those that are full count as there.
pub fn cannot_write(status: &StatusReply) -> Option<String> {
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
    (able < needed).then(|| {
        format!(
            "NO NEW DATA CAN BE WRITTEN: {} any, and {} needed; start those that are missing, make room, or add datanodes.",
            part(able, &counted(meant, "datanode", "datanodes"), "takes", "take"),
            counted(needed, "is", "are")
        )
    })
}

/// Whether somebody leads, and a majority of the namenodes answers: without that nothing can be read or changed.
pub fn has_quorum(status: &StatusReply) -> bool {
    no_quorum(status).is_none()
}

/// Who told this may not know that it leads no longer.
fn no_quorum(status: &StatusReply) -> Option<String> {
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
            "NO QUORUM: {answer}, and {} needed to read or change anything; start those that are missing.",
            counted(needed, "is", "are")
        ));
    }
    status
        .local
        .then(|| format!("NO LEADER: {answer} and none of them leads; ask again in a moment."))
}

/// Replicas on it count, and it is not heard.
fn is_missed(datanode: &DatanodeStatus) -> bool {
    (datanode.late || !datanode.alive) && datanode.replica_count > 0
}

fn lost(status: &StatusReply) -> Option<String> {
    let counts = &status.counts;
    if just_elected(status) {
        return None;
    }
    if counts.chunks_unavailable > 0 {
        let damaged = "only files whose bytes are all on some replica can be rescued; `dfs fsck` says whether that is over, and names the files that \
            are lost: write them anew, or remove them";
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

/// Datanodes that live are heard by a new leader within this time.
const AWAITED_MS: u64 = 2000;

/// True of a datanode that a namenode has not heard yet and may not have had the time to hear.
pub fn is_awaited(datanode: &DatanodeStatus) -> bool {
    datanode.heartbeat_age_ms == u64::MAX && datanode.silent_ms < AWAITED_MS
}

/// A leader that has just been elected knows what is committed, and not yet who is alive.
fn just_elected(status: &StatusReply) -> bool {
    let unheard = |one: &DatanodeStatus| one.heartbeat_age_ms == u64::MAX;
    // Who stays away is late after some seconds, and dead later: then there is nothing to wait for.
    let may_come = |one: &DatanodeStatus| is_awaited(one) || unheard(one) && one.alive && !one.late;
    status.datanodes.iter().any(may_come)
}

fn incomplete(status: &StatusReply) -> Option<String> {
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
            troubles(status)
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
            troubles(status)
        )
    })
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::admin::{
        DatanodeAdminState, DatanodeStatus, NamenodeStatus, StatusReply,
    };
    use cairn_protocol::messages::datanode::VolumeReport;

    use super::{Safety, has_quorum, verdict};

    fn status() -> StatusReply {
        let mut status = StatusReply::default();
        status.counts.chunks = 10;
        status.namenodes = (1..=3)
            .map(|namenode| NamenodeStatus {
                namenode,
                reachable: true,
                ..NamenodeStatus::default()
            })
            .collect();
        status.datanodes.push(DatanodeStatus {
            alive: true,
            heartbeat_age_ms: 5,
            replica_count: 10,
            ..DatanodeStatus::default()
        });
        status
    }

    #[track_caller]
    fn says(status: &StatusReply, safety: Safety, beginning: &str) {
        let verdict = verdict(status);
        assert!(verdict.text.starts_with(beginning), "{}", verdict.text);
        assert_eq!(verdict.safety, safety, "{}", verdict.text);
    }

    #[test]
    fn the_most_serious_thing_is_said() {
        let mut status = status();
        says(&status, Safety::Safe, "All data is safe");
        assert!(verdict(&status).all_replicas);
        status.namenodes[0].reachable = false;
        says(&status, Safety::Warned, "All data is safe");
        assert!(
            verdict(&status)
                .text
                .contains("1 of 3 namenodes does not answer.")
        );
        let mut dead = status.datanodes[0].clone();
        dead.alive = false;
        status.datanodes.push(dead);
        says(
            &status,
            Safety::Warned,
            "No chunk is known to lack a replica, but 1 of 2",
        );
        assert!(!verdict(&status).all_replicas);
        status.counts.chunks_under_replicated = 4;
        says(
            &status,
            Safety::Warned,
            "All data can be read; 4 of 10 chunks",
        );
        status.counts.chunks_lossy = 3;
        says(
            &status,
            Safety::Bad,
            "DATA LOST: the ends of 3 of 10 chunks",
        );
        status.counts.chunks_unavailable = 2;
        says(&status, Safety::Bad, "DATA UNAVAILABLE: 2 of 10 chunks");
        status.namenodes[1].reachable = false;
        says(
            &status,
            Safety::Bad,
            "NO QUORUM: 1 of 3 namenodes answers, and 2 are needed",
        );
        assert!(!has_quorum(&status));
        status.local = true;
        says(&status, Safety::Bad, "NO QUORUM: 1 of 3");
        status.namenodes[1].reachable = true;
        says(&status, Safety::Bad, "NO LEADER: 2 of 3 namenodes answer");
    }

    #[test]
    fn who_is_dead_and_not_missed_is_to_be_started_or_forgotten() {
        let mut status = status();
        let mut gone = status.datanodes[0].clone();
        (gone.alive, gone.replica_count) = (false, 0);
        status.datanodes.push(gone);
        says(
            &status,
            Safety::Warned,
            "All data is safe: every chunk has all its replicas. 1 of 2 datanodes is dead, and nothing is missed",
        );
        let mut let_go = status.clone();
        let_go.datanodes[1].set_state(DatanodeAdminState::Decommissioned);
        says(&let_go, Safety::Safe, "All data is safe");
        // It has none of what is unavailable.
        status.counts.chunks_unavailable = 1;
        let text = "DATA UNAVAILABLE: 1 of 10 chunks has no live replica; no datanode is dead that has any";
        says(&status, Safety::Bad, text);
        status.datanodes[1].replica_count = 1;
        let text = "DATA UNAVAILABLE: 1 of 10 chunks has no live replica; start the 1 dead datanode that has replicas.";
        says(&status, Safety::Bad, text);
    }

    #[test]
    fn who_has_just_died_is_told_before_it_counts_as_dead() {
        let mut status = status();
        let mut late = status.datanodes[0].clone();
        late.late = true;
        status.datanodes.push(late);
        let text = "No chunk is known to lack a replica, but 1 of 2 datanodes is not heard";
        says(&status, Safety::Warned, text);
        status.counts.chunks_under_replicated = 10;
        let text = "1 of 2 datanodes has not been heard for some seconds; 10 of 10 chunks";
        says(&status, Safety::Warned, text);
        status.datanodes[0].alive = false;
        says(&status, Safety::Bad, "No datanode has been heard");
    }

    #[test]
    fn too_few_datanodes_for_new_files_are_told_first() {
        let mut status = status();
        status.replication = 3;
        status.datanodes = vec![status.datanodes[0].clone(); 3];
        says(&status, Safety::Safe, "All data is safe");
        status.datanodes[0].alive = false;
        says(&status, Safety::Warned, "No chunk is known to lack");
        status.datanodes[1].alive = false;
        status.counts.chunks_under_replicated = 10;
        let text = "NO NEW DATA CAN BE WRITTEN: 1 of 3 datanodes takes any, and 2 are needed; start those that are missing, make room, or \
                    add datanodes. All data can be read; 10 of 10 chunks have fewer";
        says(&status, Safety::Bad, text);
        // A cluster that never had enough asks for as many as it has.
        status.datanodes.truncate(1);
        status.datanodes[0].alive = true;
        status.counts = Default::default();
        says(
            &status,
            Safety::Bad,
            "NO NEW DATA CAN BE WRITTEN: 1 of 1 datanode takes any, and 3 are needed",
        );
        status.replication = 1;
        says(&status, Safety::Safe, "All data is safe");
    }

    #[test]
    fn a_time_that_is_ahead_is_told_whatever_else_is_wrong() {
        let mut status = status();
        status.time_ahead_ms = 3 * 3_600_000;
        let told = |status: &StatusReply| {
            let verdict = verdict(status);
            assert!(
                verdict
                    .text
                    .contains("The cluster's time is 3 hours ahead of the leader's clock"),
                "{}",
                verdict.text
            );
        };
        says(&status, Safety::Warned, "All data is safe");
        assert!(verdict(&status).all_replicas);
        told(&status);
        status.counts.chunks_lossy = 3;
        says(&status, Safety::Bad, "DATA LOST");
        told(&status);
    }

    #[test]
    fn who_cannot_leave_is_named_with_the_ways_out() {
        let mut status = status();
        let mut leaving = status.datanodes[0].clone();
        leaving.address.datanode = 3;
        leaving.set_state(DatanodeAdminState::Decommissioning);
        status.datanodes.push(leaving);
        says(&status, Safety::Safe, "All data is safe");
        status.counts.chunks_staying = 2;
        let beginning = "All data is safe: every chunk has all its replicas. Datanode 3 cannot leave yet: for 2 of 10 chunks there is \
                         no other datanode to go to, with 1 in service";
        says(&status, Safety::Warned, beginning);
        assert!(verdict(&status).all_replicas);
        assert!(
            verdict(&status)
                .text
                .contains("dfs datanode recommission 3")
        );
        status.counts.chunks_under_replicated = 4;
        says(&status, Safety::Warned, "All data can be read; 4 of 10");
        assert!(verdict(&status).text.contains("Datanode 3 cannot leave"));
        (
            status.counts.chunks_staying,
            status.counts.chunks_unavailable,
        ) = (0, 1);
        assert!(verdict(&status).text.contains("3 cannot leave while"));
    }

    #[test]
    fn what_is_in_trouble_is_counted_whatever_comes_first() {
        let mut status = status();
        let failed = VolumeReport {
            failed: true,
            ..VolumeReport::default()
        };
        status.datanodes[0].volumes = vec![failed, VolumeReport::default()];
        says(&status, Safety::Warned, "All data is safe");
        let has = |status: &StatusReply, text: &str| {
            let verdict = verdict(status);
            assert!(verdict.text.contains(text), "{}", verdict.text);
        };
        has(&status, ". 1 of 2 disks of datanodes has failed.");
        status.datanodes[0].volumes.clear();
        status.datanodes[0].full = true;
        has(&status, ". 1 of 1 datanode is almost full");
        status.namenodes[0].reachable = false;
        status.counts.chunks_under_replicated = 4;
        has(&status, "0 copies are running. 1 of 3 namenodes does not");
        has(&status, "not answer. 1 of 1 datanode is almost full");
    }

    #[test]
    fn a_learner_does_not_count_towards_a_quorum() {
        let mut status = status();
        status.namenodes.truncate(1);
        status.namenodes.push(NamenodeStatus {
            role: "learner".to_owned(),
            ..NamenodeStatus::default()
        });
        says(&status, Safety::Warned, "All data is safe");
    }

    #[test]
    fn a_new_leader_does_not_judge_before_it_has_heard_anybody() {
        let mut status = status();
        status.counts.chunks_unavailable = 10;
        status.datanodes[0].alive = false;
        status.datanodes[0].heartbeat_age_ms = u64::MAX;
        says(&status, Safety::Warned, "The leader has just been elected");
        status.datanodes[0].silent_ms = 60_000;
        says(&status, Safety::Bad, "DATA UNAVAILABLE: 10 of 10");
        status.datanodes.clear();
        status.counts = Default::default();
        says(&status, Safety::Bad, "No datanode is alive");
    }
}
