//! Predicts the directories that a walk of a tree visits next. It holds only hints, and does no I/O.
//!
//! Listings reveal subdirectories, which are kept in depth-first order. Each one that is visited
//! earns the right to fetch a few more, so the wasted work is in proportion to the useful work.

use std::collections::HashMap;
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::query::ListingEntry;
use tokio::time::Instant;

const DIRECTORIES_MAX: usize = 16_384;
/// A walk has ended after this long without a visit.
const IDLE: Duration = Duration::from_secs(2);
/// Directories that a visit earns, and the least that are worth a batch.
const CREDIT_PER_VISIT: usize = 3;
const BATCH_MIN: usize = 8;
/// The limits of a batch: directories that are considered, those that are taken, and their entries.
const LOOK_MAX: usize = 1024;
const BATCH_MAX: usize = 64;
const BATCH_ENTRIES_MAX: u64 = 4096;
/// A larger directory is not fetched ahead: one round trip is a small part of its cost.
pub(crate) const ENTRIES_MAX: u32 = 512;
/// Such a listing costs about as much as two lookups.
const CHEAP_ENTRIES_MAX: u64 = 64;

#[derive(Debug, Default)]
pub(crate) struct Walk {
    order: Vec<InodeId>,
    directories: HashMap<InodeId, Directory>,
    /// Numbers the walks from 1.
    number: u64,
    last_visit: Option<Instant>,
    credit: usize,
    /// How many directories the next exclusive request may take along.
    exclusive_window: usize,
    /// The number of local changes at which the last such batch has paid off.
    changes_expected: u64,
    /// Directories that are requested one by one before the next batch.
    backoff: usize,
}

#[derive(Debug)]
struct Directory {
    parent: InodeId,
    entries: u64,
    /// `None` if it cannot be delegated exclusively.
    owner: Option<u32>,
    /// The last walks that used it, and that listed it.
    visited_in: u64,
    listed_in: u64,
    lookup_count: u32,
}

impl Walk {
    /// Records the subdirectories in a page of `parent`.
    pub(crate) fn add(&mut self, parent: InodeId, page: &[ListingEntry]) {
        let is_new = |it: &&Attributes| {
            it.kind() == InodeKind::Directory && !self.directories.contains_key(&InodeId(it.inode))
        };
        let new = Vec::from_iter(
            page.iter()
                .filter_map(|it| it.attributes.as_ref())
                .filter(is_new),
        );
        if new.is_empty() {
            return;
        }
        let start = self.position(parent).map_or(0, |index| index + 1);
        let siblings = self.order[start..]
            .iter()
            .take_while(|it| self.directories[it].parent == parent);
        let at = start + siblings.count();
        self.order
            .splice(at..at, new.iter().map(|it| InodeId(it.inode)));
        for it in new {
            let owner = (!it.has_acl && it.mode & 0o700 == 0o700).then_some(it.uid);
            let directory = Directory {
                parent,
                entries: it.size,
                owner,
                visited_in: 0,
                listed_in: 0,
                lookup_count: 0,
            };
            self.directories.insert(InodeId(it.inode), directory);
        }
        if self.order.len() > DIRECTORIES_MAX {
            let mut kept = 0;
            self.order.retain(|inode| {
                let stays = self.directories[inode].visited_in == 0 && kept < DIRECTORIES_MAX / 2;
                kept += usize::from(stays);
                stays || self.directories.remove(inode).is_none()
            });
        }
    }

    /// Records a lookup in a directory, or its listing. Returns whether this walk had not been there.
    pub(crate) fn visit(&mut self, directory: InodeId, is_listed: bool) -> bool {
        let Some(known) = self.directories.get_mut(&directory) else {
            return false;
        };
        let now = Instant::now();
        if self
            .last_visit
            .replace(now)
            .is_none_or(|last| now > last + IDLE)
        {
            self.number += 1;
            (self.credit, self.exclusive_window) = (0, 0);
        }
        if is_listed {
            known.listed_in = self.number;
        }
        let is_first = std::mem::replace(&mut known.visited_in, self.number) != self.number;
        if is_first {
            self.credit = BATCH_MAX.min(self.credit + CREDIT_PER_VISIT);
        }
        is_first
    }

    /// Counts a lookup. Returns true, once, when lookups repeat in a directory that is cheap to list.
    pub(crate) fn repeats_lookup(&mut self, directory: InodeId) -> bool {
        self.directories.get_mut(&directory).is_some_and(|it| {
            it.lookup_count = it.lookup_count.saturating_add(1);
            it.lookup_count == 2 && it.entries <= CHEAP_ENTRIES_MAX
        })
    }

    /// The directories from this one on whose listings are to be fetched now.
    pub(crate) fn plan_listings(
        &mut self,
        from: InodeId,
        is_missing: impl Fn(InodeId) -> bool,
    ) -> Vec<InodeId> {
        // An exclusive delegation brings its own listing.
        if self.credit < BATCH_MIN || self.exclusive_window > 0 {
            return Vec::new();
        }
        let batch = self.batch(from, self.credit, |inode, _| is_missing(inode));
        self.credit -= batch.len();
        batch
    }

