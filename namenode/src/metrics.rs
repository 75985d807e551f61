//! Counters of the namenode's service, by method and outcome.

use std::sync::atomic::{AtomicU64, Ordering};

use cairn_daemon::telemetry::prometheus_client::metrics::histogram::Histogram;
use cairn_daemon::telemetry::{Label, Metrics};
use cairn_protocol::{ErrorCode, Method};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

/// What the service counts.
pub(crate) struct ServiceMetrics {
    requests: Family<Label, Counter>,
    failures: Family<Label, Counter>,
    durations: Family<Label, Histogram>,
    client_requests: AtomicU64,
}

impl ServiceMetrics {
    pub fn new(metrics: &Metrics) -> Self {
        Self {
            requests: metrics.counters("requests", "", "requests answered, by method"),
            failures: metrics.counters("failures", "", "requests that failed, by error"),
            durations: metrics
                .seconds_by("request_duration", "time to answer a request, by method"),
            client_requests: AtomicU64::new(0),
        }
    }

    /// Queries and mutations since the start.
    pub fn client_requests(&self) -> u64 {
        self.client_requests.load(Ordering::Relaxed)
    }

    /// Counts one answer.
    pub fn answered(&self, method: u16, took: std::time::Duration, failure: Option<ErrorCode>) {
        let method = Method::from_number(method);
        if matches!(method, Some(Method::Query | Method::Mutate)) {
            self.client_requests.fetch_add(1, Ordering::Relaxed);
        }
        let name = method.map_or("unknown", Method::name);
        let label = [("method", name.to_owned())];
        self.requests.get_or_create(&label).inc();
        self.durations
            .get_or_create(&label)
            .observe(took.as_secs_f64());
        if let Some(code) = failure {
            self.failures
                .get_or_create(&[("error", format!("{code:?}"))])
                .inc();
        }
    }
}
