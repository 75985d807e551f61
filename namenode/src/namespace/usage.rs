//! Keeps the totals below every directory (ADR 24, I13).
//!
//! The pass adds each change to the pending row of one directory, and `SettleUsage` later carries it
//! to the root. Up to the highest directory with a quota the pass carries it at once, so that limits
//! are exact. Names are charged to their directory, and bytes to the file's [`links::home`]. A
//! directory without a name has no rows.

use std::collections::BTreeMap;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::messages::quota::Totals;

use super::error::OpError;
use super::pass::{InodeChange, TreeChanges};
use super::path::DEPTH_MAX;
use super::quota::{self, Enforcement};
use super::{inode, links};
use crate::store::records::{ClusterRecord, InodeRecord};
use crate::store::{self, KeyKind, Read, StoreError, Txn};

/// Most records that one step of the scan reads.
const SCAN_STEP_MAX: u32 = 4096;
/// One step of settling ends once it has read so many directories.
const SETTLE_READS_MAX: usize = 8192;

/// A change for each of some directories.
pub(super) type Deltas = BTreeMap<InodeId, Totals>;

/// What one name of this kind adds.
pub(super) fn of_name(kind: i32) -> Totals {
    Totals {
        names: 1,
        directories: (kind == InodeKind::Directory as i32).into(),
        files: (kind == InodeKind::File as i32).into(),
        ..Totals::default()
    }
}

/// What the contents of an inode add; nothing unless it is a regular file.
pub(super) fn of_contents(record: &InodeRecord) -> Totals {
    let allocated = record.allocated.cast_signed();
    Totals {
        length: record.size.cast_signed(),
        allocated,
        space: allocated.wrapping_mul(record.replication.into()),
        ..Totals::default()
    }
}

/// Whether the totals include the inode or directory entry with this key.
pub(super) fn is_counted(cluster: &ClusterRecord, key: &[u8]) -> bool {
    cluster.usage_ready || key < cluster.usage_scan_cursor.as_slice()
}

/// The directories from one upwards, to the root or to the last that has a name.
#[derive(Default)]
pub(super) struct Ancestors {
    /// Each directory that was read; `None` if it has no name.
    known: BTreeMap<InodeId, Option<Step>>,
}

#[derive(Clone, Copy)]
struct Step {
    parent: InodeId,
    has_quota: bool,
    limits_children: bool,
}

impl Step {
    fn of(directory: &InodeRecord) -> Option<Self> {
        (directory.nlink > 0).then(|| Self {
            parent: InodeId(directory.parent),
            has_quota: directory.has_quota,
            limits_children: (directory.quota.as_ref()).is_some_and(|it| it.limits_children()),
        })
    }
}

impl Ancestors {
    /// Each with whether it has a quota, its own or from its parent. Empty if `id` itself has no name. It ends early in a tree
    /// that renames have made deeper than `DEPTH_MAX`.
    pub(super) fn of(
        &mut self,
        read: &impl Read,
        mut id: InodeId,
    ) -> Result<Vec<(InodeId, bool)>, StoreError> {
        let mut chain: Vec<(InodeId, bool)> = Vec::new();
        while let Some(step) = self.step(read, id)? {
            if let Some((_, has_quota)) = chain.last_mut() {
                *has_quota |= step.limits_children;
            }
            chain.push((id, step.has_quota));
            if id == InodeId::ROOT || chain.len() > DEPTH_MAX {
                break;
            }
            id = step.parent;
        }
        Ok(chain)
    }

    fn step(&mut self, read: &impl Read, id: InodeId) -> Result<Option<Step>, StoreError> {
        if let Some(known) = self.known.get(&id) {
            return Ok(*known);
        }
        let step = store::inode::get(read, id)?.as_ref().and_then(Step::of);
        self.known.insert(id, step);
        Ok(step)
    }

