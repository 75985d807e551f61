use cairn_protocol::messages::admin::{
    DatanodeAdminState, DatanodeStatus, NamenodeStatus, RefusedDatanode, StatusReply,
};
use cairn_protocol::messages::background::BackgroundStatus;
use cairn_protocol::messages::clients::StalledClient;
use cairn_protocol::messages::common::CertificateExpiry;
use cairn_protocol::messages::datanode::VolumeReport;
use cairn_protocol::messages::maintenance::RecoveryStatus;
use cairn_protocol::messages::margin::MarginStatus;
use cairn_protocol::messages::reachability::UnreachableDatanode;

use super::{Code, Finding, Health, Severity};

const DAY_MS: u64 = 86_400_000;

/// Three namenodes, and three datanodes with two volumes each.
struct Cluster {
    status: StatusReply,
    background: BackgroundStatus,
}

impl Cluster {
    fn new() -> Self {
        let namenode = |id| NamenodeStatus {
            address: format!("n:{id}"),
            reachable: true,
            ..NamenodeStatus::default()
        };
        let datanode = |id| {
            let mut datanode = DatanodeStatus {
                alive: true,
                replica_count: 10,
                volumes: vec![VolumeReport::default(); 2],
                ..DatanodeStatus::default()
            };
            datanode.volumes[1].path = "/data/2".to_owned();
            datanode.address.datanode = id;
            datanode.address.address = format!("d:{id}");
            datanode
        };
        let mut status = StatusReply {
            namenodes: (0..3).map(namenode).collect(),
            datanodes: (0..3).map(datanode).collect(),
            replication: 3,
            time_ms: 100 * DAY_MS,
            ..StatusReply::default()
        };
        status.counts.chunks = 10;
        let background = BackgroundStatus::default();
        Self { status, background }
    }

    fn with(code: Code) -> Self {
        let mut cluster = Self::new();
        cluster.cause(code);
        cluster
    }

    fn health(&self) -> Health {
        Health::of(&self.status, Some(&self.background))
    }

    #[track_caller]
    fn finding(&self, code: Code) -> Finding {
        let health = self.health();
        let found = health.findings.iter().find(|it| it.code == code);
        found
            .unwrap_or_else(|| panic!("no {code:?} in {health:?}"))
            .clone()
    }

    fn expire_certificate(&mut self, node_day: u64, authority_day: u64) {
        self.status.datanodes[0].certificates = Some(CertificateExpiry {
            node_ms: node_day * DAY_MS,
            authority_ms: authority_day * DAY_MS,
        });
    }

    fn set_margin(&mut self, counts: [u32; 3]) -> &mut MarginStatus {
        let margin = self.background.margin.insert(MarginStatus::default());
        let least = margin.least.insert(Default::default());
        [least.datanodes, least.hosts, least.racks] = counts;
        margin
    }

