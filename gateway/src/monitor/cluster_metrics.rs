//! What this gateway last saw of the cluster, as metrics: the numbers of `dfs status`, for alerts and dashboards.

mod background;
mod clients;
mod gauge_set;
mod mirrors;
mod optional_gauge;

use cairn_client::{
    BackgroundStatus, Mirror, Safety, SpaceBreakdown, has_quorum, is_almost_full,
    verdict_with_background,
};
use cairn_daemon::telemetry::Metrics as Registry;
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
use crate::status::is_unsound;

/// Handles of the gauges. They keep what was seen last while the cluster does not answer; `answers` says whether it does.
/// A gauge is exported only once its value is known.
#[derive(Debug)]
pub(crate) struct ClusterMetrics {
    background: BackgroundMetrics,
    clients: ClientMetrics,
    mirrors: MirrorMetrics,
    backup_times: GaugeSet,
    expiry_suspended: OptionalGauge,
    expiry_overdue: OptionalGauge,
    answers: OptionalGauge,
    safety: OptionalGauge,
    files: OptionalGauge,
    sessions: OptionalGauge,
    term: OptionalGauge,
    chunks: OptionalGauge,
    under_replicated: OptionalGauge,
    unavailable: OptionalGauge,
    lossy: OptionalGauge,
    copies_running: OptionalGauge,
    live_bytes: OptionalGauge,
    stored_bytes: OptionalGauge,
    file_bytes: OptionalGauge,
    open_bytes: OptionalGauge,
    trash_bytes: OptionalGauge,
    snapshot_bytes: OptionalGauge,
    held_bytes: OptionalGauge,
    unused_bytes: OptionalGauge,
    capacity_bytes: OptionalGauge,
    used_bytes: OptionalGauge,
    available_bytes: OptionalGauge,
    datanodes: OptionalGauge,
    datanodes_dead: OptionalGauge,
    datanodes_away: OptionalGauge,
    datanodes_full: OptionalGauge,
    volumes_failed: OptionalGauge,
    volumes_hanging: OptionalGauge,
    namenodes: OptionalGauge,
    namenodes_silent: OptionalGauge,
    namenodes_disk_low: OptionalGauge,
    namenode_unsound: GaugeSet,
    level: OptionalGauge,
    level_supported: OptionalGauge,
    last_backup: OptionalGauge,
    holds: OptionalGauge,
    held: OptionalGauge,
    held_unavailable: OptionalGauge,
    paused: OptionalGauge,
    recovering: OptionalGauge,
    datanodes_refused: OptionalGauge,
    datanodes_ahead: OptionalGauge,
    certificate_expiry: OptionalGauge,
}

