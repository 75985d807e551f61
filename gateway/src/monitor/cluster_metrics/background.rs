//! The metrics of the leader's background work.

use cairn_client::{BackgroundStatus, JobStatus};
use cairn_daemon::telemetry::prometheus_client::metrics::family::Family;
use cairn_daemon::telemetry::prometheus_client::metrics::gauge::Gauge;
use cairn_daemon::telemetry::{Label, Metrics as Registry};

use super::optional_gauge::OptionalGauge;

/// Extracts a gauge's value, if it is known.
type Figure<T> = fn(&T) -> Option<u64>;

#[derive(Debug)]
pub(super) struct BackgroundMetrics {
    of_cluster: Vec<(OptionalGauge, Figure<BackgroundStatus>)>,
    of_jobs: Vec<(Family<Label, Gauge>, Figure<JobStatus>)>,
}

impl BackgroundMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let gauge = |noun: &str, unit: &str, help: &str, figure: Figure<BackgroundStatus>| {
            let name = format!("cluster_{noun}");
            (
                registry.register(&name, unit, help, OptionalGauge::default()),
                figure,
            )
        };
        let gauges = |noun: &str, unit: &str, help: &str, figure: Figure<JobStatus>| {
            (
                registry.gauges(&format!("cluster_{noun}"), unit, help),
                figure,
            )
        };
        let of_cluster = vec![
            gauge(
                "datanodes_unreachable",
                "",
                "Datanodes that send heartbeats but fail probes of their data port, up to 100",
                |it| Some(it.unreachable.len() as u64),
            ),
            gauge(
                "margin_datanodes",
                "",
                "Further datanodes whose loss all data survives; absent while that is unknown",
                |it| Some(it.margin.as_ref()?.least?.datanodes.into()),
            ),
            gauge(
                "margin_hosts",
                "",
                "Further hosts whose loss all data survives; absent while that is unknown",
                |it| Some(it.margin.as_ref()?.least?.hosts.into()),
            ),
            gauge(
                "margin_racks",
                "",
                "Further racks whose loss all data survives; absent while that is unknown",
                |it| Some(it.margin.as_ref()?.least?.racks.into()),
            ),
            gauge(
                "chunks_at_risk",
                "",
                "Chunks that should survive the loss of one datanode, host or rack, and would not",
                |it| Some(it.margin.as_ref()?.chunks_at_risk),
            ),
            gauge(
                "chunks_misplaced",
                "",
                "Chunks with enough replicas, but in too few racks or hosts, and misplaced stripes",
                |it| Some(it.chunks_misplaced),
            ),
            gauge(
                "chunks_delayed",
                "",
                "Chunks whose repair waits for a dead datanode to return",
                |it| Some(it.chunks_delayed),
            ),
            gauge(
                "reports_pending",
                "",
                "Datanodes whose replicas the leader has yet to verify",
                |it| Some(it.reports_pending),
            ),
            gauge(
                "scanning",
                "",
                "1 while the leader has chunks left to scan, so counts may be too low",
                |it| Some(it.is_scanning.into()),
            ),
            gauge(
                "oldest_unscrubbed",
                "seconds",
                "Longest time that a replica has gone without a scrub",
                |it| it.oldest_unscrubbed_ms.map(|ms| ms / 1000),
            ),
            gauge("stripes", "", "Erasure-coded chunks", |it| {
                Some(it.storage.stripes)
            }),
            gauge(
                "stripes_degraded",
                "",
                "Readable stripes that lack a fragment; part of chunks_under_replicated",
                |it| Some(it.storage.stripes_degraded),
            ),
            gauge(
                "stripes_misplaced",
                "",
                "Stripes with too many fragments on one datanode, host or rack; part of chunks_misplaced",
                |it| Some(it.storage.stripes_misplaced),
            ),
            gauge(
                "stripes_unreadable",
                "",
                "Stripes with too few live fragments to decode; part of chunks_unavailable",
                |it| Some(it.storage.stripes_unreadable),
            ),
            gauge("coded", "bytes", "Data in stripes, without parity", |it| {
                Some(it.storage.coded_bytes)
            }),
            gauge(
                "fragment",
                "bytes",
                "Size of the fragments of all stripes, with parity",
                |it| Some(it.storage.fragment_bytes),
            ),
            gauge(
                "saved",
                "bytes",
                "Space that erasure coding saves, estimated at the default replication",
                |it| Some(it.storage.saved_bytes),
            ),
            gauge(
                "datanodes_ssd",
                "",
                "Datanodes of storage class ssd",
                |it| Some(it.ssd_datanodes.len() as u64),
            ),
        ];
        let of_jobs = vec![
            gauges(
                "job_backlog_chunks",
                "",
                "Chunks that need background work, by kind",
                |it| Some(it.backlog_chunks),
            ),
            gauges(
                "job_backlog",
                "bytes",
                "Bytes that background work has yet to write, by kind",
                |it| Some(it.backlog_bytes),
            ),
            gauges(
                "jobs_running",
                "",
                "Background jobs in progress, by kind",
                |it| Some(it.running),
            ),
            gauges(
                "jobs_failed",
                "",
                "Background jobs that failed since the last election, by kind",
                |it| Some(it.failed),
            ),
            gauges(
                "job_bytes_per_second",
                "",
                "Rate of background work over the last minute, by kind",
                |it| Some(it.bytes_per_second),
            ),
            gauges(
                "job_time_left",
                "seconds",
                "Time that the backlog needs at that rate, by kind; absent without either",
                JobStatus::seconds_left,
            ),
        ];
        Self {
            of_cluster,
            of_jobs,
        }
    }

    /// `None` if the leader's software does not report background work.
    pub(super) fn set(&self, status: Option<&BackgroundStatus>) {
        for (gauge, figure) in &self.of_cluster {
            gauge.set_optional(status.and_then(figure));
        }
        for (family, figure) in &self.of_jobs {
            let Some(status) = status else {
                family.clear();
                continue;
            };
            for job in &status.jobs {
                let label = [("kind", job.kind.clone())];
                if let Some(value) = figure(job) {
                    let value = i64::try_from(value).unwrap_or(i64::MAX);
                    family.get_or_create(&label).set(value);
                } else {
                    family.remove(&label);
                }
            }
        }
    }
}
