//! Settles the pending changes of directory totals, and counts existing files after an upgrade.

use cairn_daemon::blocking;
use cairn_protocol::rpc::RpcError;

use crate::controllers::term::{Term, internal};
use crate::namespace::command::{CommandKind, ScanUsage, SettleUsage};
use crate::store::{Read, StoreError, usage};

/// Directories of one `SettleUsage`.
const SETTLE_STEP: usize = 256;
/// Records of one `ScanUsage`.
const SCAN_STEP: u32 = 1024;

pub(crate) async fn run(term: &Term) -> Result<!, StoreError> {
    loop {
        let result = step(term).await;
        let result =
            result.inspect_err(|error| tracing::debug!(%error, "cannot update totals now"));
        if !result.unwrap_or(false) {
            tokio::time::sleep(term.options.interval).await;
        }
    }
}

/// True if there is more to do at once.
async fn step(term: &Term) -> Result<bool, RpcError> {
    settle(term).await?;
    let cluster = term.store().snapshot().cluster_record().map_err(internal)?;
    if cluster.usage_ready || !cluster.links_ready {
        return Ok(false);
    }
    let scan = CommandKind::ScanUsage(ScanUsage { limit: SCAN_STEP });
    Ok(term.propose(scan).await?.outcome.more)
}

/// Returns when the totals include every change that was applied before the call.
pub(crate) async fn settle(term: &Term) -> Result<(), RpcError> {
    let cluster = term.store().snapshot().cluster_record().map_err(internal)?;
    if cluster.pending_usage_count == 0 {
        return Ok(());
    }
    let mut start = 0;
    loop {
        let store = term.store();
        let found = blocking(move || usage::unsettled(&store.snapshot(), start, SETTLE_STEP));
        let directories = found.await.map_err(internal)?;
        let Some(&last) = directories.last() else {
            return Ok(());
        };
        let is_last_page = directories.len() < SETTLE_STEP;
        let settle = CommandKind::SettleUsage(SettleUsage { directories });
        if term.propose(settle).await?.outcome.more {
            continue;
        }
        // Directories that were made since need not be waited for.
        if is_last_page || last >= cluster.next_inode {
            return Ok(());
        }
        start = last + 1;
    }
}
