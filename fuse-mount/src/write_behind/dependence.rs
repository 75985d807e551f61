//! Finds the steps of a batch that must take effect together (ADR 54).
//!
//! A program frees a name in order to fill it again, or to remove its directory. Half of such a
//! swap would leave neither the old file nor the new one in place.

use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::messages::operation::OperationKind;

use super::batch::PendingOp;
use super::describe::parts;

/// The lengths of the prefixes that may be sent alone, in ascending order.
pub(super) fn boundaries(batch: &[PendingOp]) -> Vec<usize> {
    let created = BTreeSet::from_iter(batch.iter().map(|it| it.entry.step.inode));
    // The step that has freed a name, and the first that has freed any in a directory.
    let (mut freed, mut emptied) = (BTreeMap::new(), BTreeMap::new());
    let mut lengths = Vec::new();
    for (index, PendingOp { entry, .. }) in batch.iter().enumerate() {
        let (_, place, source) = parts(&entry.step);
        let (frees, emptied_at) = match entry.step.operation.kind {
            Some(OperationKind::Unlink(_)) => (place, None),
            Some(OperationKind::Rmdir(_)) => (place, emptied.remove(&entry.expected.source)),
            Some(OperationKind::Rename(_)) => (source, None),
            _ => (None, None),
        };
        if let Some(first) =
            emptied_at.or_else(|| freed.remove(&place.map(|it| (it.inode, &it.path))?))
        {
            lengths.retain(|&it| it <= first);
        }
        if let Some(it) =
            frees.filter(|_| entry.is_journaled() && !created.contains(&entry.expected.source))
        {
            freed.insert((it.inode, &it.path), index);
            emptied.entry(it.inode).or_insert(index);
        }
        lengths.push(index + 1);
    }
    lengths
}