    /// The directories to request exclusively after `from` was granted. There are some only while a
    /// walk lists and changes one directory after the other. `changes` counts all local changes.
    pub(crate) fn plan_exclusive(
        &mut self,
        from: InodeId,
        uid: u32,
        changes: u64,
        is_missing: impl Fn(InodeId) -> bool,
    ) -> Vec<InodeId> {
        let is_listed = |inode: &InodeId| self.directories[inode].listed_in == self.number;
        let is_in_order = self.last_visit.is_some_and(|last| last.elapsed() <= IDLE)
            && self.position(from).is_some_and(|index| {
                index > 0 && self.order[index - 1..=index].iter().all(is_listed)
            });
        self.backoff = self.backoff.saturating_sub(1);
        if !is_in_order || self.backoff > 0 {
            return Vec::new();
        }
        let window = if changes >= self.changes_expected {
            self.exclusive_window
        } else {
            0
        };
        let batch = self.batch(from, window, |inode, it| {
            it.owner.is_some_and(|owner| uid == 0 || uid == owner) && is_missing(inode)
        });
        self.exclusive_window = (window * 4).clamp(4, BATCH_MAX);
        self.changes_expected = changes + batch.len() as u64;
        batch
    }

    /// Records that an exclusive batch was refused.
    pub(crate) fn note_refusal(&mut self) {
        (self.exclusive_window, self.backoff) = (0, BATCH_MAX);
    }

    fn position(&self, directory: InodeId) -> Option<usize> {
        self.order.iter().position(|it| *it == directory)
    }

    fn batch(
        &self,
        from: InodeId,
        count: usize,
        is_wanted: impl Fn(InodeId, &Directory) -> bool,
    ) -> Vec<InodeId> {
        let Some(start) = self.position(from) else {
            return Vec::new();
        };
        let mut entries = 0;
        self.order[start..]
            .iter()
            .take(LOOK_MAX)
            .map(|inode| (*inode, &self.directories[inode]))
            .filter(|(inode, it)| it.entries <= ENTRIES_MAX.into() && is_wanted(*inode, it))
            .take(count)
            .map_while(|(inode, it)| {
                entries += it.entries;
                (entries <= BATCH_ENTRIES_MAX).then_some(inode)
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn add(walk: &mut Walk, parent: u64, inodes: Range<u64>) {
        let entry = |inode| ListingEntry {
            attributes: Some(Attributes {
                inode,
                kind: InodeKind::Directory as i32,
                mode: 0o755,
                ..Attributes::default()
            }),
            ..ListingEntry::default()
        };
        walk.add(InodeId(parent), &Vec::from_iter(inodes.map(entry)));
    }

    #[tokio::test(start_paused = true)]
    async fn distinct_visits_earn_listings_in_depth_first_order() {
        let mut walk = Walk::default();
        add(&mut walk, 1, 10..15);
        add(&mut walk, 1, 15..90);
        add(&mut walk, 13, 100..102);
        for _ in 0..9 {
            walk.visit(InodeId(10), true);
        }
        assert!(walk.plan_listings(InodeId(10), |_| true).is_empty());
        walk.visit(InodeId(11), true);
        walk.visit(InodeId(12), true);
        let planned = walk.plan_listings(InodeId(12), |it| it.0 != 15);
        assert_eq!(planned, [12, 13, 100, 101, 14, 16, 17, 18, 19].map(InodeId));
        assert!(walk.plan_listings(InodeId(20), |_| true).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_walk_that_changes_what_it_lists_gets_exclusive_batches() {
        let mut walk = Walk::default();
        add(&mut walk, 1, 10..90);
        let mut plan = |inode, is_listed, uid, changes| {
            walk.visit(InodeId(inode), is_listed);
            walk.plan_exclusive(InodeId(inode), uid, changes, |_| true)
                .len()
        };
        assert!(
            (10..20).all(|inode| plan(inode, false, 0, inode) == 0),
            "not listed"
        );
        assert!(
            (20..30)
                .step_by(2)
                .all(|inode| plan(inode, true, 0, inode) == 0),
            "not in order"
        );
        assert_eq!(
            [40, 41, 42, 43].map(|inode| plan(inode, true, 0, 10 * inode)),
            [0, 0, 4, 16]
        );
        assert_eq!(plan(44, true, 0, 431), 0, "the last batch was not used");
        assert_eq!(plan(45, true, 7, 999), 0, "another owner");
    }

    #[test]
    fn only_the_second_lookup_in_a_known_directory_fetches_it() {
        let mut walk = Walk::default();
        add(&mut walk, 1, 10..11);
        let fetches = [10, 11, 10, 11, 10].map(|it| walk.repeats_lookup(InodeId(it)));
        assert_eq!(fetches, [false, false, true, false, false]);
    }

    #[test]
    fn the_number_of_directories_is_bounded() {
        let mut walk = Walk::default();
        (1..40).for_each(|page| add(&mut walk, 1, page * 1000..page * 1000 + 1000));
        assert!(walk.order.len() <= DIRECTORIES_MAX);
        assert_eq!(walk.order.len(), walk.directories.len());
    }
}
