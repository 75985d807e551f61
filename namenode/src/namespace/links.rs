//! Keeps the table `link` equal to the directory entries of files that have had several names (I2).
//!
//! A cluster that is raised to level 6 fills the table with a scan of all entries. Until that ends, the table counts the entries
//! before the cursor. The exception is a file that gets its second name meanwhile: the key of its first name is unknown, so all its
//! names are counted at once, and the scan skips it.

use std::collections::BTreeMap;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::InodeKind;

use super::inode;
use super::pass::{InodeChange, NameChange, TreeChanges};
use crate::store::records::{ClusterRecord, InodeRecord};
use crate::store::{self, KeyKind, Read, StoreError, Txn};

/// Most directory entries that one step of the scan reads.
pub(crate) const SCAN_STEP_MAX: u32 = 4096;

/// Whether the table `link`, and not `parent`, says where the inode's names are.
pub(super) fn is_linked(record: &InodeRecord) -> bool {
    !inode::is_directory(record) && (record.nlink > 1 || record.has_lost_name)
}

/// Whether the table counts the directory entry with this key, which names a linked file.
pub(super) fn is_counted(cluster: &ClusterRecord, record: &InodeRecord, key: &[u8]) -> bool {
    cluster.links_ready || record.linked_during_scan || key < cluster.link_scan_cursor.as_slice()
}

/// The one directory that an inode is charged to: its parent, or the first directory with a name of it. `None` for the root and
/// for an inode without a name. For a linked file it is reliable only once `links_ready` is set.
pub(super) fn home(
    read: &impl Read,
    id: InodeId,
    record: &InodeRecord,
) -> Result<Option<InodeId>, StoreError> {
    if record.nlink == 0 || id == InodeId::ROOT {
        return Ok(None);
    }
    if !is_linked(record) {
        return Ok(Some(InodeId(record.parent)));
    }
    let mut first = None;
    store::link::scan(read, id, &mut |directory, _| {
        first = Some(directory);
        Ok(false)
    })?;
    Ok(first)
}

/// Applies a command's changes of names to the table, and fills in the homes of its inodes.
pub(super) fn update(txn: &mut Txn, changes: &mut TreeChanges) -> Result<(), StoreError> {
    let TreeChanges { inodes, names } = changes;
    let mut names_of: BTreeMap<u64, Vec<(&NameChange, i32)>> = BTreeMap::new();
    if inodes
        .iter()
        .filter_map(|it| it.new.as_deref())
        .any(is_linked)
    {
        for name in names.iter() {
            for (dirent, sign) in [(name.old, -1), (name.new, 1)] {
                if let Some(dirent) = dirent {
                    names_of.entry(dirent.inode).or_default().push((name, sign));
                }
            }
        }
    }
    for change in inodes {
        if let Some(old) = &change.old {
            change.old_home = home(txn, change.id, old)?;
        }
        let names = names_of.get(&change.id.0).map_or(&[][..], Vec::as_slice);
        update_inode(txn, change, names)?;
        if let Some(new) = &change.new {
            change.new_home = home(txn, change.id, new)?;
        }
    }
    Ok(())
}

fn update_inode(
    txn: &mut Txn,
    change: &mut InodeChange,
    names: &[(&NameChange, i32)],
) -> Result<(), StoreError> {
    let id = change.id;
    let was_linked = change.old.as_deref().is_some_and(is_linked);
    let Some(new) = change.new.as_mut().filter(|new| is_linked(new)) else {
        return if was_linked { clear(txn, id) } else { Ok(()) };
    };
    let mut deltas: BTreeMap<InodeId, i32> = BTreeMap::new();
    if !was_linked {
        deltas.extend(change.old_home.map(|directory| (directory, 1)));
        if !txn.cluster().links_ready {
            new.linked_during_scan = true;
            store::inode::put_unnoticed(txn, id, new);
        }
    }
    for (name, sign) in names {
        if is_counted(txn.cluster(), new, &name.key) {
            *deltas.entry(name.directory).or_default() += sign;
        }
    }
    deltas.retain(|_, delta| *delta != 0);
    for (directory, delta) in deltas {
        add(txn, id, directory, delta)?;
    }
    Ok(())
}

/// A wrong count is left for fsck to report: it must not stop every namenode.
fn add(txn: &mut Txn, id: InodeId, directory: InodeId, delta: i32) -> Result<(), StoreError> {
    let count = store::link::count(txn, id, directory)?;
    store::link::set(txn, id, directory, count.saturating_add_signed(delta));
    Ok(())
}

/// The file has lost all its names in this command, so there are no more rows than the command has changed entries.
fn clear(txn: &mut Txn, id: InodeId) -> Result<(), StoreError> {
    let mut directories = Vec::new();
    store::link::scan(txn, id, &mut |directory, _| {
        directories.push(directory);
        Ok(true)
    })?;
    for directory in directories {
        store::link::set(txn, id, directory, 0);
    }
    Ok(())
}

/// One step of the scan. True if entries are left.
pub(super) fn scan(txn: &mut Txn, limit: u32) -> Result<bool, StoreError> {
    if txn.cluster().links_ready {
        return Ok(false);
    }
    let first = vec![KeyKind::Dirent as u8];
    let start = txn.cluster().link_scan_cursor.clone().max(first);
    let mut left = limit.clamp(1, SCAN_STEP_MAX);
    let (mut files, mut next) = (Vec::new(), Vec::new());
    txn.scan(&start, &[KeyKind::Dirent as u8 + 1], &mut |key, value| {
        if left == 0 {
            next = key.to_vec();
            return Ok(false);
        }
        left -= 1;
        let (directory, name) = store::dirent::decode(key)?;
        let dirent = store::dirent::decode_value(directory, name, value)?;
        if dirent.kind != InodeKind::Directory as i32 {
            files.push((InodeId(dirent.inode), directory));
        }
        Ok(true)
    })?;
    for (id, directory) in files {
        if store::inode::get(txn, id)?.is_some_and(|it| is_linked(&it) && !it.linked_during_scan) {
            add(txn, id, directory, 1)?;
        }
    }
    let cluster = txn.cluster_mut();
    cluster.links_ready = next.is_empty();
    cluster.link_scan_cursor = next;
    Ok(!cluster.links_ready)
}
