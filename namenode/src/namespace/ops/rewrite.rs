//! A commit that replaces extents with a copy of their bytes, to defragment a file.
//!
//! It is a compare-and-swap on the file's version, so it never replaces a write that the client did
//! not read. As with compaction, the file does not change: its version, times and mode stay, and
//! the change feed reports nothing. A client may know that this version is synced, so the copy must
//! be synced too.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::operation::{Commit, CommitPlace, OutcomeKind, OutcomeValue};

use super::commit::attach_extents;
use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::namespace::permission::{self, WRITE};
use crate::namespace::{inode, path};
use crate::store::{self, Txn};

/// Fails with `PreconditionFailed` if the file has changed or the copy is not known to be synced,
/// and with `InvalidArgument` if the copy covers a hole or reaches beyond the end.
pub(super) fn apply(txn: &mut Txn, cmd: &Commit, ctx: &Context) -> Result<OutcomeValue, OpError> {
    let mut node = path::resolve_file(txn, &ctx.caller, &cmd.location)?;
    let id = node.id;
    inode::check_access(&ctx.caller, &cmd.location, &node.inode, WRITE)?;
    // The namenode cannot compare the bytes, and an ordinary write would clear these bits.
    if ctx.caller.uid != 0 && permission::without_set_ids(node.inode.mode) != node.inode.mode {
        let message = format!("only the superuser may rewrite inode {id}, a set-id file");
        return Err(OpError::new(ErrorCode::NotPermitted, message));
    }
    if node.inode.version != cmd.if_version {
        let message = format!("inode {id} has changed since version {}", cmd.if_version);
        return Err(OpError::new(ErrorCode::PreconditionFailed, message));
    }
    let before = (node.inode.size, node.inode.allocated);
    let attached = attach_extents(txn, ctx, id, &mut node.inode, &cmd.extents, CommitPlace::At)?;
    if (node.inode.size, node.inode.allocated) != before {
        let message = format!("a rewrite of inode {id} covers bytes that are in no extent");
        return Err(OpError::new(ErrorCode::InvalidArgument, message));
    }
    if !attached.synced {
        let message = format!("the copy for a rewrite of inode {id} is not synced");
        return Err(OpError::new(ErrorCode::PreconditionFailed, message));
    }
    store::inode::put_unnoticed(txn, id, &node.inode);
    Ok(OutcomeKind::Inode(inode::outcome(&node)).into())
}
