//! `dfs up`: a whole cluster on this machine.

use clap::Args;

use crate::global::Global;
use crate::roles;
use crate::roles::settings::UpSettings;
use crate::session::Ending;

/// Start a complete cluster on this machine, with its data in one directory.
///
/// The cluster listens only on 127.0.0.1. Other shells can use it without configuration:
/// `dfs ls /`. Ctrl-C stops it, and the same command restarts it with all its files.
///
/// Its timeouts suit a laptop and are shorter than the daemons' defaults. A datanode that sends no
/// heartbeat for 10 s (30 s by default) is declared dead, and its chunks are re-replicated. A client
/// that is unresponsive for 15 s (30 s by default) loses its locks. Removed files keep their space
/// for 24 hours, in the trash; space returns 5 s (30 s by default) after a purge.
/// Each node's configuration is in DIR/config.
#[derive(Debug, Args)]
pub(crate) struct Up {
    #[command(flatten)]
    settings: UpSettings,
}

impl Up {
    pub(crate) async fn run(self, _global: &Global) -> anyhow::Result<Ending> {
        roles::up::run(self.settings).await.map(|()| Ending::Done)
    }
}
