//! Counters of the namenode's service, by method and outcome.

use std::sync::atomic::{AtomicU64, Ordering};

use cairn_daemon::telemetry::{Label, Metrics};
use cairn_protocol::method::AnyMethod;
use cairn_protocol::{ErrorCode, Method};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

/// What the service counts.
pub(crate) struct ServiceMetrics {
    requests: Family<Label, Counter>,
    failures: Family<Label, Counter>,
    client_requests: AtomicU64,
}

impl ServiceMetrics {
    pub fn new(metrics: &Metrics) -> Self {
        Self {
            requests: metrics.counters("requests", "", "requests answered, by method"),
            failures: metrics.counters("failures", "", "requests that failed, by error"),
            client_requests: AtomicU64::new(0),
        }
    }

    /// Queries and mutations since the start.
    pub fn client_requests(&self) -> u64 {
        self.client_requests.load(Ordering::Relaxed)
    }

    /// Counts one answer.
    pub fn answered(&self, method: u16, failure: Option<ErrorCode>) {
        let method = AnyMethod::from_number(method);
        if matches!(
            method,
            Some(AnyMethod::Base(Method::Query | Method::Mutate))
        ) {
            self.client_requests.fetch_add(1, Ordering::Relaxed);
        }
        let name = method.map_or("unknown", AnyMethod::name);
        self.requests
            .get_or_create(&[("method", name.to_owned())])
            .inc();
        if let Some(code) = failure {
            self.failures
                .get_or_create(&[("error", format!("{code:?}"))])
                .inc();
        }
    }
}