    /// Adds `delta` to `settled` for each directory of the chain, and leaves it pending above them.
    fn carry(
        &mut self,
        txn: &mut Txn,
        chain: &[(InodeId, bool)],
        delta: Totals,
        settled: &mut Deltas,
    ) -> Result<(), StoreError> {
        for (id, _) in chain {
            *settled.entry(*id).or_default() += delta;
        }
        if let Some(&(top, _)) = chain.last().filter(|(top, _)| *top != InodeId::ROOT)
            && let Some(Step { parent, .. }) = self.step(txn, top)?
            && self.step(txn, parent)?.is_some()
        {
            store::usage::add_pending(txn, parent, delta)?;
        }
        Ok(())
    }
}

/// Accounts for a command's changes. Fails if they exceed a quota. Returns a directory whose
/// delegation is to be recalled because a quota above it is almost used up.
pub(super) fn update(
    txn: &mut Txn,
    caller: &Caller,
    changes: &TreeChanges,
    enforcement: Enforcement,
) -> Result<Option<InodeId>, OpError> {
    let (deltas, involuntary) = deltas(txn, changes)?;
    let mut ancestors = Ancestors::default();
    for change in &changes.inodes {
        let new = change.new.as_deref().filter(|it| inode::is_directory(it));
        if let Some(new) = new {
            ancestors.known.insert(change.id, Step::of(new));
        }
        forget_removed(txn, change)?;
    }
    let has_quotas = txn.cluster().quota_count > 0;
    let (mut settled, mut growth) = (Deltas::new(), Deltas::new());
    for (&directory, &delta) in deltas
        .iter()
        .filter(|(_, delta)| **delta != Totals::default())
    {
        let mut chain = if has_quotas {
            ancestors.of(txn, directory)?
        } else {
            Vec::new()
        };
        chain.truncate(
            chain
                .iter()
                .rposition(|(_, has_quota)| *has_quota)
                .map_or(0, |top| top + 1),
        );
        if chain.is_empty() && ancestors.step(txn, directory)?.is_some() {
            store::usage::add_pending(txn, directory, delta)?;
        }
        ancestors.carry(txn, &chain, delta, &mut settled)?;
        let mut refusable = delta;
        refusable += -involuntary.get(&directory).copied().unwrap_or_default();
        if !chain.is_empty() && enforcement.holds(txn, directory)? {
            refusable.names = refusable.names.min(0);
            refusable.space = refusable.space.min(0);
        }
        for (id, _) in chain.iter().filter(|(_, has_quota)| *has_quota) {
            *growth.entry(*id).or_default() += refusable;
        }
    }
    for (directory, delta) in settled {
        store::usage::add(txn, directory, delta)?;
    }
    if !has_quotas {
        return Ok(None);
    }
    quota::check_growth(txn, caller, &growth, enforcement)?;
    quota::check_unnamed(txn, caller, changes, enforcement)?;
    quota::check_arrivals(txn, caller, changes, enforcement)?;
    quota::check_uploads(txn, caller, &deltas)?;
    Ok(quota::delegation_to_recall(
        txn,
        &deltas,
        changes,
        enforcement,
    )?)
}

/// The change in each directory, and the part of it that must not be refused: bytes that move to a
/// file's remaining name because another was removed.
fn deltas(txn: &Txn, changes: &TreeChanges) -> Result<(Deltas, Deltas), StoreError> {
    let (mut deltas, mut involuntary) = (Deltas::new(), Deltas::new());
    let cluster = txn.cluster();
    for name in changes
        .names
        .iter()
        .filter(|name| is_counted(cluster, &name.key))
    {
        let delta = deltas.entry(name.directory).or_default();
        *delta += -name.old.map(|it| of_name(it.kind)).unwrap_or_default();
        *delta += name.new.map(|it| of_name(it.kind)).unwrap_or_default();
    }
    for change in &changes.inodes {
        let is_directory = change
            .old
            .iter()
            .chain(&change.new)
            .any(|it| inode::is_directory(it));
        let (old, new) = if is_directory {
            if change.old.is_none() || change.old_home == change.new_home {
                continue;
            }
            // Its pending changes move with it.
            let totals = store::usage::get(txn, change.id)?;
            (totals, totals)
        } else if cluster.usage_ready || is_counted(cluster, &store::inode::encode(change.id)) {
            let contents = |record: &Option<Box<InodeRecord>>| {
                record.as_deref().map(of_contents).unwrap_or_default()
            };
            (contents(&change.old), contents(&change.new))
        } else {
            continue;
        };
        if let Some(home) = change.old_home {
            *deltas.entry(home).or_default() += -old;
        }
        let Some(home) = change.new_home else {
            continue;
        };
        *deltas.entry(home).or_default() += new;
        let is_named_there = || {
            let mut names = changes.names.iter();
            names.any(|it| {
                it.directory == home && it.new.is_some_and(|new| new.inode == change.id.0)
            })
        };
        let was_linked = change.old.as_deref().is_some_and(links::is_linked);
        let has_moved = change.old_home.is_some_and(|old| old != home);
        if has_moved && was_linked && !is_named_there() {
            *involuntary.entry(home).or_default() += old;
        }
    }
    Ok((deltas, involuntary))
}

