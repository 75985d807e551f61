//! Lists the differences that turn one version of a tree into another.

use cairn_protocol::ids::InodeId;

use super::FileSystem;
use super::snapshot_pairing::{Entry, MovedOut, Version};
use crate::error::Result;
use crate::path::Place;

/// What happened to a file or directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DifferenceKind {
    /// Its content or attributes changed; for a directory, also its entries.
    Modified,
    /// It was deleted, or moved out of the tree, with all below it.
    Deleted,
    /// It was renamed within the tree.
    Renamed,
    /// It was created, or moved into the tree, with all below it.
    Created,
}

/// One difference. Paths are relative to the snapshottable directory, whose own path is empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Difference {
    /// The path in the first version; for `Created`, in the second.
    pub path: Vec<u8>,
    /// What happened.
    pub kind: DifferenceKind,
    /// For `Renamed`, the path in the second version.
    pub target: Option<Vec<u8>>,
    /// The number of the live inode.
    pub inode: InodeId,
    /// The number of the live inode of the directory that holds `path`; 0 for the top directory.
    pub parent: InodeId,
    /// Whether it is a directory.
    pub is_directory: bool,
}

impl Entry {
    fn difference(&self, kind: DifferenceKind, target: Option<&Self>) -> Difference {
        Difference {
            path: self.path.clone(),
            kind,
            target: target.map(|it| it.path.clone()),
            inode: InodeId(self.inode()),
            parent: InodeId(self.parent),
            is_directory: self.is_directory(),
        }
    }
}

impl FileSystem {
    /// The differences between two snapshots of a directory, in order of paths. `None` stands for the live tree, which may change
    /// while it is compared. The cost follows the sizes of the directories in or below which something changed. Cancel-safe.
    ///
    /// A file with several names is never `Renamed`: one name is deleted and another created.
    ///
    /// # Errors
    /// `NotFound` for an unknown snapshot; `PermissionDenied` unless the caller may read and search the changed directories.
    pub async fn snapshot_diff(
        &self,
        directory: impl Into<Place>,
        from: Option<&[u8]>,
        to: Option<&[u8]>,
    ) -> Result<Vec<Difference>> {
        let directory = directory.into();
        let (listing, subject) = (self.list_snapshots(&directory).await?, directory.subject());
        let [from, to] = [from, to].map(|name| Version::named(&listing, name, &subject));
        let pairing = self
            .pair_versions(&directory, subject, [from?, to?], MovedOut::AsRenamed)
            .await?;
        let mut differences = Vec::new();
        for pair in pairing.pairs {
            let (old, new) = (&pair.old, &pair.new);
            if pair.is_renamed() {
                differences.push(old.difference(DifferenceKind::Renamed, Some(new)));
            }
            // A rename changes the version too.
            if pair.differs_in_status()
                || pair.differs_in(|it| it.mtime_ns)
                || (pair.is_touched()
                    && !(pair.is_renamed()
                        && self
                            .have_same_content(&old.attributes, &new.attributes)
                            .await?))
            {
                differences.push(old.difference(DifferenceKind::Modified, None));
            }
        }
        for (entries, kind) in [
            (pairing.deleted, DifferenceKind::Deleted),
            (pairing.created, DifferenceKind::Created),
        ] {
            differences.extend(entries.iter().map(|it| it.difference(kind, None)));
        }
        differences.sort();
        Ok(differences)
    }
}