    /// Brings a finding about, and returns a part of its text.
    fn cause(&mut self, code: Code) -> &'static str {
        let Self { status, background } = self;
        let (namenodes, datanodes) = (&mut status.namenodes, &mut status.datanodes);
        let counts = &mut status.counts;
        let probe = |is_excluded| UnreachableDatanode {
            address: "d:0".to_owned(),
            reason: "no route".to_owned(),
            is_excluded,
            ..UnreachableDatanode::default()
        };
        match code {
            Code::NoAnswer => unreachable!("no status causes it"),
            Code::NoQuorum => {
                namenodes[..2]
                    .iter_mut()
                    .for_each(|it| it.reachable = false);
                "NO QUORUM: 1 of 3 namenodes answers, and 2 are needed"
            }
            Code::NoLeader => {
                status.local = true;
                "NO LEADER: 3 of 3 namenodes answer"
            }
            Code::MetadataOutOfDate => {
                datanodes[1].is_ahead = true;
                "METADATA OUT OF DATE: datanode d:1"
            }
            Code::InRecovery => {
                status.recovery = Some(RecoveryStatus::default());
                "IN RECOVERY"
            }
            Code::DataUnavailable => {
                counts.chunks_unavailable = 2;
                "DATA UNAVAILABLE: 2 of 10 chunks have no live replica."
            }
            Code::DataLost => {
                counts.chunks_lossy = 3;
                "DATA LOST: the ends of 3 of 10 chunks"
            }
            Code::NoDatanode => {
                datanodes.iter_mut().for_each(|it| it.late = true);
                "All datanodes have missed their heartbeats"
            }
            Code::MetadataFull => {
                namenodes[..2].iter_mut().for_each(|it| it.disk_low = true);
                "NO SPACE FOR METADATA: the disks of 2 of 3"
            }
            Code::ClusterFull => {
                datanodes[0].full = true;
                "the cluster is full (2 of 3 datanodes accept writes, and 3 are needed)."
            }
            Code::TooFewDatanodes => {
                datanodes[..2].iter_mut().for_each(|it| it.alive = false);
                "WRITTEN: 1 of 3 datanodes accepts writes, and 2 are needed."
            }
            Code::MostProbesFail => {
                background.unreachable = vec![probe(false); 2];
                "Most datanodes fail probes"
            }
            Code::CertificateExpired => {
                self.expire_certificate(99, 900);
                "The certificate of d:0 has expired."
            }
            Code::NewLeader => {
                datanodes[0].heartbeat_age_ms = u64::MAX;
                "The leader has just been elected"
            }
            Code::MarginUnknown => {
                background.margin = Some(MarginStatus::default());
                "cannot confirm"
            }
            Code::ReportsPending => {
                background.reports_pending = 2;
                "the replicas of 2 datanodes"
            }
            Code::DataAtRisk => {
                self.set_margin([1, 1, 0]).chunks_at_risk = 3;
                "3 chunks are at risk"
            }
            Code::UnderReplicated => {
                counts.chunks_under_replicated = 4;
                "4 of 10 chunks have fewer replicas than they should."
            }
            Code::Unplaceable => {
                (counts.chunks_under_replicated, counts.chunks_unplaceable) = (4, 1);
                "For 1 of them no datanode can take another replica, with 3 in service."
            }
            Code::RepairDelayed => {
                background.chunks_delayed = 4;
                "The repair of 4 chunks waits"
            }
            Code::Misplaced => {
                background.chunks_misplaced = 3;
                "3 of 10 chunks are misplaced"
            }
            Code::DatanodeLate => {
                datanodes[0].late = true;
                "1 of 3 datanodes has missed heartbeats."
            }
            Code::DatanodeStopped => {
                (datanodes[0].late, datanodes[0].has_stopped) = (true, true);
                "1 of 3 datanodes has stopped."
            }
            Code::DatanodeDead => {
                datanodes[0].alive = false;
                "1 of 3 datanodes is dead."
            }
            Code::DatanodeUnneeded => {
                datanodes.push(DatanodeStatus::default());
                "1 of 4 datanodes is dead and holds no needed replicas."
            }
            Code::DatanodeInMaintenance => {
                datanodes[0].alive = false;
                datanodes[0].set_state(DatanodeAdminState::Maintenance);
                "1 of 3 datanodes is down for maintenance."
            }
            Code::DatanodeUnreachable => {
                background.unreachable = vec![probe(true)];
                "Datanode d:0 is unreachable: no route."
            }
            Code::ProbesFail => {
                background.unreachable = vec![probe(false)];
                "Probes of the data port of d:0 fail"
            }
            Code::NamenodeDown => {
                namenodes[2].reachable = false;
                "1 of 3 namenodes does not answer: n:2."
            }
            Code::NamenodeUnsound => {
                namenodes[0].fault = "a\nb".to_owned();
                namenodes[1].lagging = true;
                "Namenode n:0 reported that a b. Namenode n:1 lags behind the leader."
            }
            Code::NamenodeJoining => {
                namenodes[0].role = "learner".to_owned();
                "n:0 has not finished joining"
            }
            Code::NamenodeDiskLow => {
                namenodes[0].disk_low = true;
                "The disks of 1 of 3 namenodes are almost full."
            }
            Code::VolumeFailed => {
                datanodes[0].volumes[1].failed = true;
                "1 of 6 datanode disks has failed: volume /data/2 of d:0."
            }
            Code::VolumeHanging => {
                datanodes[0].volumes[1].hanging = true;
                "1 of 6 datanode disks does not answer: volume /data/2 of d:0."
            }
            Code::VolumeUnencrypted => {
                datanodes[0].volumes[1].reason = VolumeReport::BARRED.to_owned();
                "missing on volume /data/2 of d:0."
            }
            Code::DatanodeFull => {
                (status.replication, datanodes[0].full) = (2, true);
                "1 of 3 datanodes is almost full."
            }
            Code::DatanodeRefused => {
                let (address, reason) = ("d:9".into(), "a clone".into());
                status.refused = vec![RefusedDatanode { address, reason }; 5];
                "Datanode d:9 was refused: a clone (and 2 more)."
            }
            Code::DecommissionBlocked => {
                counts.chunks_staying = 2;
                datanodes[2].set_state(DatanodeAdminState::Decommissioning);
                "Datanode 2 cannot be decommissioned yet: for 2 of 10 chunks"
            }
            Code::ClientStalled => {
                background.stalled_clients = vec![StalledClient::default()];
                "cannot commit its changes"
            }
            Code::Paused => {
                status.paused = true;
                "are paused"
            }
            Code::BackupDataUnavailable => {
                counts.chunks_held_unavailable = 2;
                "A backup refers to 2 chunks"
            }
            Code::DeletedDataLost => {
                background.chunks_lost_in_trash = 1;
                "Deleted files have lost data in 1 chunk"
            }
            Code::SnapshotRefused => {
                background.snapshots_refused = 1;
                "cannot take 1 scheduled snapshot"
            }
            Code::CertificateExpiring => {
                self.expire_certificate(900, 129);
                "The CA certificate on d:0 expires within 29 days."
            }
            Code::TimeAhead => {
                status.time_ahead_ms = 3 * 3_600_000;
                "The cluster's time is 3 hours ahead"
            }
            Code::ClusterOpen => {
                status.open = Some(Default::default());
                "The cluster is open"
            }
            Code::FilesShortened => {
                background.shortened_count = 1;
                "shortened 1 file"
            }
        }
    }
}

