//! The trash (ADR 23): every deleted or replaced name leaves an entry, and the entry of the last
//! name keeps the inode. Nothing moves.
//!
//! ```text
//! named ──> orphan or detached ──> retired ──> orphan or detached ──> gone
//!   ^   delete       │        sweep    │   purge                 sweep
//!   └────────────────┴─────────────────┘ restore
//! ```
//!
//! An entry's directory always exists: the sweep purges the entries of a directory before it
//! deletes the directory (I12). From level 9 on, a restored or purged entry leaves a tombstone
//! until its retention is over.

use cairn_protocol::file_time;
use cairn_protocol::ids::InodeId;
use cairn_protocol::level;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::trash::{DeletionKind, Fate, TrashDetails};

use super::context::Context;
use super::error::OpError;
use super::path::{DEPTH_MAX, Node};
use super::permission::{self, EXECUTE};
use super::{inode, tree};
use crate::store::records::{ClusterRecord, Delegation, InodeRecord, OrphanRecord};
use crate::store::trash::{Tombstone, TrashRecord};
use crate::store::{self, Read, StoreError, Txn};

/// How a name was lost.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Removal {
    Deleted,
    Replaced,
}

/// How long entries are kept; 0 if the trash is off.
pub fn retention_ms(cluster: &ClusterRecord) -> u64 {
    match &cluster.settings {
        Some(settings) if cluster.feature_level >= level::TRASH => settings.trash_retention_ms,
        _ => 0,
    }
}

/// Records that a command takes `name` away from `node`. Call it before the inode loses the link:
/// the caller then stores the inode.
pub(super) fn record(
    txn: &mut Txn,
    ctx: &Context,
    (directory, name): (&Node, &[u8]),
    node: &mut Node,
    removal: Removal,
) -> Result<(), StoreError> {
    if ctx.skips_trash || retention_ms(txn.cluster()) == 0 {
        return Ok(());
    }
    let origin = ctx.origins.get(ctx.step_index).copied().unwrap_or_default();
    let details = (txn.cluster().feature_level >= level::RESTORES).then(|| TrashDetails {
        run_ns: origin.run_ns,
        kind: origin.kind,
        delay_ns: ctx.stamp.time_ns.saturating_sub(ctx.stamp.at_ns),
        ..TrashDetails::default()
    });
    let deleter = origin
        .deleter
        .filter(|_| details.is_some() && ctx.caller.uid == 0);
    let record = TrashRecord {
        details,
        directory: directory.id.0,
        name: name.to_vec(),
        deleter: deleter.unwrap_or(ctx.caller.uid),
        deleted_ns: ctx.stamp.time_ns,
        is_replaced: removal == Removal::Replaced,
        is_tree: !tree::is_empty(&node.inode),
        ..TrashRecord::default()
    };
    if txn.cluster().has_trash_exemptions
        && let Some(exempt) = find_ancestor(txn, directory.id, |it| it.is_trash_exempt)?
    {
        return record_skipped(txn, exempt, record);
    }
    add(txn, record, node)
}

/// Leaves one tombstone `*` in an exempt directory for the names that a run deletes below it, so
/// that a restore of the run reports them. Programs that also write leave none.
fn record_skipped(
    txn: &mut Txn,
    exempt: InodeId,
    mut record: TrashRecord,
) -> Result<(), StoreError> {
    let details = record.details.get_or_insert_default();
    let is_run = details.run_ns != 0 && details.kind() == DeletionKind::Plain;
    if !is_run || record.is_replaced || txn.cluster().feature_level < level::V0_4 {
        return Ok(());
    }
    details.set_fate(Fate::Purged);
    (details.lacks_contents, details.delay_ns) = (true, 0);
    (record.directory, record.name, record.is_tree) = (exempt.0, b"*".to_vec(), false);
    record.recorded_ns = txn.cluster().last_stamp_ns;
    record.tombstone = Some(Tombstone::default());
    let key = |it: &TrashRecord| (it.directory, it.deleter, it.details);
    let last = store::trash::get(txn, txn.cluster().last_trash_entry)?;
    if last.is_none_or(|it| key(&it) != key(&record)) {
        store::trash::add(txn, &record)?;
    }
    Ok(())
}

