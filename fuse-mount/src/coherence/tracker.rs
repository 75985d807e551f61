//! What the kernel has been told and answers from by itself, and what others have changed lately. It decides how long the kernel
//! may keep an answer.
//!
//! Three things can cross: an answer is on its way from the cluster, others change what it says, and the kernel is told to forget.
//! An answer that was asked for before the change must not be kept after the kernel was told. So each request notes how
//! much had been heard when it asked ([`CacheTracker::seq`]), and says so when it answers; and no change is noted while an answer
//! is decided on and written ([`CacheTracker::guard`]). Either the answer then knows of the change and is not kept, or the
//! kernel has it before it is told to forget.

use super::listings::ListingCache;
use cairn_protocol::ids::InodeId;
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use cairn_protocol::messages::common::Attributes;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::directories::{CachedDirectory, Directories};

/// An answer that was written so shortly before a change may reach the kernel's tables after the kernel was told of the change:
/// it is told once more when this has passed.
pub(crate) const SETTLING: Duration = Duration::from_secs(1);

/// Changes that are remembered for the answers that are on their way. Answers from before the oldest are not kept.
const RECENT_MAX: usize = 65_536;

/// What can be known of an inode. In order, so that all that is known of one is found together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// Its attributes.
    Attributes,
    /// Its pages: of a file that was opened while changes were heard, and ever since.
    Pages,
    /// Any name in it: of changes whose name is not told.
    AnyName,
    /// What a name in it means, or that it means nothing.
    Name(Box<[u8]>),
}

/// Something that can change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) inode: InodeId,
    pub(crate) part: Part,
}

impl Key {
    pub(crate) fn attributes(inode: InodeId) -> Self {
        let part = Part::Attributes;
        Self { inode, part }
    }

    pub(crate) fn pages(inode: InodeId) -> Self {
        let part = Part::Pages;
        Self { inode, part }
    }

    pub(crate) fn any_name(directory: InodeId) -> Self {
        let (inode, part) = (directory, Part::AnyName);
        Self { inode, part }
    }

    pub(crate) fn name(directory: InodeId, name: &[u8]) -> Self {
        let (inode, part) = (directory, Part::Name(name.into()));
        Self { inode, part }
    }
}

/// What the kernel was told last.
#[derive(Clone, Copy, Debug)]
struct CacheEntry {
    at: Instant,
    /// Of attributes: the version that they are of.
    version: u64,
}

/// How much had been heard of changes when a request asked the cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FeedSeq(pub(super) u64);

/// See the module.
#[derive(Debug)]
pub(crate) struct CacheTracker {
    /// How long the kernel may keep what is watched over.
    keep: Duration,
    /// Most names and inodes that the kernel may cache. It needs about ten times our memory for them.
    capacity: usize,
    /// Taken under the gate or alone.
    listings: Mutex<ListingCache>,
    /// Read-locked while an answer is decided on and written, write-locked while changes are noted. Nobody waits under it.
    gate: RwLock<Gate>,
    /// As in the gate.
    noted: AtomicU64,
    /// What the kernel may have, and when it was last told. Taken under the gate or alone, for a look-up.
    entries: Mutex<BTreeMap<Key, CacheEntry>>,
    /// Taken under the gate or alone, for a look-up.
    directories: Mutex<Directories>,
    /// Changes up to this entry of the log have reached the kernel; `None` while nothing is heard.
    reached: watch::Sender<Option<u64>>,
    /// How often changes have begun to be heard.
    subscriptions: AtomicU64,
    /// What the kernel was told within [`SETTLING`] before nothing was heard any more. Taken alone or after `told`.
    lost_lately: Mutex<Vec<Key>>,
    /// Changes of our own may happen that we were not told of.
    doubted: AtomicBool,
    /// The kernel was told what did not come to be.
    mistaken: AtomicBool,
}

#[derive(Debug, Default)]
struct Gate {
    /// Changes are heard of.
    live: bool,
    /// Counts what was noted.
    noted: u64,
    /// Changes noted after this are in `recent`.
    floor: u64,
    recent: BTreeMap<Key, LastChange>,
    order: VecDeque<(u64, Key)>,
}

