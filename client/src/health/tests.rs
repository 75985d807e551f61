use cairn_protocol::messages::admin::{
    DatanodeAdminState, DatanodeStatus, NamenodeStatus, StatusReply,
};
use cairn_protocol::messages::background::BackgroundStatus;
use cairn_protocol::messages::datanode::VolumeReport;

use super::{Safety, has_quorum, verdict, verdict_with_background};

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
        "All data is safe: every chunk has all its replicas. 1 of 2 datanodes is dead and holds no needed replicas",
    );
    let mut let_go = status.clone();
    let_go.datanodes[1].set_state(DatanodeAdminState::Decommissioned);
    says(&let_go, Safety::Safe, "All data is safe");
    // Its disks may still have the replicas that were replaced.
    status.counts.chunks_unavailable = 1;
    let text = "DATA UNAVAILABLE: 1 of 10 chunks has no live replica; start the 1 dead datanode that may have replicas.";
    says(&status, Safety::Bad, text);
    assert!(!verdict(&status).text.contains("delete"));
    status.datanodes.pop();
    let text = "DATA UNAVAILABLE: 1 of 10 chunks has no live replica; no dead datanode holds one";
    says(&status, Safety::Bad, text);
}

#[test]
fn who_has_just_died_is_told_before_it_counts_as_dead() {
    let mut status = status();
    let mut late = status.datanodes[0].clone();
    late.late = true;
    status.datanodes.push(late);
    let text = "No chunk is known to lack a replica, but 1 of 2 datanodes holds replicas and has missed its heartbeats";
    says(&status, Safety::Warned, text);
    status.counts.chunks_under_replicated = 10;
    let text = "1 of 2 datanodes has missed heartbeats; 10 of 10 chunks";
    says(&status, Safety::Warned, text);
    status.datanodes[0].alive = false;
    says(
        &status,
        Safety::Bad,
        "All datanodes have missed their heartbeats",
    );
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
    let text = "NO NEW DATA CAN BE WRITTEN: 1 of 3 datanodes accepts writes, and 2 are needed; start or \
                add datanodes. All data can be read; 10 of 10 chunks have fewer";
    says(&status, Safety::Bad, text);
    // A cluster that never had enough asks for as many as it has.
    status.datanodes.truncate(1);
    status.datanodes[0].alive = true;
    status.counts = Default::default();
    says(
        &status,
        Safety::Bad,
        "NO NEW DATA CAN BE WRITTEN: 1 of 1 datanode accepts writes, and 3 are needed",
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
    let beginning = "All data is safe: every chunk has all its replicas. Datanode 3 cannot be decommissioned yet: for 2 of 10 chunks \
                     no datanode can take another replica, with 1 in service";
    says(&status, Safety::Warned, beginning);
    assert!(verdict(&status).all_replicas);
    assert!(
        verdict(&status)
            .text
            .contains("dfs datanode recommission 3")
    );
    status.counts.chunks_under_replicated = 4;
    says(&status, Safety::Warned, "All data can be read; 4 of 10");
    assert!(
        verdict(&status)
            .text
            .contains("Datanode 3 cannot be decommissioned")
    );
    (
        status.counts.chunks_staying,
        status.counts.chunks_unavailable,
    ) = (0, 1);
    assert!(
        verdict(&status)
            .text
            .contains("3 cannot be decommissioned while")
    );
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
    has(&status, ". 1 of 2 datanode disks has failed.");
    status.datanodes[0].volumes.clear();
    status.datanodes[0].full = true;
    has(&status, ". 1 of 1 datanode is almost full");
    status.namenodes[0].reachable = false;
    status.counts.chunks_under_replicated = 4;
    has(&status, "they should. 1 of 3 namenodes does not");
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

#[test]
fn a_full_cluster_names_what_holds_the_space_largest_first() {
    let mut status = status();
    (status.replication, status.datanodes[0].full) = (1, true);
    let counts = &mut status.counts;
    (counts.chunk_bytes, counts.live_bytes) = (1000, 900);
    (counts.snapshot_bytes, counts.chunks_held) = (600, 1);
    // Clones can make the trash's count exceed what is stored.
    counts.trash_bytes = 5000;
    let text = "NO NEW DATA CAN BE WRITTEN: the cluster is full (0 of 1 datanode accepts writes, and 1 is needed). \
                It stores 600 B in snapshots (dfs snapshot ls), 300 B in the trash (dfs trash ls), \
                100 B or less held for backups (dfs admin holds). Free";
    says(&status, Safety::Bad, text);
}

#[test]
fn data_is_not_called_safe_before_the_datanodes_have_reported() {
    let mut background = crate::BackgroundStatus::default();
    for (pending, expected) in [(1, (Safety::Warned, false)), (0, (Safety::Safe, true))] {
        background.reports_pending = pending;
        let verdict = super::verdict_with_background(&status(), Some(&background));
        assert_eq!((verdict.safety, verdict.all_replicas), expected);
    }
}

#[test]
fn stripes_are_described_apart_from_replicated_chunks() {
    let (mut status, mut background) = (status(), BackgroundStatus::default());
    let check = |status: &StatusReply, background: &BackgroundStatus, present, absent| {
        let text = verdict_with_background(status, Some(background)).text;
        assert!(text.contains(present) && !text.contains(absent), "{text}");
    };
    background.storage.stripes = 4;
    (
        background.chunks_misplaced,
        background.storage.stripes_misplaced,
    ) = (1, 1);
    check(
        &status,
        &background,
        "1 of 4 stripes is misplaced",
        "too few racks",
    );
    (
        status.counts.chunks_under_replicated,
        status.counts.chunks_unplaceable,
    ) = (2, 2);
    background.storage.stripes_degraded = 2;
    check(
        &status,
        &background,
        "2 of 4 stripes lack fragments",
        "replica",
    );
    status.counts.chunks_under_replicated = 5;
    check(
        &status,
        &background,
        "3 of 10 chunks have fewer replicas than they should, and 2 of 4 stripes",
        "5 of",
    );
    (
        status.counts.chunks_unavailable,
        background.storage.stripes_unreadable,
    ) = (1, 1);
    check(
        &status,
        &background,
        "DATA UNAVAILABLE: 1 of 4 stripes has too few live fragments",
        "no live replica",
    );
}

#[test]
fn the_first_sentence_gives_the_margin() {
    for (least, at_risk, safety, text) in [
        (
            Some([2, 1, 1]),
            0,
            Safety::Safe,
            "All data is safe: it survives the loss of 2 more datanodes, 1 host or 1 rack.",
        ),
        (
            Some([2, 0, 0]),
            0,
            Safety::Safe,
            "All data is safe: it survives the loss of 2 more datanodes, but not of a host or a rack.",
        ),
        (
            Some([0, 0, 0]),
            0,
            Safety::Safe,
            "replication 1 survives no loss",
        ),
        (
            Some([1, 1, 0]),
            3,
            Safety::Warned,
            "1 more datanode or 1 host, but not of a rack. 3 chunks are at risk",
        ),
        (None, 0, Safety::Warned, "cannot confirm"),
    ] {
        let mut background = BackgroundStatus::default();
        let margin = background.margin.insert(Default::default());
        margin.chunks_at_risk = at_risk;
        if let Some(counts) = least {
            let least = margin.least.insert(Default::default());
            [least.datanodes, least.hosts, least.racks] = counts;
        }
        let verdict = verdict_with_background(&status(), Some(&background));
        assert!(
            verdict.safety == safety && verdict.text.contains(text),
            "{verdict:?}"
        );
    }
}

#[test]
fn dead_datanodes_are_counted_together() {
    let mut status = status();
    for replica_count in [0, 4, 4] {
        status.datanodes.push(DatanodeStatus {
            replica_count,
            ..DatanodeStatus::default()
        });
    }
    let text = verdict(&status).text;
    assert!(
        text.ends_with("3 of 4 datanodes are dead.") && !text.contains("forget"),
        "{text}"
    );
}
