//! Translates events of the change feed into invalidations.

use std::collections::BTreeSet;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::caching::ChangedRange;
use cairn_protocol::messages::feed::{Change, ChangeKind, ChangeSet};
use tokio::time::Instant;

use super::invalidate::Invalidation;
use super::key::{Key, Part};

/// Invalidations to send a second time, each with its due time.
#[derive(Debug, Default)]
pub(crate) struct RepeatQueue(pub(crate) Vec<(Instant, Invalidation)>);

impl RepeatQueue {
    pub(crate) fn due(&mut self, now: Instant) -> Vec<Invalidation> {
        let count = self.0.iter().take_while(|(at, _)| *at <= now).count();
        self.0.drain(..count).map(|(_, what)| what).collect()
    }
}

/// Other clients' changes, grouped by the kernel cache that they affect.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RemoteChanges {
    pub(crate) attributes: BTreeSet<InodeId>,
    pub(crate) pages: BTreeSet<InodeId>,
    pub(crate) names: BTreeSet<(InodeId, Box<[u8]>)>,
    /// Directories in which any name may have changed.
    pub(crate) all_names: BTreeSet<InodeId>,
}

impl RemoteChanges {
    pub(crate) fn of<'a>(sets: impl Iterator<Item = &'a ChangeSet>) -> Self {
        let mut changed = Self::default();
        for change in sets.flat_map(|set| &set.changes) {
            changed.add(change);
        }
        changed
    }

    pub(crate) fn add(&mut self, change: &Change) {
        match ChangeKind::try_from(change.kind) {
            Ok(ChangeKind::Attributes) => drop(self.attributes.insert(InodeId(change.inode))),
            Ok(ChangeKind::Named | ChangeKind::Unnamed) => {
                self.attributes.insert(InodeId(change.inode));
                self.attributes.insert(InodeId(change.parent));
                if change.name.is_empty() {
                    self.all_names.insert(InodeId(change.parent));
                } else {
                    self.names
                        .insert((InodeId(change.parent), change.name[..].into()));
                }
            }
            // An unknown kind from a newer namenode may mean any change.
            Ok(ChangeKind::Content | ChangeKind::Gone | ChangeKind::Unspecified) | Err(_) => {
                self.attributes.insert(InodeId(change.inode));
                self.pages.insert(InodeId(change.inode));
            }
        }
    }

    pub(crate) fn keys(&self) -> Vec<Key> {
        let attributes = self.attributes.iter().map(|&inode| Key::attributes(inode));
        let pages = self.pages.iter().map(|&inode| Key::pages(inode));
        let names = self
            .names
            .iter()
            .map(|(directory, name)| Key::name(*directory, name));
        let all_names = self
            .all_names
            .iter()
            .map(|&directory| Key::any_name(directory));
        attributes
            .chain(pages)
            .chain(names)
            .chain(all_names)
            .collect()
    }
}

/// Returns the inodes whose attributes these invalidations drop.
pub(crate) fn inodes_of(forget: &[Invalidation]) -> impl Iterator<Item = InodeId> {
    forget.iter().filter_map(|what| match what {
        Invalidation::Pages { inode, .. }
        | Invalidation::PagesOf { inode, .. }
        | Invalidation::Attributes { inode } => Some(*inode),
        Invalidation::Name { .. }
        | Invalidation::RemovedName { .. }
        | Invalidation::SmallerSize { .. } => None,
    })
}

/// Returns the invalidation that drops this key from the kernel's caches.
pub(crate) fn invalidation_of(key: Key) -> Invalidation {
    let Key { inode, part } = key;
    match part {
        Part::Attributes => Invalidation::Attributes { inode },
        Part::Pages => Invalidation::Pages { inode, from: 0 },
        // The kernel never caches an entry under this key.
        Part::AnyName => Invalidation::Attributes { inode },
        Part::Name(name) => Invalidation::Name {
            parent: inode,
            name,
        },
    }
}

/// Limits an invalidation of a file's pages to the range that has changed, if that is known.
pub(crate) fn narrowed(what: Invalidation, ranges: &[ChangedRange]) -> Invalidation {
    let Invalidation::Pages { inode, .. } = what else {
        return what;
    };
    let Some(range) = ranges.iter().find(|it| it.inode == inode.0) else {
        return what;
    };
    // The kernel drops whole pages.
    let (from, to) = (range.from - range.from % 4096, range.to);
    match to {
        u64::MAX => Invalidation::Pages { inode, from },
        _ if from < to => Invalidation::PagesOf { inode, from, to },
        _ => what,
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cairn_protocol::ids::InodeId;
    use cairn_protocol::messages::feed::{Change, ChangeKind, ChangeSet};

    use super::RemoteChanges;

    fn change(inode: InodeId, parent: InodeId, kind: ChangeKind, name: &'static str) -> Change {
        Change {
            inode: inode.0,
            inode_kind: 1,
            parent: parent.0,
            kind: kind as i32,
            name: Bytes::from_static(name.as_bytes()),
            ..Change::default()
        }
    }

    #[test]
    fn a_name_that_changes_takes_attributes_with_it() {
        let changes = vec![
            change(InodeId(5), InodeId(1), ChangeKind::Unnamed, "a"),
            change(InodeId(5), InodeId(2), ChangeKind::Named, "b"),
            change(InodeId(6), InodeId(3), ChangeKind::Content, ""),
            change(InodeId(7), InodeId(3), ChangeKind::Attributes, ""),
            // The feed omits the name if the directory is not readable.
            change(InodeId(8), InodeId(4), ChangeKind::Named, ""),
        ];
        let set = ChangeSet {
            index: 1,
            session: 9,
            recalled: Vec::new(),
            changes,
        };
        let changed = RemoteChanges::of([set].iter());
        assert_eq!(changed.keys().len(), 7 + 1 + 2 + 1);
        assert_eq!(
            Vec::from_iter(changed.attributes),
            [1, 2, 4, 5, 6, 7, 8].map(InodeId)
        );
        assert_eq!(Vec::from_iter(changed.pages), [6].map(InodeId));
        let names = [
            (InodeId(1), Box::from(&b"a"[..])),
            (InodeId(2), Box::from(&b"b"[..])),
        ];
        assert_eq!(Vec::from_iter(changed.names), names);
        assert_eq!(Vec::from_iter(changed.all_names), [4].map(InodeId));
    }

    #[test]
    fn what_is_not_understood_may_be_anything() {
        let mut strange = change(InodeId(5), InodeId(1), ChangeKind::Gone, "");
        strange.kind = 99;
        let set = ChangeSet {
            index: 1,
            session: 9,
            recalled: Vec::new(),
            changes: vec![strange],
        };
        let changed = RemoteChanges::of([set].iter());
        assert_eq!(Vec::from_iter(changed.pages), [5].map(InodeId));
    }
}
