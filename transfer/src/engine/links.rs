//! Keeps track of hard links, so that two names share a file in the target exactly if they do in
//! the source. A file is forgotten once all its names have been seen.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::tree::{Entry, FileId, LinkOrigin};

/// The names of one source file that the run has seen.
#[derive(Debug, Default)]
pub(super) struct LinkGroup {
    /// The copy that further names are linked to.
    pub(super) origin: Option<LinkOrigin>,
    pub(super) seen: u32,
    /// The source's version, if a name leads to another inode than in the target's base snapshot.
    pub(super) displaced: Option<u64>,
}

/// Its lock is held while one name is handled, so that the first name's copy exists for the others.
type SharedGroup = Arc<tokio::sync::Mutex<LinkGroup>>;

#[derive(Debug, Default)]
pub(super) struct HardLinks {
    groups: Mutex<BTreeMap<FileId, SharedGroup>>,
    /// For each target file with several names that is kept, its source.
    claims: Mutex<HashMap<FileId, FileId>>,
}

impl HardLinks {
    fn groups(&self) -> MutexGuard<'_, BTreeMap<FileId, SharedGroup>> {
        self.groups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn group(&self, source: &Entry) -> SharedGroup {
        self.groups().entry(source.id()).or_default().clone()
    }

    pub(super) fn forget(&self, source: FileId) {
        self.groups().remove(&source);
    }

    /// False if the target file already stands for another source.
    pub(super) fn claim(&self, target: &Entry, source: &Entry) -> bool {
        if !target.is_linked() {
            return true;
        }
        let mut claims = self.claims.lock().unwrap_or_else(PoisonError::into_inner);
        *claims.entry(target.id()).or_insert(source.id()) == source.id()
    }

    /// The inode and version of each displaced source that has names which were not seen.
    pub(super) async fn displaced(&self) -> Vec<(u64, u64)> {
        let groups = std::mem::take(&mut *self.groups());
        let mut displaced = Vec::new();
        for (id, group) in groups {
            displaced.extend(
                group
                    .lock()
                    .await
                    .displaced
                    .map(|version| (id.inode, version)),
            );
        }
        displaced
    }
}
