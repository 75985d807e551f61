//! What this gateway last saw of the cluster, as metrics: the numbers of `dfs status`, for alerts and dashboards.

mod background;
mod clients;
mod gauge_set;
mod mirrors;
mod optional_gauge;

use cairn_client::{
    BackgroundStatus, FindingCode, Health, Mirror, Severity, SpaceBreakdown, has_quorum,
    is_almost_full,
};
use cairn_daemon::telemetry::prometheus_client::metrics::family::Family;
use cairn_daemon::telemetry::prometheus_client::metrics::gauge::Gauge;
use cairn_daemon::telemetry::{Label, Metrics as Registry};
use cairn_protocol::level;
use cairn_protocol::messages::admin::{
    DatanodeAdminState, DatanodeStatus, NamenodeStatus, StatusReply,
};
use cairn_protocol::messages::backup_job::BackupJob;
use cairn_protocol::messages::datanode::VolumeReport;
use cairn_protocol::messages::reachability::is_unreachable;

use self::background::BackgroundMetrics;
use self::clients::ClientMetrics;
use self::gauge_set::GaugeSet;
use self::mirrors::MirrorMetrics;
use self::optional_gauge::OptionalGauge;
use crate::monitor::expiry::ExpiryCounts;
use crate::monitor::lookout::SpaceSample;

/// An answer of the leader.
struct Report<'a> {
    status: &'a StatusReply,
    space: &'a SpaceSample,
    stored: SpaceBreakdown,
}

/// Extracts a gauge's value.
type Figure = fn(&Report) -> u64;

impl Report<'_> {
    fn datanodes(&self, which: fn(&DatanodeStatus) -> bool) -> u64 {
        self.status.datanodes.iter().filter(|it| which(it)).count() as u64
    }

    fn volumes(&self, which: fn(&VolumeReport) -> bool) -> u64 {
        let volumes = self.status.datanodes.iter().flat_map(|it| &it.volumes);
        volumes.filter(|it| which(it)).count() as u64
    }
}

/// Handles of the gauges. They keep what was seen last while the cluster does not answer; `answers` says whether it does.
/// A gauge is exported only once its value is known.
#[derive(Debug)]
pub(crate) struct ClusterMetrics {
    figures: Vec<(OptionalGauge, Figure)>,
    findings: Family<Label, Gauge>,
    background: BackgroundMetrics,
    clients: ClientMetrics,
    mirrors: MirrorMetrics,
    backup_times: GaugeSet,
    expiry_suspended: OptionalGauge,
    expiry_overdue: OptionalGauge,
    answers: OptionalGauge,
    safety: OptionalGauge,
    namenodes: OptionalGauge,
    namenodes_silent: OptionalGauge,
    namenode_unsound: GaugeSet,
    certificate_expiry: OptionalGauge,
}

