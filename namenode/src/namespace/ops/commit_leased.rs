//! A commit under a write lease: extends the file to the end of the commit's extents.
//!
//! After a pipeline recovery two gateways may commit the same bytes. Those that the file already has
//! are skipped, not replaced: a late commit must not put unsynced bytes in place of synced ones.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::operation::{Commit, CommitPlace, OutcomeKind, OutcomeValue};

use super::commit;
use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::namespace::{inode, lease, path, permission, tail};
use crate::store::Txn;

/// Fails with `LockLost` if the lease has ended, and with `PreconditionFailed` for a gap.
pub(super) fn apply(txn: &mut Txn, cmd: &Commit, ctx: &Context) -> Result<OutcomeValue, OpError> {
    if cmd.place != CommitPlace::At as i32 || cmd.size_at_least != 0 {
        let message = "a commit under a lease names its offsets and leaves no hole";
        return Err(OpError::new(ErrorCode::InvalidArgument, message));
    }
    let mut node = path::resolve_file(txn, &ctx.caller, &cmd.location)?;
    let held = node.inode.lease.filter(|held| held.number == cmd.lease);
    let Some(held) = held.filter(|held| lease::is_usable_by(held, &ctx.caller)) else {
        return Err(lease::lost(&node));
    };
    let (version_before, size_before) = (node.inode.version, node.inode.size);
    let synced = commit::extend(txn, ctx, &mut node, &cmd.extents)?;
    if node.inode.size > size_before {
        if held.uid != 0 {
            node.inode.mode = permission::without_set_ids(node.inode.mode);
        }
        tail::append(txn, &mut node, size_before, synced);
        inode::store_appended_under_lease(txn, ctx, &mut node, cmd.mtime_ns)?;
    }
    let mut outcome = inode::outcome(&node);
    outcome.offset_in_file = size_before;
    outcome.synced_since = synced.then_some(version_before);
    Ok(OutcomeKind::Inode(outcome).into())
}
