//! Lists the directories that a depth-first walk will come to, many in one round trip.
//!
//! Nothing runs in the background: the call that has to wait for one directory also fetches the
//! first pages of the next ones. A listing recalls a delegation, so this is only for walks that
//! enter every directory.

use std::collections::BTreeMap;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::messages::query::ListingEntry;
use futures::future::{join, join_all};

use crate::error::Result;
use crate::fs::FileSystem;
use crate::fs::query::Directory;
use crate::path;

/// Most directories that are listed in one round trip.
const BATCH_MAX: usize = 32;
/// No batch begins while this many entries wait. The second half is only for the siblings of the
/// current directory, so that distant directories cannot take it all.
const ENTRIES_MAX: usize = 65_536;
/// Most directories that wait to be listed, and their longest path. Others are listed one by one.
const EXPECTED_MAX: usize = 65_536;
const PATH_BYTES_MAX: usize = 1024;

/// A path with NUL in place of each slash. These sort in the order of the walk.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key(Vec<u8>);

impl Key {
    fn of(path: &[u8]) -> Self {
        let bytes = path.iter().map(|&it| if it == b'/' { 0 } else { it });
        Self(bytes.collect())
    }

    fn parent(&self) -> &[u8] {
        &self.0[..self.0.iter().rposition(|&it| it == 0).unwrap_or(0)]
    }
}

/// A directory that a listing has shown.
#[derive(Clone, Debug)]
struct Expected {
    path: Vec<u8>,
    inode: InodeId,
    levels: usize,
}

/// The directories ahead of a walk that goes depth first, in the order of names.
#[derive(Debug)]
pub struct ListAhead {
    fs: FileSystem,
    expected: BTreeMap<Key, Expected>,
    /// Each has its first page.
    ready: BTreeMap<Key, Directory>,
    /// The size of `ready`, in which an empty directory counts as one entry.
    entry_count: usize,
}

fn weight(directory: &Directory) -> usize {
    1 + directory.fetched().len()
}

impl ListAhead {
    /// Knows of no directory yet.
    pub fn new(fs: &FileSystem) -> Self {
        Self {
            fs: fs.clone(),
            expected: BTreeMap::new(),
            ready: BTreeMap::new(),
            entry_count: 0,
        }
    }

    /// Like [`Directory::next`], for the directory at `path`. The walk is going to list this many
    /// `levels` of directories below it. Cancel-safe.
    pub async fn next(
        &mut self,
        directory: &mut Directory,
        path: &[u8],
        levels: usize,
    ) -> Result<Option<ListingEntry>> {
        if !directory.fetched().is_empty() {
            return directory.next().await;
        }
        let mut batch = Vec::new();
        if directory.is_unread() {
            let key = Key::of(path);
            if let Some(ready) = self.advance_to(&key) {
                *directory = ready;
                return directory.next().await;
            }
            batch = self.plan(&key);
        }
        let others = join_all(batch.iter().map(|it| self.first_page(it.inode)));
        let (fetched, others) = join(directory.fetch(), others).await;
        for (expected, other) in batch.into_iter().zip(others) {
            let key = Key::of(&expected.path);
            self.expected.remove(&key);
            // The walk meets a failure again when it comes to the directory.
            if let Ok(other) = other {
                self.expect_children(&other, &expected.path, expected.levels);
                self.entry_count += weight(&other);
                self.ready.insert(key, other);
            }
        }
        fetched?;
        self.expect_children(directory, path, levels);
        directory.next().await
    }

    async fn first_page(&self, inode: InodeId) -> Result<Directory> {
        let mut directory = self.fs.list(inode, true)?;
        directory.fetch().await?;
        Ok(directory)
    }

    /// Drops all that the walk has passed, and returns the directory at `key` if it is ready.
    fn advance_to(&mut self, key: &Key) -> Option<Directory> {
        while let Some(first) = self.expected.first_entry().filter(|it| it.key() <= key) {
            first.remove();
        }
        while let Some(first) = self.ready.first_entry().filter(|it| it.key() <= key) {
            let (passed, directory) = first.remove_entry();
            self.entry_count -= weight(&directory);
            if passed == *key {
                return Some(directory);
            }
        }
        None
    }

    /// The directories to list together with the one at `current`.
    fn plan(&self, current: &Key) -> Vec<Expected> {
        let has_room = |key: &Key| match key.parent() == current.parent() {
            true => self.entry_count < ENTRIES_MAX,
            false => self.entry_count < ENTRIES_MAX / 2,
        };
        let next = self.expected.iter().take(BATCH_MAX - 1);
        let chosen = next.filter(|(key, _)| has_room(key));
        chosen.map(|(_, it)| it.clone()).collect()
    }

    fn expect_children(&mut self, directory: &Directory, parent: &[u8], levels: usize) {
        let Some(levels) = levels.checked_sub(1) else {
            return;
        };
        for entry in directory.fetched() {
            let is_searchable = entry.attributes.is_some();
            let fits = parent.len() + entry.name.len() < PATH_BYTES_MAX;
            if entry.kind != InodeKind::Directory as i32 || !is_searchable || !fits {
                continue;
            }
            let (path, inode) = (path::join(parent, &entry.name), InodeId(entry.inode));
            let key = Key::of(&path);
            let expected = Expected {
                path,
                inode,
                levels,
            };
            self.expected.insert(key, expected);
            if self.expected.len() > EXPECTED_MAX {
                self.expected.pop_last();
            }
        }
    }
}
