//! Chooses the TTLs of a reply, and records what the kernel caches from it.

use std::sync::{PoisonError, RwLockReadGuard};
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Attributes;
use tokio::time::Instant;

use super::kernel::{BRIEF, BRIEF_TTL, CacheEntry};
use super::{CacheTracker, ChangeFilter, FeedSeq, Gate, Key};

impl CacheTracker {
    /// Returns the guard for the reply to a request made at `seq`. Hold it until the reply is
    /// written, and never across a wait.
    pub(crate) fn guard(&self, seq: FeedSeq) -> ReplyGuard<'_> {
        self.guard_for(seq, ChangeFilter::All)
    }

    /// Like [`Self::guard`], for the reply to a change by this mount.
    pub(crate) fn change_guard(&self, seq: FeedSeq) -> ReplyGuard<'_> {
        self.guard_for(seq, ChangeFilter::Others)
    }

    fn guard_for(&self, seq: FeedSeq, filter: ChangeFilter) -> ReplyGuard<'_> {
        let gate = self.gate.read().unwrap_or_else(PoisonError::into_inner);
        let tracker = self;
        ReplyGuard {
            tracker,
            gate,
            seq,
            filter,
        }
    }
}

/// Chooses the TTLs for the parts of one reply.
pub(crate) struct ReplyGuard<'a> {
    tracker: &'a CacheTracker,
    gate: RwLockReadGuard<'a, Gate>,
    seq: FeedSeq,
    filter: ChangeFilter,
}

impl ReplyGuard<'_> {
    /// Whether this mount has not changed an inode since the request.
    pub(crate) fn is_unchanged_by_self(&self, inode: InodeId) -> bool {
        let last = self.gate.recent.get(&Key::attributes(inode));
        self.gate.live
            && self.seq.0 >= self.gate.floor
            && last.is_none_or(|last| last.by_self <= self.seq.0)
    }

    /// Whether no client has changed an inode since the request, apart from this mount's reads.
    pub(crate) fn is_current(&self, inode: InodeId) -> bool {
        self.is_unchanged_by_self(inode)
            && self
                .gate
                .unchanged(self.seq, ChangeFilter::Others, &Key::attributes(inode))
    }

    pub(crate) fn unchanged(&self, key: &Key) -> bool {
        self.gate.unchanged(self.seq, self.filter, key)
    }

    fn keep(&self, key: Key) -> Duration {
        self.keep_version(key, 0)
    }

    fn keep_version(&self, key: Key, version: u64) -> Duration {
        if !self.unchanged(&key) {
            return Duration::ZERO;
        }
        let mut entries = self.tracker.entries();
        if entries.len() >= self.tracker.capacity && !entries.contains_key(&key) {
            return Duration::ZERO;
        }
        let at = Instant::now();
        entries.insert(
            key,
            CacheEntry {
                at,
                version,
                pushes: 0,
            },
        );
        self.tracker.keep
    }

    pub(crate) fn is_batched(&self, directory: InodeId) -> bool {
        self.gate.batched.contains(&directory)
    }

    /// Returns the TTL of a directory entry.
    pub(crate) fn name(&self, directory: InodeId, name: &[u8]) -> Duration {
        if !self.unchanged(&Key::any_name(directory)) {
            return Duration::ZERO;
        }
        match self.tracker.has_brief_names() {
            true => self
                .keep_version(Key::name(directory, name), BRIEF)
                .min(BRIEF_TTL),
            false => self.keep(Key::name(directory, name)),
        }
    }

    /// Caches attributes, unless they have changed since the request.
    pub(crate) fn remember(&self, attributes: &Attributes) {
        if self.unchanged(&Key::attributes(InodeId(attributes.inode))) {
            let remembered = (attributes.clone(), self.seq);
            self.tracker.attributes().remember(remembered);
        }
    }

    /// Returns the TTL of an inode's attributes at this version.
    pub(crate) fn attributes(&self, inode: InodeId, version: u64) -> Duration {
        self.keep_version(Key::attributes(inode), version)
    }

    /// Starts to track an inode's pages. Returns whether the pages that the kernel already has were
    /// tracked ever since it read them.
    pub(crate) fn pages(&self, inode: InodeId) -> bool {
        let watched = self.tracker.entries().contains_key(&Key::pages(inode));
        let kept = self.keep(Key::pages(inode)) > Duration::ZERO;
        watched && kept
    }
}