/// Drops the totals of a directory that has lost its name. Its quota stays while the trash keeps it.
fn forget_removed(txn: &mut Txn, change: &InodeChange) -> Result<(), StoreError> {
    let Some(old) = change.old.as_deref().filter(|it| inode::is_directory(it)) else {
        return Ok(());
    };
    if change.old_home.is_some() && change.new_home.is_none() {
        let (settled, pending) = (
            store::usage::get(txn, change.id)?,
            store::usage::pending(txn, change.id)?,
        );
        store::usage::add(txn, change.id, -settled)?;
        store::usage::add_pending(txn, change.id, -pending)?;
    }
    if old.has_quota && change.new.is_none() {
        store::quota::set(txn, change.id, None)?;
    }
    Ok(())
}

/// Carries the pending changes of these directories upwards. True if some of them are left.
pub(super) fn settle(txn: &mut Txn, directories: &[u64]) -> Result<bool, StoreError> {
    let (mut ancestors, mut settled) = (Ancestors::default(), Deltas::new());
    let mut more = false;
    for directory in directories.iter().copied().map(InodeId) {
        if ancestors.known.len() >= SETTLE_READS_MAX {
            more = true;
            break;
        }
        let delta = store::usage::pending(txn, directory)?;
        if delta != Totals::default() {
            store::usage::add_pending(txn, directory, -delta)?;
            let chain = ancestors.of(txn, directory)?;
            ancestors.carry(txn, &chain, delta, &mut settled)?;
        }
    }
    for (directory, delta) in settled {
        store::usage::add(txn, directory, delta)?;
    }
    Ok(more)
}

/// One step of counting what existed before level 6: first the inodes, then the directory entries.
/// It needs the table `link`. True if records are left.
pub(super) fn scan(txn: &mut Txn, limit: u32) -> Result<bool, StoreError> {
    if txn.cluster().usage_ready || !txn.cluster().links_ready {
        return Ok(false);
    }
    let start = txn
        .cluster()
        .usage_scan_cursor
        .clone()
        .max(vec![KeyKind::Inode as u8]);
    let mut left = limit.clamp(1, SCAN_STEP_MAX);
    let (mut deltas, mut next) = (Deltas::new(), Vec::new());
    let read = &*txn;
    read.scan(&start, &[KeyKind::Dirent as u8 + 1], &mut |key, value| {
        if left == 0 {
            next = key.to_vec();
            return Ok(false);
        }
        left -= 1;
        if key[0] == KeyKind::Dirent as u8 {
            let (directory, name) = store::dirent::decode(key)?;
            let kind = store::dirent::decode_value(directory, name, value)?.kind;
            *deltas.entry(directory).or_default() += of_name(kind);
        } else {
            let id = store::inode::decode(key)?;
            let record = store::inode::decode_value(id, value)?;
            if let Some(home) = links::home(read, id, &record)? {
                *deltas.entry(home).or_default() += of_contents(&record);
            }
        }
        Ok(true)
    })?;
    let mut ancestors = Ancestors::default();
    for (directory, delta) in deltas {
        if ancestors.step(txn, directory)?.is_some() {
            store::usage::add_pending(txn, directory, delta)?;
        }
    }
    let cluster = txn.cluster_mut();
    cluster.usage_ready = next.is_empty();
    cluster.usage_scan_cursor = next;
    Ok(!cluster.usage_ready)
}
