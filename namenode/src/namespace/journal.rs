//! The rules for steps from a mount's journal (ADR 41).
//!
//! A session records the position of its last applied step, and that record outlives the session.
//! Any session of the same owner can therefore send the journal again, and no step applies twice.

use std::borrow::Cow;
use std::collections::BTreeSet;

use cairn_protocol::ids::{InodeId, SessionId};
use cairn_protocol::inode_handle::NamesInodes;
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::journal::{JournalBatch, JournalStep};
use cairn_protocol::messages::operation::{OperationKind, SetAttributes};
use cairn_protocol::{ErrorCode, level};

use super::command::ClientCommand;
use super::context::Context;
use super::error::OpError;
use super::{chunks, delegation, inode};
use crate::store::records::{InodeRecord, SessionRecord};
use crate::store::{self, StoreError, Txn};

/// How long after the end of its session a journal can be replayed.
pub(super) const KEPT_MS: u64 = 30 * 24 * 3_600_000;
/// Expired records that the end of one session deletes at most.
const PRUNED_MAX: usize = 16;

/// The command's journal fields, if they apply.
pub(super) fn of<'c>(txn: &Txn, command: &'c ClientCommand) -> Option<&'c JournalBatch> {
    let applies = txn.cluster().feature_level >= level::V0_4
        && matches!(command.operation.kind, Some(OperationKind::WriteBehind(_)));
    command.journal.as_deref().filter(|_| applies)
}

/// Keeps what a replay needs of a session that is ending.
pub(super) fn keep_ended(
    txn: &mut Txn,
    ctx: &Context,
    id: SessionId,
    session: &SessionRecord,
) -> Result<(), StoreError> {
    if txn.cluster().feature_level < level::V0_4 || !session.has_delegations {
        return Ok(());
    }
    let kept = SessionRecord {
        ended: true,
        owner: session.owner.clone(),
        opened_ns: session.opened_ns,
        reserved_next: session.reserved_next,
        reserved_end: session.reserved_end,
        journal_position: session.journal_position,
        ..SessionRecord::default()
    };
    let now_ms = ctx.stamp.time_ms();
    store::ended_session::insert(txn, now_ms, id, &kept);
    store::ended_session::prune(txn, now_ms.saturating_sub(KEPT_MS), PRUNED_MAX)
}

fn find_session(txn: &Txn, id: SessionId) -> Result<Option<SessionRecord>, StoreError> {
    match store::SESSIONS.get(txn, id)?.filter(|it| !it.ended) {
        None => store::ended_session::get(txn, id),
        live => Ok(live),
    }
}

/// The inodes without a handle that the caller must be able to reach. Those of steps that were
/// applied before may have no path any more, and need none.
pub(super) fn unproved<'c>(
    txn: &Txn,
    command: &'c ClientCommand,
) -> Result<Cow<'c, [u64]>, StoreError> {
    let journal = of(txn, command).filter(|_| !command.unproved.is_empty());
    let (Some(journal), Some(OperationKind::WriteBehind(batch))) =
        (journal, &command.operation.kind)
    else {
        return Ok(Cow::Borrowed(&command.unproved));
    };
    let applied =
        1..=find_session(txn, SessionId(journal.session))?.map_or(0, |it| it.journal_position);
    let skipped = journal
        .steps
        .iter()
        .take_while(|it| applied.contains(&it.position))
        .count();
    let named: BTreeSet<_> = batch
        .steps
        .iter()
        .skip(skipped)
        .flat_map(|it| it.operation.named_inodes())
        .collect();
    Ok(command
        .unproved
        .iter()
        .copied()
        .filter(|it| named.contains(it))
        .collect())
}

/// Returns the session whose journal `sender` replays. Seals its chunks, so that no commit that
/// the dead process still has in flight can follow the replay.
pub(super) fn begin_replay(
    txn: &mut Txn,
    ctx: &Context,
    sender: &SessionRecord,
) -> Result<SessionRecord, OpError> {
    let Some(mut session) = find_session(txn, ctx.session)? else {
        let message = format!("session {} ended more than 30 days ago", ctx.session);
        return Err(OpError::new(ErrorCode::InvalidArgument, message));
    };
    if session.owner != sender.owner {
        // Not a conflict: the journal must stay for the right credentials.
        let message = format!(
            "session {} was opened by another user, or with another kind of credentials",
            ctx.session
        );
        return Err(OpError::new(ErrorCode::Unauthenticated, message));
    }
    chunks::seal_all_of(txn, ctx, ctx.session)?;
    if !session.ended && ctx.journal.as_ref().is_some_and(|it| it.retires) {
        delegation::revoke_all(txn, &mut session);
        session.is_retired = true;
    }
    Ok(session)
}

/// Fails if a late step would remove or overwrite anything that its mount did not see.
pub(super) fn check_late(
    txn: &Txn,
    ctx: &Context,
    step: &OperationKind,
    expected: JournalStep,
) -> Result<(), OpError> {
    let check = |place, inode, keeps_link| check_name(txn, ctx, place, InodeId(inode), keeps_link);
    match step {
        OperationKind::Unlink(it) => check(&it.location, expected.source, expected.keeps_link),
        OperationKind::Rmdir(it) => check(&it.location, expected.source, false),
        OperationKind::Rename(it) => {
            check(&it.source, expected.source, false)?;
            check(&it.target, expected.target, expected.keeps_link)
        }
        OperationKind::Truncate(it) => match store::inode::get(txn, InodeId(it.location.inode))? {
            Some(file) => check_content(ctx, &file),
            None => Ok(()),
        },
        OperationKind::SetAttributes(it) => {
            match store::inode::get(txn, InodeId(it.location.inode))? {
                Some(found) if inode::ctime_ns(&found) > ctx.stamp.at_ns => {
                    check_attributes(it, &found, expected)
                }
                _ => Ok(()),
            }
        }
        _ => Ok(()),
    }
}

/// Checks an inode that has changed since. A new entry or new content must not keep a `chmod` from
/// protecting the files that follow it.
fn check_attributes(
    set: &SetAttributes,
    found: &InodeRecord,
    expected: JournalStep,
) -> Result<(), OpError> {
    let sets_times = set.mtime_now || set.atime_now || set.mtime_ns.or(set.atime_ns).is_some();
    if sets_times
        || (found.mode, found.uid, found.gid) != (expected.mode, expected.uid, expected.gid)
    {
        return conflict("it has changed since");
    }
    Ok(())
}

fn check_name(
    txn: &Txn,
    ctx: &Context,
    place: &Location,
    expected: InodeId,
    keeps_link: bool,
) -> Result<(), OpError> {
    let Some(dirent) = store::dirent::get(txn, InodeId(place.inode), &place.path)? else {
        return Ok(());
    };
    if dirent.inode != expected.0 {
        return conflict("the name belongs to another file now");
    }
    match store::inode::get(txn, expected)? {
        Some(file) if keeps_link && file.nlink < 2 => conflict("it is the file's last name now"),
        Some(file) => check_content(ctx, &file),
        None => Ok(()),
    }
}

fn check_content(ctx: &Context, file: &InodeRecord) -> Result<(), OpError> {
    let is_by_other = ![0, ctx.session.0].contains(&file.changed_by);
    if is_by_other && inode::changed_ms(file) > ctx.stamp.at_ns / 1_000_000 {
        return conflict("another client has written to the file since");
    }
    Ok(())
}

fn conflict(cause: &str) -> Result<(), OpError> {
    Err(OpError::new(ErrorCode::PreconditionFailed, cause))
}
