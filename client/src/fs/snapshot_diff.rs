//! Compares two versions of a tree.
//!
//! The namenode names the directories in or below which something changed. The comparison lists only those, with the caller's
//! permissions, and pairs the entries of the two sides by inode. It enters a directory that only one side has only while a rename
//! could begin or end in it.

use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::query::{QueryKind, QueryResult};
use cairn_protocol::messages::snapshot::ListChangedDirectories;
use cairn_protocol::snapshot::live_inode;
use cairn_protocol::{ErrorCode, Failure};

use super::FileSystem;
use crate::error::{Error, Result, Subject};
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

/// The inode, the directory and the name of an entry.
type Identity = (u64, u64, Vec<u8>);

struct Entry {
    attributes: Attributes,
    parent: u64,
    name: Vec<u8>,
    path: Vec<u8>,
    is_listed: bool,
}

impl Entry {
    fn inode(&self) -> u64 {
        live_inode(self.attributes.inode)
    }

    fn is_directory(&self) -> bool {
        self.attributes.kind() == InodeKind::Directory
    }

    fn identity(&self) -> Identity {
        (self.inode(), self.parent, self.name.clone())
    }

    fn has_one_name(&self) -> bool {
        self.is_directory() || self.attributes.nlink <= 1
    }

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

/// The entries of one version that have no partner yet.
#[derive(Default)]
struct Side {
    entries: BTreeMap<Identity, Entry>,
    /// The key in `entries` of each inode that has one name.
    by_inode: BTreeMap<u64, Identity>,
    /// The directories among `entries` that have not been listed.
    unlisted: BTreeSet<u64>,
}

impl Side {
    fn insert(&mut self, entry: Entry) {
        let exact = entry.identity();
        if entry.has_one_name() {
            self.by_inode.insert(entry.inode(), exact.clone());
        }
        if entry.is_directory() && !entry.is_listed {
            self.unlisted.insert(entry.inode());
        }
        self.entries.insert(exact, entry);
    }

    fn take_partner(&mut self, of: &Entry) -> Option<Entry> {
        let exact = of.identity();
        let moved = self.by_inode.get(&of.inode()).filter(|_| of.has_one_name());
        let partner = self.entries.remove(moved.unwrap_or(&exact))?;
        self.by_inode.remove(&of.inode());
        self.unlisted.remove(&of.inode());
        Some(partner)
    }

    fn take_unlisted(&mut self) -> Option<Entry> {
        let inode = self.unlisted.pop_first()?;
        self.entries.remove(&self.by_inode.remove(&inode)?)
    }
}

struct Comparison<'a> {
    fs: &'a FileSystem,
    subject: Subject,
    changed: BTreeSet<u64>,
    sides: [Side; 2],
    /// Partners that are still to be compared.
    pairs: Vec<[Entry; 2]>,
    /// Directories that both versions have.
    common: BTreeSet<u64>,
    differences: Vec<Difference>,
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
        let version = |name: Option<&[u8]>| {
            let Some(name) = name else {
                return Ok((u64::MAX, listing.directory.clone()));
            };
            let found = listing.snapshots.iter().find(|it| it.name == name);
            found.map(|it| (it.id, it.root.clone())).ok_or_else(|| {
                let message = format!("no snapshot `{}`", Subject::Path(name.to_vec()));
                Error::refused(&subject, Failure::new(ErrorCode::NotFound, message))
            })
        };
        let ((from, first), (to, second)) = (version(from)?, version(to)?);
        if from == to {
            return Ok(Vec::new());
        }
        let top = |attributes| Entry {
            attributes,
            parent: 0,
            name: Vec::new(),
            path: Vec::new(),
            is_listed: false,
        };
        let comparison = Comparison {
            fs: self,
            changed: self
                .changed_directories(&directory, from.min(to), from.max(to))
                .await?,
            subject,
            sides: Default::default(),
            pairs: vec![[top(first), top(second)]],
            common: BTreeSet::new(),
            differences: Vec::new(),
        };
        comparison.run().await
    }

    async fn changed_directories(
        &self,
        directory: &Place,
        from: u64,
        to: u64,
    ) -> Result<BTreeSet<u64>> {
        let (location, subject) = directory.resolve()?;
        let to = if to == u64::MAX { 0 } else { to };
        let mut list = ListChangedDirectories {
            location,
            from,
            to,
            cursor: 0,
        };
        let mut changed = BTreeSet::new();
        loop {
            let query = QueryKind::ListChangedDirectories(list.clone());
            let QueryResult::ChangedDirectories(page) = self.context.query(&subject, query).await?
            else {
                return Err(Error::unexpected(&subject));
            };
            changed.extend(page.directories);
            if page.cursor <= list.cursor {
                return Ok(changed);
            }
            list.cursor = page.cursor;
        }
    }
}