/// When something last changed.
#[derive(Clone, Copy, Debug, Default)]
struct LastChange {
    /// By anybody, this mount included.
    by_any: u64,
    by_others: u64,
    /// By this mount, not counting access times.
    by_self: u64,
}

/// What made a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    OtherClient,
    ThisMount,
    /// A read through this mount, which changes only the access time.
    Read,
}

/// Whose changes an answer must not be older than.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChangeFilter {
    All,
    /// The answer is that of our own change.
    Others,
}

impl Gate {
    fn unchanged(&self, seq: FeedSeq, filter: ChangeFilter, key: &Key) -> bool {
        let noted = self.recent.get(key).copied().unwrap_or_default();
        let noted = match filter {
            ChangeFilter::All => noted.by_any,
            ChangeFilter::Others => noted.by_others,
        };
        self.live && seq.0 >= self.floor && noted <= seq.0
    }

    fn add(&mut self, key: &Key, origin: Origin) {
        let noted = self.noted;
        let recent = self.recent.entry(key.clone()).or_default();
        if recent.by_any != noted {
            self.order.push_back((noted, key.clone()));
        }
        recent.by_any = noted;
        match origin {
            Origin::OtherClient => recent.by_others = noted,
            Origin::ThisMount => recent.by_self = noted,
            Origin::Read => {}
        }
    }

    fn forget_oldest(&mut self) {
        while self.order.len() > RECENT_MAX
            && let Some((noted, key)) = self.order.pop_front()
        {
            self.floor = self.floor.max(noted);
            if self
                .recent
                .get(&key)
                .is_some_and(|recent| recent.by_any == noted)
            {
                self.recent.remove(&key);
            }
        }
    }
}

impl CacheTracker {
    /// Nothing is kept before [`CacheTracker::subscribed`].
    pub(crate) fn new(keep: Duration, capacity: usize) -> Self {
        Self {
            keep,
            capacity,
            listings: Mutex::new(ListingCache::new(capacity / 4)),
            gate: RwLock::default(),
            noted: AtomicU64::new(0),
            entries: Mutex::default(),
            directories: Mutex::default(),
            reached: watch::Sender::new(None),
            subscriptions: AtomicU64::new(0),
            lost_lately: Mutex::default(),
            doubted: AtomicBool::new(false),
            mistaken: AtomicBool::new(false),
        }
    }

    // Each holder leaves what it locks whole, so a poisoned lock is as good as any.
    fn change(&self) -> RwLockWriteGuard<'_, Gate> {
        self.gate.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<Key, CacheEntry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lost_lately(&self) -> MutexGuard<'_, Vec<Key>> {
        self.lost_lately
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn directories(&self) -> MutexGuard<'_, Directories> {
        self.directories
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// The outcome of a change of our own is not known: it may even be still to come.
    pub(crate) fn mark_in_doubt(&self) {
        self.doubted.store(true, Ordering::SeqCst);
    }

    /// Something that this mount has done by itself did not come to be: the kernel must forget everything.
    pub(crate) fn request_reset(&self) {
        self.mistaken.store(true, Ordering::SeqCst);
    }

    /// Whether there was such a thing since the last call.
    pub(crate) fn take_reset(&self) -> bool {
        self.mistaken.swap(false, Ordering::SeqCst)
    }

    pub(crate) fn is_in_doubt(&self) -> bool {
        self.doubted.load(Ordering::SeqCst)
    }

    /// Whether there was such a change since the last call.
    pub(crate) fn take_doubt(&self) -> bool {
        self.doubted.swap(false, Ordering::SeqCst)
    }

    /// Attributes of a directory, if they are known as they are now.
    pub(crate) fn cached_directory(&self, directory: InodeId) -> Option<Attributes> {
        let gate = self.gate.read().unwrap_or_else(PoisonError::into_inner);
        let directories = self.directories();
        let (attributes, seq) = directories.get(directory)?;
        let key = Key::attributes(directory);
        gate.unchanged(*seq, ChangeFilter::Others, &key)
            .then(|| attributes.clone())
    }

