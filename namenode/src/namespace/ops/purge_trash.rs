//! Deletes trash entries for good, at the request of their deleter, their owner or the superuser.

use cairn_protocol::limits::PURGE_ENTRIES_MAX;
use cairn_protocol::messages::operation::{Done, OutcomeKind, OutcomeValue};
use cairn_protocol::messages::trash::PurgeTrash;
use cairn_protocol::{ErrorCode, level};

use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::namespace::{require_level, trash};
use crate::store::Txn;

/// Skips entries that the caller may not use, so that the outcome reveals nothing about them.
pub(super) fn apply(
    txn: &mut Txn,
    cmd: &PurgeTrash,
    ctx: &Context,
) -> Result<OutcomeValue, OpError> {
    require_level(txn.cluster(), level::TRASH)?;
    let count = cmd.entries.len();
    if count > PURGE_ENTRIES_MAX {
        let message = format!("{count} trash entries, at most {PURGE_ENTRIES_MAX} are allowed");
        return Err(OpError::new(ErrorCode::InvalidArgument, message));
    }
    for &entry in &cmd.entries {
        if trash::find(txn, &ctx.caller, entry)?.is_some() {
            trash::purge(txn, entry)?;
        }
    }
    Ok(OutcomeKind::Done(Done {}).into())
}