/// Like [`record`], for a name that the sweep takes out of a removed tree. `parent` is the entry of
/// the name's directory.
pub(super) fn record_swept(
    txn: &mut Txn,
    parent: &TrashRecord,
    name: &[u8],
    node: &mut Node,
) -> Result<(), StoreError> {
    let record = TrashRecord {
        directory: parent.inode,
        name: name.to_vec(),
        deleter: parent.deleter,
        details: parent.details,
        deleted_ns: parent.deleted_ns,
        is_tree: inode::is_directory(&node.inode),
        ..TrashRecord::default()
    };
    add(txn, record, node)
}

fn add(txn: &mut Txn, mut record: TrashRecord, node: &mut Node) -> Result<(), StoreError> {
    let is_last = inode::is_directory(&node.inode) || node.inode.nlink == 1;
    record.inode = node.id.0;
    if txn.cluster().feature_level >= level::SCALE {
        record.recorded_ns = txn.cluster().last_stamp_ns;
    }
    record.bytes = if is_last { node.inode.allocated } else { 0 };
    if let Some(details) = &mut record.details {
        // `rm -r` on a mount has emptied the directory by now.
        let was_emptied = !record.is_tree
            && details.run_ns != 0
            && file_time::at_least_1970(node.inode.mtime_ns) >= details.run_ns;
        details.lacks_contents =
            node.inode.is_trash_exempt && (was_emptied || !tree::is_empty(&node.inode));
    }
    let entry = store::trash::add(txn, &record)?;
    if is_last {
        node.inode.trash_entry = entry;
    }
    Ok(())
}

/// Whether the trash is turned off for a directory or for one above it.
pub(super) fn is_exempt(read: &impl Read, directory: InodeId) -> Result<bool, StoreError> {
    Ok(find_ancestor(read, directory, |record| record.is_trash_exempt)?.is_some())
}

/// Tests a directory and those above it, whether they are deleted or not.
fn find_ancestor(
    read: &impl Read,
    mut id: InodeId,
    test: impl Fn(&InodeRecord) -> bool,
) -> Result<Option<InodeId>, StoreError> {
    for _ in 0..DEPTH_MAX {
        let Some(record) = store::inode::get(read, id)? else {
            break;
        };
        if test(&record) {
            return Ok(Some(id));
        }
        id = InodeId(record.parent);
    }
    Ok(None)
}

/// Whether the caller is the superuser, deleted the name or owns the inode.
pub(super) fn concerns(caller: &Caller, record: &TrashRecord, inode: &InodeRecord) -> bool {
    caller.uid == record.deleter || permission::owns(caller, inode)
}

/// An entry and its inode, if both exist and the caller may use the entry: it concerns the caller,
/// who may search every directory above the name, and whose scope has it.
pub(super) fn find(
    read: &impl Read,
    caller: &Caller,
    entry: u64,
) -> Result<Option<(TrashRecord, Node)>, StoreError> {
    let Some(record) = store::trash::get(read, entry)? else {
        return Ok(None);
    };
    let Some(node) = restorable(read, &record)? else {
        return Ok(None);
    };
    let is_closed = |directory: &InodeRecord| !permission::allows(caller, directory, EXECUTE);
    let is_allowed = caller.uid == 0
        || (concerns(caller, &record, &node.inode)
            && find_ancestor(read, InodeId(record.directory), is_closed)?.is_none());
    let is_allowed = is_allowed && super::scope::Locator::new(read, caller)?.had_inside(&record)?;
    Ok(is_allowed.then_some((record, node)))
}

/// The inode of an entry. `None` for a tombstone, and if the inode had other names, the last of
/// which was deleted for good.
pub(super) fn restorable(
    read: &impl Read,
    record: &TrashRecord,
) -> Result<Option<Node>, StoreError> {
    if record.tombstone.is_some() {
        return Ok(None);
    }
    let id = InodeId(record.inode);
    let inode = store::inode::get(read, id)?;
    let inode = inode.filter(|inode| inode.nlink > 0 || inode.trash_entry != 0);
    Ok(inode.map(|inode| Node { id, inode }))
}

