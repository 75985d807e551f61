//! Pairs the entries of two versions of a tree.
//!
//! The namenode names the directories in or below which something changed. The comparison lists only those, with the caller's
//! permissions, and pairs the entries of the two sides by inode. It enters a directory that only one side has only while a rename
//! could begin or end in it.

use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::query::{QueryKind, QueryResult};
use cairn_protocol::messages::snapshot::{ListChangedDirectories, SnapshotListing};
use cairn_protocol::snapshot::live_inode;
use cairn_protocol::{ErrorCode, Failure};

use super::FileSystem;
use crate::error::{Error, Result, Subject};
use crate::path::Place;

/// A directory in a snapshot or in the live tree.
pub(super) struct Version {
    /// The snapshot's id; `u64::MAX` for the live tree.
    pub id: u64,
    pub top: Attributes,
}

impl Version {
    /// `None` stands for the live tree.
    pub fn named(
        listing: &SnapshotListing,
        name: Option<&[u8]>,
        subject: &Subject,
    ) -> Result<Self> {
        let Some(name) = name else {
            return Ok(Self {
                id: u64::MAX,
                top: listing.directory.clone(),
            });
        };
        let found = listing.snapshots.iter().find(|it| it.name == name);
        found
            .map(|it| Self {
                id: it.id,
                top: it.root.clone(),
            })
            .ok_or_else(|| {
                let message = format!("no snapshot `{}`", Subject::Path(name.to_vec()));
                Error::refused(subject, Failure::new(ErrorCode::NotFound, message))
            })
    }
}

/// How to treat an entry that was moved out of a directory that only the first version has.
#[derive(Clone, Copy)]
pub(super) enum MovedOut {
    AsRenamed,
    AsCreated,
}

/// One inode in the first and in the second version.
pub(super) struct Pair {
    pub old: Entry,
    pub new: Entry,
}

impl Pair {
    pub fn is_renamed(&self) -> bool {
        (self.old.parent, &self.old.name) != (self.new.parent, &self.new.name)
    }

    pub fn differs_in<T: PartialEq>(&self, field: impl Fn(&Attributes) -> T) -> bool {
        field(&self.old.attributes) != field(&self.new.attributes)
    }

    /// Leaves out the times.
    pub fn differs_in_status(&self) -> bool {
        self.differs_in(|it| (it.size, it.mode, it.uid, it.gid, it.replication))
    }

    /// Whether anything may have changed, other than below it.
    pub fn is_touched(&self) -> bool {
        self.differs_in_status() || self.differs_in(|it| (it.version, it.mtime_ns))
    }
}

/// The result of a comparison.
#[derive(Default)]
pub(super) struct Pairing {
    /// The pairs that were renamed or touched, and the parents of `deleted` and `created`.
    pub pairs: Vec<Pair>,
    /// The topmost entries that only the first version has.
    pub deleted: Vec<Entry>,
    /// The topmost entries that only the second version has.
    pub created: Vec<Entry>,
}

/// The inode, the directory and the name of an entry.
type Identity = (u64, u64, Vec<u8>);

/// A name in one version.
pub(super) struct Entry {
    pub attributes: Attributes,
    pub parent: u64,
    pub name: Vec<u8>,
    pub path: Vec<u8>,
    is_listed: bool,
    is_unreadable: bool,
}

impl Entry {
    pub fn inode(&self) -> u64 {
        live_inode(self.attributes.inode)
    }

    pub fn is_directory(&self) -> bool {
        self.attributes.kind() == InodeKind::Directory
    }

    fn identity(&self) -> Identity {
        (self.inode(), self.parent, self.name.clone())
    }

    fn has_one_name(&self) -> bool {
        self.is_directory() || self.attributes.nlink <= 1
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
        if entry.is_directory() && !entry.is_listed && !entry.is_unreadable {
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
    pairs: Vec<Pair>,
    /// Directories that both versions have.
    common: BTreeSet<u64>,
    compared: Vec<Pair>,
}

impl FileSystem {
    /// Compares two versions of the directory `subject`, at or below the snapshottable `root`.
    pub(super) async fn pair_versions(
        &self,
        root: &Place,
        subject: Subject,
        [from, to]: [Version; 2],
        moved_out: MovedOut,
    ) -> Result<Pairing> {
        if from.id == to.id {
            return Ok(Pairing::default());
        }
        let [old, new] = [from.top, to.top].map(|attributes| Entry {
            attributes,
            parent: 0,
            name: Vec::new(),
            path: Vec::new(),
            is_listed: false,
            is_unreadable: false,
        });
        let comparison = Comparison {
            fs: self,
            changed: self
                .changed_directories(root, from.id.min(to.id), from.id.max(to.id))
                .await?,
            subject,
            sides: Default::default(),
            pairs: vec![Pair { old, new }],
            common: BTreeSet::new(),
            compared: Vec::new(),
        };
        comparison.run(moved_out).await
    }

    /// The live numbers of the directories of snapshot `from` in or below which something changed
    /// before snapshot `to`. `u64::MAX` stands for the present.
    #[doc(hidden)]
    pub async fn changed_directories(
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
    async fn run(mut self, moved_out: MovedOut) -> Result<Pairing> {
        let first_searched = match moved_out {
            MovedOut::AsRenamed => 0,
            MovedOut::AsCreated => 1,
        };
        loop {
            while let Some(pair) = self.pairs.pop() {
                self.compare(pair).await?;
            }
            if self.sides.iter().any(|side| side.entries.is_empty()) {
                break;
            }
            let unlisted = (first_searched..2)
                .find_map(|side| Some((side, self.sides[side].take_unlisted()?)));
            let Some((side, mut directory)) = unlisted else {
                break;
            };
            match self.list(side, &mut directory).await {
                // A rename into or out of it then shows as a deletion or a creation.
                Err(error) if error.code() == ErrorCode::PermissionDenied => {
                    directory.is_unreadable = true
                }
                listed => listed?,
            }
            self.sides[side].insert(directory);
        }
        let [deleted, created] = self.sides.map(|side| {
            let entries = side.entries.into_values();
            entries
                .filter(|it| self.common.contains(&it.parent))
                .collect()
        });
        Ok(Pairing {
            pairs: self.compared,
            deleted,
            created,
        })
    }

    async fn compare(&mut self, mut pair: Pair) -> Result<()> {
        let Pair { old, new } = &mut pair;
        let is_entered = old.is_directory()
            && (old.is_listed || new.is_listed || self.changed.contains(&old.inode()));
        if is_entered {
            self.common.insert(old.inode());
            for (side, directory) in [(0, old), (1, new)] {
                if !directory.is_listed {
                    self.list(side, directory).await?;
                }
            }
        }
        if is_entered || pair.is_renamed() || pair.is_touched() {
            self.compared.push(pair);
        }
        Ok(())
    }

    /// Adds the entries of a directory to its side, or to the pairs.
    async fn list(&mut self, side: usize, directory: &mut Entry) -> Result<()> {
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
                is_unreadable: false,
            };
            match self.sides[1 - side].take_partner(&entry) {
                Some(partner) if side == 0 => self.pairs.push(Pair {
                    old: entry,
                    new: partner,
                }),
                Some(partner) => self.pairs.push(Pair {
                    old: partner,
                    new: entry,
                }),
                None => self.sides[side].insert(entry),
            }
        }
        directory.is_listed = true;
        Ok(())
    }
}
