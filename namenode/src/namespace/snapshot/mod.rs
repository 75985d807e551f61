//! Snapshots of directories (ADR 25). The whole namespace is versioned, and a snapshot is a named view of one directory in it.
//!
//! ```text
//! catalog  takes, renames and deletes snapshots, by request or by schedule
//! guard    keeps a directory with snapshots in the tree, and refuses changes inside a snapshot
//! history  after each command, keeps the old records that a snapshot may see (I14)
//! prune    finds and removes kept records that no snapshot can reach
//! tree     whether an inode of a view lies in the snapshot's tree
//! ```
//! `store::SnapshotReader` reads them.

pub(super) mod catalog;
pub(super) mod guard;
pub(super) mod history;
pub(super) mod prune;
pub(super) mod tree;

use crate::store::Txn;
use crate::store::snapshot::SnapshotCounters;

fn counters(txn: &Txn) -> SnapshotCounters {
    txn.cluster().snapshots.unwrap_or_default()
}

fn counters_mut<'t>(txn: &'t mut Txn) -> &'t mut SnapshotCounters {
    txn.cluster_mut().snapshots.get_or_insert_default()
}
