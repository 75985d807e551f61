//! Hadoop's two forms of a snapshot diff: the report, and the listing from which Java builds one.
//!
//! In both directions an entry is named below the path that its directory had in the earlier
//! version. DistCp applies the renames to those paths itself.

use cairn_client::{Attributes, DifferenceKind, Error, InodeId, SnapshotChanges, Subject};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::snapshot::is_read_only;

use super::snapshots::{normal, refusal, snapshot_path};
use super::{Result, User, shown};

/// Each page repeats the comparison, so that any gateway can serve it. Pages are therefore large,
/// but well below the 128 MiB that Java accepts.
const PAGE_BYTES: usize = 32 << 20;

/// About what an entry takes besides its paths.
const ENTRY_BYTES: usize = 32;

/// The comparison of two versions of a directory.
pub(crate) struct SnapshotDiff {
    /// The path of the snapshottable directory.
    pub(crate) root: Vec<u8>,
    changes: SnapshotChanges,
}

pub(crate) struct ReportEntry {
    pub(crate) kind: DifferenceKind,
    pub(crate) path: Vec<u8>,
    pub(crate) target: Option<Vec<u8>>,
}

pub(crate) struct ListingEntry {
    /// From the earlier version to the later one. A rename is deleted and created.
    kind: DifferenceKind,
    pub(crate) path: Vec<u8>,
    pub(crate) target: Option<Vec<u8>>,
    pub(crate) directory: u64,
    pub(crate) file: u64,
    /// Marks a modified directory, and both ends of a rename.
    pub(crate) is_reference: bool,
}

/// Where a page begins. The default asks for the first page, and follows the last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor {
    /// A modified file or directory.
    pub(crate) path: Vec<u8>,
    /// Counts its created and then its deleted entries; `None` for itself.
    pub(crate) index: Option<usize>,
}

impl Cursor {
    pub(crate) fn signed_index(&self) -> i32 {
        self.index
            .map_or(-1, |index| i32::try_from(index).unwrap_or(i32::MAX))
    }

    fn precedes(&self, other: &Self) -> bool {
        let is_slash = |byte: &u8| *byte == b'/';
        let paths = self.path.split(is_slash).cmp(other.path.split(is_slash));
        paths.then(self.index.cmp(&other.index)).is_lt()
    }
}

#[derive(Default)]
pub(crate) struct ListingPage {
    pub(crate) modified: Vec<ListingEntry>,
    pub(crate) created: Vec<ListingEntry>,
    pub(crate) deleted: Vec<ListingEntry>,
    pub(crate) next: Cursor,
}

impl ListingPage {
    fn new(
        entries: impl Iterator<Item = (Cursor, ListingEntry)>,
        start: &Cursor,
        bytes_max: usize,
    ) -> Self {
        let (mut page, mut bytes) = (Self::default(), 0);
        for (cursor, entry) in entries.skip_while(|(cursor, _)| cursor.precedes(start)) {
            // WebHDFS can carry only a cursor that is text.
            if bytes >= bytes_max && std::str::from_utf8(&cursor.path).is_ok() {
                page.next = cursor;
                break;
            }
            bytes += ENTRY_BYTES + entry.path.len() + entry.target.as_ref().map_or(0, Vec::len);
            match entry.kind {
                DifferenceKind::Modified => page.modified.push(entry),
                DifferenceKind::Created => page.created.push(entry),
                DifferenceKind::Deleted | DifferenceKind::Renamed => page.deleted.push(entry),
            }
        }
        page
    }
}

impl SnapshotDiff {
    pub(crate) fn is_from_earlier(&self) -> bool {
        self.changes.is_from_earlier
    }

    pub(crate) fn page(&self, start: &Cursor) -> ListingPage {
        ListingPage::new(self.entries(), start, PAGE_BYTES)
    }

    pub(crate) fn report(&self) -> impl Iterator<Item = ReportEntry> {
        use DifferenceKind::{Created, Deleted, Renamed};
        self.entries().filter_map(|(_, it)| {
            let (kind, path, target) = match (it.kind, it.target, self.is_from_earlier()) {
                (Created, ..) if it.is_reference => return None,
                (_, Some(target), true) => (Renamed, it.path, Some(target)),
                (_, Some(target), false) => (Renamed, target, Some(it.path)),
                (Created, None, false) => (Deleted, it.path, None),
                (Deleted, None, false) => (Created, it.path, None),
                (kind, None, _) => (kind, it.path, None),
            };
            Some(ReportEntry { kind, path, target })
        })
    }

