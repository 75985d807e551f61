//! Shared delegations: sessions that cache a directory and must be recalled before it changes.
//!
//! A directory's record lists its holders. A holder stands while its session lives and is in the
//! round of the grant, so ending a session or a round needs no cleanup. Reads ignore holders.

use std::collections::BTreeSet;

use cairn_protocol::ids::{InodeId, SessionId};
use cairn_protocol::level;
use cairn_protocol::messages::common::{Caller, InodeKind};

use super::context::Context;
use super::error::OpError;
use super::permission::{self, EXECUTE, READ};
use super::{clearance, delegation, inode};
use crate::store::records::{InodeRecord, SharedHolder};
use crate::store::{self, Change, Read, StoreError, Txn, What};

/// Most holders of one directory.
pub(super) const HOLDERS_MAX: usize = 64;

fn stands(read: &impl Read, holder: &SharedHolder) -> Result<bool, StoreError> {
    let session = store::SESSIONS.get(read, SessionId(holder.session))?;
    Ok(session.is_some_and(|it| !it.ended && it.shared_round == holder.round))
}

/// Removes the holders that no longer stand. Returns whether there were any.
pub(super) fn prune(read: &impl Read, directory: &mut InodeRecord) -> Result<bool, StoreError> {
    let listed = std::mem::take(&mut directory.shared_holders);
    for holder in &listed {
        if stands(read, holder)? {
            directory.shared_holders.push(*holder);
        }
    }
    Ok(directory.shared_holders.len() < listed.len())
}

/// Whether a session other than `session` holds the directory.
pub(super) fn has_other_holder(
    read: &impl Read,
    session: SessionId,
    directory: &InodeRecord,
) -> Result<bool, StoreError> {
    for holder in &directory.shared_holders {
        if holder.session != session.0 && stands(read, holder)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a session other than `session` holds a shared delegation of the directory.
pub fn is_shared_by_others(
    read: &impl Read,
    session: SessionId,
    directory: InodeId,
) -> Result<bool, StoreError> {
    match store::inode::get(read, directory)? {
        Some(record) => has_other_holder(read, session, &record),
        None => Ok(false),
    }
}

/// Like [`is_shared_by_others`], but also prunes, so that stale holders slow down only one change.
fn must_recall(txn: &mut Txn, session: SessionId, id: InodeId) -> Result<bool, StoreError> {
    let Some(mut record) = store::inode::get(txn, id)? else {
        return Ok(false);
    };
    if prune(txn, &mut record)? {
        store::inode::put_unnoticed(txn, id, &record);
    }
    let mut holders = record.shared_holders.iter();
    Ok(holders.any(|holder| holder.session != session.0))
}

/// Fails with `Delegated` if another session holds the directory.
pub(super) fn check_directory(txn: &Txn, ctx: &Context, id: InodeId) -> Result<(), OpError> {
    if is_shared_by_others(txn, ctx.session, id)? {
        return Err(OpError::Delegated(id));
    }
    clearance::check_directory(txn, ctx, id)
}

/// Whether the caller may hold a shared delegation of this inode, apart from recent recalls.
pub fn is_shareable(
    read: &impl Read,
    caller: &Caller,
    id: InodeId,
    record: &InodeRecord,
) -> Result<bool, StoreError> {
    Ok(inode::is_directory(record)
        && super::scope::Position::of_admitted(read, caller, id)?.is_inside()
        && record.nlink > 0
        && !record.snapshottable
        && permission::allows(caller, record, READ | EXECUTE)
        && !delegation::stands(read, record.delegation())?)
}

/// The directory that a change concerns, with the file that has to be covered for that.
pub(super) fn concerned(change: &Change) -> (InodeId, Option<InodeId>) {
    match change.what {
        What::Named | What::Unnamed => (change.parent, None),
        _ if change.kind == InodeKind::Directory as i32 => (change.inode, None),
        _ => (change.parent, Some(change.inode)),
    }
}

/// Fails with `Delegated` if a change that the running command has noted concerns a directory that
/// another session holds. The caller then rolls the command back.
///
/// This check sees the state after the command. The two steps that destroy what it needs check
/// beforehand: deleting a directory's record, and linking a covered file.
pub(super) fn check_changes(txn: &mut Txn, session: SessionId) -> Result<(), OpError> {
    if txn.cluster().feature_level < level::DELEGATIONS {
        return Ok(());
    }
    // `None` sorts first.
    let candidates: BTreeSet<_> = txn.changes().iter().map(concerned).collect();
    let mut unshared = None;
    for (directory, file) in candidates {
        if unshared == Some(directory) {
            continue;
        }
        if !must_recall(txn, session, directory)? {
            unshared = Some(directory);
            continue;
        }
        let is_concerned = match file {
            Some(file) => {
                store::inode::get(txn, file)?.is_some_and(|it| delegation::is_covered(&it))
            }
            None => true,
        };
        if is_concerned {
            return Err(OpError::Delegated(directory));
        }
    }
    Ok(())
}
