//! Directories whose names are one session's alone: nobody else sees or changes them, so that its client may work on them by
//! itself and tell the namenodes later, many things at once (`ops/write_behind.rs`).
//!
//! A delegation is a session's number in the record of the directory. It stands as long as that session lives and needs no clearing away
//! when it ends. Who meets another's delegation is refused ([`OpError::Delegated`]); the service has it given back
//! (`service/recall.rs`) and asks again. From level 3 on, a delegation also protects the directory's covered
//! files from sessions that name them by inode ([`check_covered`]).
//!
//! The delegations of a client that falls silent bind nobody any more, while its session lives on: it may only sleep, or be cut off, and what
//! it has not told yet is still to come. It comes as if it were done then. The number stays in the record until somebody else
//! changes names in the directory, or what is in a file there. So a client that comes back finds out where all is still what it took it
//! for: elsewhere it may add names, and takes none away ([`check_late`]).

use bytes::Bytes;
use cairn_protocol::ids::{InodeId, SessionId};
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::operation::{OperationKind, WriteBase};
use cairn_protocol::{ErrorCode, level};

use super::context::Context;
use super::error::OpError;
use super::inode;
use super::path::{self, Node};
use crate::store::records::{Delegation, InodeRecord, SessionRecord};
use crate::store::{self, Change, Read, StoreError, Txn, What};

/// Bounds a directory's record. A session ends within a day of its silence.
const FORMER_HOLDERS_MAX: usize = 16;

/// Whether a delegation binds others: not if its session is over, or was silent since.
pub(super) fn stands(read: &impl Read, delegation: Delegation) -> Result<bool, StoreError> {
    if delegation.session == 0 {
        return Ok(false);
    }
    let session = store::SESSIONS.get(read, SessionId(delegation.session))?;
    Ok(session.is_some_and(|it| !it.ended && it.delegation_round == delegation.round))
}

/// Revokes all delegations of a session. The caller stores the record.
pub(super) fn revoke_all(txn: &mut Txn, session: &mut SessionRecord) {
    if session.delegation_round == 0 && !session.ended {
        txn.cluster_mut().silenced_count += 1;
    }
    session.delegation_round += 1;
}

/// What a session is given now.
pub(super) fn to(id: SessionId, session: &SessionRecord) -> Delegation {
    Delegation {
        session: id.0,
        round: session.delegation_round,
    }
}

/// Fails if bytes that were written before their client fell silent would come into what others have written since: neither would be whole.
pub(super) fn check_late_bytes(
    read: &impl Read,
    ctx: &Context,
    written_ms: u64,
    (id, file): (InodeId, &InodeRecord),
) -> Result<(), OpError> {
    let is_by_others = file.changed_by != 0 && file.changed_by != ctx.session.0;
    if written_ms == 0 || !is_by_others || inode::changed_ms(file) <= written_ms {
        return Ok(());
    }
    let session = store::SESSIONS.get(read, ctx.session)?;
    if session.is_none_or(|session| session.silenced_ms <= written_ms) {
        return Ok(());
    }
    let message = format!("others have written to inode {id} since this client fell silent");
    Err(OpError::new(ErrorCode::PreconditionFailed, message))
}

/// From level 17, fails if a late or retried write would come into content that its client has not
/// seen. `failed_version` is 0 unless it is a retry.
pub(super) fn check_base(
    read: &impl Read,
    ctx: &Context,
    (base, failed_version): (WriteBase, u64),
    (id, file): (InodeId, &InodeRecord),
) -> Result<(), OpError> {
    // A client does not learn the versions that its clones and its batches make.
    let is_own = [0, ctx.session.0, base.session].contains(&file.changed_by);
    if is_own || inode::content_version(file) <= base.version.max(failed_version) {
        return Ok(());
    }
    let is_late = |session: SessionRecord| match base.session {
        0 => session.silenced_ms != 0,
        _ => (base.session, base.round) != (ctx.session.0, session.delegation_round),
    };
    if failed_version == 0 && !store::SESSIONS.get(read, ctx.session)?.is_some_and(is_late) {
        return Ok(());
    }
    let message = format!(
        "another client has written to inode {id} since this client saw version {}",
        base.version
    );
    Err(OpError::new(ErrorCode::PreconditionFailed, message))
}

