//! Polls the cluster's status, and derives from it the console's overview, the cluster's metrics
//! and Hadoop's beans.

mod cluster_metrics;
pub(crate) mod expiry;
pub(crate) mod jmx;
pub(crate) mod lookout;
pub(crate) mod overview;
pub(crate) mod quotas;
pub(crate) mod slow;
mod top;
mod traffic;

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use cairn_client::{ClusterReport, Error, Subject};
use cairn_protocol::ErrorCode;
use cairn_protocol::space::SpaceBreakdown;
use tokio::time::timeout;

use self::cluster_metrics::ClusterMetrics;
use self::expiry::ExpiryWatch;
use self::lookout::Lookout;
use self::slow::SlowRequests;
use crate::request::Shared;

/// Who asks for the status waits no longer than this for the cluster.
const STATUS_WITHIN: Duration = Duration::from_secs(5);

/// Then members are asked what they know by themselves.
const LOCAL_WITHIN: Duration = Duration::from_secs(2);

/// The monitoring state, on top of the shared one.
pub(crate) struct Monitor {
    shared: Arc<Shared>,
    lookout: Lookout,
    cluster_metrics: ClusterMetrics,
    slow: SlowRequests,
    expiry: ExpiryWatch,
}

impl Monitor {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self {
            cluster_metrics: ClusterMetrics::new(&shared.options().metrics),
            shared,
            lookout: Lookout::default(),
            slow: SlowRequests::default(),
            expiry: ExpiryWatch::default(),
        }
    }

    pub(crate) fn lookout(&self) -> &Lookout {
        &self.lookout
    }

    pub(crate) fn cluster_metrics(&self) -> &ClusterMetrics {
        &self.cluster_metrics
    }

    pub(crate) fn slow(&self) -> &SlowRequests {
        &self.slow
    }
}

impl Deref for Monitor {
    type Target = Arc<Shared>;

    fn deref(&self) -> &Self::Target {
        &self.shared
    }
}

/// As the leader sees it now, or what members know by themselves while there is none. Learns from other gateways what was slow.
async fn cluster_status(shared: &Monitor) -> Result<(ClusterReport, SpaceBreakdown), Error> {
    let asked = timeout(STATUS_WITHIN, async {
        let fs = shared.fs().await?;
        let mut report = fs.cluster_report(shared.slow().known()).await?;
        shared.slow().learn(std::mem::take(&mut report.status.slow));
        let stored = fs.space_breakdown(&report.status).await?;
        Ok::<_, Error>((report, stored))
    });
    let asked = asked.await;
    if !matches!(asked, Ok(Ok(_)))
        && let Some(fs) = shared.known_fs()
        && let Some(status) = fs.local_status(LOCAL_WITHIN).await
    {
        let stored = SpaceBreakdown::new(&status.counts, None);
        return Ok((status.into(), stored));
    }
    asked.unwrap_or_else(|_| {
        Err(Error::Unreachable {
            subject: Subject::Cluster,
            patience: STATUS_WITHIN,
            failure: ErrorCode::TimedOut.into(),
        })
    })
}
