//! Purges the trash entries that the leader has chosen.

use cairn_protocol::ErrorCode;

use super::done;
use crate::namespace::command::{ExpireTrash, Outcome};
use crate::namespace::error::OpError;
use crate::namespace::trash;
use crate::store::Txn;

/// Ids are never reused, so an entry that was restored meanwhile is simply not found.
pub(super) fn apply(txn: &mut Txn, cmd: &ExpireTrash) -> Result<Outcome, OpError> {
    if txn.cluster().paused || txn.cluster().is_recovering() {
        return Err(OpError::new(
            ErrorCode::PreconditionFailed,
            "deletion is paused",
        ));
    }
    for &entry in &cmd.entries {
        trash::purge(txn, entry)?;
    }
    Ok(done(0, false))
}
