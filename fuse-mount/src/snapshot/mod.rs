//! Serves one directory of a snapshot as a read-only file system, for backup programs (ADR 60).
//!
//! Nothing in it changes, so it needs no coherence. Files have their live inode numbers, which stay
//! the same from one snapshot to the next. It remembers its failures, because a program may skip a
//! file and still exit with 0.

mod backup;
mod contents;
mod listing;

use std::collections::{BTreeMap, HashMap};
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use cairn_client::{Attributes, Error, ErrorCode, FileSystem, InodeId, Place};
use cairn_protocol::messages::backup_job::is_left_out;
use cairn_protocol::snapshot::{in_slot, live_inode, slot};
use lru::LruCache;

pub use self::backup::BackupFiles;
use self::backup::MOVED;
use self::contents::Contents;
use self::listing::Cursor;
use crate::errno::{Errno, Outcome};

/// FUSE requires this number for the top directory.
const TOP: u64 = 1;
/// Linux fails a longer list of attribute names, and programs would fail with it.
const XATTR_LIST_BYTES_MAX: usize = 64 << 10;
/// Most inodes whose place in a listing is kept. Others cost a request.
const ENTRIES_MAX: NonZeroUsize = NonZeroUsize::new(1 << 17).expect("it is not 0");

/// An inode as a listing or a lookup has found it.
#[derive(Debug, Default)]
pub(crate) struct Entry {
    pub(crate) name: Vec<u8>,
    pub(crate) attributes: Attributes,
    may_have_xattrs: bool,
}

/// Consecutive entries of a directory.
pub(crate) type Page = Arc<[Entry]>;

