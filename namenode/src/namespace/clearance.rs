//! Protects the shared delegations that are not in the replicated state. The leader lists in a
//! command the directories that no other session holds, and apply lets it change only those.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_protocol::ids::InodeId;
use cairn_protocol::level;
use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::snapshot::is_read_only;

use super::command::ClientCommand;
use super::context::Context;
use super::error::OpError;
use super::{delegation, shared};
use crate::store::{self, Change, Txn, What};

pub(super) fn of(txn: &Txn, command: &ClientCommand) -> Option<Arc<BTreeSet<u64>>> {
    let directories = command.clearance.as_ref()?.directories.iter();
    (txn.cluster().feature_level >= level::SCALE).then(|| Arc::new(directories.copied().collect()))
}

fn is_cleared(ctx: &Context, id: InodeId) -> bool {
    id.0 == 0 || is_read_only(id.0) || ctx.clearance.as_ref().is_none_or(|it| it.contains(&id.0))
}

/// Fails with `Delegated` unless the directory is cleared, or delegated exclusively to the session.
pub(super) fn check_directory(txn: &Txn, ctx: &Context, id: InodeId) -> Result<(), OpError> {
    if is_cleared(ctx, id) {
        return Ok(());
    }
    match store::inode::get(txn, id)? {
        Some(it)
            if it.delegated_to == ctx.session.0 && delegation::stands(txn, it.delegation())? =>
        {
            Ok(())
        }
        _ => Err(OpError::Delegated(id)),
    }
}

/// The directories that got a name, and lost none that they had before the command.
fn new_directories(changes: &[Change]) -> BTreeSet<InodeId> {
    let (mut given, mut old) = (BTreeSet::new(), BTreeSet::new());
    for change in changes
        .iter()
        .filter(|it| it.kind == InodeKind::Directory as i32 && it.inode != it.parent)
    {
        let name = (change.inode, change.parent, &change.name[..]);
        if change.what == What::Named {
            given.insert(name);
        } else if change.what == What::Unnamed && !given.contains(&name) {
            old.insert(change.inode);
        }
    }
    given
        .into_iter()
        .map(|(id, ..)| id)
        .filter(|id| !old.contains(id))
        .collect()
}

/// Fails with `Delegated` if the running command has changed a directory without clearance.
pub(super) fn check_changes(txn: &Txn, ctx: &Context) -> Result<(), OpError> {
    if ctx.clearance.is_none() {
        return Ok(());
    }
    // The leader cannot know a new directory's number, and no session can hold it yet.
    let mut passed = new_directories(txn.changes());
    // An exclusive delegation that this command takes does not exempt the directory.
    for taken in txn
        .changes()
        .iter()
        .filter(|it| it.what == What::Named && it.inode == it.parent)
    {
        if !passed.contains(&taken.inode) && !is_cleared(ctx, taken.inode) {
            return Err(OpError::Delegated(taken.inode));
        }
    }
    for (directory, file) in txn.changes().iter().map(shared::concerned) {
        if passed.contains(&directory) || is_cleared(ctx, directory) {
            continue;
        }
        if let Some(file) = file
            && !store::inode::get(txn, file)?.is_some_and(|it| delegation::is_covered(&it))
        {
            continue;
        }
        check_directory(txn, ctx, directory)?;
        passed.insert(directory);
    }
    Ok(())
}
