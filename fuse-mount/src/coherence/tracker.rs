//! Tracks the kernel's dentry, attribute and page caches, and chooses the TTL of each reply.
//!
//! A reply can race with an invalidation:
//!
//! 1. The mount fetches attributes from a namenode.
//! 2. Another client changes them, and the mount invalidates the kernel's cache.
//! 3. The mount replies with the old attributes, which the kernel caches for the full TTL.
//!
//! To prevent this, a request records the feed position before it fetches ([`CacheTracker::seq`])
//! and holds a read lock while it replies ([`CacheTracker::guard`]). Recording a change takes the
//! write lock. So either the reply sees the change and gets TTL 0, or it reaches the kernel before
//! the invalidation does.

mod guard;
mod kernel;
mod subscription;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockWriteGuard};
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use tokio::sync::watch;
use tokio::time::Instant;

pub(crate) use self::guard::ReplyGuard;
use self::kernel::CacheEntry;
use super::attributes::{AttributeCache, CachedAttributes};
use super::key::{Key, Part};
use super::listings::{ListingCache, NameChange};
pub(crate) use super::recent::FeedSeq;
use super::recent::{ChangeFilter, Gate, Origin};

/// The kernel may process a reply that was written this shortly before a change after the change's
/// invalidation. The mount repeats the invalidation once this time has passed.
pub(crate) const SETTLING: Duration = Duration::from_secs(1);

/// What the kernel may have cached, and what has changed recently.
#[derive(Debug)]
pub(crate) struct CacheTracker {
    /// The TTL of a reply that the change feed keeps current.
    keep: Duration,
    /// Most names and inodes that the kernel may cache. It needs about ten times as much memory for
    /// them as the mount does.
    capacity: usize,
    /// Taken under the gate or alone.
    listings: Mutex<ListingCache>,
    /// Read-locked while a reply's TTL is chosen and the reply is written, and write-locked while
    /// changes are recorded. Never held across a wait.
    gate: RwLock<Gate>,
    /// A copy of the gate's counter that can be read without the lock.
    noted: AtomicU64,
    /// What the kernel may have cached, and since when. Taken briefly, under the gate or alone.
    entries: Mutex<BTreeMap<Key, CacheEntry>>,
    /// Taken briefly, under the gate or alone.
    attributes: Mutex<AttributeCache>,
    /// Changes up to this log index have reached the kernel. `None` while the feed is lost.
    reached: watch::Sender<Option<u64>>,
    /// How often the mount has subscribed to the feed.
    subscriptions: AtomicU64,
    /// Keys of the replies within [`SETTLING`] before the feed was lost. Taken under the gate or
    /// alone.
    lost_lately: Mutex<Vec<Key>>,
    /// A change by this mount has an unknown outcome, and may still be applied.
    doubted: AtomicBool,
    /// The kernel has cached the result of a local operation that later failed.
    mistaken: AtomicBool,
    /// See [`Self::use_brief_names`].
    has_brief_names: AtomicBool,
}

impl CacheTracker {
    /// Creates a tracker. Every reply gets TTL 0 until [`CacheTracker::subscribed`] is called.
    pub(crate) fn new(keep: Duration, capacity: usize) -> Self {
        Self {
            keep,
            capacity,
            listings: Mutex::new(ListingCache::new(capacity / 4)),
            gate: RwLock::default(),
            noted: AtomicU64::new(0),
            entries: Mutex::default(),
            has_brief_names: AtomicBool::new(false),
            attributes: Mutex::default(),
            reached: watch::Sender::new(None),
            subscriptions: AtomicU64::new(0),
            lost_lately: Mutex::default(),
            doubted: AtomicBool::new(false),
            mistaken: AtomicBool::new(false),
        }
    }

    // Every holder leaves the state consistent, so poisoning can be ignored.
    fn change(&self) -> RwLockWriteGuard<'_, Gate> {
        self.gate.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<Key, CacheEntry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the directories whose new names arrive in batches from now on, and returns them.
    pub(crate) fn batch(&self, directories: BTreeSet<InodeId>) -> Vec<u64> {
        let numbers = directories.iter().map(|it| it.0).collect();
        self.change().batched = directories;
        numbers
    }

    fn lost_lately(&self) -> MutexGuard<'_, Vec<Key>> {
        self.lost_lately
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn attributes(&self) -> MutexGuard<'_, AttributeCache> {
        self.attributes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an inode's cached attributes, if they are current.
    pub(crate) fn cached_attributes(&self, inode: InodeId) -> Option<Attributes> {
        let gate = self.gate.read().unwrap_or_else(PoisonError::into_inner);
        let cache = self.attributes();
        let (attributes, seq) = cache.get(inode)?;
        gate.unchanged(*seq, ChangeFilter::Others, &Key::attributes(inode))
            .then(|| attributes.clone())
    }

