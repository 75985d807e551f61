//! Records whether deletion, repair and balancing are paused. The leader's controllers obey it.

use super::done;
use crate::namespace::command::{Outcome, SetPaused};
use crate::store::Txn;

pub(super) fn apply(txn: &mut Txn, cmd: SetPaused) -> Outcome {
    txn.cluster_mut().paused = cmd.paused;
    done(0, false)
}