impl Comparison<'_> {
    async fn run(mut self) -> Result<Vec<Difference>> {
        loop {
            while let Some(pair) = self.pairs.pop() {
                self.compare(pair).await?;
            }
            if self.sides.iter().any(|side| side.entries.is_empty()) {
                break;
            }
            let unlisted = (0..2).find_map(|side| Some((side, self.sides[side].take_unlisted()?)));
            let Some((side, mut directory)) = unlisted else {
                break;
            };
            match self.list(side, &mut directory).await {
                // A rename into or out of it then shows as a deletion or a creation.
                Err(error) if error.code() == ErrorCode::PermissionDenied => {}
                listed => listed?,
            }
            self.sides[side].insert(directory);
        }
        for (side, kind) in self
            .sides
            .iter()
            .zip([DifferenceKind::Deleted, DifferenceKind::Created])
        {
            let topmost = side
                .entries
                .values()
                .filter(|it| self.common.contains(&it.parent));
            self.differences
                .extend(topmost.map(|it| it.difference(kind, None)));
        }
        self.differences.sort();
        Ok(self.differences)
    }

    async fn compare(&mut self, mut pair: [Entry; 2]) -> Result<()> {
        let [old, new] = &pair;
        let is_renamed = (old.parent, &old.name) != (new.parent, &new.name);
        if is_renamed {
            self.differences
                .push(old.difference(DifferenceKind::Renamed, Some(new)));
        }
        // A rename changes the version too.
        let visible = |it: &Attributes| {
            (
                it.mtime_ns,
                it.size,
                it.mode,
                it.uid,
                it.gid,
                it.replication,
            )
        };
        if visible(&old.attributes) != visible(&new.attributes)
            || (old.attributes.version != new.attributes.version
                && !(is_renamed
                    && self
                        .fs
                        .have_same_content(&old.attributes, &new.attributes)
                        .await?))
        {
            self.differences
                .push(old.difference(DifferenceKind::Modified, None));
        }
        if old.is_directory()
            && (old.is_listed || new.is_listed || self.changed.contains(&old.inode()))
        {
            self.common.insert(old.inode());
            for (side, directory) in pair.iter_mut().enumerate().filter(|(_, it)| !it.is_listed) {
                self.list(side, directory).await?;
            }
        }
        Ok(())
    }

    /// Adds the entries of a directory to its side, or to the pairs.
    async fn list(&mut self, side: usize, directory: &mut Entry) -> Result<()> {
        directory.is_listed = true;
        let subject = match &self.subject {
            Subject::Path(top) => Subject::Path(crate::path::join(top, &directory.path)),
            other => other.clone(),
        };
        let listed = self.fs.list_all(InodeId(directory.attributes.inode)).await;
        for listed in listed.map_err(|error| error.about(subject.clone()))? {
            let Some(attributes) = listed.attributes else {
                return Err(Error::refused(&subject, ErrorCode::PermissionDenied));
            };
            let separator: &[u8] = if directory.path.is_empty() { b"" } else { b"/" };
            let entry = Entry {
                attributes,
                parent: directory.inode(),
                path: [&directory.path, separator, &listed.name].concat(),
                name: listed.name,
                is_listed: false,
            };
            match self.sides[1 - side].take_partner(&entry) {
                Some(partner) if side == 0 => self.pairs.push([entry, partner]),
                Some(partner) => self.pairs.push([partner, entry]),
                None => self.sides[side].insert(entry),
            }
        }
        Ok(())
    }
}
