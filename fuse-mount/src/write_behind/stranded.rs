//! Keeps a mount readable while it cannot flush its log (ADR 56).
//!
//! A *stranded* mount has pending operations, but can no longer trust its delegations. It asks the
//! cluster about everything, except for the names and inodes that those operations concern.

use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::messages::query::{Listing, ListingEntry};

use super::{ContentHistory, Dirent, Phase, State, WriteBehind};

/// What each name refers to after the pending operations, and the last of those that changes it.
pub(super) type PendingNames = BTreeMap<(InodeId, Box<[u8]>), (Option<Dirent>, u64)>;

/// The pending changes to the names of one directory.
#[derive(Debug, Default)]
pub(crate) struct Overlay(BTreeMap<Vec<u8>, Option<Dirent>>);

impl Overlay {
    /// Applies the changes to a page of the cluster's listing, which starts after `after`.
    pub(crate) fn apply(&self, after: &[u8], page: &mut Listing) {
        if self.0.is_empty() {
            return;
        }
        let last = page
            .entries
            .last()
            .filter(|_| page.more)
            .map(|it| it.name.clone());
        page.entries.retain(|it| !self.0.contains_key(&it.name));
        let is_in_page =
            |name: &Vec<u8>| **name > *after && last.as_ref().is_none_or(|it| name <= it);
        for (name, named) in self.0.iter().filter(|it| is_in_page(it.0)) {
            page.entries.extend(named.map(|it| ListingEntry {
                name: name.clone(),
                inode: it.inode.0,
                kind: it.kind,
                ..ListingEntry::default()
            }));
        }
        page.entries.sort_by(|a, b| a.name.cmp(&b.name));
    }
}

impl WriteBehind {
    /// Drops the local state that other clients may outdate. Without `is_revoked` it does so only if
    /// reads are waiting for the log. Returns whether the mount has become stranded.
    pub(crate) fn strand(&self, session: u64, is_revoked: bool) -> bool {
        let (state, flushed) = (&mut *self.lock(), *self.flushed.borrow());
        let is_due = is_revoked || (state.phase == Phase::Returning && flushed < state.log.last);
        if !is_due || state.tenure.session != session || state.phase == Phase::Stranded {
            return false;
        }
        state.phase = Phase::Stranded;
        state.note_flushed(flushed);
        self.settled.notify_waiters();
        true
    }

    pub(crate) fn is_stranded(&self) -> bool {
        self.lock().phase == Phase::Stranded
    }

    /// Like [`Self::find`], for a name that a stranded mount has yet to change in the cluster.
    pub(crate) fn find_pending(&self, parent: InodeId, name: &[u8]) -> Option<Option<Dirent>> {
        self.lock().find_pending(parent, name)
    }

    /// Empty unless the mount is stranded. Call this before the listing is fetched.
    pub(crate) fn overlay(&self, directory: InodeId) -> Overlay {
        let state = self.lock();
        if state.phase != Phase::Stranded {
            return Overlay::default();
        }
        let names = state.pending_names.range((directory, Box::default())..);
        let names = names.take_while(|it| it.0.0 == directory);
        Overlay(names.map(|(key, it)| (key.1.to_vec(), it.0)).collect())
    }

    /// Whether only the cluster knows the current content of a file, although it may be exclusive.
    pub(crate) fn may_be_outdated(&self, inode: InodeId) -> bool {
        let state = self.lock();
        state.phase == Phase::Stranded && !state.is_unborn(inode, *self.flushed.borrow())
    }

    /// Whether a name refers to an inode that the cluster does not have yet.
    pub(crate) fn is_unborn(&self, parent: InodeId, name: &[u8]) -> bool {
        let state = self.lock();
        let named = state
            .named(parent, name)
            .or(state.find_pending(parent, name).flatten());
        named.is_some_and(|it| state.is_unborn(it.inode, *self.flushed.borrow()))
    }

    /// Whether this mount may change a directory without the change feed reporting it.
    pub(crate) fn may_change_unseen(&self, directory: InodeId) -> bool {
        let state = self.lock();
        state.delegated.contains_key(&directory) || state.abandoned.contains(&directory)
    }

    /// Gives up the recalled directories that no pending operation concerns, as strays. Returns them
    /// and their files.
    pub(crate) fn release_unconcerned(&self, is_dirty: impl Fn(InodeId) -> bool) -> Vec<InodeId> {
        let (state, flushed) = (&mut *self.lock(), *self.flushed.borrow());
        if state.phase != Phase::Draining {
            return Vec::new();
        }
        let recalled = BTreeSet::from_iter(state.policy.recalled());
        let mut released = Vec::new();
        for id in recalled {
            let Some(directory) = state.delegated.get(&id).filter(|it| it.step <= flushed) else {
                continue;
            };
            let files = directory
                .names
                .values()
                .filter(|it| it.kind != InodeKind::Directory as i32);
            let inodes = Vec::from_iter(files.map(|it| it.inode).chain([id]));
            let is_concerned = |inode: &InodeId| {
                let step = state
                    .own
                    .get(inode)
                    .map(|it| &it.step)
                    .max(state.common.get(inode));
                step > Some(&flushed) || state.appends.appended.contains(inode) || is_dirty(*inode)
            };
            if inodes.iter().any(is_concerned) {
                continue;
            }
            state.take(id);
            state.strays.insert(id);
            for inode in inodes {
                state.own.remove(&inode);
                state.covered.remove(&inode);
                released.push(inode);
            }
        }
        released
    }
}

impl State {
    pub(super) fn find_pending(&self, parent: InodeId, name: &[u8]) -> Option<Option<Dirent>> {
        let names = (self.phase == Phase::Stranded).then_some(&self.pending_names)?;
        Some(names.get(&(parent, name.into()))?.0)
    }

    /// Whether the creation of an inode is pending, so that no other client can know it.
    pub(super) fn is_unborn(&self, inode: InodeId, flushed: u64) -> bool {
        self.own.get(&inode).is_some_and(|it| it.created > flushed)
    }

    /// Drops what is no longer pending.
    pub(super) fn note_flushed(&mut self, flushed: u64) {
        self.pending_names.retain(|_, it| it.1 > flushed);
        if self.phase != Phase::Stranded {
            return;
        }
        let directories = self.delegated.keys().copied();
        for directory in Vec::from_iter(directories.filter(|&it| !self.is_unborn(it, flushed))) {
            self.take(directory);
            self.own.remove(&directory);
            self.abandoned.insert(directory);
        }
        self.covered.clear();
        self.own.retain(|inode, it| {
            // Another client may write to a file that the cluster has.
            if it.created <= flushed {
                it.history = ContentHistory::Committed;
            }
            it.step > flushed || self.appends.appended.contains(inode)
        });
    }
}
