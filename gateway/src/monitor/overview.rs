//! All that the console shows, in one document.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_client::status::Status;
use cairn_client::{
    Safety, cannot_write, counted, datanodes_in_service, is_almost_full, is_awaited, is_full,
    is_gone, verdict_with_background,
};
use cairn_protocol::messages::admin::{
    DatanodeAdminState, DatanodeStatus, NamenodeStatus, StatusReply,
};
use cairn_protocol::messages::datanode::VolumeReport;
use cairn_protocol::messages::load::LoadKey;
use cairn_protocol::messages::reachability::is_unreachable;
use serde::Serialize;
use utoipa::ToSchema;

use super::Monitor;
use super::top::{self, TopRow};
use crate::monitor::lookout::{Peaks, SpaceSample, View, spread_permille};
use crate::monitor::slow::SlowRequest;
use crate::monitor::traffic::TrafficSample;
use crate::request::Who;

/// The console's data.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Overview {
    safety: SafetyLine,
    /// The last known status; null if there is none.
    #[schema(required)]
    status: Option<Status>,
    space: Space,
    /// Bytes and requests per second over the last hour, oldest first, at least 10 s apart.
    traffic: Vec<TrafficSample>,
    /// Background work that is pending or running.
    work: Vec<Work>,
    /// Slow requests to any gateway, newest first. Only the superuser sees those of other users.
    slow: Vec<SlowRequest>,
    /// The costliest users of the last minute, of whom only the superuser sees others; null if unknown.
    #[schema(required)]
    top_users: Option<Vec<TopRow>>,
    /// The same by directory.
    #[schema(required)]
    top_paths: Option<Vec<TopRow>>,
    /// The state of the expiry rules; null if it is not known yet.
    #[schema(required)]
    expiry: Option<super::expiry::ExpiryCounts>,
    /// The authenticated user, if any.
    #[schema(required)]
    user: Option<String>,
    /// The gateway that produced this document.
    gateway: String,
    /// When, in milliseconds since 1970.
    time_ms: u64,
}

