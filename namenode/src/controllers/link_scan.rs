//! Proposes the steps of the scan that fills the table `link` after an upgrade to level 6.

use std::sync::Arc;

use cairn_protocol::level;
use tokio_util::sync::CancellationToken;

use super::{Controllers, until_stopped};
use crate::namespace::LINK_SCAN_STEP_MAX;
use crate::namespace::command::{CommandKind, ScanLinks};
use crate::store::{Read, StoreError};

pub(super) async fn run(
    controllers: Arc<Controllers>,
    stop: CancellationToken,
) -> Result<(), StoreError> {
    until_stopped(stop, async {
        loop {
            if !step(&controllers).await? {
                tokio::time::sleep(controllers.options.interval).await;
            }
        }
    })
    .await
}

/// True if there is more to do at once.
async fn step(controllers: &Controllers) -> Result<bool, StoreError> {
    if controllers.leading_term().is_none() {
        return Ok(false);
    }
    let cluster = controllers.store().snapshot().cluster_record()?;
    if cluster.feature_level < level::QUOTAS || cluster.links_ready {
        return Ok(false);
    }
    // Smaller than the largest step, so that clients' commands wait less behind it.
    let limit = LINK_SCAN_STEP_MAX / 4;
    let command = CommandKind::ScanLinks(ScanLinks { limit });
    let proposed = controllers.group.propose(command).await;
    Ok(proposed.is_ok_and(|proposed| proposed.outcome.more))
}
