//! Checks of the trash (I12): entries, their indexes, and the inodes that they keep.

use std::collections::BTreeMap;

use cairn_protocol::ids::InodeId;

use super::Page;
use crate::namespace::inode;
use crate::store::records::{ClusterRecord, InodeRecord};
use crate::store::{self, KeyKind, Read, StoreError, trash, trash_of_deleter};

/// Entries of one deleter that a page adds up. With more, their sum is only a lower bound.
const SUMMED_MAX: usize = 4096;

/// True if the key is of one of these tables.
pub(super) fn check(
    read: &impl Read,
    key: &[u8],
    value: &[u8],
    page: &mut Page,
) -> Result<bool, StoreError> {
    if key[0] == KeyKind::Trash as u8 {
        let (id, record) = trash::ENTRIES.decode_pair(key, value)?;
        let directory = InodeId(record.directory);
        let is_indexed = read
            .get(&trash::BY_DIRECTORY.encode(directory, id))?
            .is_some();
        let exists = store::inode::get(read, directory)?.is_some_and(|it| inode::is_directory(&it));
        if record.tombstone.is_none() && !(is_indexed && exists) {
            page.problem(
                "I12",
                format!("trash entry {id} is not listed in an existing directory"),
            );
        }
        let kept = store::inode::get(read, InodeId(record.inode))?;
        if record.bytes > 0 && kept.is_none_or(|it| it.trash_entry != id) {
            page.problem(
                "I12",
                format!("trash entry {id} counts bytes and keeps no inode"),
            );
        }
    } else if key[0] == KeyKind::TrashOfDirectory as u8 {
        let (directory, id) = trash::BY_DIRECTORY.decode(key)?;
        if trash::get(read, id)?
            .is_none_or(|record| record.directory != directory.0 || record.tombstone.is_some())
        {
            page.problem(
                "I12",
                format!("directory {directory} lists trash entry {id}, which it lacks"),
            );
        }
    } else {
        return Ok(false);
    }
    Ok(true)
}

/// Checks what deleters are charged. True if the key needs no other check.
pub(super) fn check_charges(
    read: &impl Read,
    cluster: &ClusterRecord,
    (key, value): (&[u8], &[u8]),
    page: &mut Page,
) -> Result<bool, StoreError> {
    if key[0] == KeyKind::Trash as u8 {
        let (id, record) = trash::ENTRIES.decode_pair(key, value)?;
        let row = trash_of_deleter::CHARGES.encode(record.deleter, id);
        if trash_of_deleter::is_charged(cluster, id, &record)
            && (read.get(&row)?.is_none() || trash_of_deleter::total(read, record.deleter)? == 0)
        {
            page.problem("I12", format!("trash entry {id} is charged to no user"));
        }
    } else if key[0] == KeyKind::TrashOfDeleter as u8 {
        let (uid, id) = trash_of_deleter::CHARGES.decode(key)?;
        let record = trash::get(read, id)?.unwrap_or_default();
        if record.deleter != uid || !trash_of_deleter::is_charged(cluster, id, &record) {
            let message = format!("trash entry {id} is wrongly charged to user {uid}");
            page.problem("I12", message);
        }
        return Ok(true);
    } else if key[0] == KeyKind::DeleterBytes as u8 {
        let (uid, total) = trash_of_deleter::TOTALS.decode_pair(key, value)?;
        let (mut sum, mut count) = (0u64, 0);
        trash_of_deleter::scan(read, uid, 0, &mut |_, record| {
            (sum, count) = (sum.saturating_add(record.bytes), count + 1);
            Ok(count < SUMMED_MAX)
        })?;
        if sum > total || (sum < total && count < SUMMED_MAX) {
            let message = format!("user {uid} has {sum} bytes in the trash, counted {total}");
            page.problem("I12", message);
        }
        return Ok(true);
    }
    Ok(false)
}

pub(super) fn check_inode(
    read: &impl Read,
    id: InodeId,
    record: &InodeRecord,
    page: &mut Page,
) -> Result<(), StoreError> {
    if record.trash_entry == 0 && !record.is_retired {
        return Ok(());
    }
    if record.nlink > 0 {
        page.problem("I12", format!("inode {id} has a name and is in the trash"));
    }
    if record.trash_entry == 0 {
        return Ok(());
    }
    if trash::get(read, record.trash_entry)?
        .is_none_or(|entry| entry.inode != id.0 || entry.tombstone.is_some())
    {
        page.problem(
            "I12",
            format!("inode {id} is kept by a trash entry that does not name it"),
        );
    }
    let is_swept = store::ORPHANS.contains(read, id)? || store::DETACHED.contains(read, id)?;
    if is_swept == record.is_retired {
        page.problem(
            "I12",
            format!("trashed inode {id} must be either retired or listed for the sweep"),
        );
    }
    Ok(())
}

pub(super) fn check_totals(read: &impl Read, page: &mut Page) -> Result<(), StoreError> {
    let mut found = (0, 0u64);
    let (cluster, mut charged) = (read.cluster_record()?, BTreeMap::<u32, u64>::new());
    trash::scan(read, 0, &mut |id, record| {
        if trash_of_deleter::is_charged(&cluster, id, &record) {
            let sum = charged.entry(record.deleter).or_default();
            *sum = sum.saturating_add(record.bytes);
        }
        found = (
            found.0 + u64::from(record.tombstone.is_none()),
            found.1.wrapping_add(record.bytes),
        );
        Ok(true)
    })?;
    if charged != trash_of_deleter::totals(read)? {
        page.problem("I12", format!("deleters must be charged {charged:?}"));
    }
    let counted = (cluster.trash_entries, cluster.trash_bytes);
    if found != counted {
        page.problem(
            "I12",
            format!("trash entries and bytes are {found:?}, counted {counted:?}"),
        );
    }
    Ok(())
}
