//! Proposes the steps of the scan that fills the table `link` after an upgrade to level 6.

use crate::controllers::term::Term;
use crate::namespace::LINK_SCAN_STEP_MAX;
use crate::namespace::command::{CommandKind, ScanLinks};
use crate::store::{Read, StoreError};

pub(crate) async fn run(term: &Term) -> Result<!, StoreError> {
    loop {
        if !step(term).await? {
            tokio::time::sleep(term.options.interval).await;
        }
    }
}

/// True if there is more to do at once.
async fn step(term: &Term) -> Result<bool, StoreError> {
    let cluster = term.store().snapshot().cluster_record()?;
    if cluster.links_ready {
        return Ok(false);
    }
    // Smaller than the largest step, so that clients' commands wait less behind it.
    let limit = LINK_SCAN_STEP_MAX / 4;
    let command = CommandKind::ScanLinks(ScanLinks { limit });
    let proposed = term.propose(command).await;
    Ok(proposed.is_ok_and(|proposed| proposed.outcome.more))
}
