//! Finds the conflicts of journaled steps that arrive after other clients could use their
//! directories (ADRs 41 and 54).

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::journal::JournalStep;
use cairn_protocol::messages::operation::{OperationKind, SetAttributes};
use cairn_protocol::{ErrorCode, level};

use super::context::Context;
use super::error::OpError;
use super::path::DEPTH_MAX;
use super::{delegation, inode, journal};
use crate::store::records::{InodeRecord, SessionRecord};
use crate::store::{self, Txn};

/// Most entries of moved directories that one command examines.
pub(super) const ENTRIES_MAX: usize = 20_000;

/// A mount's clock is behind the cluster's, so its own earlier change may have a later time.
const CLOCK_LAG_MAX_MS: u64 = 2000;

/// Fails if a late step would remove or overwrite anything that its mount did not see.
pub(super) fn check_late(
    txn: &Txn,
    ctx: &Context,
    step: &OperationKind,
    expected: JournalStep,
) -> Result<(), OpError> {
    let source = (InodeId(expected.source), expected.source_version);
    let target = (InodeId(expected.target), expected.target_version);
    let check = |place, seen, keeps_link| check_name(txn, ctx, place, seen, keeps_link);
    if let Some(id) = journal::emptied_file(ctx, step) {
        return match store::inode::get(txn, id)? {
            Some(file) => check_content(ctx, &file, expected.source_version),
            None => Ok(()),
        };
    }
    match step {
        OperationKind::Unlink(it) => check(&it.location, source, expected.keeps_link),
        OperationKind::Rmdir(it) => check(&it.location, source, false),
        OperationKind::Rename(it) => {
            check(&it.source, source, false)?;
            check(&it.target, target, expected.keeps_link)
        }
        OperationKind::SetXattr(it) if ctx.stamp.level >= level::V0_6 => {
            match store::inode::get(txn, InodeId(it.location.inode))? {
                Some(found) if inode::ctime_ns(&found) > ctx.stamp.at_ns => {
                    conflict("it has changed since")
                }
                _ => Ok(()),
            }
        }
        OperationKind::SetAttributes(it)
            if ctx.stamp.level >= level::V0_5
                && *it
                    == (SetAttributes {
                        location: it.location.clone(),
                        ..SetAttributes::default()
                    }) =>
        {
            Ok(())
        }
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
    (expected, seen_version): (InodeId, u64),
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
        Some(file) => check_content(ctx, &file, seen_version),
        None => Ok(()),
    }
}

/// The version also decides while the cluster's time stands still, as after a clock has jumped back.
fn check_content(ctx: &Context, file: &InodeRecord, seen_version: u64) -> Result<(), OpError> {
    let is_by_other = ![0, ctx.session.0].contains(&file.changed_by);
    // Any change of the content drops an object record.
    let is_unseen = ctx.stamp.level >= level::V0_6
        && seen_version != 0
        && file.object_record.is_empty()
        && inode::content_version(file) > seen_version;
    if is_by_other && (is_unseen || inode::changed_ms(file) > ctx.stamp.at_ns / 1_000_000) {
        return conflict("another client has written to the file since");
    }
    Ok(())
}

fn conflict(cause: &str) -> Result<(), OpError> {
    Err(OpError::new(ErrorCode::PreconditionFailed, cause))
}

/// From level 16, fails if anything about an inode that the step removes, moves, replaces or empties
/// has changed since the delegations were revoked. `budget` counts down from [`ENTRIES_MAX`].
pub(super) fn check_untouched(
    txn: &Txn,
    ctx: &Context,
    session: &SessionRecord,
    (step, expected): (&OperationKind, JournalStep),
    budget: &mut usize,
) -> Result<(), OpError> {
    if !journal::is_revoked(ctx, session) {
        return Ok(());
    }
    // The session may have been silent more than once since the step.
    let since_ms = session
        .silenced_ms
        .min(ctx.stamp.at_ns / 1_000_000 + CLOCK_LAG_MAX_MS);
    let since_ns = ctx.stamp.at_ns.max(since_ms * 1_000_000);
    check_directories(txn, step, since_ns)?;
    let mut unvisited = match step {
        OperationKind::Unlink(_) | OperationKind::Rmdir(_) | OperationKind::Rename(_) => {
            vec![expected.source, expected.target]
        }
        OperationKind::SetAttributes(it) if !only_restricts(it, expected) => {
            vec![it.location.inode]
        }
        _ => Vec::from_iter(journal::emptied_file(ctx, step).map(|it| it.0)),
    };
    unvisited.retain(|&it| it != 0);
    while let Some(id) = unvisited.pop().map(InodeId) {
        let Some(found) = store::inode::get(txn, id)? else {
            continue;
        };
        let is_taken =
            found.delegated_to != ctx.session.0 && delegation::stands(txn, found.delegation())?;
        if is_taken || inode::ctime_ns(&found) > since_ns {
            return conflict("another client has changed it, or something in it, since");
        }
        if matches!(step, OperationKind::Rename(_)) && found.entry_count > 0 {
            let Some(left) = budget.checked_sub(found.entry_count as usize) else {
                return conflict("it has too many entries to rule out a change by another client");
            };
            *budget = left;
            store::dirent::scan(txn, id, b"", &mut |_, entry| {
                unvisited.push(entry.inode);
                Ok(true)
            })?;
        }
    }
    Ok(())
}

/// Fails if a directory above the names or the content that the step changes was moved. The
/// session's own late move leaves an early `ctime`.
fn check_directories(txn: &Txn, step: &OperationKind, since_ns: u64) -> Result<(), OpError> {
    let places = match step {
        OperationKind::Create(it) => vec![&it.location],
        OperationKind::Mkdir(it) => vec![&it.location],
        OperationKind::Symlink(it) => vec![&it.location],
        OperationKind::Link(it) => vec![&it.location],
        OperationKind::Unlink(it) => vec![&it.location],
        OperationKind::Rmdir(it) => vec![&it.location],
        OperationKind::Rename(it) => vec![&it.source, &it.target],
        OperationKind::Truncate(it) => vec![&it.location],
        _ => Vec::new(),
    };
    for place in places {
        let mut id = InodeId(place.inode);
        for _ in 0..DEPTH_MAX {
            let Some(found) = store::inode::get(txn, id)?.filter(|_| id != InodeId::ROOT) else {
                break;
            };
            if inode::ctime_ns(&found) > since_ns && found.moved_ms >= since_ns / 1_000_000 {
                return conflict("another client has moved its directory since");
            }
            id = InodeId(found.parent);
        }
    }
    Ok(())
}

fn only_restricts(set: &SetAttributes, before: JournalStep) -> bool {
    set.uid.or(set.gid).is_none() && set.mode.is_none_or(|it| it & !before.mode == 0)
}