impl ClusterMetrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        let gauge = |noun: &str, unit: &str, help: &str| {
            let name = format!("cluster_{noun}");
            registry.register(&name, unit, help, OptionalGauge::default())
        };
        let gauges = |noun: &str, unit: &str, help: &str| {
            GaugeSet::new(registry.gauges(&format!("cluster_{noun}"), unit, help))
        };
        Self {
            background: BackgroundMetrics::new(registry),
            clients: ClientMetrics::new(registry),
            mirrors: MirrorMetrics::new(registry),
            backup_times: GaugeSet::new(registry.gauges(
                "cluster_backup_job_timestamp",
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
            files: gauge("files", "", "Files"),
            sessions: gauge("sessions", "", "Client sessions"),
            term: gauge("term", "", "Raft term: grows with each election"),
            chunks: gauge("chunks", "", "Chunks"),
            under_replicated: gauge(
                "chunks_under_replicated",
                "",
                "Chunks with fewer live replicas than their replication factor",
            ),
            unavailable: gauge("chunks_unavailable", "", "Chunks with no live replica"),
            lossy: gauge(
                "chunks_lossy",
                "",
                "Chunks with committed bytes that no replica holds",
            ),
            copies_running: gauge("copies_running", "", "Replica copies in progress"),
            live_bytes: gauge(
                "live",
                "bytes",
                "Distinct bytes that files, the trash and snapshots use",
            ),
            stored_bytes: gauge(
                "stored",
                "bytes",
                "Bytes before replication: the sum of file, open, trash, snapshot, held and unused bytes",
            ),
            file_bytes: gauge("file", "bytes", "Bytes that live files use"),
            open_bytes: gauge(
                "open",
                "bytes",
                "Bytes of deleted files that are still open, and of uploads",
            ),
            trash_bytes: gauge(
                "trash",
                "bytes",
                "Bytes that files in the trash use, and no live file",
            ),
            snapshot_bytes: gauge("snapshot", "bytes", "Bytes that only snapshots use"),
            held_bytes: gauge("held", "bytes", "Bytes that are kept only for backups"),
            unused_bytes: gauge(
                "unused",
                "bytes",
                "Bytes that are unused and not yet reclaimed",
            ),
            capacity_bytes: gauge("capacity", "bytes", "Capacity of all volumes"),
            used_bytes: gauge("used", "bytes", "Bytes of all replicas"),
            available_bytes: gauge(
                "available",
                "bytes",
                "Bytes available on the volumes of live datanodes",
            ),
            datanodes: gauge("datanodes", "", "Registered datanodes"),
            datanodes_dead: gauge(
                "datanodes_dead",
                "",
                "Dead datanodes, except those in maintenance or decommissioned",
            ),
            datanodes_away: gauge(
                "datanodes_away",
                "",
                "Datanodes in maintenance that send no heartbeats",
            ),
            datanodes_full: gauge(
                "datanodes_full",
                "",
                "Datanodes that are almost full and accept no new data",
            ),
            volumes_failed: gauge(
                "volumes_failed",
                "",
                "Volumes taken out of service after a failure",
            ),
            volumes_hanging: gauge("volumes_hanging", "", "Volumes whose disks do not respond"),
            namenodes: gauge("namenodes", "", "Namenodes"),
            namenodes_silent: gauge(
                "namenodes_silent",
                "",
                "Namenodes that the leader cannot reach",
            ),
            namenodes_disk_low: gauge(
                "namenodes_disk_low",
                "",
                "Namenodes whose free disk space is below their reserve",
            ),
            namenode_unsound: gauges(
                "namenode_unsound",
                "",
                "1 if a namenode reports a fault, lags or is unreachable, by namenode",
            ),
            level: gauge("level", "", "Feature level of the cluster"),
            level_supported: gauge(
                "level_supported",
                "",
                "Highest feature level that all nodes are known to support",
            ),
            last_backup: gauge(
                "last_backup_timestamp",
                "seconds",
                "When the last complete backup began, in Unix time; 0 if there was none",
            ),
            holds: gauge("holds", "", "Backups whose chunks are kept from deletion"),
            held: gauge(
                "chunks_held",
                "",
                "Unused chunks that are kept for a backup",
            ),
            held_unavailable: gauge(
                "chunks_held_unavailable",
                "",
                "Chunks that are kept for a backup and have no live replica",
            ),
            paused: gauge(
                "paused",
                "",
                "1 while deletion, repair and balancing are paused",
            ),
            recovering: gauge(
                "recovering",
                "",
                "1 while the cluster is in recovery, and therefore read-only",
            ),
            datanodes_refused: gauge(
                "datanodes_refused",
                "",
                "Datanode processes that the leader refused to register in the last minutes",
            ),
            datanodes_ahead: gauge(
                "datanodes_ahead",
                "",
                "Datanodes with chunks that are newer than the metadata",
            ),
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
        self.safety.set(2);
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
        // What members know by themselves is no answer of the cluster: who lives, and what is at risk, stays as it was heard last.
        if status.local || !has_quorum(status) {
            return self.silent();
        }
        self.answers.set(1);
        let counts = &status.counts;
        let datanodes = &status.datanodes;
        // Who is away on purpose wakes nobody.
        let dead = datanodes.iter().filter(|one| !one.alive && !is_let_go(one));
        let dead = dead.filter(|one| !is_unreachable(one)).count();
        let away = datanodes.iter().filter(|one| !one.alive);
        let away = away.filter(|one| one.state() == DatanodeAdminState::Maintenance);
        let full = datanodes.iter().filter(|one| is_almost_full(one)).count();
        let volumes = |which: fn(&VolumeReport) -> bool| {
            let volumes = datanodes.iter().flat_map(|one| &one.volumes);
            volumes.filter(|volume| which(volume)).count() as u64
        };
        let low = status.namenodes.iter().filter(|one| one.disk_low).count();
        let verdict = verdict_with_background(status, background);
        self.safety.set(match verdict.safety {
            Safety::Safe => 0,
            Safety::Warned => 1,
            Safety::Bad => 2,
        });
        for (gauge, number) in [
            (&self.files, counts.files),
            (&self.sessions, status.session_count),
            (&self.term, status.term),
            (&self.chunks, counts.chunks),
            (&self.under_replicated, counts.chunks_under_replicated),
            (&self.unavailable, counts.chunks_unavailable),
            (&self.lossy, counts.chunks_lossy),
            (&self.copies_running, counts.copies_running),
            (&self.live_bytes, counts.live_bytes),
            (&self.stored_bytes, counts.chunk_bytes),
            (&self.file_bytes, stored.file_bytes),
            (&self.open_bytes, stored.open_bytes),
            (&self.trash_bytes, stored.trash_bytes),
            (&self.snapshot_bytes, stored.snapshot_bytes),
            (&self.held_bytes, stored.held_bytes),
            (&self.unused_bytes, stored.unused_bytes),
            (&self.capacity_bytes, space.capacity_bytes),
            (&self.used_bytes, space.used_bytes),
            (&self.available_bytes, space.available_bytes),
            (&self.datanodes, datanodes.len() as u64),
            (&self.datanodes_dead, dead as u64),
            (&self.datanodes_away, away.count() as u64),
            (&self.datanodes_full, full as u64),
            (&self.volumes_failed, volumes(|one| one.failed)),
            (&self.volumes_hanging, volumes(|one| one.hanging)),
            (&self.namenodes_disk_low, low as u64),
        ] {
            gauge.set(number);
        }
        self.set_maintenance(status);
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

    fn set_maintenance(&self, status: &StatusReply) {
        let ahead = status.datanodes.iter().filter(|one| one.is_ahead).count();
        self.level.set(level::reported(status.level).into());
        self.level_supported.set(supported_level(status).into());
        self.last_backup.set(status.last_backup_ms / 1000);
        self.holds.set(status.holds.len() as u64);
        self.held.set(status.counts.chunks_held);
        self.held_unavailable
            .set(status.counts.chunks_held_unavailable);
        self.paused.set(status.paused.into());
        self.recovering.set(status.recovery.is_some().into());
        self.datanodes_refused.set(status.refused.len() as u64);
        self.datanodes_ahead.set(ahead as u64);
        let expiry = earliest_expiry_ms(status).map(|ms| ms / 1000);
        self.certificate_expiry.set_optional(expiry);
    }

    fn set_unsound(&self, namenodes: &[NamenodeStatus]) {
        let series =
            |it: &NamenodeStatus| ([("namenode", it.address.clone())], is_unsound(it).into());
        self.namenode_unsound.set(namenodes.iter().map(series));
    }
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
