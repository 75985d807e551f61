//! The metrics of the clients that make no progress. The leader names at most 20.

use cairn_client::BackgroundStatus;
use cairn_daemon::telemetry::Metrics as Registry;
use cairn_protocol::messages::clients::StalledClient;

use super::gauge_set::GaugeSet;

#[derive(Debug)]
pub(super) struct ClientMetrics {
    stalled: GaugeSet,
    blocking: GaugeSet,
}

impl ClientMetrics {
    pub(super) fn new(registry: &Registry) -> Self {
        let gauges = |name, unit, help| GaugeSet::new(registry.gauges(name, unit, help));
        Self {
            stalled: gauges(
                "cluster_client_stalled",
                "seconds",
                "How long a client has made no progress, by client",
            ),
            blocking: gauges(
                "cluster_client_blocking",
                "seconds",
                "The same while other clients wait for one of its directories, by client",
            ),
        }
    }

    pub(super) fn set(&self, background: Option<&BackgroundStatus>) {
        let all = || background.into_iter().flat_map(|it| &it.stalled_clients);
        let series = |it: &StalledClient| {
            // The client chooses its name, and the encoder escapes nothing.
            let name = it.name.replace(['"', '\\'], "?");
            (
                [("client", format!("{}: {name}", it.id))],
                it.stalled_ms / 1000,
            )
        };
        self.stalled.set(all().map(series));
        self.blocking
            .set(all().filter(|it| it.is_blocking).map(series));
    }
}
