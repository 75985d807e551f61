//! Lists the changes between two versions of a tree by the rules of HDFS, on which DistCp relies.

use std::collections::BTreeMap;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::snapshot::{in_slot, slot};

use super::FileSystem;
use super::snapshot_pairing::{Entry, MovedOut, Pair, Pairing, Version};
use crate::error::{Error, Result};
use crate::path::Place;

/// The changes from the earlier of two versions to the later one.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct SnapshotChanges {
    /// Whether the caller named the earlier version first.
    pub is_from_earlier: bool,
    /// In order of paths, compared name by name.
    pub modified: Vec<ModifiedInode>,
}

/// A file or directory whose content, entries or attributes other than times differ.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ModifiedInode {
    /// Its path in the earlier version, relative to the compared directory.
    pub path: Vec<u8>,
    /// The number of the live inode.
    pub inode: InodeId,
    /// Whether it is a directory.
    pub is_directory: bool,
    /// The entries that it gained, in order of names.
    pub added: Vec<ChangedEntry>,
    /// The entries that it lost, in order of names.
    pub removed: Vec<ChangedEntry>,
}

/// An entry that a directory gained or lost, with all below it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct ChangedEntry {
    /// Its name in that directory.
    pub name: Vec<u8>,
    /// The number of the live inode.
    pub inode: InodeId,
    /// For either end of a rename, the path in the later version.
    pub renamed_to: Option<Vec<u8>>,
}

#[derive(Default)]
struct EntriesByParent(BTreeMap<u64, Vec<ChangedEntry>>);

impl EntriesByParent {
    fn new(entries: &[Entry]) -> Self {
        let mut all = Self::default();
        for entry in entries {
            all.insert(entry, None);
        }
        all
    }

    fn insert(&mut self, entry: &Entry, renamed_to: Option<&Entry>) {
        self.0.entry(entry.parent).or_default().push(ChangedEntry {
            name: entry.name.clone(),
            inode: InodeId(entry.inode()),
            renamed_to: renamed_to.map(|it| it.path.clone()),
        });
    }

    fn take(&mut self, parent: u64) -> Vec<ChangedEntry> {
        let mut entries = self.0.remove(&parent).unwrap_or_default();
        entries.sort();
        entries
    }
}

impl FileSystem {
    /// Compares `directory`, which is the snapshottable `root` or lies below it, as HDFS does.
    /// `None` stands for the live tree. Cancel-safe.
    ///
    /// Unlike [`FileSystem::snapshot_diff`], this ignores times, and takes an entry that was moved
    /// out of a deleted directory for a new one. If a version lacks `directory`, the nearest
    /// version between the two that has it is used.
    ///
    /// # Errors
    /// Those of [`FileSystem::snapshot_diff`].
    pub async fn snapshot_changes(
        &self,
        root: impl Into<Place>,
        directory: impl Into<Place>,
        from: Option<&[u8]>,
        to: Option<&[u8]>,
    ) -> Result<SnapshotChanges> {
        let (root, directory) = (root.into(), directory.into());
        let (listing, subject) = (self.list_snapshots(&root).await?, directory.subject());
        let from = Version::named(&listing, from, &subject)?.id;
        let to = Version::named(&listing, to, &subject)?.id;
        let live = self.stat(&directory).await?;
        let snapshots = listing.snapshots.iter();
        let mut candidates: Vec<_> = snapshots
            .map(|it| (it.id, InodeId(in_slot(live.inode, slot(it.root.inode)))))
            .chain([(u64::MAX, InodeId(live.inode))])
            .filter(|(id, _)| (from.min(to)..=from.max(to)).contains(id))
            .collect();
        let earlier = self.first_existing(&candidates).await?;
        candidates.reverse();
        let pairing = match earlier.zip(self.first_existing(&candidates).await?) {
            Some(versions) => {
                self.pair_versions(&root, subject.clone(), versions.into(), MovedOut::AsCreated)
                    .await?
            }
            None => Pairing::default(),
        };
        let modified = self.modified_inodes(pairing).await?;
        // A snapshot that was deleted meanwhile must not pass for one that lacks the directory.
        for snapshot in &listing.snapshots {
            if [from, to].contains(&snapshot.id) {
                let found = self.stat(InodeId(snapshot.root.inode)).await;
                found.map_err(|error| error.about(subject.clone()))?;
            }
        }
        Ok(SnapshotChanges {
            is_from_earlier: from < to,
            modified,
        })
    }

    async fn first_existing(&self, candidates: &[(u64, InodeId)]) -> Result<Option<Version>> {
        for &(id, inode) in candidates {
            match self.stat(inode).await {
                Err(error) if error.code() == ErrorCode::NotFound => {}
                found => return Ok(Some(Version { id, top: found? })),
            }
        }
        Ok(None)
    }

    async fn modified_inodes(&self, pairing: Pairing) -> Result<Vec<ModifiedInode>> {
        let mut added = EntriesByParent::new(&pairing.created);
        let mut removed = EntriesByParent::new(&pairing.deleted);
        for pair in pairing.pairs.iter().filter(|it| it.is_renamed()) {
            added.insert(&pair.new, Some(&pair.new));
            removed.insert(&pair.old, Some(&pair.new));
        }
        let mut modified = Vec::new();
        for pair in pairing.pairs {
            let inode = pair.old.inode();
            let (added, removed) = (added.take(inode), removed.take(inode));
            if !added.is_empty() || !removed.is_empty() || self.differs_beyond_times(&pair).await? {
                modified.push(ModifiedInode {
                    inode: InodeId(inode),
                    is_directory: pair.old.is_directory(),
                    path: pair.old.path,
                    added,
                    removed,
                });
            }
        }
        let is_slash = |byte: &u8| *byte == b'/';
        modified.sort_by(|a, b| a.path.split(is_slash).cmp(b.path.split(is_slash)));
        Ok(modified)
    }

    async fn differs_beyond_times(&self, pair: &Pair) -> Result<bool> {
        let (old, new) = (&pair.old.attributes, &pair.new.attributes);
        if pair.differs_in_status() {
            return Ok(true);
        }
        // A new time and new extents mean a write in place. This avoids reading the file.
        if old.kind() == InodeKind::File && pair.differs_in(|it| it.mtime_ns) {
            match self
                .have_same_extents(InodeId(old.inode), InodeId(new.inode))
                .await
            {
                Ok(true) => {}
                Ok(false) | Err(Error::Refused { .. }) => return Ok(true),
                Err(error) => return Err(error),
            }
        }
        Ok(pair.is_touched() && !self.have_same_content(old, new).await?)
    }
}
