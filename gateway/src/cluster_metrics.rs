//! What this gateway last saw of the cluster, as metrics: the numbers of `dfs status`, for alerts and dashboards.

use cairn_client::{Safety, has_quorum, is_almost_full, verdict};
use cairn_daemon::telemetry::Metrics as Registry;
use cairn_daemon::telemetry::prometheus_client::metrics::gauge::Gauge;
use cairn_protocol::messages::admin::{DatanodeAdminState, DatanodeStatus, StatusReply};
use cairn_protocol::messages::datanode::VolumeReport;

use crate::lookout::SpaceSample;

/// Handles of the gauges. They keep what was seen last while the cluster does not answer; `answers` says whether it does.
#[derive(Debug)]
pub(crate) struct ClusterMetrics {
    answers: Gauge,
    safety: Gauge,
    files: Gauge,
    sessions: Gauge,
    term: Gauge,
    chunks: Gauge,
    under_replicated: Gauge,
    unavailable: Gauge,
    lossy: Gauge,
    copies_running: Gauge,
    live_bytes: Gauge,
    capacity_bytes: Gauge,
    used_bytes: Gauge,
    available_bytes: Gauge,
    datanodes: Gauge,
    datanodes_dead: Gauge,
    datanodes_away: Gauge,
    datanodes_full: Gauge,
    volumes_failed: Gauge,
    volumes_hanging: Gauge,
    namenodes: Gauge,
    namenodes_silent: Gauge,
    namenodes_disk_low: Gauge,
}

impl ClusterMetrics {
    pub(crate) fn new(registry: &Registry) -> Self {
        let gauge = |noun: &str, unit: &str, help: &str| {
            registry.gauge(&format!("cluster_{noun}"), unit, help)
        };
        Self {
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
            live_bytes: gauge("live", "bytes", "Distinct bytes that files use"),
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
        }
    }

    /// The cluster did not answer.
    pub(crate) fn silent(&self) {
        self.answers.set(0);
        self.safety.set(2);
    }

    pub(crate) fn seen(&self, status: &StatusReply, space: &SpaceSample) {
        let silent = status.namenodes.iter().filter(|one| !one.reachable).count();
        self.namenodes.set(status.namenodes.len() as i64);
        self.namenodes_silent.set(silent as i64);
        // What members know by themselves is no answer of the cluster: who lives, and what is at risk, stays as it was heard last.
        if status.local || !has_quorum(status) {
            return self.silent();
        }
        self.answers.set(1);
        let counts = &status.counts;
        let datanodes = &status.datanodes;
        // Who is away on purpose wakes nobody.
        let dead = datanodes.iter().filter(|one| !one.alive && !is_let_go(one));
        let dead = dead.count();
        let away = datanodes.iter().filter(|one| !one.alive);
        let away = away.filter(|one| one.state() == DatanodeAdminState::Maintenance);
        let full = datanodes.iter().filter(|one| is_almost_full(one)).count();
        let volumes = |which: fn(&VolumeReport) -> bool| {
            let volumes = datanodes.iter().flat_map(|one| &one.volumes);
            volumes.filter(|volume| which(volume)).count() as u64
        };
        let low = status.namenodes.iter().filter(|one| one.disk_low).count();
        self.safety.set(match verdict(status).safety {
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
            gauge.set(i64::try_from(number).unwrap_or(i64::MAX));
        }
    }
}

fn is_let_go(datanode: &DatanodeStatus) -> bool {
    matches!(
        datanode.state(),
        DatanodeAdminState::Maintenance | DatanodeAdminState::Decommissioned
    )
}
