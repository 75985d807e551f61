//! Caches attributes that the kernel will request again: one entry for each inode, whether it was
//! fetched, came with the change feed, or was derived. Any other change of the inode invalidates it.
//!
//! The kernel drops a directory's attributes whenever it creates or removes an entry there, and
//! requests them again before the next change. The mount derives the new attributes from the reply
//! to its own change.

use cairn_protocol::ids::InodeId;
use std::collections::BTreeMap;

use cairn_protocol::messages::common::Attributes;

use super::tracker::FeedSeq;

/// Most inodes. Beyond that, all are evicted and must be fetched again.
const INODES_MAX: usize = 16_384;

/// Attributes, and the feed position at which they were fetched. They include this mount's later
/// changes, but not those of other clients.
pub(crate) type CachedAttributes = (Attributes, FeedSeq);

/// How a change by this mount affected the parent directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// An entry was added for a new inode.
    Made,
    /// An entry was removed.
    Unlinked,
}

/// Derives a directory's attributes after a change. `named` is the reply to that change: the
/// attributes of the inode that was created or unlinked.
pub(crate) fn attributes_after(
    mut directory: Attributes,
    effect: Effect,
    named: &Attributes,
) -> Attributes {
    match effect {
        Effect::Made => {
            directory.size += 1;
            let is_directory = named.kind == directory.kind;
            directory.nlink += u32::from(is_directory);
        }
        // An unlink never removes a directory, so the link count stays.
        Effect::Unlinked => directory.size = directory.size.saturating_sub(1),
    }
    // The namenode gives both inodes the same timestamp.
    directory.mtime_ns = named.ctime_ns;
    directory.ctime_ns = named.ctime_ns;
    directory.version = named.version.max(directory.version + 1);
    directory
}

/// The cached attributes, by inode.
#[derive(Debug, Default)]
pub(crate) struct AttributeCache {
    remembered: BTreeMap<InodeId, CachedAttributes>,
    /// The number of this mount's changes in flight in each directory.
    busy: BTreeMap<InodeId, u32>,
}

impl AttributeCache {
    /// Records that a change is in flight. Evicts and returns the cached attributes.
    pub(super) fn begin(&mut self, directory: InodeId) -> Option<CachedAttributes> {
        *self.busy.entry(directory).or_default() += 1;
        self.remembered.remove(&directory)
    }

    /// Records that a change has ended. `after` is the new attributes, if they could be derived.
    pub(super) fn end(&mut self, directory: InodeId, after: Option<CachedAttributes>) {
        let last = match self.busy.get_mut(&directory) {
            Some(count) if *count > 1 => {
                *count -= 1;
                false
            }
            _ => true,
        };
        if last {
            self.busy.remove(&directory);
            if let Some(after) = after {
                self.remember(after);
            }
        }
    }

    pub(super) fn remember(&mut self, remembered: CachedAttributes) {
        let directory = remembered.0.inode;
        if self.busy.contains_key(&InodeId(directory)) {
            return;
        }
        if self.remembered.len() >= INODES_MAX {
            self.remembered.clear();
        }
        self.remembered.insert(InodeId(directory), remembered);
    }

    pub(super) fn get(&self, directory: InodeId) -> Option<&CachedAttributes> {
        self.remembered.get(&directory)
    }

    pub(super) fn clear(&mut self) {
        self.remembered.clear();
    }

    pub(crate) fn evict(&mut self, directory: InodeId) {
        self.remembered.remove(&directory);
    }
}

#[cfg(test)]
mod tests {
    use cairn_protocol::ids::InodeId;
    use cairn_protocol::messages::common::{Attributes, InodeKind};

    use super::{AttributeCache, Effect, FeedSeq, attributes_after};

    fn directory(size: u64) -> Attributes {
        Attributes {
            inode: 1,
            kind: InodeKind::Directory as i32,
            size,
            nlink: 2,
            version: 5,
            ..Attributes::default()
        }
    }

    #[test]
    fn a_change_in_a_directory_changes_its_attributes() {
        let mut named = Attributes {
            inode: 2,
            kind: InodeKind::File as i32,
            ctime_ns: 77,
            version: 9,
            ..Attributes::default()
        };
        let made = attributes_after(directory(3), Effect::Made, &named);
        assert_eq!((made.size, made.nlink, made.version), (4, 2, 9));
        assert_eq!((made.mtime_ns, made.ctime_ns), (77, 77));
        named.version = 2;
        let gone = attributes_after(made, Effect::Unlinked, &named);
        assert_eq!((gone.size, gone.nlink, gone.version), (3, 2, 10));
        named.kind = InodeKind::Directory as i32;
        assert_eq!(attributes_after(gone, Effect::Made, &named).nlink, 3);
    }

    #[test]
    fn nothing_is_known_while_a_change_is_on_its_way() {
        let mut directories = AttributeCache::default();
        directories.remember((directory(3), FeedSeq(1)));
        let size =
            |directories: &AttributeCache| directories.get(InodeId(1)).map(|known| known.0.size);
        assert_eq!(size(&directories), Some(3));
        let first = directories.begin(InodeId(1));
        assert_eq!(first.map(|known| known.0.size), Some(3));
        assert!(directories.begin(InodeId(1)).is_none());
        directories.remember((directory(3), FeedSeq(1)));
        assert_eq!(size(&directories), None);
        // The first change's result does not include the second change.
        directories.end(InodeId(1), Some((directory(4), FeedSeq(1))));
        assert_eq!(size(&directories), None);
        directories.end(InodeId(1), None);
        assert_eq!(size(&directories), None);
        directories.begin(InodeId(1));
        directories.end(InodeId(1), Some((directory(5), FeedSeq(1))));
        assert_eq!(size(&directories), Some(5));
    }
}