/// The cluster's health, and the progress of repairs.
#[derive(Debug, PartialEq, Serialize, ToSchema)]
pub(crate) struct SafetyLine {
    level: Level,
    /// In a sentence or two; the same as `dfs status` says.
    text: String,
    /// When the most serious current condition began, in milliseconds since 1970.
    since_ms: u64,
    /// False if it began before this gateway started monitoring.
    since_seen: bool,
    repair: Repair,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Level {
    /// All data is safe.
    Safe,
    /// Degraded, but all data can be read and written.
    Warned,
    /// Something cannot be read or changed, or is lost.
    Bad,
}

/// The state of repairs.
#[derive(Debug, PartialEq, Serialize, ToSchema)]
pub(crate) struct Repair {
    state: RepairState,
    /// What happens next, or what the operator must do.
    text: String,
    /// The estimated time left; null if unknown.
    #[schema(required)]
    seconds_left: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum RepairState {
    /// No repair is needed.
    None,
    /// Re-replication is running.
    Running,
    /// Repair will start automatically.
    Waiting,
    /// The operator must act.
    Person,
}

/// The space of all volumes, counting every replica.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Space {
    capacity_bytes: u64,
    used_bytes: u64,
    available_bytes: u64,
    /// One sample per minute for up to a day; the last is current.
    samples: Vec<SpaceSample>,
    /// The estimated time until the cluster is full; 0 if it is full, null if it is not filling up.
    #[schema(required)]
    full_in_seconds: Option<u64>,
}

/// A background task.
#[derive(Debug, PartialEq, Serialize, ToSchema)]
pub(crate) struct Work {
    /// `re-replication`, `decommission`, `balance`, `surplus`, `deletion` or `sweep`.
    kind: &'static str,
    text: String,
    /// The work that is left. For `balance`, the difference between the fullest and the emptiest datanode in
    /// thousandths; balancing stops before it reaches 0.
    left: u64,
    /// The total work; null if unknown.
    #[schema(required)]
    of: Option<u64>,
}

/// The document for somebody.
pub(crate) async fn of(shared: &Monitor, who: Option<&Who>) -> Overview {
    let top = |key| top::rows(shared, who, key);
    let (view, top_users, top_paths) = futures::future::join3(
        shared.lookout().look(shared),
        top(LoadKey::User),
        top(LoadKey::Path),
    )
    .await;
    let settings = shared.known_fs().map(|fs| fs.settings());
    let wanted = settings.map_or(0, |settings| settings.replication);
    let mut space = space(&view.samples);
    if view.status.as_deref().is_some_and(is_full) {
        space.full_in_seconds = Some(0);
    }
    Overview {
        safety: safety(&view, wanted),
        status: view.status.as_deref().map(|status| {
            Status::new(status, view.background.as_ref())
                .with_space(view.stored)
                .with_mirrors(&view.mirrors)
        }),
        space,
        traffic: view.traffic.clone(),
        work: view
            .status
            .as_deref()
            .map_or_else(Vec::new, |status| work(status, &view.peaks)),
        slow: who.map_or_else(Vec::new, |who| shared.slow().seen_by(who)),
        top_users,
        top_paths,
        expiry: shared.expiry.counts(),
        user: who.map(|who| who.name.clone()),
        gateway: shared.place(),
        time_ms: shared.now_ms(),
    }
}

/// Which datanodes live, as last seen. Those of which that is not known are left out.
pub(crate) async fn alive(shared: &Monitor) -> BTreeMap<u64, bool> {
    let view = shared.lookout().look(shared).await;
    let datanodes = view
        .status
        .as_deref()
        .map(|status| status.datanodes.as_slice());
    let datanodes = datanodes.unwrap_or_default().iter();
    datanodes
        .filter(|datanode| !datanode.late && !is_awaited(datanode))
        .map(|datanode| (datanode.address.datanode, datanode.alive))
        .collect()
}

/// The last entry of the log that the leader had applied when it was last seen.
pub(crate) async fn applied_index(shared: &Monitor) -> u64 {
    let view = shared.lookout().look(shared).await;
    view.status.map_or(0, |status| status.applied_index)
}

fn safety(view: &View, wanted: u32) -> SafetyLine {
    let (level, text, repair) = match (&view.failure, &view.status) {
        (None, Some(status)) => {
            let verdict = verdict_with_background(status, view.background.as_ref());
            let level = match verdict.safety {
                Safety::Safe => Level::Safe,
                Safety::Warned => Level::Warned,
                Safety::Bad => Level::Bad,
            };
            let mut repair = repair(status, view.mended_in, wanted);
            let misplaced = view.background.as_ref().map_or(0, |it| it.chunks_misplaced);
            let stripes = view
                .background
                .as_ref()
                .map_or(0, |it| it.storage.stripes_misplaced);
            if repair.state == RepairState::None && misplaced > 0 {
                repair = Repair::waiting(match stripes {
                    0 => "Replicas move automatically if other racks and hosts have space.",
                    _ => {
                        "Fragments move automatically if enough datanodes, hosts and racks have space."
                    }
                });
            }
            (level, verdict.text, repair)
        }
        (failure, _) => {
            let why = failure.as_deref().unwrap_or("it has not been polled yet");
            let text = format!("The cluster does not answer: {why}");
            let way_out = "Start the namenodes: a majority of them is needed.";
            (Level::Bad, text, Repair::person(way_out))
        }
    };
    SafetyLine {
        level,
        text,
        since_ms: view.since_ms,
        since_seen: view.since_seen,
        repair,
    }
}

impl Repair {
    fn person(text: impl Into<String>) -> Self {
        Self {
            state: RepairState::Person,
            text: text.into(),
            seconds_left: None,
        }
    }

    fn waiting(text: impl Into<String>) -> Self {
        Self {
            state: RepairState::Waiting,
            text: text.into(),
            seconds_left: None,
        }
    }
}

fn repair(status: &StatusReply, mended_in: Option<Duration>, wanted: u32) -> Repair {
    let tasks = tasks(status).join(" ");
    let of_data = match (status.local, tasks.as_str()) {
        (false, _) => match suspension(status) {
            Some(text) => Repair::person(text),
            None => repair_of_data(status, mended_in, wanted),
        },
        // Who has no leader does not know which datanodes live.
        (true, "") => Repair::waiting("The namenodes are electing a leader."),
        (true, _) => Repair::waiting(""),
    };
    if tasks.is_empty() {
        return of_data;
    }
    Repair {
        state: RepairState::Person,
        text: format!("{tasks} {}", of_data.text).trim_end().to_owned(),
        ..of_data
    }
}

/// What the operator has to do while recovery or a pause keeps the cluster from repairing itself.
fn suspension(status: &StatusReply) -> Option<&'static str> {
    let counts = &status.counts;
    // Resuming does not bring back data, so the advice about that data comes first.
    let is_readable = counts.chunks_unavailable == 0 && counts.chunks_lossy == 0;
    if status.recovery.is_some() {
        Some(
            "Start all datanodes, check the files with dfs fsck, and then run dfs admin end-recovery.",
        )
    } else if status.paused && is_readable {
        Some("Nothing is repaired until you run dfs admin resume.")
    } else {
        None
    }
}