    pub(crate) fn cached_directory(&self, inode: InodeId) -> Option<Attributes> {
        self.cached_attributes(inode)
            .filter(|it| it.kind() == InodeKind::Directory)
    }

    /// Whether an inode's attributes are unchanged since `seq`.
    pub(crate) fn is_unchanged(&self, seq: FeedSeq, inode: InodeId) -> bool {
        self.guard(seq).unchanged(&Key::attributes(inode))
    }

    /// Caches the attributes that were requested at `seq`.
    pub(crate) fn remember(&self, attributes: &Attributes, seq: FeedSeq) {
        self.guard(seq).remember(attributes);
    }

    /// Records that this mount is about to change a directory. Returns its cached attributes.
    pub(crate) fn begin_change(&self, directory: InodeId) -> Option<CachedAttributes> {
        self.attributes().begin(directory)
    }

    /// Records that this mount has changed a directory and perhaps another inode, or has tried to.
    /// Replies to earlier requests for them get TTL 0.
    pub(crate) fn end_change(
        &self,
        directory: InodeId,
        other: Option<InodeId>,
        after: Option<CachedAttributes>,
    ) {
        self.end_name_change(directory, other, after, (self.seq(), &[]));
    }

    /// Like [`Self::end_change`], for a request made at `seq` that changed exactly these names. The
    /// listing stays, unless another change came in between, because their order is unknown.
    pub(crate) fn end_name_change(
        &self,
        directory: InodeId,
        other: Option<InodeId>,
        after: Option<CachedAttributes>,
        (seq, names): (FeedSeq, &[NameChange<'_>]),
    ) {
        let mut gate = self.change();
        let keeps_listing = !names.is_empty()
            && gate.unchanged(seq, ChangeFilter::All, &Key::attributes(directory));
        self.step(&mut gate);
        for inode in [Some(directory), other].into_iter().flatten() {
            gate.add(&Key::attributes(inode), Origin::ThisMount);
            self.attributes().evict(inode);
            let mut listings = self.listings();
            listings.evict_attributes(inode);
            if !keeps_listing || inode != directory {
                listings.evict_listing(inode);
            }
        }
        for &change in names.iter().filter(|it| it.0 == directory) {
            self.listings().set_name(change);
        }
        gate.forget_oldest();
        self.attributes().end(directory, after);
    }

    /// Returns the current feed position. Call this before sending a request to the cluster.
    pub(crate) fn seq(&self) -> FeedSeq {
        FeedSeq(self.noted.load(Ordering::SeqCst))
    }

    /// Records other clients' changes. Returns the keys that the kernel may have cached, each with
    /// the time of its last reply.
    pub(crate) fn note(&self, changes: &[Key]) -> Vec<(Key, Instant)> {
        let mut gate = self.change();
        self.step(&mut gate);
        for key in changes {
            gate.add(key, Origin::OtherClient);
            match key.part {
                Part::Attributes | Part::Pages => self.listings().evict_attributes(key.inode),
                Part::AnyName | Part::Name(_) => self.listings().evict_listing(key.inode),
            }
        }
        gate.forget_oldest();
        let entries = self.entries();
        let known = |key: &Key| {
            entries
                .get(key)
                .filter(|it| it.needs_invalidation(key))
                .map(|entry| (key.clone(), entry.at))
        };
        changes.iter().filter_map(known).collect()
    }

    /// Records that another client may have changed an inode's attributes, so that replies to
    /// earlier requests get TTL 0. Returns whether the mount has ever subscribed to the feed. If
    /// not, the kernel has nothing cached.
    pub(crate) fn note_unreported(&self, inode: InodeId) -> bool {
        self.note(&[Key::attributes(inode)]);
        self.subscriptions.load(Ordering::SeqCst) > 0
    }

    fn step(&self, gate: &mut Gate) {
        gate.noted += 1;
        self.noted.store(gate.noted, Ordering::SeqCst);
    }

    pub(crate) fn listings(&self) -> MutexGuard<'_, ListingCache> {
        self.listings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a read has changed an access time. Cached listings stay: the inode table adds
    /// the new time to their attributes.
    pub(crate) fn note_access(&self, inode: InodeId) {
        let mut gate = self.change();
        self.step(&mut gate);
        gate.add(&Key::attributes(inode), Origin::Read);
        gate.forget_oldest();
        self.attributes().evict(inode);
    }
}