/// The file system behind a snapshot's mount. Its client must be the superuser's.
#[derive(Debug)]
pub struct SnapshotFs {
    client: FileSystem,
    top: Attributes,
    backup: Option<BackupFiles>,
    /// By the kernel's numbers: a page, and the index in it.
    entries: Mutex<LruCache<u64, (Page, usize)>>,
    /// By directory handles.
    cursors: Mutex<HashMap<u64, Cursor>>,
    last_handle: AtomicU64,
    contents: Contents,
    has_served_data: AtomicBool,
    /// The files whose data could not be read, by their live inodes.
    damage: Mutex<BTreeMap<u64, Error>>,
    failure: OnceLock<(InodeId, Error)>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SnapshotFs {
    /// `top` is a directory in a snapshot.
    pub fn new(client: FileSystem, top: Attributes, backup: Option<BackupFiles>) -> Self {
        Self {
            client,
            top,
            backup,
            entries: Mutex::new(LruCache::new(ENTRIES_MAX)),
            cursors: Mutex::default(),
            last_handle: AtomicU64::new(0),
            contents: Contents::default(),
            has_served_data: AtomicBool::new(false),
            damage: Mutex::default(),
            failure: OnceLock::new(),
        }
    }

    /// The first failure that concerns more than one file's data: its inode, and the cause.
    pub fn failure(&self) -> Option<&(InodeId, Error)> {
        self.failure.get()
    }

    /// The files of a job whose data could not be read, by their live inodes.
    pub fn damage(&self) -> BTreeMap<u64, Error> {
        lock(&self.damage).clone()
    }

    /// Whether a program has read from any file of the snapshot.
    pub fn has_served_data(&self) -> bool {
        self.has_served_data.load(Ordering::Relaxed)
    }

    /// Whether a program has read from the index.
    pub fn has_served_index(&self) -> bool {
        let backup = self.backup.as_ref();
        backup.is_some_and(|it| it.has_served_index.load(Ordering::Relaxed))
    }

    /// The first failure fails a job's run, so its program need not wait for further timeouts.
    fn check_not_doomed(&self) -> Outcome<()> {
        match self.backup.is_some() && self.failure.get().is_some() {
            true => Err(Errno::EIO),
            false => Ok(()),
        }
    }

    /// The entries that a job adds to a directory.
    fn added_entries(&self, directory: u64) -> Vec<Entry> {
        let backup = self.backup.as_ref().filter(|_| directory == TOP);
        backup.map(BackupFiles::entries).unwrap_or_default()
    }

    fn is_hidden(&self, parent: u64, name: &[u8], inode: &Attributes) -> bool {
        self.backup
            .as_ref()
            .is_some_and(|it| it.hides(parent, name, inode))
    }

    /// The number by which the kernel knows an inode.
    pub(crate) fn number(&self, inode: u64) -> u64 {
        match live_inode(inode) {
            live if live == live_inode(self.top.inode) => TOP,
            live => live,
        }
    }

    fn inode(&self, number: u64) -> InodeId {
        InodeId(match number {
            TOP => self.top.inode,
            _ => in_slot(number, slot(self.top.inode)),
        })
    }

    /// Every failure is `EIO`. With `ENOENT`, a deleted snapshot would look like deleted files.
    fn check<T>(&self, number: u64, result: cairn_client::Result<T>) -> Outcome<T> {
        result.map_err(|error| {
            self.failure.get_or_init(|| {
                tracing::warn!(%error, "cannot read the snapshot");
                (self.inode(number), error)
            });
            Errno::EIO
        })
    }

    fn remember(&self, entries: Vec<Entry>) -> Page {
        let (page, mut known) = (Page::from(entries), lock(&self.entries));
        for (index, entry) in page.iter().enumerate() {
            known.put(self.number(entry.attributes.inode), (page.clone(), index));
        }
        page
    }

    async fn find(&self, number: u64) -> Outcome<(Page, usize)> {
        self.check_not_doomed()?;
        let known = lock(&self.entries).get(&number).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let added = self
            .added_entries(TOP)
            .into_iter()
            .find(|it| it.attributes.inode == number);
        let entry = match added {
            Some(entry) => entry,
            None => self.describe(number, Vec::new()).await?,
        };
        Ok((self.remember(vec![entry]), 0))
    }

    /// An inode that no listing has described.
    async fn describe(&self, number: u64, name: Vec<u8>) -> Outcome<Entry> {
        let mut attributes = self.check(number, self.client.stat_link(self.inode(number)).await)?;
        if let Some(size) = self
            .backup
            .as_ref()
            .and_then(|it| it.size_without_holes(number))
        {
            (attributes.size, attributes.allocated) = (size, size);
        }
        Ok(Entry {
            name,
            attributes,
            may_have_xattrs: true,
        })
    }

    pub(crate) async fn attributes(&self, number: u64) -> Outcome<Attributes> {
        let (page, index) = self.find(number).await?;
        Ok(page[index].attributes.clone())
    }

    pub(crate) async fn lookup(&self, parent: u64, name: &[u8]) -> Outcome<Attributes> {
        self.check_not_doomed()?;
        if let Some(added) = self
            .added_entries(parent)
            .into_iter()
            .find(|it| it.name == name)
        {
            return Ok(added.attributes);
        } else if let Some(backup) = self.backup.as_ref().filter(|_| parent == MOVED) {
            return self
                .attributes(backup.moved_inode(name).ok_or(Errno::ENOENT)?)
                .await;
        }
        match self
            .client
            .stat_link(Place::entry(self.inode(parent), name))
            .await
        {
            Err(error) if error.code() == ErrorCode::NameTooLong => Err(Errno::ENAMETOOLONG),
            Err(error) if error.code() == ErrorCode::NotFound => {
                self.check(parent, self.client.stat(self.inode(parent)).await)?;
                Err(Errno::ENOENT)
            }
            Ok(found) if self.is_hidden(parent, name, &found) => Err(Errno::ENOENT),
            found => self.check(parent, found),
        }
    }

    /// The names, each terminated by a NUL. Only root sees the `trusted` namespace.
    pub(crate) async fn list_xattrs(&self, number: u64, is_root: bool) -> Outcome<Vec<u8>> {
        let (page, index) = self.find(number).await?;
        let (entry, mut names) = (&page[index], Vec::new());
        if entry.may_have_xattrs || entry.attributes.has_acl {
            names = self.check(
                number,
                self.client.list_xattrs(self.inode(number), false).await,
            )?;
            names.retain(|it| !is_left_out(it));
        }
        names.retain(|it| is_root || !it.starts_with(b"trusted."));
        let mut list = Vec::new();
        for name in names {
            if list.len() + name.len() < XATTR_LIST_BYTES_MAX {
                list.extend(name.into_iter().chain([0]));
            }
        }
        Ok(list)
    }

    pub(crate) async fn get_xattr(&self, number: u64, name: &[u8]) -> Outcome<Vec<u8>> {
        let (page, index) = self.find(number).await?;
        let entry = &page[index];
        let may_exist = match name.starts_with(b"system.") {
            true => entry.attributes.has_acl && name.starts_with(b"system.posix_acl_"),
            false => entry.may_have_xattrs && !is_left_out(name),
        };
        if !may_exist {
            return Err(Errno::ENODATA);
        }
        let absent = [
            ErrorCode::NoAttribute,
            ErrorCode::NotSupported,
            ErrorCode::InvalidArgument,
        ];
        match self.client.get_xattr(self.inode(number), name, false).await {
            Err(error) if absent.contains(&error.code()) => Err(Errno::ENODATA),
            value => self.check(number, value),
        }
    }
}
