//! What the gateway counts, beside the counters of the daemon that it is part of.

use cairn_daemon::telemetry::prometheus_client::metrics::counter::Counter;
use cairn_daemon::telemetry::prometheus_client::metrics::family::Family;
use cairn_daemon::telemetry::prometheus_client::metrics::gauge::Gauge;
use cairn_daemon::telemetry::prometheus_client::metrics::histogram::Histogram;
use cairn_daemon::telemetry::{Label, Metrics as Registry};

/// Handles of the counters.
pub(crate) struct Metrics {
    registry: Registry,
    pub(crate) http: ProtocolMetrics,
    pub(crate) hdfs: ProtocolMetrics,
    pub(crate) s3: ProtocolMetrics,
    /// Of HTTP, including S3.
    pub(crate) connections: Gauge,
    pub(crate) refused: Counter,
    pub(crate) hdfs_connections: Gauge,
    pub(crate) hdfs_refused: Counter,
}

/// The requests and bytes of one protocol.
pub(crate) struct ProtocolMetrics {
    error_label: &'static str,
    requests: Family<Label, Counter>,
    errors: Family<Label, Counter>,
    durations: Family<Label, Histogram>,
    pub(crate) received: Counter,
    pub(crate) sent: Counter,
}

impl ProtocolMetrics {
    /// Counts one request, with its exception or error code if it failed.
    pub(crate) fn request(&self, operation: &str, failed: Option<&str>, took: std::time::Duration) {
        let label = [("operation", operation.to_owned())];
        self.requests.get_or_create(&label).inc();
        self.durations
            .get_or_create(&label)
            .observe(took.as_secs_f64());
        if let Some(error) = failed {
            let label = [(self.error_label, error.to_owned())];
            self.errors.get_or_create(&label).inc();
        }
    }
}

impl Metrics {
    pub(crate) fn new(registry: Registry) -> Self {
        Self {
            hdfs: ProtocolMetrics {
                error_label: "exception",
                requests: registry.counters(
                    "hdfs_requests",
                    "",
                    "Hadoop RPC calls and block transfers, by operation",
                ),
                errors: registry.counters(
                    "hdfs_errors",
                    "",
                    "Calls and block transfers that failed, by exception",
                ),
                durations: registry.seconds_by(
                    "hdfs_request",
                    "Duration of calls and block transfers, by operation",
                ),
                received: registry.counter("hdfs_received", "bytes", "Bytes of blocks written"),
                sent: registry.counter("hdfs_sent", "bytes", "Bytes of blocks read"),
            },
            hdfs_connections: registry.gauge(
                "hdfs_connections",
                "",
                "Open connections on the HDFS ports",
            ),
            hdfs_refused: registry.counter(
                "hdfs_connections_refused",
                "",
                "Connections to the HDFS ports refused by a connection limit",
            ),
            s3: ProtocolMetrics {
                error_label: "code",
                requests: registry.counters("s3_requests", "", "S3 requests, by operation"),
                errors: registry.counters("s3_errors", "", "S3 requests that failed, by code"),
                durations: registry.seconds_by(
                    "s3_request",
                    "Time until the S3 response started, by operation",
                ),
                received: registry.counter("s3_received", "bytes", "Bytes of objects uploaded"),
                sent: registry.counter("s3_sent", "bytes", "Bytes of objects downloaded"),
            },
            http: ProtocolMetrics {
                error_label: "exception",
                requests: registry.counters(
                    "http_requests",
                    "",
                    "Requests over HTTP, by operation",
                ),
                errors: registry.counters("http_errors", "", "Requests that failed, by exception"),
                durations: registry.seconds_by(
                    "http_request",
                    "Time until the response started or the upload ended, by operation",
                ),
                received: registry.counter("http_received", "bytes", "Bytes of files uploaded"),
                sent: registry.counter("http_sent", "bytes", "Bytes of files downloaded"),
            },
            connections: registry.gauge("http_connections", "", "Open connections"),
            refused: registry.counter(
                "http_connections_refused",
                "",
                "Connections refused by a connection limit",
            ),
            registry,
        }
    }

    pub(crate) fn render(&self) -> String {
        self.registry.render()
    }

    pub(crate) fn render_without_paths(&self) -> String {
        self.registry.render_without_paths()
    }
}