    /// True if the kernel may have been told what a name means.
    pub(crate) fn has_name(&self, directory: InodeId, name: &[u8]) -> bool {
        self.entries().contains_key(&Key::name(directory, name))
    }

    /// True if the attributes of an inode have not changed since they were asked for.
    pub(crate) fn is_unchanged(&self, seq: FeedSeq, inode: InodeId) -> bool {
        self.guard(seq).unchanged(&Key::attributes(inode))
    }

    /// The cluster has answered with attributes of a directory.
    pub(crate) fn remember(&self, attributes: &Attributes, seq: FeedSeq) {
        self.guard(seq).remember(attributes);
    }

    /// This mount is about to change a directory. Returns what was known of it.
    pub(crate) fn begin_change(&self, directory: InodeId) -> Option<CachedDirectory> {
        self.directories().begin(directory)
    }

    /// It has changed a directory, or tried to, and with it another inode perhaps: answers from before are not kept.
    pub(crate) fn end_change(
        &self,
        directory: InodeId,
        other: Option<InodeId>,
        after: Option<CachedDirectory>,
    ) {
        let mut gate = self.change();
        self.step(&mut gate);
        for inode in [Some(directory), other].into_iter().flatten() {
            gate.add(&Key::attributes(inode), Origin::ThisMount);
            let mut listings = self.listings();
            listings.evict_attributes(inode);
            listings.evict_listing(inode);
        }
        gate.forget_oldest();
        self.directories().end(directory, after);
    }

    /// To be called before the cluster is asked.
    pub(crate) fn seq(&self) -> FeedSeq {
        FeedSeq(self.noted.load(Ordering::SeqCst))
    }

