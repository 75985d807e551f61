//! Makes a directory; with `parents` also the missing ones above it, and an existing one is fine (`mkdir
//! -p`).

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::operation::{Mkdir, OutcomeKind, OutcomeValue};

use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::namespace::path::{self, Entry, Node, Stop, Walk};
use crate::namespace::scope::Position;
use crate::namespace::{inode, tree};
use crate::store::Txn;

/// What owners need to make the next directory in one that is made on the way.
const OWNER_WRITE_SEARCH: u32 = 0o300;

/// Fails with `AlreadyExists` if the name exists, also as a symbolic link to nowhere.
pub(super) fn apply(txn: &mut Txn, cmd: &Mkdir, ctx: &Context) -> Result<OutcomeValue, OpError> {
    let mut walk = Walk::start_change(txn, &ctx.caller, &cmd.location)?;
    // A reserved number has a handle already.
    walk.admits_way = ctx.inode.is_none();
    if cmd.parents {
        return apply_with_parents(txn, cmd, ctx, walk);
    }
    let entry = walk.advance_to_entry(txn, ErrorCode::AlreadyExists)?;
    if entry.dirent.is_some() {
        return Err(path::failure(ErrorCode::AlreadyExists, &cmd.location));
    }
    make(txn, cmd, ctx, entry, &walk.position)
}

fn make(
    txn: &mut Txn,
    cmd: &Mkdir,
    ctx: &Context,
    mut entry: Entry,
    position: &Position,
) -> Result<OutcomeValue, OpError> {
    tree::check_may_add(&ctx.caller, &cmd.location, &entry.parent)?;
    let node = tree::make_directory(txn, ctx, &mut entry.parent, &entry.name, cmd.mode)?;
    Ok(answer(&node, position, true))
}

fn apply_with_parents(
    txn: &mut Txn,
    cmd: &Mkdir,
    ctx: &Context,
    mut walk: Walk,
) -> Result<OutcomeValue, OpError> {
    // In HDFS, the parents never get the sticky bit.
    let mode = if ctx.has_hdfs_permissions() {
        cmd.mode & 0o777
    } else {
        cmd.mode
    } | OWNER_WRITE_SEARCH;
    let found = match tree::walk_making_parents(txn, ctx, (&mut walk, &cmd.location), |_| mode)? {
        Stop::Last(entry) if entry.dirent.is_none() => {
            return make(txn, cmd, ctx, entry, &walk.position);
        }
        Stop::Here(node) => Ok((node, walk.position)),
        Stop::Last(_) | Stop::Missing(_) => {
            path::resolve_visible(txn, &ctx.caller, &cmd.location, true)
        }
    };
    match found {
        Ok((node, position)) if inode::is_directory(&node.inode) => {
            Ok(answer(&node, &position, false))
        }
        Err(error @ (OpError::Store(_) | OpError::Delegated(_))) => Err(error),
        Ok(_) | Err(OpError::Failure(_)) => {
            Err(path::failure(ErrorCode::AlreadyExists, &cmd.location))
        }
    }
}

fn answer(node: &Node, position: &Position, created: bool) -> OutcomeValue {
    let mut outcome = inode::outcome(node);
    outcome.attributes = position.attributes(node.id, &node.inode);
    outcome.created = created;
    OutcomeKind::Inode(outcome).into()
}
