//! Checks of totals and quotas (I13).
//!
//! A directory's totals and its pending change together equal what its own entries add, plus the
//! totals of its subdirectories. By induction, its totals and all pending changes below it equal a
//! full walk.

use std::collections::BTreeSet;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::quota::Totals;

use super::Page;
use crate::namespace::{inode, links, usage};
use crate::store::records::{ClusterRecord, InodeRecord};
use crate::store::{self, KeyKind, Read, StoreError};

/// A larger directory is not summed, because that would hold up one page of fsck for too long.
const ENTRIES_MAX: u64 = 100_000;

/// Checks one record of any table. True if it is a row of `usage`, `pending_usage` or `quota`.
pub(super) fn check(
    read: &impl Read,
    cluster: &ClusterRecord,
    (key, value): (&[u8], &[u8]),
    page: &mut Page,
) -> Result<bool, StoreError> {
    if key[0] == KeyKind::Inode as u8 && cluster.links_ready {
        let id = store::inode::decode(key)?;
        check_inode(
            read,
            cluster,
            id,
            &store::inode::decode_value(id, value)?,
            page,
        )?;
    }
    let kinds = [KeyKind::Usage, KeyKind::PendingUsage, KeyKind::Quota];
    let Some(kind) = kinds.into_iter().find(|kind| *kind as u8 == key[0]) else {
        return Ok(false);
    };
    let id = store::usage::decode(kind, key)?;
    let directory = store::inode::get(read, id)?.filter(inode::is_directory);
    if !directory.is_some_and(|it| {
        if kind == KeyKind::Quota {
            it.has_quota
        } else {
            it.nlink > 0
        }
    }) {
        page.problem(
            "I13",
            format!("the row of {kind:?} for inode {id} is stale"),
        );
    }
    Ok(true)
}

fn check_inode(
    read: &impl Read,
    cluster: &ClusterRecord,
    id: InodeId,
    record: &InodeRecord,
    page: &mut Page,
) -> Result<(), StoreError> {
    if record.has_quota && store::quota::QUOTAS.get(read, id)?.is_none() {
        page.problem("I13", format!("the quota of directory {id} is missing"));
    }
    if !inode::is_directory(record) || record.nlink == 0 || record.entry_count > ENTRIES_MAX {
        return Ok(());
    }
    let (mut expected, mut files) = (Totals::default(), BTreeSet::new());
    store::dirent::scan(read, id, b"", &mut |name, dirent| {
        if usage::is_counted(cluster, &store::dirent::encode(id, name)) {
            expected += usage::of_name(dirent.kind);
        }
        let child = InodeId(dirent.inode);
        let record = store::inode::get(read, child)?.unwrap_or_default();
        if inode::is_directory(&record) {
            expected += store::usage::get(read, child)?;
        } else if usage::is_counted(cluster, &store::inode::encode(child))
            && links::home(read, child, &record)? == Some(id)
            && files.insert(child)
        {
            expected += usage::of_contents(&record);
        }
        Ok(true)
    })?;
    let mut found = store::usage::get(read, id)?;
    found += store::usage::pending(read, id)?;
    if found != expected {
        page.problem(
            "I13",
            format!("directory {id} counts {found:?}, and its entries add up to {expected:?}"),
        );
    }
    Ok(())
}

pub(super) fn check_counts(read: &impl Read, page: &mut Page) -> Result<(), StoreError> {
    let cluster = read.cluster_record()?;
    for (kind, counted) in [
        (KeyKind::PendingUsage, cluster.pending_usage_count),
        (KeyKind::Quota, cluster.quota_count),
    ] {
        let mut rows = 0;
        store::scan_kind(read, kind, &mut |_, _| {
            rows += 1;
            Ok(true)
        })?;
        if rows != counted {
            page.problem(
                "I13",
                format!("{kind:?} has {rows} rows, and the cluster counts {counted}"),
            );
        }
    }
    Ok(())
}
