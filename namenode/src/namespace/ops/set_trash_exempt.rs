//! Turns the trash off, or on again, for a directory and everything below it.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::operation::OutcomeValue;
use cairn_protocol::messages::trash::SetTrashExempt;

use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::namespace::{delegation, inode, path, permission};
use crate::store::{self, Txn};

/// Entries that are in the trash already stay there.
pub(super) fn apply(
    txn: &mut Txn,
    cmd: &SetTrashExempt,
    ctx: &Context,
) -> Result<OutcomeValue, OpError> {
    let mut node = path::resolve(txn, &ctx.caller, &cmd.location, true)?;
    if !inode::is_directory(&node.inode) {
        return Err(path::failure(ErrorCode::NotADirectory, &cmd.location));
    }
    if !permission::owns(&ctx.caller, &node.inode) {
        return Err(path::failure(ErrorCode::NotPermitted, &cmd.location));
    }
    delegation::check(txn, &ctx.caller, &node)?;
    txn.cluster_mut().has_trash_exemptions |= cmd.exempt;
    node.inode.is_trash_exempt = cmd.exempt;
    inode::touch(&mut node.inode, ctx.stamp);
    store::inode::put(txn, node.id, &node.inode);
    Ok(inode::answer(&node))
}
