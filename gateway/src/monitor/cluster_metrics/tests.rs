//! Tests of what a scrape shows of the cluster.

use cairn_client::{BackgroundStatus, JobStatus, SpaceBreakdown};
use cairn_daemon::telemetry::Metrics as Registry;
use cairn_protocol::messages::admin::{
    DatanodeAdminState, DatanodeStatus, NamenodeStatus, RefusedDatanode, StatusReply,
};
use cairn_protocol::messages::backup::BackupHold;
use cairn_protocol::messages::common::CertificateExpiry;
use cairn_protocol::messages::maintenance::RecoveryStatus;

use super::ClusterMetrics;
use crate::monitor::lookout::SpaceSample;

struct Exporter {
    registry: Registry,
    metrics: ClusterMetrics,
}

impl Exporter {
    fn new() -> Self {
        let registry = Registry::new("test");
        let metrics = ClusterMetrics::new(&registry);
        Self { registry, metrics }
    }

    fn update(&self, status: &StatusReply) {
        let stored = SpaceBreakdown::new(&status.counts, Some(8));
        self.metrics
            .seen(status, None, &SpaceSample::default(), stored);
    }

    fn value(&self, name: &str) -> Option<u64> {
        let prefix = format!("dfs_test_cluster_{name} ");
        let text = self.registry.render();
        let value = text.lines().find_map(|line| line.strip_prefix(&prefix));
        value.map(|value| value.parse().unwrap())
    }
}

fn cluster() -> StatusReply {
    let namenode = |id: u64| NamenodeStatus {
        namenode: id,
        address: format!("n{id}:1"),
        reachable: true,
        level: 2,
        ..NamenodeStatus::default()
    };
    let datanode = DatanodeStatus {
        alive: true,
        level: 2,
        ..DatanodeStatus::default()
    };
    StatusReply {
        term: 7,
        namenodes: (0..4).map(namenode).collect(),
        datanodes: vec![datanode; 2],
        ..StatusReply::default()
    }
}

#[test]
fn no_figure_is_exported_before_the_first_answer() {
    let exporter = Exporter::new();
    assert_eq!(exporter.registry.render(), "# EOF\n");
    exporter.metrics.silent();
    exporter.update(&StatusReply {
        local: true,
        ..cluster()
    });
    assert_eq!(exporter.value("answers"), Some(0));
    assert_eq!(exporter.value("term"), None);
    assert_eq!(exporter.value("last_backup_timestamp_seconds"), None);
    exporter.update(&cluster());
    assert_eq!(exporter.value("last_backup_timestamp_seconds"), Some(0));
    exporter.metrics.silent();
    assert_eq!(exporter.value("term"), Some(7));
}

#[test]
fn backups_pause_recovery_and_refusals_are_exported() {
    let mut status = StatusReply {
        paused: true,
        recovery: Some(RecoveryStatus::default()),
        last_backup_ms: 5_000,
        holds: vec![BackupHold::default(); 2],
        refused: vec![RefusedDatanode::default(); 3],
        ..cluster()
    };
    status.counts.chunks_held = 9;
    status.counts.chunks_held_unavailable = 4;
    status.datanodes[0].is_ahead = true;
    let exporter = Exporter::new();
    exporter.update(&status);
    for (name, value) in [
        ("paused", 1),
        ("recovering", 1),
        ("last_backup_timestamp_seconds", 5),
        ("holds", 2),
        ("chunks_held", 9),
        ("chunks_held_unavailable", 4),
        ("datanodes_refused", 3),
        ("datanodes_ahead", 1),
    ] {
        assert_eq!(exporter.value(name), Some(value), "{name}");
    }
}

#[test]
fn the_supported_level_is_that_of_the_oldest_node() {
    let (exporter, mut status) = (Exporter::new(), cluster());
    let levels = |status: &StatusReply| {
        exporter.update(status);
        ["level", "level_supported"].map(|name| exporter.value(name).unwrap())
    };
    assert_eq!(levels(&status), [1, 2]);
    status.datanodes[1].level = 0;
    assert_eq!(levels(&status), [1, 1]);
    status.level = 2;
    assert_eq!(levels(&status), [2, 2]);
}

