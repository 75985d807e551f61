//! Decides which steps must not take effect as they are, because an earlier one did not (ADR 54).
//!
//! Any later name may be a marker, and any later removal may assume that a copy is in place. So
//! after a conflict, steps go on only below a recovery name.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use cairn_protocol::messages::operation::{OperationKind, SetAttributes};

use super::describe::parts;
use crate::journal::format::Entry;
use crate::journal::writer::POSITIONS_PER_INDEX;

/// Why a step is held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hold {
    /// It belongs to the rewrite of a file whose new content is missing.
    Rewrite,
    AfterConflict,
}

#[derive(Debug, Default)]
pub(super) struct Holdback {
    pub(super) first_conflict: Option<u64>,
    /// The inode numbers that the steps so far have created.
    created: Option<RangeInclusive<u64>>,
    /// The inodes that were created after the conflict, and so have no intended name.
    displaced: BTreeSet<u64>,
    /// The directories at or below a recovery name.
    hidden: BTreeSet<u64>,
    /// The positions of truncations whose content has died with the mount.
    unconfirmed: BTreeSet<u64>,
    /// The files that keep their old content.
    untruncated: BTreeSet<u64>,
    /// The directories whose mode could not be restricted. Their new files stay on this machine.
    pub(super) unprotected: BTreeSet<u64>,
}

fn sets_times(set: &SetAttributes) -> bool {
    set.mtime_now || set.atime_now || set.mtime_ns.or(set.atime_ns).is_some()
}

impl Holdback {
    /// `first_conflict` is the last one that was recorded for this journal.
    pub(super) fn for_replay(entries: &[Entry], first_conflict: Option<u64>) -> Self {
        let (mut confirmed, mut unconfirmed) = (BTreeSet::new(), BTreeSet::new());
        for entry in entries.iter().rev() {
            confirmed.extend(entry.content.as_ref().map(|it| it.inode));
            match &entry.step.operation.kind {
                Some(OperationKind::SetAttributes(it))
                    if !sets_times(it) && it.mode.or(it.uid).or(it.gid).is_none() =>
                {
                    confirmed.insert(it.location.inode);
                }
                Some(OperationKind::Truncate(it))
                    if entry.awaits_content && !confirmed.contains(&it.location.inode) =>
                {
                    unconfirmed.insert(entry.expected.position);
                }
                _ => {}
            }
        }
        // A mount returns its delegations after a conflict, and its positions then jump.
        let first = entries.first().map_or(0, |it| it.expected.position);
        let first_conflict =
            first_conflict.filter(|it| first < it.saturating_add(POSITIONS_PER_INDEX / 2));
        Self {
            first_conflict,
            unconfirmed,
            ..Self::default()
        }
    }

    fn is_new(&self, inode: u64) -> bool {
        self.created.as_ref().is_some_and(|it| it.contains(&inode))
    }

    /// Judges the next step. It may be asked about a step again.
    pub(super) fn judge(&mut self, entry: &Entry) -> Option<Hold> {
        let (position, new) = (entry.expected.position, entry.step.inode);
        if new != 0 {
            let (first, last) = self
                .created
                .take()
                .map_or((new, new), RangeInclusive::into_inner);
            self.created = Some(first..=last.max(new));
        }
        let (_, place, source) = parts(&entry.step);
        let (place, source) = (place?.inode, source.map(|it| it.inode));
        let is_late = self.first_conflict.is_some_and(|it| it <= position);
        self.displaced.extend((is_late && new != 0).then_some(new));
        // A step that is not journaled has no position.
        let follows = is_late || (position == 0 && self.first_conflict.is_some());
        let is_exposed = |directory| follows && !self.hidden.contains(&directory);
        let is_held = match entry.step.operation.kind.as_ref()? {
            OperationKind::SetAttributes(it) if !sets_times(it) => false,
            OperationKind::SetAttributes(_)
            | OperationKind::SetXattr(_)
            | OperationKind::Commit(_)
                if self.untruncated.contains(&place) =>
            {
                return Some(Hold::Rewrite);
            }
            OperationKind::SetAttributes(_)
            | OperationKind::SetXattr(_)
            | OperationKind::Commit(_) => is_late && !self.is_new(place),
            OperationKind::Truncate(_) if self.unconfirmed.contains(&position) => {
                return Some(Hold::Rewrite);
            }
            OperationKind::Truncate(_) => {
                self.untruncated.remove(&place);
                is_late && !self.displaced.contains(&place)
            }
            OperationKind::Link(it) => {
                is_exposed(place) || self.untruncated.contains(&it.source.inode)
            }
            OperationKind::Rename(_) => {
                is_exposed(place)
                    || source.is_some_and(is_exposed)
                    || self.untruncated.contains(&entry.expected.source)
            }
            OperationKind::Mkdir(_) if is_late => {
                let is_held = is_exposed(place);
                self.hidden.insert(new);
                is_held
            }
            _ => is_exposed(place),
        };
        is_held.then_some(Hold::AfterConflict)
    }

    /// Records that a step does not take effect as it is.
    pub(super) fn note_failure(&mut self, entry: &Entry) {
        self.displaced
            .extend(Some(entry.step.inode).filter(|&it| it != 0));
        match &entry.step.operation.kind {
            Some(OperationKind::SetAttributes(it))
                if it.mode.is_some_and(|mode| entry.expected.mode & !mode != 0) =>
            {
                self.unprotected.insert(it.location.inode);
            }
            Some(OperationKind::Mkdir(_)) => drop(self.hidden.insert(entry.step.inode)),
            Some(OperationKind::Truncate(it)) => drop(self.untruncated.insert(it.location.inode)),
            _ => {}
        }
    }
}
