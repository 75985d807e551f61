//! Inodes that the kernel knows, each until it says that it has forgotten it, where their attributes are needed so long: a program may work
//! in a directory after it is removed, when the cluster has nothing of it any more; and the client keeps an inode's handle while its attributes live.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use cairn_protocol::messages::common::{Attributes, InodeKind};

/// See the module. The lock is held for a look-up, and no other is taken under it.
#[derive(Debug, Default)]
pub(crate) struct KnownInodes(Mutex<BTreeMap<u64, Known>>);

#[derive(Debug, Default)]
struct Known {
    /// Answers that named it, as the kernel counts them.
    lookups: u64,
    /// What the kernel was told last.
    attributes: Attributes,
    /// By this mount; the cluster may not know yet.
    is_removed: bool,
}

fn is_directory(attributes: &Attributes) -> bool {
    attributes.kind == InodeKind::Directory as i32
}

impl KnownInodes {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Known>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The kernel is about to be told that a name means this inode, of whatever kind.
    pub(crate) fn note_named(&self, attributes: &Attributes) {
        if is_directory(attributes) || !attributes.handle.is_empty() {
            let mut all = self.lock();
            let known = all.entry(attributes.inode).or_default();
            known.lookups += 1;
            known.attributes.clone_from(attributes);
            known.is_removed = false;
        }
    }

    /// It is about to be told these attributes.
    pub(crate) fn note_attributes(&self, attributes: &Attributes) {
        if let Some(known) = self.lock().get_mut(&attributes.inode) {
            known.attributes.clone_from(attributes);
        }
    }

    /// This mount has removed it.
    pub(crate) fn note_removed(&self, inode: u64) {
        if let Some(known) = self.lock().get_mut(&inode) {
            known.is_removed = true;
        }
    }

    /// The kernel has forgotten so many answers that named it.
    pub(crate) fn forget(&self, inode: u64, lookups: u64) {
        let mut all = self.lock();
        match all.get_mut(&inode) {
            Some(known) if known.lookups > lookups => known.lookups -= lookups,
            _ => drop(all.remove(&inode)),
        }
    }

    pub(crate) fn has_directory(&self, inode: u64) -> bool {
        let all = self.lock();
        all.get(&inode)
            .is_some_and(|known| is_directory(&known.attributes))
    }

    pub(crate) fn is_removed(&self, inode: u64) -> bool {
        let all = self.lock();
        all.get(&inode).is_some_and(|known| known.is_removed)
    }

    /// What is left of a directory that is gone: no links and no entries.
    pub(crate) fn remains(&self, inode: u64) -> Option<Attributes> {
        let all = self.lock();
        let known = all.get(&inode)?;
        is_directory(&known.attributes).then(|| Attributes {
            nlink: 0,
            size: 0,
            ..known.attributes.clone()
        })
    }
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::common::{Attributes, InodeKind};

    use super::KnownInodes;

    #[test]
    fn the_handle_of_a_file_is_held_until_it_is_forgotten() {
        let known = KnownInodes::default();
        let file = Attributes {
            inode: 2,
            handle: vec![7; 33].into(),
            ..Attributes::default()
        };
        known.note_named(&file);
        assert!(!file.handle.is_unique() && known.remains(2).is_none());
        known.forget(2, 1);
        assert!(file.handle.is_unique());
    }

    #[test]
    fn a_directory_is_known_until_each_answer_is_forgotten() {
        let known = KnownInodes::default();
        for _ in 0..3 {
            known.note_named(&Attributes {
                inode: 2,
                kind: InodeKind::Directory as i32,
                ..Attributes::default()
            });
        }
        known.forget(2, 2);
        assert!(known.has_directory(2));
        known.forget(2, 1);
        assert!(!known.has_directory(2));
    }
}