    /// For an answer to what was asked then. To be held until it is written, and never across a wait.
    pub(crate) fn guard(&self, seq: FeedSeq) -> ReplyGuard<'_> {
        self.guard_for(seq, ChangeFilter::All)
    }

    /// The same for the answer to a change of this mount's own.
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

    /// Changes are heard of from here on.
    pub(crate) fn subscribed(&self, index: u64) {
        let mut gate = self.change();
        gate.live = true;
        self.subscriptions.fetch_add(1, Ordering::SeqCst);
        self.step(&mut gate);
        gate.floor = gate.noted;
        self.reached.send_replace(Some(index));
    }

    /// Takes note of changes. Returns those that the kernel may have the former state of, with the time when it was told.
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
        let told = self.entries();
        let known = |key: &Key| told.get(key).map(|entry| (key.clone(), entry.at));
        changes.iter().filter_map(known).collect()
    }

    /// True if the kernel may have attributes of another version than the newest, though all changes up to it were heard of. That
    /// happens if the kernel takes the answer to its first question about an inode after it was told to forget the inode, which it did
    /// not know then: if it knew it, it would drop the answer itself.
    pub(crate) fn has_other_version(&self, newest: &Attributes) -> bool {
        let told = self.entries();
        let entry = told.get(&Key::attributes(InodeId(newest.inode)));
        entry.is_some_and(|entry| entry.version != newest.version)
    }

    /// Somebody else may have changed the attributes of an inode: answers from before are not kept. True if anything was ever heard:
    /// otherwise the kernel has nothing that it could keep.
    pub(crate) fn note_unreported(&self, inode: InodeId) -> bool {
        self.note(&[Key::attributes(inode)]);
        self.subscriptions.load(Ordering::SeqCst) > 0
    }

    /// What the kernel may know of the names in a directory.
    pub(crate) fn names_in(&self, directory: InodeId) -> Vec<Key> {
        let told = self.entries();
        let keys = told.range(Key::any_name(directory)..).map(|(key, _)| key);
        keys.take_while(|key| key.inode == directory)
            .cloned()
            .collect()
    }

    /// Nothing is heard any more: answers are not kept. Returns all that the kernel may have.
    pub(crate) fn lose(&self) -> Vec<Key> {
        self.reached.send_replace(None);
        let mut gate = self.change();
        gate.live = false;
        self.step(&mut gate);
        gate.recent.clear();
        gate.order.clear();
        self.directories().clear();
        self.listings().clear();
        let told = std::mem::take(&mut *self.entries());
        let now = Instant::now();
        let lately = told
            .iter()
            .filter(|(_, entry)| now < entry.at + SETTLING)
            .map(|(key, _)| key.clone());
        self.lost_lately().extend(lately);
        told.into_keys().collect()
    }

    /// What was lost so shortly after the kernel was told that it may take it after it was told to forget it.
    pub(crate) fn take_recently_lost(&self) -> Vec<Key> {
        std::mem::take(&mut *self.lost_lately())
    }

    /// Takes a part away if there is hardly room for more: the kernel must forget it.
    pub(crate) fn evict(&self) -> Vec<Key> {
        let mut told = self.entries();
        if told.len() < self.capacity / 4 * 3 {
            return Vec::new();
        }
        // Where to cut does not matter; that it moves on does.
        let Some(middle) = told.keys().nth(self.capacity / 4).cloned() else {
            return Vec::new();
        };
        let rest = told.split_off(&middle);
        std::mem::replace(&mut *told, rest).into_keys().collect()
    }

    fn step(&self, gate: &mut Gate) {
        gate.noted += 1;
        self.noted.store(gate.noted, Ordering::SeqCst);
    }

    /// True while changes are heard of.
    pub(crate) fn is_subscribed(&self) -> bool {
        self.reached.borrow().is_some()
    }

    /// A number that stays the same for as long as no change is missed; `None` while some may be.
    pub(crate) fn subscription(&self) -> Option<u64> {
        (self.is_subscribed() && !self.is_in_doubt())
            .then(|| self.subscriptions.load(Ordering::SeqCst))
    }

    /// The kernel has been told of all changes up to this entry of the log.
    pub(crate) fn reach(&self, index: u64) {
        self.reached.send_replace(Some(index));
    }

    /// Waits until the kernel has been told of all changes up to this entry; false if nothing is heard, or not in time.
    /// Cancel-safe.
    pub(crate) async fn wait_reached(&self, index: u64, limit: Duration) -> bool {
        let decided = |reached: &Option<u64>| reached.is_none_or(|reached| reached >= index);
        let mut reached = self.reached.subscribe();
        let waited = timeout(limit, reached.wait_for(decided)).await;
        waited.is_ok_and(|heard| heard.is_ok_and(|reached| reached.is_some()))
    }

    pub(crate) fn listings(&self) -> MutexGuard<'_, ListingCache> {
        self.listings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that a read has changed an access time. Cached listings stay: the inode table adds the
    /// new time to their attributes.
    pub(crate) fn note_access(&self, inode: InodeId) {
        let mut gate = self.change();
        self.step(&mut gate);
        gate.add(&Key::attributes(inode), Origin::Read);
        gate.forget_oldest();
        self.directories().evict(inode);
    }

    /// Whether all changes up to this log index have reached the kernel.
    pub(crate) fn has_reached(&self, index: u64) -> bool {
        self.reached
            .borrow()
            .is_some_and(|reached| reached >= index)
    }
}

/// How long the kernel may keep the parts of one answer.
pub(crate) struct ReplyGuard<'a> {
    tracker: &'a CacheTracker,
    gate: RwLockReadGuard<'a, Gate>,
    seq: FeedSeq,
    filter: ChangeFilter,
}

