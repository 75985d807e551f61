//! Gives an inode another name, or an orphan its first one; with `Replace`, in the place of another file in
//! the same step.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::operation::{IfExists, Link, OutcomeValue};
use cairn_protocol::{ErrorCode, level};

use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::namespace::path::{self, Node};
use crate::namespace::permission::{READ, WRITE};
use crate::namespace::trash::{self, Removal};
use crate::namespace::{delegation, inode, permission, replacement, shared, tree};
use crate::store::{self, Txn};

/// A directory has exactly one name (I2): `NotPermitted`, as link(2) has it.
pub(super) fn apply(txn: &mut Txn, cmd: &Link, ctx: &Context) -> Result<OutcomeValue, OpError> {
    let replace = replaces(cmd)?;
    let mut node = path::resolve(txn, &ctx.caller, &cmd.source, false)?;
    let mut entry = path::resolve_entry(txn, &ctx.caller, &cmd.location, ErrorCode::AlreadyExists)?;
    if entry.dirent.is_some() && !replace {
        return Err(path::failure(ErrorCode::AlreadyExists, &cmd.location));
    }
    if entry.slash {
        return Err(path::failure(ErrorCode::NotFound, &cmd.location));
    }
    tree::check_may_add(&ctx.caller, &cmd.location, &entry.parent)?;
    if inode::is_directory(&node.inode) {
        return Err(path::failure(ErrorCode::NotPermitted, &cmd.source));
    }
    check_protection(txn, cmd, ctx, &node)?;
    let Some(dirent) = entry.dirent else {
        add_link(txn, cmd, ctx, &mut node)?;
        node.inode.parent = entry.parent.id.0;
        store::inode::put(txn, node.id, &node.inode);
        tree::add_name(txn, ctx, &mut entry.parent, &entry.name, &node)?;
        return Ok(inode::answer(&node));
    };
    if dirent.inode == node.id.0 {
        return Ok(inode::answer(&node));
    }
    let mut old = path::load(txn, dirent)?;
    tree::check_may_remove(&ctx.caller, &cmd.location, &entry.parent, &old.inode)?;
    if inode::is_directory(&old.inode) {
        return Err(path::failure(ErrorCode::IsADirectory, &cmd.location));
    }
    add_link(txn, cmd, ctx, &mut node)?;
    if ctx.keeps_access && node.inode.nlink == 1 {
        replacement::keep_access(ctx, &old.inode, &mut node.inode);
    }
    node.inode.parent = entry.parent.id.0;
    store::inode::put(txn, node.id, &node.inode);
    let replaced = (&old, &node);
    tree::change_name(txn, ctx, &mut entry.parent, &entry.name, replaced);
    trash::record(
        txn,
        ctx,
        (&entry.parent, &entry.name),
        &mut old,
        Removal::Replaced,
    )?;
    tree::drop_link(txn, ctx, &mut old);
    Ok(inode::answer(&node))
}

/// Linux's `protected_hardlinks`: a link keeps a file's space in use, so for another user's inode it
/// needs a regular file that is not set-id, and permission to read and write it.
fn check_protection(txn: &Txn, cmd: &Link, ctx: &Context, node: &Node) -> Result<(), OpError> {
    let cluster = txn.cluster();
    let is_protected = cluster.feature_level >= level::TRASH
        && cluster
            .settings
            .as_ref()
            .is_some_and(|it| it.protected_hardlinks);
    let file = &node.inode;
    // `add_link` has its own rules for an inode without a name.
    if !is_protected || file.nlink == 0 || permission::owns(&ctx.caller, file) {
        return Ok(());
    }
    if inode::is_file(file)
        && permission::without_set_ids(file.mode) == file.mode
        && permission::allows(&ctx.caller, file, READ | WRITE)
    {
        return Ok(());
    }
    let message = format!(
        "{}: protected_hardlinks allows links only to your own files, and to regular files without \
         set-id bits that you may read and write",
        path::show(&cmd.source)
    );
    Err(OpError::new(ErrorCode::NotPermitted, message))
}

fn replaces(cmd: &Link) -> Result<bool, OpError> {
    match IfExists::try_from(cmd.if_exists) {
        Ok(IfExists::Fail) => Ok(false),
        Ok(IfExists::Replace) => Ok(true),
        Ok(IfExists::Open | IfExists::Truncate) | Err(_) => {
            let message = format!(
                "{}: if_exists {}: a link fails or replaces",
                path::show(&cmd.location),
                cmd.if_exists
            );
            Err(OpError::new(ErrorCode::InvalidArgument, message))
        }
    }
}

/// One name more. An inode without any is named only by a session that holds it, for its owner: everybody
/// else was told that it is gone.
fn add_link(txn: &mut Txn, cmd: &Link, ctx: &Context, node: &mut Node) -> Result<(), OpError> {
    if node.inode.nlink == 0 {
        if !store::CLAIMS.contains(txn, ctx.session, node.id)? {
            return Err(path::failure(ErrorCode::NotFound, &cmd.source));
        }
        if !permission::owns(&ctx.caller, &node.inode) {
            return Err(path::failure(ErrorCode::NotPermitted, &cmd.source));
        }
        trash::revive(txn, node)?;
    }
    if node.inode.nlink >= tree::HARD_LINKS_MAX {
        let message = format!(
            "{} has {} names, no more are allowed",
            path::show(&cmd.source),
            tree::HARD_LINKS_MAX
        );
        return Err(OpError::new(ErrorCode::LinkLimit, message));
    }
    if delegation::is_covered(&node.inode) {
        // The link overwrites `parent`, so the noted changes do not name this directory.
        shared::check_directory(txn, ctx, InodeId(node.inode.parent))?;
    }
    node.inode.nlink += 1;
    inode::touch(&mut node.inode, ctx.stamp);
    Ok(())
}
