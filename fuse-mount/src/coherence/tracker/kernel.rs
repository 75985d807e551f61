//! Lists what the kernel may have cached, for invalidations and for a successor.

use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Attributes;
use tokio::time::Instant;

use super::{CacheTracker, Key, Part};
use crate::record::CacheRecord;

/// Marks a name that expires after [`BRIEF_TTL`].
pub(super) const BRIEF: u64 = 1;
pub(super) const BRIEF_TTL: Duration = Duration::from_secs(1);

/// The last cacheable reply for a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct CacheEntry {
    pub(super) at: Instant,
    /// The inode's version, if the key is for attributes. For a name, 0 or [`BRIEF`].
    pub(super) version: u64,
    /// How often the feed has carried newer attributes since.
    pub(super) pushes: u64,
}

impl CacheEntry {
    pub(super) fn needs_invalidation(&self, key: &Key) -> bool {
        !matches!(key.part, Part::Name(_)) || self.version != BRIEF
    }
}

impl CacheTracker {
    /// Before Linux 6.2, invalidating a name detaches the working directories and mounts below it.
    /// So names expire soon instead, and only those that were removed are invalidated.
    pub(crate) fn use_brief_names(&self) {
        self.has_brief_names.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_brief_names(&self) -> bool {
        self.has_brief_names.load(Ordering::Relaxed)
    }

    /// Whether the kernel may have cached this name.
    pub(crate) fn has_name(&self, directory: InodeId, name: &[u8]) -> bool {
        self.entries().contains_key(&Key::name(directory, name))
    }

    /// Records a push of an inode's attributes. Returns their number since the kernel last asked.
    pub(crate) fn count_push(&self, inode: InodeId) -> Option<u64> {
        let mut entries = self.entries();
        let entry = entries.get_mut(&Key::attributes(inode))?;
        entry.pushes += 1;
        Some(entry.pushes)
    }

    /// Whether the kernel may cache attributes of another version than `newest`, although the feed
    /// has delivered all changes up to it.
    ///
    /// This happens if the kernel processes the reply to its first lookup of an inode after an
    /// invalidation of that inode. Had it already known the inode, it would have discarded the
    /// reply.
    pub(crate) fn has_other_version(&self, newest: &Attributes) -> bool {
        let entries = self.entries();
        let entry = entries.get(&Key::attributes(InodeId(newest.inode)));
        entry.is_some_and(|entry| entry.version != newest.version)
    }

    /// Returns the names in a directory that the kernel may have cached.
    pub(crate) fn names_in(&self, directory: InodeId) -> Vec<Key> {
        let entries = self.entries();
        let names = entries
            .range(Key::any_name(directory)..)
            .take_while(|(key, _)| key.inode == directory);
        names
            .filter(|(key, it)| it.needs_invalidation(key))
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// Returns what the kernel may cache, for a successor, or `None` while the feed is lost.
    pub(crate) fn export(&self) -> Option<CacheRecord> {
        let keys = self
            .entries()
            .iter()
            .map(|(key, entry)| key.export(entry.version))
            .collect();
        // Read after the keys, because `lose` clears it before them.
        let index = (*self.reached.borrow())?;
        Some(CacheRecord {
            index,
            keys,
            repeats: Vec::new(),
            follows_own_changes: self.is_in_doubt(),
            needs_reset: self.is_in_doubt() || self.mistaken.load(Ordering::SeqCst),
        })
    }

    pub(crate) fn import(&self, from: &CacheRecord) {
        let at = Instant::now();
        *self.entries() = from
            .keys
            .iter()
            .map(|it| {
                (
                    Key::import(it),
                    CacheEntry {
                        at,
                        version: it.version,
                        pushes: 0,
                    },
                )
            })
            .collect();

        self.subscriptions.fetch_add(1, Ordering::SeqCst);
        self.doubted
            .store(from.follows_own_changes, Ordering::SeqCst);
        self.mistaken.store(from.needs_reset, Ordering::SeqCst);
    }

    /// Evicts some keys if the tracker is nearly full. The caller must invalidate them.
    pub(crate) fn evict(&self) -> Vec<Key> {
        let mut entries = self.entries();
        if entries.len() < self.capacity / 4 * 3 {
            return Vec::new();
        }
        // Which keys are evicted does not matter, as long as eviction makes progress.
        let Some(middle) = entries.keys().nth(self.capacity / 4).cloned() else {
            return Vec::new();
        };

        let rest = entries.split_off(&middle);
        let evicted = std::mem::replace(&mut *entries, rest).into_iter();
        evicted
            .filter(|(key, it)| it.needs_invalidation(key))
            .map(|(key, _)| key)
            .collect()
    }
}