#[test]
fn every_code_has_a_cause_and_reaches_the_summary() {
    assert_eq!(Cluster::new().health().findings, []);
    for &code in Code::ALL.iter().filter(|it| **it != Code::NoAnswer) {
        let mut cluster = Cluster::new();
        let text = cluster.cause(code);
        let (finding, health) = (cluster.finding(code), cluster.health());
        assert!(finding.text.contains(text), "{finding}");
        assert!(finding.advice.ends_with('.'), "{finding}");
        assert!(health.summary().contains(text), "{health:?}");
        assert_eq!(health.severity(), code.severity(), "{health:?}");
    }
    assert!(Code::ALL.is_sorted_by(|a, b| a.severity() >= b.severity()));
}

#[test]
fn every_code_has_one_entry_in_the_guide_and_an_alert() {
    let guide = include_str!("../../../docs/guide/troubleshooting.md");
    let (_, section) = guide.split_once("## Findings of `dfs status`").unwrap();
    let (section, _) = section.split_once("\n## ").unwrap();
    let rows = section.lines().filter_map(|it| it.strip_prefix("| `"));
    let entries = Vec::from_iter(rows.filter_map(|it| it.split('`').next()));
    assert_eq!(
        entries,
        Vec::from_iter(Code::ALL.iter().map(|it| it.name()))
    );

    let rules = include_str!("../../../deploy/prometheus/cairn.rules.yml");
    let selectors = rules.split("cluster_finding{code=").skip(1);
    let selectors = selectors.filter_map(|it| it.split('"').nth(1));
    let alerted: std::collections::BTreeSet<_> = selectors.flat_map(|it| it.split('|')).collect();
    let serious = Code::ALL
        .iter()
        .filter(|it| it.severity() > Severity::Notice || it.name() == "cluster-open");
    assert_eq!(alerted, serious.map(|it| it.name()).collect());
}