/// What nobody does by itself, whatever the data needs: a sentence for each.
fn tasks(status: &StatusReply) -> Vec<String> {
    let namenodes = |which: fn(&NamenodeStatus) -> bool| {
        let those = status.namenodes.iter().filter(|one| which(one));
        some_of(those.map(|one| one.address.clone()))
    };
    let volumes = |which: fn(&VolumeReport) -> bool| {
        some_of(status.datanodes.iter().flat_map(|datanode| {
            let those = datanode.volumes.iter().filter(move |one| which(one));
            those.map(move |one| format!("{} of {}", one.path, datanode.address.address))
        }))
    };
    let full = status.datanodes.iter().filter(|one| is_almost_full(one));
    let unreachable = status.datanodes.iter().filter(|one| is_unreachable(one));
    // While data lacks replicas, those on a dead datanode may be needed again.
    let is_complete = status.counts.chunks_unavailable + status.counts.chunks_under_replicated == 0;
    let gone = status
        .datanodes
        .iter()
        .filter(|one| is_complete && is_gone(one));
    let all = [
        ("Start namenode", namenodes(|one| !one.reachable), ""),
        (
            "Check the log, disk and network of namenode",
            namenodes(|one| one.lagging || !one.fault.is_empty()),
            "",
        ),
        (
            "Start datanode",
            some_of(gone.map(|one| one.address.address.clone())),
            ", or unregister it if it is gone for good (dfs datanode forget)",
        ),
        (
            "Check the firewall and the MTU of datanode",
            some_of(unreachable.map(|one| one.address.address.clone())),
            "",
        ),
        (
            "Free space on the disk of namenode",
            namenodes(|one| one.disk_low),
            "",
        ),
        (
            "Replace the disk of",
            volumes(|one| one.failed),
            ", mount it if it is missing, or take it out of the datanode's settings, and restart the datanode",
        ),
        (
            "Check the disk of",
            volumes(|one| one.hanging),
            ": if it stays unresponsive, stop the datanode so that its chunks are re-replicated",
        ),
        (
            "Free space, or add disks or datanodes: no space is left on",
            some_of(full.map(|one| one.address.address.clone())),
            "",
        ),
    ];
    let needed = all.into_iter().filter(|(_, which, _)| !which.is_empty());
    needed
        .map(|(task, which, more)| format!("{task} {which}{more}."))
        .collect()
}

fn repair_of_data(status: &StatusReply, mended_in: Option<Duration>, wanted: u32) -> Repair {
    let counts = &status.counts;
    let dead = addresses(status);
    if counts.chunks_unavailable > 0 {
        let mut volumes = status.datanodes.iter().flat_map(|one| &one.volumes);
        if dead.is_empty() && volumes.any(|volume| volume.failed) {
            let text = "The unavailable data may be on a failed volume: try to bring that back first. dfs fsck names the files.";
            return Repair::person(text);
        }
        return Repair::person(match dead.as_str() {
            "" => "No dead datanode holds these chunks: they are damaged, or their datanodes are starting. Run dfs fsck \
             once all datanodes are up and no copy is running. The files that it lists are lost; restore them \
             from another copy."
                .to_owned(),
            dead => format!("Start the dead datanodes: {dead}. Data that is still unavailable then is damaged: dfs fsck names the files."),
        });
    }
    if counts.chunks_lossy > 0 {
        let text = "Lost data cannot be repaired: dfs fsck names the files; restore them from another copy.";
        return Repair::person(text);
    }
    if counts.chunks_under_replicated > 0 {
        return missing(status, mended_in, wanted, &dead);
    }
    if cannot_write(status).is_some() && !is_full(status) {
        return Repair::person("Start or add datanodes.");
    }
    if counts.chunks_staying > 0 {
        let text = "Add datanodes, or cancel the decommissioning.";
        return Repair::person(text);
    }
    if !dead.is_empty() {
        let text =
            format!("If these datanodes stay down, their chunks will be re-replicated: {dead}.");
        return Repair::waiting(text);
    }
    Repair {
        state: RepairState::None,
        text: String::new(),
        seconds_left: None,
    }
}

