//! The metric of the mirrors that this cluster takes part in.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use cairn_client::Mirror;
use cairn_client::status::MirrorStatus;
use cairn_daemon::telemetry::prometheus_client::metrics::family::Family;
use cairn_daemon::telemetry::prometheus_client::metrics::gauge::Gauge;
use cairn_daemon::telemetry::{Label, Metrics as Registry};

#[derive(Debug)]
pub(super) struct MirrorMetrics {
    lag: Family<Label, Gauge>,
    /// The series of the last update. Clearing the family could hide one from a concurrent scrape.
    exported: Mutex<Vec<Label>>,
}

impl MirrorMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        Self {
            lag: registry.gauges(
                "cluster_mirror_lag",
                "seconds",
                "Age of the last mirrored snapshot, or of a mirror that has none yet, by path",
            ),
            exported: Mutex::default(),
        }
    }

    pub(super) fn set(&self, mirrors: &[Mirror], now_ms: u64) {
        // After a rename, two records may have the same path.
        let mut lags: BTreeMap<Label, u64> = BTreeMap::new();
        for status in mirrors.iter().map(|it| MirrorStatus::new(it, now_ms)) {
            let lag = lags.entry([("path", status.path)]).or_default();
            *lag = status.lag_seconds.max(*lag);
        }
        let mut exported = self.exported.lock().unwrap_or_else(PoisonError::into_inner);
        for label in exported.iter().filter(|it| !lags.contains_key(*it)) {
            self.lag.remove(label);
        }
        for (label, lag) in &lags {
            self.lag.get_or_create(label).set(lag.cast_signed());
        }
        *exported = lags.into_keys().collect();
    }
}