/// Somebody changes what is in a file: a client that was silent when it was done must not remove it any more, or put another one in its
/// place, as it may have done before and not told yet.
pub(super) fn note_content(
    txn: &mut Txn,
    ctx: &Context,
    file: &mut InodeRecord,
) -> Result<(), StoreError> {
    file.changed_by = ctx.session.0;
    if txn.cluster().silenced_count == 0 {
        return Ok(());
    }
    let id = InodeId(file.parent);
    if let Some(mut directory) = store::inode::get(txn, id)?
        && directory.delegated_to != 0
        && directory.delegated_to != ctx.session.0
        && !stands(txn, directory.delegation())?
    {
        replace(&mut directory, ctx, Delegation::default());
        store::inode::put_unnoticed(txn, id, &directory);
    }
    Ok(())
}

/// Somebody changes names in a directory: its former holder does not know them any more.
pub(super) fn note_names(directory: &mut InodeRecord, ctx: &Context) {
    if directory.delegated_to != ctx.session.0 {
        replace(directory, ctx, Delegation::default());
    }
}

/// Changes the holder of a directory, and remembers one that has not returned it.
pub(super) fn replace(directory: &mut InodeRecord, ctx: &Context, new: Delegation) {
    if ctx.stamp.level >= level::V0_6 && ![0, ctx.session.0].contains(&directory.delegated_to) {
        let (holders, lost) = (&mut directory.former_holders, directory.delegated_to);
        holders.retain(|it| *it != lost);
        holders.insert(0, lost);
        holders.truncate(FORMER_HOLDERS_MAX);
    }
    directory.delegate(new);
}

/// Fails if a step takes a name away that its client may take for another one: in a directory that is not its own any more, because it was
/// silent and others have worked there, or because something that it did there before could not be done.
pub(super) fn check_late(
    read: &impl Read,
    ctx: &Context,
    step: &OperationKind,
) -> Result<(), OpError> {
    for place in names_taken(step) {
        if place.inode == 0 {
            // By its path, as it is for everybody.
            continue;
        }
        let record = store::inode::by_number(read, InodeId(place.inode))?;
        if record.is_some_and(|record| record.delegated_to != ctx.session.0) {
            let message = format!(
                "others may have changed names in directory inode {} since this client knew them",
                place.inode
            );
            return Err(OpError::new(ErrorCode::PreconditionFailed, message));
        }
    }
    Ok(())
}

/// Fails if a step takes a name from a file that others have written to since its client fell silent. [`note_content`] sees to that
/// where a file knows its directory; one with several names does not.
pub(super) fn check_late_link(
    read: &impl Read,
    ctx: &Context,
    session: &SessionRecord,
    step: &OperationKind,
) -> Result<(), OpError> {
    let done_ms = ctx.stamp.at_ns / 1_000_000;
    if session.silenced_ms <= done_ms {
        return Ok(());
    }
    for place in names_taken(step) {
        let Some(dirent) = store::dirent::get(read, InodeId(place.inode), &place.path)? else {
            continue;
        };
        let id = InodeId(dirent.inode);
        if let Some(file) = store::inode::get(read, id)?
            && !inode::is_directory(&file)
            && (file.nlink > 1 || file.has_lost_name)
        {
            check_late_bytes(read, ctx, done_ms, (id, &file))?;
        }
    }
    Ok(())
}