fn missing(status: &StatusReply, mended_in: Option<Duration>, wanted: u32, dead: &str) -> Repair {
    let (serving, counts) = (datanodes_in_service(status), &status.counts);
    let takers = counted(serving, "datanode is", "datanodes are") + " in service";
    let start = match dead {
        "" => "Add datanodes".to_owned(),
        dead => format!("Start {dead}, or add datanodes"),
    };
    // Those are never done, so nobody can say when all is.
    let unplaceable = counts.chunks_unplaceable;
    if counts.copies_running > 0 || unplaceable == 0 && mended_in.is_some() {
        return Repair {
            state: RepairState::Running,
            text: "Re-replication is running.".to_owned(),
            seconds_left: mended_in
                .filter(|_| unplaceable == 0)
                .map(|left| left.as_secs()),
        };
    }
    let is_away = |one: &DatanodeStatus| {
        one.state() == DatanodeAdminState::Maintenance && !one.alive && one.replica_count > 0
    };
    if unplaceable == 0 && status.datanodes.iter().any(is_away) {
        return Repair::waiting("Waiting for the datanodes in maintenance to return.");
    }
    if serving < wanted as usize {
        return Repair::person(format!(
            "{takers}, and files need {}. {start}.",
            counted(wanted, "replica", "replicas")
        ));
    }
    if unplaceable > 0 {
        return Repair::person(format!(
            "{start}, or lower the replication (dfs setrep) unless the files are erasure-coded: {takers}, and {} no datanode for another replica.",
            counted(unplaceable, "chunk has", "chunks have")
        ));
    }
    Repair::waiting("Re-replication starts automatically.")
}

/// Of the datanodes that have something and are not heard.
fn addresses(status: &StatusReply) -> String {
    let missed = status.datanodes.iter();
    let missed = missed.filter(|one| {
        (!one.alive && !is_awaited(one) && !is_unreachable(one) && one.replica_count > 0)
            || (status.counts.chunks_unavailable > 0 && is_gone(one))
    });
    some_of(missed.map(|one| one.address.address.clone()))
}

/// A sentence has room for a few.
fn some_of(names: impl Iterator<Item = String>) -> String {
    let names: Vec<String> = names.collect();
    match names.len() {
        0..=5 => names.join(", "),
        count => format!("{} and {} more", names[..5].join(", "), count - 5),
    }
}

fn space(samples: &[SpaceSample]) -> Space {
    let now = samples.last().copied();
    let of = |part: fn(SpaceSample) -> u64| now.map_or(0, part);
    Space {
        capacity_bytes: of(|now| now.capacity_bytes),
        used_bytes: of(|now| now.used_bytes),
        available_bytes: of(|now| now.available_bytes),
        full_in_seconds: full_in(samples),
        samples: samples.to_vec(),
    }
}

/// Judged from ten minutes at least: less is noise.
fn full_in(samples: &[SpaceSample]) -> Option<u64> {
    let (first, last) = (samples.first()?, samples.last()?);
    let took = last.time_ms.saturating_sub(first.time_ms) / 1000;
    let grown = last.used_bytes.checked_sub(first.used_bytes)?;
    if took < 600 || grown == 0 {
        return None;
    }
    let seconds = u128::from(last.available_bytes) * u128::from(took) / u128::from(grown);
    u64::try_from(seconds).ok()
}

