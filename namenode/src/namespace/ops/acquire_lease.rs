//! Grants the write lease of an existing file, for an append.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::lease::AcquireLease;
use cairn_protocol::messages::operation::OutcomeValue;

use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::namespace::{inode, lease, path};
use crate::store::Txn;

/// Fails with `WouldBlock` if the file has a lease, whoever holds it.
pub(super) fn apply(
    txn: &mut Txn,
    cmd: &AcquireLease,
    ctx: &Context,
) -> Result<OutcomeValue, OpError> {
    let mut node = path::resolve_file(txn, &ctx.caller, &cmd.location)?;
    inode::check_write_and_clear_suid(ctx, &cmd.location, &mut node.inode)?;
    if node.inode.nlink == 0 {
        return Err(path::failure(ErrorCode::NotFound, &cmd.location));
    }
    if node.inode.lease.is_some() {
        return Err(path::failure(ErrorCode::WouldBlock, &cmd.location));
    }
    lease::grant(txn, ctx, &mut node, cmd.holder)?;
    Ok(inode::answer(&node))
}
