//! Settles the pending changes of directory totals, and counts existing files after an upgrade.

use std::sync::Arc;

use cairn_daemon::blocking;
use cairn_protocol::rpc::RpcError;
use tokio_util::sync::CancellationToken;

use super::instruct::internal;
use super::{Controllers, until_stopped};
use crate::namespace::command::{CommandKind, ScanUsage, SettleUsage};
use crate::store::{Read, StoreError, usage};

/// Directories of one `SettleUsage`.
const SETTLE_STEP: usize = 256;
/// Records of one `ScanUsage`.
const SCAN_STEP: u32 = 1024;

pub(super) async fn run(
    controllers: Arc<Controllers>,
    stop: CancellationToken,
) -> Result<(), StoreError> {
    until_stopped(stop, async {
        loop {
            let result = match controllers.leading_term() {
                Some(_) => step(&controllers).await,
                None => Ok(false),
            };
            let result =
                result.inspect_err(|error| tracing::debug!(%error, "cannot update totals now"));
            if !result.unwrap_or(false) {
                tokio::time::sleep(controllers.options.interval).await;
            }
        }
    })
    .await
}

/// True if there is more to do at once.
async fn step(controllers: &Controllers) -> Result<bool, RpcError> {
    controllers.settle_usage().await?;
    let cluster = controllers
        .store()
        .snapshot()
        .cluster_record()
        .map_err(internal)?;
    if cluster.usage_ready || !cluster.links_ready {
        return Ok(false);
    }
    let scan = CommandKind::ScanUsage(ScanUsage { limit: SCAN_STEP });
    Ok(controllers.group.propose(scan).await?.outcome.more)
}

impl Controllers {
    /// Returns when the totals include every change that was applied before the call.
    pub async fn settle_usage(&self) -> Result<(), RpcError> {
        let cluster = self.store().snapshot().cluster_record().map_err(internal)?;
        if cluster.pending_usage_count == 0 {
            return Ok(());
        }
        let mut start = 0;
        loop {
            let store = self.store();
            let found = blocking(move || usage::unsettled(&store.snapshot(), start, SETTLE_STEP));
            let directories = found.await.map_err(internal)?;
            let Some(&last) = directories.last() else {
                return Ok(());
            };
            let is_last_page = directories.len() < SETTLE_STEP;
            let settle = CommandKind::SettleUsage(SettleUsage { directories });
            if self.group.propose(settle).await?.outcome.more {
                continue;
            }
            // Directories that were made since need not be waited for.
            if is_last_page || last >= cluster.next_inode {
                return Ok(());
            }
            start = last + 1;
        }
    }
}