#[test]
fn data_is_called_safe_only_while_nothing_puts_it_in_doubt() {
    for code in [Code::NamenodeDown, Code::DatanodeUnneeded, Code::Paused] {
        let health = Cluster::with(code).health();
        assert!(health.is_safe() && health.summary().starts_with("All data is safe"));
    }
    for code in [
        Code::NoLeader,
        Code::InRecovery,
        Code::DataLost,
        Code::MostProbesFail,
        Code::NewLeader,
        Code::MarginUnknown,
        Code::ReportsPending,
        Code::DataAtRisk,
        Code::UnderReplicated,
        Code::Misplaced,
        Code::DatanodeLate,
        Code::DatanodeStopped,
        Code::DatanodeDead,
        Code::DatanodeInMaintenance,
    ] {
        let health = Cluster::with(code).health();
        assert!(!health.is_safe(), "{health:?}");
        assert!(!health.summary().contains("is safe"), "{health:?}");
    }
    let health = Cluster::with(Code::ClusterFull).health();
    assert!(!health.is_safe() && health.summary().starts_with("NO NEW DATA"));
}

#[test]
fn one_finding_does_not_hide_another() {
    let mut cluster = Cluster::new();
    let codes = [
        Code::DataUnavailable,
        Code::DataLost,
        Code::UnderReplicated,
        Code::NamenodeDown,
        Code::VolumeHanging,
        Code::TimeAhead,
    ];
    for code in codes.into_iter().rev() {
        cluster.cause(code);
    }
    let found = cluster.health().findings;
    assert_eq!(Vec::from_iter(found.iter().map(|it| it.code)), codes);
}

#[test]
fn data_is_called_damaged_only_if_nothing_absent_can_hold_it() {
    let advice = |code| {
        let mut cluster = Cluster::with(Code::DataUnavailable);
        cluster.cause(code);
        let found = cluster.health().findings;
        Vec::from_iter(found.iter().map(Finding::to_string)).join(" ")
    };
    assert!(advice(Code::Paused).contains("the data is damaged"));
    for code in [
        Code::DatanodeUnneeded,
        Code::DatanodeDead,
        Code::DatanodeInMaintenance,
        Code::VolumeFailed,
        Code::ReportsPending,
        Code::InRecovery,
        Code::MetadataOutOfDate,
        Code::NewLeader,
    ] {
        let advice = advice(code);
        let is_final = advice.contains("damaged") || advice.contains("forget");
        assert!(!is_final, "{advice}");
    }
}

#[test]
fn a_dead_datanode_is_called_unneeded_only_if_all_data_is_known_to_be_complete() {
    for code in [
        Code::ReportsPending,
        Code::MarginUnknown,
        Code::MostProbesFail,
        Code::DataAtRisk,
        Code::Misplaced,
    ] {
        let mut cluster = Cluster::with(Code::DatanodeUnneeded);
        cluster.cause(code);
        assert_eq!(cluster.finding(Code::DatanodeDead).count, 1);
    }
}

#[test]
fn a_recovery_hides_no_loss() {
    let mut cluster = Cluster::with(Code::InRecovery);
    cluster.cause(Code::DataLost);
    assert!(
        cluster
            .finding(Code::DataLost)
            .advice
            .contains("delete nothing")
    );
}

