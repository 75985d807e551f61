//! Reports when the certificates of this process expire: to the cluster's status, as a metric, and in the log.

use std::time::Duration;

use cairn_daemon::Clock;
use cairn_daemon::authority::describe;
use cairn_daemon::telemetry::Metrics;
use cairn_daemon::telemetry::prometheus_client::metrics::gauge::Gauge;
use cairn_protocol::config::SecurityFiles;
use cairn_protocol::messages::common::CertificateExpiry;
use tokio::sync::watch;
use tokio::time::Instant;

const WARNING_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// Where the dates go.
pub(super) struct ExpiryReport {
    node: watch::Sender<Option<CertificateExpiry>>,
    gauge: Gauge,
    warned: Option<Instant>,
}

impl ExpiryReport {
    pub(super) fn new(metrics: &Metrics, node: &watch::Sender<Option<CertificateExpiry>>) -> Self {
        Self {
            node: node.clone(),
            gauge: metrics.gauge(
                "certificate_expiry_timestamp",
                "seconds",
                "When this process's certificate or its CA's expires, whichever is earlier; only with TLS",
            ),
            warned: None,
        }
    }

    /// Records the dates of the files that are now in use.
    pub(super) fn update(&self, files: &SecurityFiles) {
        let end_ms = |pem: &[u8]| {
            let seconds = describe(pem).ok()?.good_until_secs;
            Some(u64::try_from(seconds).unwrap_or(0).saturating_mul(1000))
        };
        let own = files.own().and_then(|(certificate, _)| end_ms(certificate));
        let Some((node_ms, authority_ms)) = own.zip(end_ms(&files.ca)) else {
            return;
        };
        let expiry = CertificateExpiry {
            node_ms,
            authority_ms,
        };
        let seconds = i64::try_from(expiry.earliest_ms() / 1000);
        self.gauge.set(seconds.unwrap_or(i64::MAX));
        self.node.send_replace(Some(expiry));
    }

    /// Logs an error once a day during the last 30 days.
    pub(super) fn warn_if_near(&mut self) {
        let Some(expiry) = *self.node.borrow() else {
            return;
        };
        let now_ms = Clock::system().now_ns() / 1_000_000;
        let left_ms = expiry.earliest_ms().saturating_sub(now_ms);
        let is_due = self
            .warned
            .is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
        if left_ms < CertificateExpiry::WARNING_MS && is_due {
            let days_left = left_ms / 86_400_000;
            tracing::error!(
                days_left,
                "a certificate of this process is about to expire"
            );
            self.warned = Some(Instant::now());
        }
    }
}