    fn entries(&self) -> impl Iterator<Item = (Cursor, ListingEntry)> {
        use DifferenceKind::{Created, Deleted, Modified};
        self.changes.modified.iter().flat_map(|modified| {
            let cursor = |index| Cursor {
                path: modified.path.clone(),
                index,
            };
            let own = ListingEntry {
                kind: Modified,
                path: modified.path.clone(),
                target: None,
                directory: modified.inode.0,
                file: modified.inode.0,
                is_reference: modified.is_directory,
            };
            let separator: &[u8] = if modified.path.is_empty() { b"" } else { b"/" };
            let added = modified.added.iter().map(|it| (Created, it));
            let removed = modified.removed.iter().map(|it| (Deleted, it));
            let children = added.chain(removed).map(move |(kind, it)| ListingEntry {
                kind,
                path: [&modified.path, separator, &it.name].concat(),
                target: it.renamed_to.clone().filter(|_| kind == Deleted),
                directory: modified.inode.0,
                file: it.inode.0,
                is_reference: it.renamed_to.is_some(),
            });
            let all = std::iter::once(own).chain(children).enumerate();
            all.map(move |(position, entry)| (cursor(position.checked_sub(1)), entry))
        })
    }
}

impl User {
    /// `path` is a snapshottable directory or lies below one. An empty name is the live tree.
    pub(crate) async fn snapshot_diff(
        &self,
        path: &[u8],
        from: &[u8],
        to: &[u8],
    ) -> Result<SnapshotDiff> {
        let (root, top) = match self.snapshottable_ancestor(path).await {
            Ok(Some(found)) => found,
            Ok(None) => {
                return Err(refusal(format!(
                    "The path {} is neither snapshottable nor under a snapshot root!",
                    shown(path)
                )));
            }
            Err(error) => return Err(self.snapshot_failure(path, error, |_, _| None).await),
        };
        let [first, second] = [from, to].map(|name| Some(name).filter(|name| !name.is_empty()));
        let error = match self
            .fs
            .snapshot_changes(InodeId(top.inode), path, first, second)
            .await
        {
            Ok(changes) => return Ok(SnapshotDiff { root, changes }),
            Err(error) => error,
        };
        let has_first = self.fs.stat(snapshot_path(&root, from)).await.is_ok();
        let specific = |code, root: &str| {
            let name = shown(if has_first { to } else { from });
            (code == ErrorCode::NotFound)
                .then(|| format!("Cannot find the snapshot of directory {root} with name {name}"))
        };
        Err(self.snapshot_failure(&root, error, specific).await)
    }

    /// The nearest snapshottable directory at or above a directory, with its path.
    async fn snapshottable_ancestor(
        &self,
        path: &[u8],
    ) -> std::result::Result<Option<(Vec<u8>, Attributes)>, Error> {
        let mut found = self.fs.stat(path).await?;
        let mut path = normal(path);
        if found.kind() != InodeKind::Directory {
            return Err(Error::Refused {
                subject: Subject::Path(path),
                failure: ErrorCode::NotADirectory.into(),
            });
        }
        while !found.snapshottable {
            if found.inode == InodeId::ROOT.0 || is_read_only(found.inode) {
                return Ok(None);
            }
            found = self.fs.stat(InodeId(found.parent)).await?;
            path = cairn_client::parent(&path);
        }
        Ok(Some((path, found)))
    }
}

#[cfg(test)]
mod tests {
    use super::{Cursor, DifferenceKind, ListingEntry, ListingPage};

    fn entries() -> impl Iterator<Item = (Cursor, ListingEntry)> {
        let paths: [&[u8]; 5] = [b"", b"a", b"a/z", b"a/\xff", b"a.b"];
        let cursors = paths.into_iter().flat_map(|path| {
            [None, Some(0), Some(1)].map(|index| Cursor {
                path: path.to_vec(),
                index,
            })
        });
        cursors.zip(0..).map(|(cursor, file)| {
            let entry = ListingEntry {
                kind: DifferenceKind::Created,
                path: cursor.path.clone(),
                target: None,
                directory: 0,
                file,
                is_reference: false,
            };
            (cursor, entry)
        })
    }

    #[test]
    fn pages_of_any_size_hold_each_entry_once() {
        for bytes_max in 1..200 {
            let mut page = ListingPage::new(entries(), &Cursor::default(), bytes_max);
            let mut files: Vec<_> = page.created.iter().map(|it| it.file).collect();
            assert!(files.len() < 15);
            while page.next != Cursor::default() {
                assert!(page.next.path.is_ascii());
                page = ListingPage::new(entries(), &page.next, bytes_max);
                files.extend(page.created.iter().map(|it| it.file));
            }
            assert_eq!(files, Vec::from_iter(0..15));
        }
    }
}