impl ReplyGuard<'_> {
    /// Whether this mount has left an inode alone since the request.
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

    fn unchanged(&self, key: &Key) -> bool {
        self.gate.unchanged(self.seq, self.filter, key)
    }

    fn keep(&self, key: Key) -> Duration {
        self.keep_version(key, 0)
    }

    fn keep_version(&self, key: Key, version: u64) -> Duration {
        if !self.unchanged(&key) {
            return Duration::ZERO;
        }
        let mut told = self.tracker.entries();
        if told.len() >= self.tracker.capacity && !told.contains_key(&key) {
            return Duration::ZERO;
        }
        let at = Instant::now();
        told.insert(key, CacheEntry { at, version });
        self.tracker.keep
    }

    /// What a name means, or that it means nothing.
    pub(crate) fn name(&self, directory: InodeId, name: &[u8]) -> Duration {
        if !self.unchanged(&Key::any_name(directory)) {
            return Duration::ZERO;
        }
        self.keep(Key::name(directory, name))
    }

    /// Attributes of a directory.
    pub(crate) fn remember(&self, attributes: &Attributes) {
        if self.unchanged(&Key::attributes(InodeId(attributes.inode))) {
            let remembered = (attributes.clone(), self.seq);
            self.tracker.directories().remember(remembered);
        }
    }

    /// Attributes of an inode, as of this version of it.
    pub(crate) fn attributes(&self, inode: InodeId, version: u64) -> Duration {
        self.keep_version(Key::attributes(inode), version)
    }

    /// True if the pages that the kernel has of an inode were watched over ever since it read them. From now on they are.
    pub(crate) fn pages(&self, inode: InodeId) -> bool {
        let watched = self.tracker.entries().contains_key(&Key::pages(inode));
        let kept = self.keep(Key::pages(inode)) > Duration::ZERO;
        watched && kept
    }
}

#[cfg(test)]
mod tests {
    use cairn_protocol::ids::InodeId;
    use std::time::Duration;

    use cairn_protocol::messages::common::Attributes;

    use super::{CacheTracker, Key, RECENT_MAX, SETTLING};

    const ENTRIES_MAX: usize = 1024;
    const KEEP: Duration = Duration::from_secs(100);
    const SHORT: Duration = Duration::from_millis(1);

    fn keys(tracker: Vec<(Key, tokio::time::Instant)>) -> Vec<Key> {
        tracker.into_iter().map(|(key, _)| key).collect()
    }

    fn directory(inode: InodeId) -> Attributes {
        Attributes {
            inode: inode.0,
            ..Attributes::default()
        }
    }

    #[test]
    fn nothing_is_kept_while_nothing_is_heard() {
        let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
        let before = tracker.seq();
        assert_eq!(
            tracker.guard(before).attributes(InodeId(1), 1),
            Duration::ZERO
        );
        tracker.subscribed(7);
        // Asked when changes might have been missed.
        assert_eq!(
            tracker.guard(before).attributes(InodeId(1), 1),
            Duration::ZERO
        );
        let seq = tracker.seq();
        assert_eq!(tracker.guard(seq).attributes(InodeId(1), 1), KEEP);
        assert_eq!(tracker.guard(seq).name(InodeId(1), b"a"), KEEP);
        assert_eq!(
            tracker.lose(),
            [Key::attributes(InodeId(1)), Key::name(InodeId(1), b"a")]
        );
        assert_eq!(
            tracker.guard(tracker.seq()).attributes(InodeId(1), 1),
            Duration::ZERO
        );
        assert!(tracker.lose().is_empty());
    }

    #[test]
    fn an_answer_that_a_change_has_overtaken_is_not_kept() {
        let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
        tracker.subscribed(7);
        let early = tracker.seq();
        assert!(
            tracker
                .note(&[Key::name(InodeId(1), b"a"), Key::attributes(InodeId(1))])
                .is_empty()
        );
        let late = tracker.seq();
        assert_eq!(tracker.guard(early).name(InodeId(1), b"a"), Duration::ZERO);
        assert_eq!(
            tracker.guard(early).attributes(InodeId(1), 1),
            Duration::ZERO
        );
        assert_eq!(tracker.guard(early).name(InodeId(1), b"b"), KEEP);
        assert_eq!(tracker.guard(late).name(InodeId(1), b"a"), KEEP);
    }

    #[test]
    fn a_change_names_what_the_kernel_was_told() {
        let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
        tracker.subscribed(7);
        let answer = tracker.guard(tracker.seq());
        answer.name(InodeId(5), b"b");
        answer.name(InodeId(5), b"a");
        answer.attributes(InodeId(5), 1);
        answer.attributes(InodeId(6), 1);
        assert!(!answer.pages(InodeId(6)));
        drop(answer);
        let changes = [
            Key::name(InodeId(5), b"a"),
            Key::name(InodeId(5), b"c"),
            Key::attributes(InodeId(6)),
            Key::pages(InodeId(5)),
        ];
        let told_before = [Key::name(InodeId(5), b"a"), Key::attributes(InodeId(6))];
        assert_eq!(keys(tracker.note(&changes)), told_before);
        // Pages may be read again at any time.
        assert_eq!(keys(tracker.note(&changes)).len(), 2);
        assert_eq!(
            tracker.names_in(InodeId(5)),
            [Key::name(InodeId(5), b"a"), Key::name(InodeId(5), b"b")]
        );
        assert!(tracker.names_in(InodeId(6)).is_empty());
    }

