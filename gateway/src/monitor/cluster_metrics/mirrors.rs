//! The metric of the mirrors that this cluster takes part in.

use cairn_client::Mirror;
use cairn_client::status::MirrorStatus;
use cairn_daemon::telemetry::Metrics as Registry;

use super::gauge_set::GaugeSet;

#[derive(Debug)]
pub(super) struct MirrorMetrics {
    lag: GaugeSet,
}

impl MirrorMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let lag = registry.gauges(
            "cluster_mirror_lag",
            "seconds",
            "Age of the last mirrored snapshot, or of a mirror that has none yet, by path",
        );
        Self {
            lag: GaugeSet::new(lag),
        }
    }

    /// After a rename, two records may have the same path.
    pub(super) fn set(&self, mirrors: &[Mirror], now_ms: u64) {
        let all = mirrors.iter().map(|it| MirrorStatus::new(it, now_ms));
        self.lag
            .set(all.map(|it| ([("path", it.path)], it.lag_seconds)));
    }
}
