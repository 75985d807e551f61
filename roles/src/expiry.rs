//! Reports when the certificates of this process expire: to the cluster's status, as a metric, and in the log.

use std::time::Duration;

use cairn_daemon::Clock;
use cairn_daemon::authority::{describe, find_issuer};
use cairn_daemon::telemetry::Metrics;
use cairn_daemon::telemetry::prometheus_client::metrics::gauge::Gauge;
use cairn_protocol::config::SecurityFiles;
use cairn_protocol::messages::common::CertificateExpiry;
use tokio::sync::watch;
use tokio::time::Instant;

/// An agent renews a certificate after a third of its lifetime.
pub(crate) const OVERDUE_SHARE: f64 = 2.0 / 3.0;

const WARNING_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// When the node's certificate and the CA that has issued it expire. A certificate that an agent
/// renews counts only once that is overdue.
pub(super) fn expiry_of(files: &SecurityFiles, has_agent: bool) -> Option<CertificateExpiry> {
    let (certificate, _) = files.own()?;
    let own = describe(certificate).ok()?;
    // With an intermediate CA, the file lacks the issuer.
    let issuer = find_issuer(certificate, &files.ca).or_else(|| describe(&files.ca).ok())?;
    let authority_ms = issuer.time_ms_at(1.0);
    let is_renewed =
        has_agent && Clock::system().now_ns() / 1_000_000 < own.time_ms_at(OVERDUE_SHARE);
    let node_ms = if is_renewed {
        authority_ms
    } else {
        own.time_ms_at(1.0)
    };
    Some(CertificateExpiry {
        node_ms,
        authority_ms,
    })
}

/// Where the dates go.
pub(super) struct ExpiryReport {
    node: watch::Sender<Option<CertificateExpiry>>,
    gauge: Gauge,
    /// When the log last said so, and whether a certificate had expired by then.
    warned: Option<(Instant, bool)>,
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
    pub(super) fn update(&self, files: &SecurityFiles, has_agent: bool) {
        let Some(expiry) = expiry_of(files, has_agent) else {
            return;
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
        let is_due = self.warned.is_none_or(|(at, had_expired)| {
            at.elapsed() >= WARNING_INTERVAL || had_expired != (left_ms == 0)
        });
        if left_ms < CertificateExpiry::WARNING_MS && is_due {
            let days_left = left_ms / 86_400_000;
            match left_ms {
                0 => tracing::error!(
                    "a certificate of this process has expired, so new connections fail"
                ),
                _ => tracing::error!(
                    days_left,
                    "a certificate of this process is about to expire"
                ),
            }
            self.warned = Some((Instant::now(), left_ms == 0));
        }
    }
}
