//! Checks that the table `link` and the `parent` of files agree with the directory entries (I2).

use std::collections::BTreeMap;

use cairn_protocol::ids::InodeId;

use super::Page;
use crate::namespace::links;
use crate::store::records::ClusterRecord;
use crate::store::{self, KeyKind, Read, StoreError};

/// Checks one record of any table. True if it is a row of `link`.
pub(super) fn check(
    read: &impl Read,
    cluster: &ClusterRecord,
    (key, value): (&[u8], &[u8]),
    page: &mut Page,
) -> Result<bool, StoreError> {
    if key[0] == KeyKind::Link as u8 {
        let (id, directory) = store::link::decode(key)?;
        let linked = store::inode::get(read, id)?.is_some_and(|it| links::is_linked(&it));
        if !linked || store::inode::get(read, directory)?.is_none() {
            let message = format!("the link of inode {id} in directory {directory} is stale");
            page.problem("I2", message);
        }
        return Ok(true);
    }
    if cluster.links_ready && key[0] == KeyKind::Inode as u8 {
        check_inode(read, store::inode::decode(key)?, value, page)?;
    } else if cluster.links_ready && key[0] == KeyKind::Dirent as u8 {
        check_dirent(read, key, value, page)?;
    }
    Ok(false)
}

fn check_inode(
    read: &impl Read,
    id: InodeId,
    value: &[u8],
    page: &mut Page,
) -> Result<(), StoreError> {
    let record = store::inode::decode_value(id, value)?;
    if !links::is_linked(&record) {
        return Ok(());
    }
    let mut names = 0;
    store::link::scan(read, id, &mut |_, count| {
        names += u64::from(count);
        Ok(true)
    })?;
    if names != u64::from(record.nlink) {
        let message = format!("inode {id} has {} names and {names} links", record.nlink);
        page.problem("I2", message);
    }
    Ok(())
}

fn check_dirent(
    read: &impl Read,
    key: &[u8],
    value: &[u8],
    page: &mut Page,
) -> Result<(), StoreError> {
    let (directory, name) = store::dirent::decode(key)?;
    let id = InodeId(store::dirent::decode_value(directory, name, value)?.inode);
    let found = match store::inode::get(read, id)? {
        Some(record) if links::is_linked(&record) => store::link::count(read, id, directory)? > 0,
        Some(record) => record.parent == directory.0,
        None => return Ok(()),
    };
    if !found {
        let message = format!("inode {id} does not record its name in directory {directory}");
        page.problem("I2", message);
    }
    Ok(())
}

/// Compares every count with the entries, also while the scan runs.
pub(super) fn check_counts(read: &impl Read, page: &mut Page) -> Result<(), StoreError> {
    let cluster = read.cluster_record()?;
    let mut expected = BTreeMap::new();
    store::scan_kind(read, KeyKind::Dirent, &mut |key, value| {
        let (directory, name) = store::dirent::decode(key)?;
        let id = InodeId(store::dirent::decode_value(directory, name, value)?.inode);
        let record = store::inode::get(read, id)?;
        if record.is_some_and(|it| links::is_linked(&it) && links::is_counted(&cluster, &it, key)) {
            *expected.entry((id, directory)).or_insert(0) += 1;
        }
        Ok(true)
    })?;
    let mut found = BTreeMap::new();
    store::scan_kind(read, KeyKind::Link, &mut |key, _| {
        let (id, directory) = store::link::decode(key)?;
        found.insert((id, directory), store::link::count(read, id, directory)?);
        Ok(true)
    })?;
    if found != expected {
        let message = format!("the links are {found:?}, and the entries say {expected:?}");
        page.problem("I2", message);
    }
    Ok(())
}