    #[test]
    fn any_name_of_a_directory_may_have_changed() {
        let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
        tracker.subscribed(7);
        let early = tracker.seq();
        tracker.note(&[Key::any_name(InodeId(1))]);
        assert_eq!(tracker.guard(early).name(InodeId(1), b"a"), Duration::ZERO);
        assert_eq!(tracker.guard(early).name(InodeId(2), b"a"), KEEP);
        assert_eq!(tracker.guard(tracker.seq()).name(InodeId(1), b"a"), KEEP);
    }

    #[test]
    fn an_answer_that_a_change_of_our_own_has_overtaken_is_not_kept() {
        let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
        tracker.subscribed(7);
        let early = tracker.seq();
        tracker.begin_change(InodeId(1));
        tracker.end_change(InodeId(1), Some(InodeId(2)), None);
        for inode in [1, 2] {
            assert_eq!(
                tracker.guard(early).attributes(InodeId(inode), 1),
                Duration::ZERO
            );
            assert_eq!(
                tracker.change_guard(early).attributes(InodeId(inode), 1),
                KEEP
            );
            assert_eq!(
                tracker.guard(tracker.seq()).attributes(InodeId(inode), 1),
                KEEP
            );
        }
        tracker.note(&[Key::attributes(InodeId(1))]);
        assert_eq!(
            tracker.change_guard(early).attributes(InodeId(1), 1),
            Duration::ZERO
        );
        assert_eq!(tracker.change_guard(early).attributes(InodeId(2), 1), KEEP);
    }

    #[test]
    fn a_directory_is_remembered_until_others_change_it() {
        let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
        tracker.subscribed(7);
        let directory = directory(InodeId(1));
        let early = tracker.seq();
        tracker.remember(&directory, early);
        let begun = tracker.begin_change(InodeId(1));
        assert!(tracker.cached_directory(InodeId(1)).is_none());
        tracker.end_change(InodeId(1), None, begun);
        assert_eq!(
            tracker
                .cached_directory(InodeId(1))
                .map(|known| known.inode),
            Some(1)
        );
        // An answer from before our change.
        tracker.begin_change(InodeId(1));
        tracker.end_change(InodeId(1), None, None);
        tracker.remember(&directory, early);
        assert!(tracker.cached_directory(InodeId(1)).is_none());
        tracker.remember(&directory, tracker.seq());
        assert!(tracker.cached_directory(InodeId(1)).is_some());
        tracker.note(&[Key::attributes(InodeId(1))]);
        assert!(tracker.cached_directory(InodeId(1)).is_none());
        tracker.remember(&directory, tracker.seq());
        tracker.lose();
        tracker.subscribed(8);
        assert!(tracker.cached_directory(InodeId(1)).is_none());
    }

    #[test]
    fn pages_are_kept_if_they_were_watched_ever_since() {
        let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
        assert!(!tracker.guard(tracker.seq()).pages(InodeId(1)));
        tracker.subscribed(7);
        let early = tracker.seq();
        assert!(!tracker.guard(early).pages(InodeId(1)));
        assert!(tracker.guard(early).pages(InodeId(1)));
        // Told again and again: they may be read again at any time.
        assert_eq!(tracker.note(&[Key::pages(InodeId(1))]).len(), 1);
        assert_eq!(tracker.note(&[Key::pages(InodeId(1))]).len(), 1);
        assert!(!tracker.guard(early).pages(InodeId(1)));
        assert!(tracker.guard(tracker.seq()).pages(InodeId(1)));
        tracker.lose();
        tracker.subscribed(8);
        assert!(!tracker.guard(tracker.seq()).pages(InodeId(1)));
    }

