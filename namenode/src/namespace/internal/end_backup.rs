//! Completes a backup, which limits its hold to the chunks that exist by now, or releases the hold.

use cairn_protocol::ErrorCode;

use super::done;
use crate::namespace::command::{EndBackup, Outcome};
use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::store::Txn;

/// Completing fails with `PreconditionFailed` if the hold is gone. Releasing it again changes nothing.
pub(super) fn apply(txn: &mut Txn, cmd: EndBackup, ctx: &Context) -> Result<Outcome, OpError> {
    let cluster = txn.cluster_mut();
    let Some(hold_ms) = cmd.hold_ms else {
        cluster.holds.retain(|hold| hold.backup != cmd.backup);
        return Ok(done(0, false));
    };
    let mut holds = cluster.holds.iter_mut();
    let Some(hold) = holds.find(|hold| hold.backup == cmd.backup) else {
        let message = format!("the hold of backup {} was released", cmd.backup);
        return Err(OpError::new(ErrorCode::PreconditionFailed, message));
    };
    hold.chunk_limit.get_or_insert(cluster.next_chunk);
    hold.expires_ms = ctx.stamp.time_ms().saturating_add(hold_ms);
    cluster.last_backup_ms = cluster.last_backup_ms.max(hold.begun_ms);
    Ok(done(0, false))
}