#[test]
fn a_new_leader_judges_the_data_once_it_has_waited() {
    let mut cluster = Cluster::with(Code::DataUnavailable);
    cluster.cause(Code::NewLeader);
    cluster.status.datanodes[0].alive = false;
    assert_eq!(cluster.health().severity(), Severity::Warning);
    cluster.status.datanodes[0].silent_ms = 60_000;
    assert_eq!(cluster.finding(Code::DataUnavailable).count, 2);
}

#[test]
fn learners_and_decommissioned_datanodes_are_not_needed() {
    let mut cluster = Cluster::with(Code::DatanodeUnneeded);
    cluster.status.datanodes[3].set_state(DatanodeAdminState::Decommissioned);
    cluster.expire_certificate(130, 900);
    assert_eq!(cluster.health().findings, []);
    cluster.status.namenodes.truncate(2);
    cluster.status.namenodes[1].role = "learner".to_owned();
    cluster.status.namenodes[1].reachable = false;
    assert_eq!(cluster.health().severity(), Severity::Warning);
}

#[test]
fn a_full_cluster_names_what_holds_the_space_largest_first() {
    let mut cluster = Cluster::with(Code::ClusterFull);
    let counts = &mut cluster.status.counts;
    (counts.chunk_bytes, counts.live_bytes) = (1000, 900);
    (counts.snapshot_bytes, counts.chunks_held) = (600, 1);
    // Clones can make the trash's count exceed what is stored.
    counts.trash_bytes = 5000;
    let advice = cluster.finding(Code::ClusterFull).advice;
    let expected = "It stores 600 B in snapshots (dfs snapshot ls), 300 B in the trash (dfs trash ls), \
                    100 B or less held for backups (dfs admin holds). Free";
    assert!(advice.starts_with(expected), "{advice}");
}

#[test]
fn stripes_are_described_apart_from_replicated_chunks() {
    let mut cluster = Cluster::with(Code::UnderReplicated);
    let storage = &mut cluster.background.storage;
    (storage.stripes, storage.stripes_degraded) = (4, 2);
    (storage.stripes_misplaced, storage.stripes_unreadable) = (1, 1);
    cluster.background.chunks_misplaced = 1;
    cluster.status.counts.chunks_unavailable = 1;
    let expected = "DATA UNAVAILABLE: 1 of 4 stripes has too few live fragments. \
        2 of 10 chunks have fewer replicas than they should, and 2 of 4 stripes lack fragments. \
        1 of 4 stripes is misplaced, with too many fragments on one datanode, host or rack.";
    assert_eq!(cluster.health().summary(), expected);
}

#[test]
fn an_open_cluster_is_asked_to_finish_its_upgrade_before_it_is_secured() {
    for (level, start) in [
        (16, "Finish the upgrade"),
        (17, "Run sudo dfs admin secure"),
    ] {
        let mut cluster = Cluster::new();
        cluster.status.level = level;
        cluster.status.open = Some(Default::default());
        let findings = cluster.health().findings;
        let open = findings.iter().find(|it| it.code == Code::ClusterOpen);
        assert!(open.unwrap().advice.starts_with(start), "{findings:?}");
    }
}

#[test]
fn the_summary_gives_the_margin() {
    for (least, at_risk, text) in [
        (
            [2, 1, 1],
            0,
            "All data is safe: it survives the loss of 2 more datanodes, 1 host or 1 rack.",
        ),
        (
            [2, 0, 0],
            0,
            "the loss of 2 more datanodes, but not of a host or a rack.",
        ),
        ([0, 0, 0], 0, "replication 1 survives no loss"),
        (
            [1, 1, 0],
            3,
            "1 more datanode or 1 host, but not of a rack. 3 chunks are at risk",
        ),
    ] {
        let mut cluster = Cluster::new();
        cluster.set_margin(least).chunks_at_risk = at_risk;
        let summary = cluster.health().summary();
        assert!(summary.contains(text), "{summary}");
    }
}