#[test]
fn each_namenode_is_named_until_it_leaves_the_cluster() {
    let (exporter, mut status) = (Exporter::new(), cluster());
    let unsound = |id: u64| exporter.value(&format!("namenode_unsound{{namenode=\"n{id}:1\"}}"));
    status.namenodes[1].fault = "a table file is damaged".to_owned();
    status.namenodes[2].lagging = true;
    status.namenodes[3].reachable = false;
    exporter.update(&status);
    assert_eq!([0, 1, 2, 3].map(unsound), [0, 1, 1, 1].map(Some));
    status.namenodes[2].lagging = false;
    status.namenodes.pop();
    exporter.update(&status);
    assert_eq!([0, 1, 2, 3].map(unsound), [Some(0), Some(1), Some(0), None]);
}

#[test]
fn the_earliest_expiry_is_exported_only_with_tls() {
    let (exporter, mut status) = (Exporter::new(), cluster());
    let expiry = |status: &StatusReply| {
        exporter.update(status);
        exporter.value("certificate_expiry_timestamp_seconds")
    };
    let until = |node_ms: u64| CertificateExpiry {
        node_ms,
        authority_ms: 8_000,
    };
    status.namenodes[0].certificates = Some(until(9_000));
    assert_eq!(expiry(&status), Some(8));
    status.datanodes[0].certificates = Some(until(3_000));
    assert_eq!(expiry(&status), Some(3));
    status.datanodes[0].state = DatanodeAdminState::Decommissioned as i32;
    assert_eq!(expiry(&status), Some(8));
    assert_eq!(expiry(&cluster()), None);
}

#[test]
fn the_parts_of_the_stored_bytes_add_up() {
    let (exporter, mut status) = (Exporter::new(), cluster());
    let counts = &mut status.counts;
    (counts.chunk_bytes, counts.live_bytes) = (31, 7);
    (counts.trash_bytes, counts.snapshot_bytes) = (2, 4);
    exporter.update(&status);
    let parts = ["file", "trash", "snapshot", "held", "unused", "stored"];
    let values = parts.map(|part| exporter.value(&format!("{part}_bytes")));
    assert_eq!(values, [1, 2, 4, 8, 16, 31].map(Some));
}

#[test]
fn misplaced_chunks_degrade_the_health_and_a_stalled_job_has_no_time_left() {
    let exporter = Exporter::new();
    exporter.update(&cluster());
    assert_eq!(exporter.value("safety"), Some(0));
    for (rate, time_left) in [(10, Some(90)), (0, None)] {
        let (mut background, mut job) = (BackgroundStatus::default(), JobStatus::default());
        job.kind = "spread".to_owned();
        (job.backlog_bytes, job.bytes_per_second) = (900, rate);
        background.jobs.push(job);
        background.chunks_misplaced = 3;
        let (space, stored) = Default::default();
        exporter
            .metrics
            .seen(&cluster(), Some(&background), &space, stored);
        assert_eq!(exporter.value("safety"), Some(1));
        assert_eq!(exporter.value("chunks_misplaced"), Some(3));
        assert_eq!(
            exporter.value("job_time_left_seconds{kind=\"spread\"}"),
            time_left
        );
    }
}

#[test]
fn stripes_and_their_space_are_exported() {
    let (exporter, mut background) = (Exporter::new(), BackgroundStatus::default());
    let it = &mut background.storage;
    (it.stripes, it.stripes_degraded) = (9, 1);
    (it.stripes_misplaced, it.stripes_unreadable) = (2, 3);
    (it.coded_bytes, it.fragment_bytes, it.saved_bytes) = (10, 14, 16);
    background.ssd_datanodes = vec![7, 8];
    let (space, stored) = Default::default();
    exporter
        .metrics
        .seen(&cluster(), Some(&background), &space, stored);
    for (name, value) in [
        ("stripes", 9),
        ("stripes_degraded", 1),
        ("stripes_misplaced", 2),
        ("stripes_unreadable", 3),
        ("coded_bytes", 10),
        ("fragment_bytes", 14),
        ("saved_bytes", 16),
        ("datanodes_ssd", 2),
    ] {
        assert_eq!(exporter.value(name), Some(value), "{name}");
    }
}

#[test]
fn a_finding_keeps_its_count_while_the_cluster_does_not_answer() {
    let (exporter, mut status) = (Exporter::new(), cluster());
    let counts = || {
        ["under-replicated", "no-answer"].map(|code| {
            exporter
                .value(&format!("finding{{code=\"{code}\"}}"))
                .unwrap()
        })
    };
    status.counts.chunks_under_replicated = 4;
    exporter.update(&status);
    assert_eq!(counts(), [4, 0]);
    exporter.metrics.silent();
    assert_eq!(counts(), [4, 1]);
    exporter.update(&cluster());
    assert_eq!(counts(), [0, 0]);
}
