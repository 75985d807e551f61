//! Tracks the *tail* of a file: the appends at its end that may not be on disk (ADR 53).
//!
//! Only appends are committed before their sync. The leader syncs a tail before it proposes any
//! other change of the file, so a power loss can be repaired by undoing whole appends.

use std::collections::BTreeMap;

use cairn_protocol::ids::{ChunkId, InodeId};
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::operation::{Commit, CommitPlace};
use cairn_protocol::{ErrorCode, Failure, level};

use super::context::Context;
use super::error::OpError;
use super::path::{self, Ancestry, Node};
use super::{chunks, delegation, extents};
use crate::store::records::InodeRecord;
use crate::store::tail::{COMMITS, Shortening, Tail, TailCommit};
use crate::store::{self, Pair, Read, StoreError, Txn};

/// Records an append from `start` to the file's end. The caller then stores the inode.
pub(super) fn append(txn: &mut Txn, node: &mut Node, start: u64, is_synced: bool) {
    let (end, version) = (node.inode.size, node.inode.version);
    if txn.cluster().feature_level < level::V0_5
        || end == start
        || (is_synced && node.inode.tail.is_none())
    {
        return;
    }
    let tail = node.inode.tail.get_or_insert(Tail {
        start,
        version,
        floor: 0,
    });
    (tail.start, tail.floor) = (tail.start.min(start), tail.floor.min(start));
    COMMITS.put(txn, Pair(node.id, version), &TailCommit { start, end });
}

/// Keeps a shortening from undoing a change that reaches to `end` and is no append.
pub(super) fn protect(file: &mut InodeRecord, end: u64) {
    if let Some(tail) = &mut file.tail {
        tail.floor = tail.floor.max(end.min(file.size));
    }
}

/// Fails with `DataLost` if the file was shortened after a writer's unsynced append made `version`.
pub(crate) fn check_intact(cut: &Shortening, version: u64) -> Result<(), Failure> {
    match cut.version > version {
        true => Err(refusal(ErrorCode::DataLost, cut)),
        false => Ok(()),
    }
}

/// Refuses a commit that continues the lost bytes of a shortened file.
pub(super) fn check_commit(ctx: &Context, file: &InodeRecord, cmd: &Commit) -> Result<(), Failure> {
    let Some(cut) = &file.shortening else {
        return Ok(());
    };
    let is_stale = ctx.session.0 < cut.next_session;
    if cmd.place() == CommitPlace::Append {
        return match cmd.if_version {
            0 => Ok(()),
            version => check_intact(cut, version),
        };
    }
    // A write at the old end would leave zeros in place of the lost bytes.
    let beyond = cmd
        .extents
        .iter()
        .filter(|it| it.offset_in_file.saturating_add(it.length) > file.size);
    let first = beyond.map(|it| it.offset_in_file).min().unwrap_or(0);
    if is_stale && first > file.size && (cut.size..cut.size + cut.lost_bytes).contains(&file.size) {
        return Err(refusal(ErrorCode::PreconditionFailed, cut));
    }
    Ok(())
}

pub(super) fn refusal(code: ErrorCode, cut: &Shortening) -> Failure {
    let message = format!(
        "a power loss destroyed {} unsynced bytes, and the file was shortened to {} bytes",
        cut.lost_bytes, cut.size
    );
    Failure::new(code, message)
}

/// What the committed state says about a tail.
#[derive(Debug, Default)]
pub(crate) struct TailState {
    /// The chunks that are not known to be on disk, and how far the tail uses each.
    pub unsynced: BTreeMap<ChunkId, u64>,
    /// The size before the first append that a power loss has damaged.
    pub shorten_to: Option<u64>,
    /// Some of its bytes were declared lost.
    pub has_loss: bool,
    pub extent_count: usize,
    /// The version of the file.
    pub version: u64,
}

/// Reads as many extents as the tail has.
pub(crate) fn state(
    read: &impl Read,
    id: InodeId,
    file: &InodeRecord,
) -> Result<TailState, StoreError> {
    let mut state = TailState {
        version: file.version,
        ..TailState::default()
    };
    let Some(tail) = file.tail else {
        return Ok(state);
    };
    let mut first_loss = None;
    for extent in extents::intersecting(read, file, &(tail.start..file.size), usize::MAX)? {
        state.extent_count += 1;
        let chunk = chunks::load_used(read, extent.chunk.into())?;
        let end = extent.offset_in_chunk + extent.length;
        if end > chunk.held_length() {
            let held = chunk.held_length().saturating_sub(extent.offset_in_chunk);
            first_loss.get_or_insert((extent.offset_in_file + held, chunk.is_loss_unsynced));
        } else if end > chunk.synced_length {
            let through = state.unsynced.entry(extent.chunk.into()).or_default();
            *through = end.max(*through);
        }
    }
    state.has_loss = first_loss.is_some();
    if let Some((offset, true)) = first_loss {
        // After a truncation several appends cover the offset, and the last one wrote it.
        let commits = store::tail::commits(read, id, tail.version, usize::MAX)?;
        let damaged = commits
            .iter()
            .rfind(|(_, it)| (it.start..it.end).contains(&offset));
        state.shorten_to = damaged
            .map(|(_, it)| it.start)
            .filter(|it| *it >= tail.floor);
    }
    Ok(state)
}

/// The inode at a location, without a recall. Apply reports whatever is wrong with the location.
pub(crate) fn locate(
    read: &impl Read,
    caller: &Caller,
    location: &Location,
) -> Result<Option<(InodeId, InodeRecord)>, StoreError> {
    if location.path.is_empty() {
        let id = InodeId(location.inode);
        return Ok(store::inode::get(read, id)?.map(|it| (id, it)));
    }
    let mut found = path::resolve(read, caller, location, true);
    if let Err(OpError::Delegated(directory)) = found
        && let Some(holder) = delegation::kept_by(read, 0.into(), directory)?
    {
        let caller = Caller {
            session: holder.0,
            ..caller.clone()
        };
        found = path::resolve(read, &caller, location, true);
    }
    match found {
        Err(OpError::Store(error)) => Err(error),
        found => Ok(found.ok().map(|node| (node.id, node.inode))),
    }
}

/// False only if the file has no name below the directory.
pub(crate) fn may_be_below(
    read: &impl Read,
    id: InodeId,
    directory: InodeId,
) -> Result<bool, StoreError> {
    let Some(inode) = store::inode::get(read, id)?.filter(|it| it.nlink > 0) else {
        return Ok(false);
    };
    let mut parents = vec![InodeId(inode.parent)];
    if !delegation::is_covered(&inode) {
        store::link::scan(read, id, &mut |parent, _| {
            parents.push(parent);
            Ok(true)
        })?;
    }
    for id in parents {
        if let Some(inode) = store::inode::get(read, id)? {
            let ancestry = path::ancestors(read, &Node { id, inode }, |it| it == directory);
            if !matches!(ancestry, Ok(Ancestry::Root | Ancestry::Detached)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
