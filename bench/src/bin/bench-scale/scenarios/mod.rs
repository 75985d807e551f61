//! The scenarios. Each leaves the cluster healthy and idle for the next one.

mod consensus;
mod movement;
mod rack;
mod requests;

use std::time::Duration;

use anyhow::Result;

use crate::cluster::Cluster;
use crate::mount::Mounts;
use crate::options::Options;
use crate::report::Report;

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Scenario {
    /// The leader is killed, and the next one verifies all datanodes.
    Election,
    /// The leader's CPU time for a heartbeat, a stat, a create and a new chunk, with mounts.
    Requests,
    /// The election again, with mounts.
    Failover,
    /// Many chunks become sparse.
    Compaction,
    /// A rack is lost, repaired, and returns.
    Rack,
    /// Every second datanode gains capacity.
    Balance,
    /// A follower with an empty disk catches up, with mounts and a writer.
    Follower,
}

impl Scenario {
    pub fn timeout(self, options: &Options) -> Duration {
        options.timeout() * if matches!(self, Self::Rack) { 10 } else { 1 }
    }

    pub async fn run(self, cluster: &mut Cluster, report: &mut Report) -> Result<()> {
        let has_mounts = matches!(self, Self::Requests | Self::Failover | Self::Follower);
        let count = if has_mounts { cluster.size.mounts } else { 0 };
        let mounts = Mounts::start(cluster, count).await?;
        match self {
            Self::Election => consensus::election(cluster, report, "election").await?,
            Self::Requests => requests::run(cluster, report).await?,
            Self::Failover => consensus::election(cluster, report, "failover").await?,
            Self::Compaction => movement::compaction(cluster, report).await?,
            Self::Rack => rack::run(cluster, report).await?,
            Self::Balance => movement::balance(cluster, report).await?,
            Self::Follower => consensus::follower(cluster, report).await?,
        }
        mounts.stop().await?;
        cluster.namenodes.check_running()
    }
}