fn work(status: &StatusReply, peaks: &Peaks) -> Vec<Work> {
    let counts = &status.counts;
    let mut all = Vec::new();
    let mut at = |kind, left: u64, of: Option<u64>, text: String| {
        if left > 0 {
            all.push(Work {
                kind,
                text,
                left,
                of,
            });
        }
    };
    let lacking = counts.chunks_under_replicated;
    let mut text = counted(lacking, "chunk lacks", "chunks lack") + " replicas";
    if counts.copies_running > 0 {
        text += &format!(
            "; {} running",
            counted(counts.copies_running, "copy is", "copies are")
        );
    }
    at("re-replication", lacking, Some(peaks.lacking), text);
    for datanode in &status.datanodes {
        let (id, left) = (datanode.address.datanode, datanode.replica_count);
        if let Some(of) = peaks.leaving.get(&id) {
            let address = &datanode.address.address;
            let waits = match counts.chunks_staying {
                0 => "",
                _ if left == 1 => ", and waits for another datanode",
                _ => ", and wait for another datanode",
            };
            let text = format!(
                "Decommissioning datanode {id} ({address}): {} still to be copied{waits}",
                counted(left, "replica is", "replicas are")
            );
            at("decommission", left, Some(*of), text);
        }
    }
    let moves = counts.moves_running;
    let text = format!(
        "Balancing: {} being moved; datanodes are {:.1} % to {:.1} % full",
        counted(moves, "replica is", "replicas are"),
        f64::from(counts.fill_min_permille) / 10.0,
        f64::from(counts.fill_max_permille) / 10.0
    );
    if moves > 0 {
        at(
            "balance",
            spread_permille(status),
            Some(peaks.spread_permille),
            text,
        );
    }
    let surplus = counts.chunks_over_replicated;
    let text = counted(surplus, "chunk has", "chunks have") + " surplus replicas";
    at("surplus", surplus, None, text);
    let dead = counts.chunks_dead;
    at(
        "deletion",
        dead,
        None,
        counted(dead, "chunk", "chunks") + " will be deleted",
    );
    let sweeping = counts.sweeping;
    let text = counted(
        sweeping,
        "removed file or tree is",
        "removed files and trees are",
    ) + " being swept";
    at("sweep", sweeping, None, text);
    all
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use cairn_protocol::messages::admin::{DatanodeStatus, NamenodeStatus, StatusReply};
    use cairn_protocol::messages::datanode::VolumeReport;
    use cairn_protocol::messages::maintenance::RecoveryStatus;

    use super::{Level, RepairState, full_in, repair, safety, work};
    use crate::monitor::lookout::{Peaks, SpaceSample, View};

    fn status(alive: usize, dead: usize) -> StatusReply {
        let mut status = StatusReply::default();
        for id in 0..alive + dead {
            let mut datanode = DatanodeStatus {
                alive: id < alive,
                replica_count: 5,
                ..DatanodeStatus::default()
            };
            datanode.address.datanode = id as u64;
            datanode.address.address = format!("h{id}:1");
            status.datanodes.push(datanode);
        }
        status.counts.chunks = 10;
        status
    }

    #[test]
    fn who_looks_is_told_what_comes_next() {
        let mut status = status(2, 1);
        let waits = repair(&status, None, 3);
        assert_eq!(waits.state, RepairState::Waiting);
        assert!(waits.text.contains("h2:1"), "{}", waits.text);
        status.counts.chunks_under_replicated = 4;
        let person = repair(&status, None, 3);
        assert_eq!(person.state, RepairState::Person);
        assert!(
            person.text.contains("2 datanodes are in service"),
            "{}",
            person.text
        );
        assert_eq!(repair(&status, None, 2).state, RepairState::Waiting);
        let runs = repair(&status, Some(Duration::from_secs(90)), 2);
        assert_eq!(
            (runs.state, runs.seconds_left),
            (RepairState::Running, Some(90))
        );
        // A file may ask for more replicas than there are datanodes.
        status.counts.chunks_unplaceable = 1;
        let stuck = repair(&status, Some(Duration::from_secs(90)), 2);
        assert_eq!(
            (stuck.state, stuck.seconds_left),
            (RepairState::Person, None)
        );
        assert!(stuck.text.contains("dfs setrep"), "{}", stuck.text);
        status.counts.chunks_unplaceable = 0;
        status.counts.chunks_unavailable = 1;
        assert!(
            repair(&status, None, 3)
                .text
                .starts_with("Start the dead datanodes")
        );
        status.counts = Default::default();
        status.datanodes.truncate(2);
        assert_eq!(repair(&status, None, 2).state, RepairState::None);
        status.namenodes.push(NamenodeStatus {
            address: "h2:2".to_owned(),
            ..NamenodeStatus::default()
        });
        assert_eq!(repair(&status, None, 2).state, RepairState::Person);
    }

    #[test]
    fn a_machine_that_is_gone_is_told_with_all_that_it_was() {
        let mut status = status(2, 1);
        status.namenodes.push(NamenodeStatus {
            address: "h2:2".to_owned(),
            ..NamenodeStatus::default()
        });
        status.counts.chunks_under_replicated = 4;
        let lost = repair(&status, None, 3);
        assert_eq!(lost.state, RepairState::Person);
        let whole = "Start namenode h2:2. 2 datanodes are in service, and files need 3 replicas. Start h2:1, or add datanodes.";
        assert_eq!(lost.text, whole);
        let runs = repair(&status, Some(Duration::from_secs(90)), 2);
        assert_eq!(runs.text, "Start namenode h2:2. Re-replication is running.");
        assert_eq!(runs.seconds_left, Some(90));
        status.local = true;
        assert_eq!(repair(&status, None, 3).text, "Start namenode h2:2.");
        status.namenodes.clear();
        assert_eq!(repair(&status, None, 3).state, RepairState::Waiting);
    }

    #[test]
    fn a_disk_that_fails_is_named() {
        let mut status = status(1, 0);
        status.datanodes[0].volumes.push(VolumeReport {
            path: "/data/2".to_owned(),
            failed: true,
            ..VolumeReport::default()
        });
        let text = repair(&status, None, 1).text;
        assert!(
            text.starts_with("Replace the disk of /data/2 of h0:1,"),
            "{text}"
        );
    }

    #[test]
    fn data_on_a_missing_volume_is_not_called_damaged() {
        let mut status = status(1, 0);
        status.counts.chunks_unavailable = 1;
        status.datanodes[0].volumes.push(VolumeReport {
            failed: true,
            ..VolumeReport::default()
        });
        let text = repair(&status, None, 1).text;
        assert!(
            text.contains("mount it") && !text.contains("damaged"),
            "{text}"
        );
    }

    #[test]
    fn no_repair_is_promised_during_a_pause_or_a_recovery() {
        let mut status = status(3, 0);
        status.counts.chunks_under_replicated = 4;
        status.paused = true;
        let paused = repair(&status, Some(Duration::from_secs(90)), 3);
        assert_eq!(
            (paused.state, paused.seconds_left),
            (RepairState::Person, None)
        );
        assert!(paused.text.contains("dfs admin resume"), "{}", paused.text);
        status.recovery = Some(RecoveryStatus::default());
        let text = repair(&status, None, 3).text;
        assert!(text.contains("dfs admin end-recovery"), "{text}");
    }

    #[test]
    fn silence_is_the_worst_news() {
        let mut view = View {
            status: Some(Arc::new(status(1, 0))),
            ..View::default()
        };
        assert_eq!(safety(&view, 1).level, Level::Safe);
        view.failure = Some("no answer".to_owned());
        let line = safety(&view, 1);
        assert_eq!(line.level, Level::Bad);
        assert!(line.text.ends_with("no answer"), "{}", line.text);
    }

    #[test]
    fn progress_is_counted_from_where_it_began() {
        let mut status = status(3, 0);
        assert!(work(&status, &Peaks::default()).is_empty());
        let peaks = Peaks {
            lacking: 4,
            leaving: [(1, 20)].into(),
            spread_permille: 600,
        };
        status.counts.chunks_dead = 2;
        let all = work(&status, &peaks);
        assert_eq!(
            (all[0].kind, all[0].left, all[0].of),
            ("decommission", 5, Some(20))
        );
        assert_eq!((all[1].kind, all[1].left), ("deletion", 2));
        status.counts.chunks_staying = 5;
        let all = work(&status, &peaks);
        assert!(all[0].text.ends_with("wait for another datanode"));
        assert_eq!(repair(&status, None, 3).state, RepairState::Person);
        let counts = &mut status.counts;
        (counts.chunks_under_replicated, counts.moves_running) = (3, 1);
        (counts.fill_min_permille, counts.fill_max_permille) = (100, 500);
        let all = work(&status, &peaks);
        assert_eq!((all[0].left, all[0].of), (3, Some(4)));
        assert_eq!((all[2].left, all[2].of), (400, Some(600)));
    }

    #[test]
    fn a_full_disk_is_foretold_from_a_while_of_growth() {
        let sample = |minute: u64, used_bytes| SpaceSample {
            time_ms: minute * 60_000,
            capacity_bytes: 1000,
            used_bytes,
            available_bytes: 1000 - used_bytes,
        };
        assert_eq!(full_in(&[sample(0, 100), sample(5, 200)]), None);
        assert_eq!(full_in(&[sample(0, 100), sample(10, 200)]), Some(4800));
        assert_eq!(full_in(&[sample(0, 200), sample(10, 100)]), None);
        assert_eq!(full_in(&[]), None);
    }
}