/// Stores an inode that only its entry keeps from now on. To clients it is gone.
pub(super) fn retire(txn: &mut Txn, id: InodeId, record: &mut InodeRecord) {
    tree::uncount(txn, record);
    record.is_retired = true;
    record.delegate(Delegation::default());
    record.shared_holders.clear();
    store::inode::note_gone(txn, id, record);
    store::inode::put_unnoticed(txn, id, record);
}

/// Prepares an inode without a name to get one. An entry that kept it stays, and keeps it no longer.
pub(super) fn revive(txn: &mut Txn, node: &mut Node) -> Result<(), OpError> {
    set_bytes(txn, std::mem::take(&mut node.inode.trash_entry), 0)?;
    if std::mem::take(&mut node.inode.is_retired) {
        tree::count(txn, &node.inode);
    }
    tree::adopt(txn, node.id)
}

/// Corrects the bytes that an entry counts, if it exists.
pub(super) fn set_bytes(txn: &mut Txn, entry: u64, bytes: u64) -> Result<(), StoreError> {
    if entry != 0
        && let Some(record) = store::trash::get(txn, entry)?.filter(|it| it.bytes != bytes)
    {
        store::trash::delete(txn, entry, &record)?;
        store::trash::put(txn, entry, &TrashRecord { bytes, ..record })?;
    }
    Ok(())
}

/// Removes an entry for good. If it keeps its inode, the sweep deletes that.
pub(super) fn purge(txn: &mut Txn, entry: u64) -> Result<(), OpError> {
    let Some(record) = store::trash::get(txn, entry)? else {
        return Ok(());
    };
    store::trash::delete(txn, entry, &record)?;
    let id = InodeId(record.inode);
    let Some(mut kept) = store::inode::get(txn, id)?.filter(|it| it.trash_entry == entry) else {
        return Ok(());
    };
    kept.trash_entry = 0;
    store::inode::put_unnoticed(txn, id, &kept);
    // Any other inode is still an orphan, perhaps with claims, or still detached.
    if kept.is_retired && inode::is_directory(&kept) {
        store::DETACHED.put(txn, id, &Vec::new());
    } else if kept.is_retired {
        store::ORPHANS.put(txn, id, &OrphanRecord::default());
    }
    Ok(())
}

/// Writes the tombstone of an entry that was just removed. With it, a repeated restore selects the
/// same deletion, and can name what is missing.
pub(super) fn add_tombstone(
    txn: &mut Txn,
    entry: u64,
    mut record: TrashRecord,
    node: &Node,
    fate: Fate,
) -> Result<(), StoreError> {
    if txn.cluster().feature_level < level::RESTORES {
        return Ok(());
    }
    let attributes = inode::attributes(node.id, &node.inode);
    record.bytes = 0;
    record.details.get_or_insert_default().set_fate(fate);
    record.tombstone = Some(Tombstone {
        kind: attributes.kind,
        uid: attributes.uid,
        btime_ns: attributes.btime_ns,
        mtime_ns: attributes.mtime_ns,
    });
    store::trash::put(txn, entry, &record)
}

/// Whether names that were deleted in a directory are in the trash.
pub(super) fn has_entries(txn: &Txn, directory: InodeId) -> Result<bool, StoreError> {
    Ok(txn.cluster().trash_entries > 0
        && !store::trash::BY_DIRECTORY
            .page(txn, directory, 0, 1)?
            .is_empty())
}

/// Purges the entries of a directory that is being deleted for good. Returns false if the budget,
/// which is at least 1, runs out; the caller then stores the directory.
pub(super) fn purge_directory(
    txn: &mut Txn,
    id: InodeId,
    directory: &mut InodeRecord,
    budget: &mut usize,
) -> Result<bool, OpError> {
    if txn.cluster().trash_entries == 0 {
        return Ok(true);
    }
    for entry in store::trash::BY_DIRECTORY.page(txn, id, directory.purge_cursor, *budget)? {
        purge(txn, entry)?;
        directory.purge_cursor = entry + 1;
        *budget -= 1;
    }
    Ok(*budget > 0)
}