    #[test]
    fn an_answer_older_than_what_is_remembered_is_not_kept() {
        let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
        tracker.subscribed(7);
        let early = tracker.seq();
        tracker.note(&[Key::attributes(InodeId(1))]);
        let later = tracker.seq();
        let many: Vec<Key> = (0..RECENT_MAX as u64)
            .map(|inode| Key::attributes(InodeId(inode + 10)))
            .collect();
        tracker.note(&many);
        assert_eq!(
            tracker.guard(early).attributes(InodeId(5), 1),
            Duration::ZERO
        );
        assert_eq!(tracker.guard(later).attributes(InodeId(5), 1), KEEP);
        assert_eq!(
            tracker.guard(later).attributes(InodeId(10), 1),
            Duration::ZERO
        );
    }

    #[test]
    fn there_is_room_again_when_a_part_is_taken_away() {
        let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
        tracker.subscribed(7);
        let seq = tracker.seq();
        for inode in 0..ENTRIES_MAX as u64 {
            assert_eq!(tracker.guard(seq).attributes(InodeId(inode), 1), KEEP);
        }
        let new = ENTRIES_MAX as u64;
        assert_eq!(
            tracker.guard(seq).attributes(InodeId(new), 1),
            Duration::ZERO
        );
        assert_eq!(tracker.guard(seq).attributes(InodeId(0), 1), KEEP);
        assert_eq!(tracker.evict().len(), ENTRIES_MAX / 4);
        assert_eq!(tracker.guard(seq).attributes(InodeId(new), 1), KEEP);
        assert_eq!(tracker.guard(seq).attributes(InodeId(new + 1), 1), KEEP);
    }

    #[test]
    fn what_the_kernel_has_of_another_version_is_known() {
        let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
        let newest = Attributes {
            version: 2,
            ..directory(InodeId(1))
        };
        assert!(
            !tracker.note_unreported(InodeId(1)),
            "it was never told to keep anything"
        );
        tracker.subscribed(7);
        assert!(!tracker.has_other_version(&newest));
        tracker.guard(tracker.seq()).attributes(InodeId(1), 1);
        assert!(tracker.has_other_version(&newest));
        tracker.note(&[Key::attributes(InodeId(1))]);
        assert!(
            tracker.has_other_version(&newest),
            "it may have taken it since"
        );
        tracker.guard(tracker.seq()).attributes(InodeId(1), 2);
        assert!(!tracker.has_other_version(&newest));
        // What was asked before that is not kept.
        let seq = tracker.seq();
        assert!(tracker.note_unreported(InodeId(1)));
        assert_eq!(tracker.guard(seq).attributes(InodeId(1), 2), Duration::ZERO);
        tracker.lose();
        assert!(
            tracker.note_unreported(InodeId(1)),
            "it is still forgetting"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_told_shortly_before_everything_is_lost_is_told_of_again() {
        let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
        tracker.subscribed(7);
        tracker.guard(tracker.seq()).attributes(InodeId(1), 1);
        tokio::time::sleep(SETTLING).await;
        tracker.guard(tracker.seq()).attributes(InodeId(2), 1);
        assert_eq!(tracker.lose().len(), 2);
        assert!(tracker.lose().is_empty());
        assert_eq!(tracker.take_recently_lost(), [Key::attributes(InodeId(2))]);
        assert!(tracker.take_recently_lost().is_empty());
    }

    #[tokio::test]
    async fn who_waits_for_changes_waits_until_the_kernel_is_told() {
        let tracker = CacheTracker::new(KEEP, ENTRIES_MAX);
        assert!(!tracker.wait_reached(1, SHORT).await);
        tracker.subscribed(7);
        assert!(tracker.wait_reached(7, SHORT).await);
        assert!(!tracker.wait_reached(8, SHORT).await);
        let waiting = async {
            let (waited, ()) =
                tokio::join!(tracker.wait_reached(8, KEEP), async { tracker.reach(9) });
            waited
        };
        assert!(waiting.await);
        let lost = async {
            let (waited, _) =
                tokio::join!(tracker.wait_reached(10, KEEP), async { tracker.lose() });
            waited
        };
        assert!(!lost.await);
    }
}