impl ClusterMetrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        let gauge = |noun: &str, unit: &str, help: &str| {
            let name = format!("cluster_{noun}");
            registry.register(&name, unit, help, OptionalGauge::default())
        };
        let gauges = |noun: &str, unit: &str, help: &str| {
            registry.gauges(&format!("cluster_{noun}"), unit, help)
        };
        Self {
            figures: figures(registry),
            findings: gauges(
                "finding",
                "",
                "How many things a finding of dfs status concerns, or 0, by code",
            ),
            background: BackgroundMetrics::new(registry),
            clients: ClientMetrics::new(registry),
            mirrors: MirrorMetrics::new(registry),
            backup_times: GaugeSet::new(gauges(
                "backup_job_timestamp",
                "seconds",
                "The time of the contents of a job's last backup, or of its first run if none has succeeded, in Unix time, by name",
            )),
            expiry_suspended: gauge(
                "expiry_suspended",
                "",
                "Directories whose expiry rules are suspended",
            ),
            expiry_overdue: gauge(
                "expiry_overdue",
                "",
                "Directories whose expiry rules have had no complete run for two days",
            ),
            answers: gauge(
                "answers",
                "",
                "1 if the cluster answered the last status request",
            ),
            safety: gauge(
                "safety",
                "",
                "Cluster health: 0 ok, 1 degraded, 2 some data cannot be read or changed",
            ),
            namenodes: gauge("namenodes", "", "Namenodes"),
            namenodes_silent: gauge(
                "namenodes_silent",
                "",
                "Namenodes that the leader cannot reach",
            ),
            namenode_unsound: GaugeSet::new(gauges(
                "namenode_unsound",
                "",
                "1 if a namenode reports a fault, lags or is unreachable, by namenode",
            )),
            certificate_expiry: gauge(
                "certificate_expiry_timestamp",
                "seconds",
                "When the first certificate of any node or of the CA expires, in Unix time; only with TLS",
            ),
        }
    }

    /// The cluster did not answer.
    pub(crate) fn silent(&self) {
        self.answers.set(0);
        self.set_health(&Health::without_answer(""));
    }

    fn set_health(&self, health: &Health) {
        self.safety.set(match health.severity() {
            Severity::Notice => 0,
            Severity::Warning => 1,
            Severity::Error => 2,
        });
        // An election must not restart the timers of the alerts.
        let keeps_others = health.findings.iter().any(|it| it.code.hides_others());
        for &code in FindingCode::ALL {
            let gauge = self
                .findings
                .get_or_create(&[("code", code.name().to_owned())]);
            let found = health.findings.iter().find(|it| it.code == code);
            if found.is_some() || !keeps_others || code.hides_others() {
                gauge.set(found.map_or(0, |it| it.count.cast_signed()));
            }
        }
    }

    pub(crate) fn seen(
        &self,
        status: &StatusReply,
        background: Option<&BackgroundStatus>,
        space: &SpaceSample,
        stored: SpaceBreakdown,
    ) {
        let silent = status.namenodes.iter().filter(|one| !one.reachable).count();
        self.namenodes.set(status.namenodes.len() as u64);
        self.namenodes_silent.set(silent as u64);
        self.set_unsound(&status.namenodes);
        self.set_health(&Health::of(status, background));
        self.answers.set(has_quorum(status).into());
        // What members know by themselves is no answer of the cluster: the figures stay as they were heard last.
        if !has_quorum(status) {
            return;
        }
        let report = Report {
            status,
            space,
            stored,
        };
        for (gauge, figure) in &self.figures {
            gauge.set(figure(&report));
        }
        let expiry = earliest_expiry_ms(status).map(|ms| ms / 1000);
        self.certificate_expiry.set_optional(expiry);
        self.background.set(background);
        self.clients.set(background);
    }

    pub(crate) fn set_expiry(&self, counts: ExpiryCounts) {
        self.expiry_suspended.set(counts.suspended.into());
        self.expiry_overdue.set(counts.overdue.into());
    }

    pub(crate) fn set_backup_jobs(&self, jobs: &[BackupJob]) {
        let series = |it: &BackupJob| {
            (
                [("name", it.name.clone())],
                it.backup_ms().unwrap_or(it.created_ms) / 1000,
            )
        };
        self.backup_times.set(jobs.iter().map(series));
    }

    pub(crate) fn set_mirrors(&self, mirrors: &[Mirror], now_ms: u64) {
        self.mirrors.set(mirrors, now_ms);
    }

    fn set_unsound(&self, namenodes: &[NamenodeStatus]) {
        let series = |it: &NamenodeStatus| {
            let is_unsound = !it.fault.is_empty() || it.lagging || !it.reachable;
            ([("namenode", it.address.clone())], is_unsound.into())
        };
        self.namenode_unsound.set(namenodes.iter().map(series));
    }
}

