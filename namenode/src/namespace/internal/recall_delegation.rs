//! Asks the holders of a directory's delegations, through the change feed, to return them.

use cairn_protocol::ids::{InodeId, SessionId};
use cairn_protocol::level;

use super::done;
use crate::namespace::command::{Outcome, RecallDelegation};
use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::namespace::{delegation, shared};
use crate::store::{self, Txn};

/// The event is a change of the directory's attributes. An exclusive holder recognizes it because
/// no other session can change the directory. From level 3 on, the event also names the holders.
///
/// The outcome has `more` while a delegation stands.
pub(super) fn apply(
    txn: &mut Txn,
    cmd: RecallDelegation,
    ctx: &Context,
) -> Result<Outcome, OpError> {
    let id = InodeId(cmd.directory);
    let Some(mut record) = store::inode::get(txn, id)? else {
        return Ok(done(0, false));
    };
    shared::prune(txn, &mut record)?;
    let holders = record.shared_holders.iter();
    let mut recalled: Vec<_> = holders.map(|holder| SessionId(holder.session)).collect();
    let mut granted_before = 0;
    if !recalled.is_empty() {
        record.recalled_ms = ctx.stamp.time_ms();
        store::inode::put_unnoticed(txn, id, &record);
        // The cooldown prevents later grants in this entry, so the event names all up to its end.
        granted_before = ctx.stamp.index + 1;
    }
    let exclusive = SessionId(record.delegated_to);
    if delegation::stands(txn, record.delegation())? && !recalled.contains(&exclusive) {
        recalled.push(exclusive);
    }
    if recalled.is_empty() {
        return Ok(done(0, false));
    }
    store::inode::note_attributes(txn, id, &record);
    if txn.cluster().feature_level >= level::DELEGATIONS {
        txn.note_recalled(recalled);
    }
    Ok(done(granted_before, true))
}
