//! Adds the hold of a backup. The checkpoint is taken afterwards, so the hold covers every chunk that it refers to.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::backup::BackupHold;

use super::done;
use crate::namespace::command::{BeginBackup, Outcome};
use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::store::Txn;

/// Bounds the cluster record, which is written with every log entry.
const HOLDS_MAX: usize = 64;

pub(super) fn apply(txn: &mut Txn, cmd: BeginBackup, ctx: &Context) -> Result<Outcome, OpError> {
    let holds = &mut txn.cluster_mut().holds;
    if holds.len() >= HOLDS_MAX {
        let message = format!(
            "{HOLDS_MAX} backups hold chunks already: release some with `dfs admin holds --release`, or use a shorter --hold"
        );
        return Err(OpError::new(ErrorCode::PreconditionFailed, message));
    }
    let next = holds.last().map_or(0, |last| last.backup + 1);
    let (backup, begun_ms) = (next.max(ctx.stamp.index), ctx.stamp.time_ms());
    holds.push(BackupHold {
        backup,
        begun_ms,
        expires_ms: begun_ms.saturating_add(cmd.hold_ms),
        chunk_limit: None,
    });
    Ok(done(backup, false))
}
