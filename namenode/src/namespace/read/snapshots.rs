//! Lists snapshots, the directories that may have some, and the directories that changed after a snapshot.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::PATH_BYTES_MAX;
use cairn_protocol::messages::common::{Caller, InodeKind, Location};
use cairn_protocol::messages::snapshot::{
    ChangedDirectories, DirectorySettings, GetDirectorySettings, ListChangedDirectories,
    ListSnapshots, ListSnapshottable, SnapshotInfo, SnapshotListing, SnapshottableDirectory,
    SnapshottableListing,
};
use cairn_protocol::snapshot::{in_slot, live_inode};

use crate::namespace::error::OpError;
use crate::namespace::path::{self, Node};
use crate::namespace::permission::{self, EXECUTE, READ};
use crate::namespace::snapshot::catalog::require_snapshottable;
use crate::namespace::snapshot::tree::Trees;
use crate::namespace::{inode, quota};
use crate::store::{self, KeyKind, Read, StoreError};

/// Snapshottable directories of one page.
const DIRECTORIES_MAX: usize = 200;

/// A page of changed directories ends after about this many records and inodes were read.
const LOOKUPS_MAX: usize = 4096;

fn readable_directory(
    read: &impl Read,
    caller: &Caller,
    location: &Location,
) -> Result<Node, OpError> {
    let node = path::resolve(read, caller, location, true)?;
    if !inode::is_directory(&node.inode) {
        return Err(path::failure(ErrorCode::NotADirectory, location));
    }
    if !permission::allows(caller, &node.inode, READ | EXECUTE) {
        return Err(path::failure(ErrorCode::PermissionDenied, location));
    }
    Ok(node)
}

pub(super) fn settings(
    read: &impl Read,
    caller: &Caller,
    query: &GetDirectorySettings,
) -> Result<DirectorySettings, OpError> {
    let Node { id, inode } = readable_directory(read, caller, &query.location)?;
    let limits = match &inode.quota {
        Some(limits) => **limits,
        // Set before level 9. The live row lasts until the directory leaves the trash.
        None => quota::of(read, InodeId(live_inode(id.0)), &inode)?,
    };
    Ok(DirectorySettings {
        quota: inode.has_quota.then_some(limits),
        is_trash_exempt: inode.is_trash_exempt,
    })
}

pub(super) fn list(
    read: &impl Read,
    caller: &Caller,
    query: &ListSnapshots,
) -> Result<SnapshotListing, OpError> {
    let node = readable_directory(read, caller, &query.location)?;
    let row = require_snapshottable(read, node.id, &query.location)?;
    let mut snapshots = Vec::new();
    for snapshot in store::snapshot::of_directory(read, node.id)? {
        let id = InodeId(in_slot(node.id.0, snapshot.slot));
        let root = store::inode::get(read, id)?.ok_or_else(|| {
            StoreError::Inconsistent(format!("snapshot {} has no root (I14)", snapshot.id))
        })?;
        snapshots.push(SnapshotInfo {
            id: snapshot.id,
            name: snapshot.name,
            created_ms: snapshot.created_ms,
            period: snapshot.period,
            root: inode::attributes(id, &root),
        });
    }
    snapshots.sort_by_key(|it| it.id);
    Ok(SnapshotListing {
        directory: inode::attributes(node.id, &node.inode),
        schedule: row.schedule,
        snapshots,
    })
}

pub(super) fn list_snapshottable(
    read: &impl Read,
    caller: &Caller,
    query: ListSnapshottable,
) -> Result<SnapshottableListing, OpError> {
    let mut listing = SnapshottableListing::default();
    let mut names = SubdirectoryNames::default();
    store::SNAPSHOTTABLE.scan(
        read,
        InodeId(query.after.saturating_add(1)),
        &mut |id, row| {
            listing.more = listing.directories.len() == DIRECTORIES_MAX;
            if !listing.more
                && let Some(record) = store::inode::get(read, id)?
                && permission::owns(caller, &record)
                && let Some(path) = names.path_of(read, id)?
            {
                listing.directories.push(SnapshottableDirectory {
                    path,
                    attributes: inode::attributes(id, &record),
                    snapshots: row.count,
                    schedule: row.schedule,
                });
            }
            Ok(!listing.more)
        },
    )?;
    Ok(listing)
}

/// The names of subdirectories, by parent. A directory does not know its name, so each parent is read, but only once.
#[derive(Default)]
struct SubdirectoryNames(BTreeMap<InodeId, BTreeMap<u64, Vec<u8>>>);

impl SubdirectoryNames {
    /// `None` in a tree that is being removed; empty if the path is too long.
    fn path_of(
        &mut self,
        read: &impl Read,
        mut id: InodeId,
    ) -> Result<Option<Vec<u8>>, StoreError> {
        let mut path = Vec::new();
        while id != InodeId::ROOT {
            let Some(record) = store::inode::get(read, id)?.filter(|it| it.nlink > 0) else {
                return Ok(None);
            };
            let parent = InodeId(record.parent);
            let Some(name) = self.of(read, parent)?.get(&id.0) else {
                return Ok(None);
            };
            path = [b"/", &name[..], &path].concat();
            if path.len() > PATH_BYTES_MAX {
                return Ok(Some(Vec::new()));
            }
            id = parent;
        }
        Ok(Some(if path.is_empty() { b"/".to_vec() } else { path }))
    }

    fn of(
        &mut self,
        read: &impl Read,
        parent: InodeId,
    ) -> Result<&BTreeMap<u64, Vec<u8>>, StoreError> {
        let unknown = match self.0.entry(parent) {
            Entry::Occupied(known) => return Ok(known.into_mut()),
            Entry::Vacant(unknown) => unknown,
        };
        let mut names = BTreeMap::new();
        store::dirent::scan(read, parent, b"", &mut |name, entry| {
            if entry.kind == InodeKind::Directory as i32 {
                names.insert(entry.inode, name.to_vec());
            }
            Ok(true)
        })?;
        Ok(unknown.insert(names))
    }
}

/// Every change touches an inode, and the first change after a snapshot keeps that inode. So this reads only the records that were
/// kept between the two snapshots. It returns ids alone: the client lists those directories with its own permissions.
pub(super) fn list_changed(
    read: &impl Read,
    caller: &Caller,
    query: &ListChangedDirectories,
) -> Result<ChangedDirectories, OpError> {
    let node = readable_directory(read, caller, &query.location)?;
    let snapshot = |id| {
        let found = store::snapshot::get(read, id)?.filter(|it| it.root == node.id.0);
        found.ok_or_else(|| {
            let message = format!(
                "{} has no snapshot with id {id}",
                path::show(&query.location)
            );
            OpError::new(ErrorCode::NotFound, message)
        })
    };
    let from = snapshot(query.from)?;
    let end = match query.to {
        0 => u64::MAX,
        id => snapshot(id)?.first_kept,
    };
    let (mut trees, mut cursor) = (Trees::new(read), 0);
    store::history::scan(read, query.cursor.max(from.first_kept), &mut |kept| {
        if kept.number >= end {
            return Ok(false);
        }
        if trees.lookups >= LOOKUPS_MAX {
            cursor = kept.number;
            return Ok(false);
        }
        trees.lookups += 1;
        if kept.is(KeyKind::Inode) && kept.is_seen_by(from.id) {
            trees.contains(InodeId(in_slot(
                store::inode::decode(&kept.key)?.0,
                from.slot,
            )))?;
        }
        Ok(true)
    })?;
    let directories = trees
        .directories_inside()
        .map(|id| live_inode(id.0))
        .collect();
    Ok(ChangedDirectories {
        directories,
        cursor,
    })
}