/// From level 3, fails if a step sets attributes of a file that has changed since its client fell
/// silent: the older change must not undo the newer one.
pub(super) fn check_late_attributes(
    txn: &Txn,
    ctx: &Context,
    session: &SessionRecord,
    step: &OperationKind,
) -> Result<(), OpError> {
    let is_late = session.silenced_ms > ctx.stamp.at_ns / 1_000_000;
    if let OperationKind::SetAttributes(set) = step
        && is_late
        && txn.cluster().feature_level >= level::DELEGATIONS
        && let Some(file) = store::inode::get(txn, InodeId(set.location.inode))?
        && !inode::is_directory(&file)
        && inode::ctime_ns(&file) / 1_000_000 >= session.silenced_ms
    {
        let message = format!(
            "another client has changed inode {} since this client fell silent",
            set.location.inode
        );
        return Err(OpError::new(ErrorCode::PreconditionFailed, message));
    }
    Ok(())
}

/// The names that a step removes, moves or replaces.
fn names_taken(step: &OperationKind) -> impl Iterator<Item = &Location> {
    let places = match step {
        OperationKind::Unlink(unlink) => [Some(&unlink.location), None],
        OperationKind::Rmdir(rmdir) => [Some(&rmdir.location), None],
        OperationKind::Rename(rename) => [Some(&rename.source), Some(&rename.target)],
        _ => [None, None],
    };
    places.into_iter().flatten()
}

/// Fails if what is in a directory, or the directory as such, is another session's business. Anything but a directory passes.
pub(super) fn check(read: &impl Read, caller: &Caller, node: &Node) -> Result<(), OpError> {
    check_names(read, caller, node.id, node.inode.delegation())
}

/// The same for a directory of which no more is known.
pub(super) fn check_names(
    read: &impl Read,
    caller: &Caller,
    directory: InodeId,
    delegation: Delegation,
) -> Result<(), OpError> {
    if delegation.session == caller.session || !stands(read, delegation)? {
        return Ok(());
    }
    Err(OpError::Delegated(directory))
}

/// Whether delegations of the directory `parent` cover this inode. Only a file with one name is
/// known to be in that directory and in no other.
pub(super) fn is_covered(record: &InodeRecord) -> bool {
    !inode::is_directory(record) && record.nlink == 1 && !record.has_lost_name
}

/// Fails with `Delegated` if another session's exclusive delegation covers the file.
pub fn check_covered(read: &impl Read, caller: &Caller, file: &InodeRecord) -> Result<(), OpError> {
    if !is_covered(file) {
        return Ok(());
    }
    let Some((id, directory)) = path::known_start(read, InodeId(file.parent))? else {
        return Ok(());
    };
    match check_names(read, caller, id, directory.delegation) {
        // The level is read last, because that costs a snapshot another lookup.
        Err(OpError::Delegated(_)) if read.feature_level()? < level::DELEGATIONS => Ok(()),
        checked => checked,
    }
}

/// Notes that a session has a directory for itself now: whoever has cached names in it, or that they are missing, is not told of
/// changes in time any more, and is told to forget them all.
pub(super) fn note_taken(txn: &mut Txn, directory: &Node) {
    txn.note(Change {
        inode: directory.id,
        kind: directory.inode.kind,
        parent: directory.id,
        what: What::Named,
        name: Bytes::new(),
        range: None,
    });
}

/// The other session, one that lives, to which a directory is delegated. A directory that is gone is to none.
pub fn kept_by(
    read: &impl Read,
    session: SessionId,
    directory: InodeId,
) -> Result<Option<SessionId>, StoreError> {
    let record = store::inode::get(read, directory)?;
    let delegation = record.map_or_else(Delegation::default, |record| record.delegation());
    let is_kept = delegation.session != session.0 && stands(read, delegation)?;
    Ok(is_kept.then_some(SessionId(delegation.session)))
}

/// Whether the directory can be delegated. What is made in it depends on its default ACL, so the
/// holder must know that. The holder of a snapshottable directory would deny that `.snapshot` exists.
pub(super) fn is_possible(directory: &InodeRecord, knows_acl: bool) -> bool {
    (knows_acl || directory.default_acl.is_empty()) && !directory.snapshottable
}