fn figures(registry: &Registry) -> Vec<(OptionalGauge, Figure)> {
    let gauge = |noun: &str, unit: &str, help: &str, figure: Figure| {
        let name = format!("cluster_{noun}");
        (
            registry.register(&name, unit, help, OptionalGauge::default()),
            figure,
        )
    };
    vec![
        gauge("files", "", "Files", |it| it.status.counts.files),
        gauge("sessions", "", "Client sessions", |it| {
            it.status.session_count
        }),
        gauge("term", "", "Raft term: grows with each election", |it| {
            it.status.term
        }),
        gauge("chunks", "", "Chunks", |it| it.status.counts.chunks),
        gauge(
            "chunks_under_replicated",
            "",
            "Chunks with fewer live replicas than their replication factor",
            |it| it.status.counts.chunks_under_replicated,
        ),
        gauge(
            "chunks_unavailable",
            "",
            "Chunks with no live replica",
            |it| it.status.counts.chunks_unavailable,
        ),
        gauge(
            "chunks_lossy",
            "",
            "Chunks with committed bytes that no replica holds",
            |it| it.status.counts.chunks_lossy,
        ),
        gauge("copies_running", "", "Replica copies in progress", |it| {
            it.status.counts.copies_running
        }),
        gauge(
            "live",
            "bytes",
            "Distinct bytes that files, the trash and snapshots use",
            |it| it.status.counts.live_bytes,
        ),
        gauge(
            "stored",
            "bytes",
            "Bytes before replication: the sum of file, open, trash, snapshot, held and unused bytes",
            |it| it.status.counts.chunk_bytes,
        ),
        gauge("file", "bytes", "Bytes that live files use", |it| {
            it.stored.file_bytes
        }),
        gauge(
            "open",
            "bytes",
            "Bytes of deleted files that are still open, and of uploads",
            |it| it.stored.open_bytes,
        ),
        gauge(
            "trash",
            "bytes",
            "Bytes that files in the trash use, and no live file",
            |it| it.stored.trash_bytes,
        ),
        gauge("snapshot", "bytes", "Bytes that only snapshots use", |it| {
            it.stored.snapshot_bytes
        }),
        gauge(
            "held",
            "bytes",
            "Bytes that are kept only for backups",
            |it| it.stored.held_bytes,
        ),
        gauge(
            "unused",
            "bytes",
            "Bytes that are unused and not yet reclaimed",
            |it| it.stored.unused_bytes,
        ),
        gauge("capacity", "bytes", "Capacity of all volumes", |it| {
            it.space.capacity_bytes
        }),
        gauge("used", "bytes", "Bytes of all replicas", |it| {
            it.space.used_bytes
        }),
        gauge(
            "available",
            "bytes",
            "Bytes available on the volumes of live datanodes",
            |it| it.space.available_bytes,
        ),
        gauge("datanodes", "", "Registered datanodes", |it| {
            it.status.datanodes.len() as u64
        }),
        gauge(
            "datanodes_dead",
            "",
            "Dead datanodes, except those in maintenance or decommissioned",
            |it| it.datanodes(|one| !one.alive && !is_let_go(one) && !is_unreachable(one)),
        ),
        gauge(
            "datanodes_away",
            "",
            "Datanodes in maintenance that send no heartbeats",
            |it| it.datanodes(|one| !one.alive && one.state() == DatanodeAdminState::Maintenance),
        ),
        gauge(
            "datanodes_full",
            "",
            "Datanodes that are almost full and accept no new data",
            |it| it.datanodes(is_almost_full),
        ),
        gauge(
            "volumes_failed",
            "",
            "Volumes taken out of service after a failure",
            |it| it.volumes(|one| one.failed),
        ),
        gauge(
            "volumes_hanging",
            "",
            "Volumes whose disks do not respond",
            |it| it.volumes(|one| one.hanging),
        ),
        gauge(
            "namenodes_disk_low",
            "",
            "Namenodes whose free disk space is below their reserve",
            |it| {
                it.status
                    .namenodes
                    .iter()
                    .filter(|one| one.disk_low)
                    .count() as u64
            },
        ),
        gauge("level", "", "Feature level of the cluster", |it| {
            level::reported(it.status.level).into()
        }),
        gauge(
            "level_supported",
            "",
            "Highest feature level that all nodes are known to support",
            |it| supported_level(it.status).into(),
        ),
        gauge(
            "last_backup_timestamp",
            "seconds",
            "When the last complete backup began, in Unix time; 0 if there was none",
            |it| it.status.last_backup_ms / 1000,
        ),
        gauge(
            "holds",
            "",
            "Backups whose chunks are kept from deletion",
            |it| it.status.holds.len() as u64,
        ),
        gauge(
            "chunks_held",
            "",
            "Unused chunks that are kept for a backup",
            |it| it.status.counts.chunks_held,
        ),
        gauge(
            "chunks_held_unavailable",
            "",
            "Chunks that are kept for a backup and have no live replica",
            |it| it.status.counts.chunks_held_unavailable,
        ),
        gauge(
            "paused",
            "",
            "1 while deletion, repair and balancing are paused",
            |it| it.status.paused.into(),
        ),
        gauge(
            "recovering",
            "",
            "1 while the cluster is in recovery, and therefore read-only",
            |it| it.status.recovery.is_some().into(),
        ),
        gauge(
            "datanodes_refused",
            "",
            "Datanode processes that the leader refused to register in the last minutes",
            |it| it.status.refused.len() as u64,
        ),
        gauge(
            "datanodes_ahead",
            "",
            "Datanodes with chunks that are newer than the metadata",
            |it| it.datanodes(|one| one.is_ahead),
        ),
    ]
}

/// The datanodes that are not decommissioned.
fn needed_datanodes(status: &StatusReply) -> impl Iterator<Item = &DatanodeStatus> {
    let datanodes = status.datanodes.iter();
    datanodes.filter(|one| one.state() != DatanodeAdminState::Decommissioned)
}

/// A node whose level is not known is taken to support the cluster's level and no more.
fn supported_level(status: &StatusReply) -> u32 {
    let namenodes = status.namenodes.iter().map(|one| one.level);
    let datanodes = needed_datanodes(status).map(|one| one.level);
    let lowest = namenodes.chain(datanodes).min().unwrap_or(0);
    lowest.max(level::reported(status.level))
}

fn earliest_expiry_ms(status: &StatusReply) -> Option<u64> {
    let namenodes = status.namenodes.iter().filter_map(|one| one.certificates);
    let datanodes = needed_datanodes(status).filter_map(|one| one.certificates);
    let all = namenodes.chain(datanodes);
    all.map(|expiry| expiry.earliest_ms()).min()
}

fn is_let_go(datanode: &DatanodeStatus) -> bool {
    matches!(
        datanode.state(),
        DatanodeAdminState::Maintenance | DatanodeAdminState::Decommissioned
    )
}

#[cfg(test)]
mod tests;
