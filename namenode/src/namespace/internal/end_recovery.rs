//! Makes a recovered cluster writable. The recovery record stays, so that late datanodes can still be adopted.

use super::done;
use crate::namespace::command::Outcome;
use crate::store::Txn;

pub(super) fn apply(txn: &mut Txn) -> Outcome {
    if let Some(recovery) = &mut txn.cluster_mut().recovery {
        recovery.in_progress = false;
    }
    done(0, false)
}
