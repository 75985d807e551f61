//! Serves one directory of a snapshot as a read-only file system, for backup programs (ADR 60).
//!
//! Nothing in it changes, so it needs no coherence. Files have their live inode numbers, which stay
//! the same from one snapshot to the next, and their hidden state is listed as extended attributes.
//! It remembers its first failure, because a program may skip a file and still exit with 0.

mod contents;
mod listing;

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use cairn_client::{Attributes, Error, ErrorCode, FileSystem, InodeId, InodeKind, Place};
use cairn_daemon::Clock;
use cairn_protocol::messages::backup_job::{HiddenState, MANIFEST_NAME, is_left_out};
use cairn_protocol::snapshot::{in_slot, live_inode, slot};
use lru::LruCache;
use roaring::RoaringTreemap;

use self::contents::Contents;
use self::listing::Cursor;
use crate::errno::{Errno, Outcome};

/// FUSE requires this number for the top directory.
const TOP: u64 = 1;
/// The last live number, which no cluster reaches.
const MANIFEST: u64 = (1 << 48) - 1;
/// Most inodes whose place in a listing is kept. Others cost two requests.
const ENTRIES_MAX: NonZeroUsize = NonZeroUsize::new(1 << 17).expect("it is not 0");

/// An inode as a listing or a lookup has found it.
#[derive(Debug, Default)]
pub(crate) struct Entry {
    pub(crate) name: Vec<u8>,
    pub(crate) attributes: Attributes,
    hidden: HiddenState,
    may_have_xattrs: bool,
}

/// Consecutive entries of a directory.
pub(crate) type Page = Arc<[Entry]>;

/// The file system behind a snapshot's mount. Its client must be the superuser's.
#[derive(Debug)]
pub struct SnapshotFs {
    client: FileSystem,
    top: Attributes,
    manifest: Option<Bytes>,
    /// The times of the manifest, by which a program sees that it has changed.
    mounted_ns: u64,
    /// By the kernel's numbers: a page, and the index in it.
    entries: Mutex<LruCache<u64, (Page, usize)>>,
    /// By directory handles.
    cursors: Mutex<HashMap<u64, Cursor>>,
    last_handle: AtomicU64,
    contents: Contents,
    /// The files and directories whose extended attributes were listed, if there is a manifest.
    examined: Mutex<RoaringTreemap>,
    failure: OnceLock<(InodeId, Error)>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SnapshotFs {
    /// `top` is a directory in a snapshot. `manifest` appears in it as a further file.
    pub fn new(client: FileSystem, top: Attributes, manifest: Option<Bytes>) -> Self {
        Self {
            client,
            top,
            manifest,
            mounted_ns: Clock::system().now_ns(),
            entries: Mutex::new(LruCache::new(ENTRIES_MAX)),
            cursors: Mutex::default(),
            last_handle: AtomicU64::new(0),
            contents: Contents::default(),
            examined: Mutex::default(),
            failure: OnceLock::new(),
        }
    }

    /// The first request that has failed with `EIO`: its inode, and the cause.
    pub fn failure(&self) -> Option<&(InodeId, Error)> {
        self.failure.get()
    }

    /// The number of files and directories below the top, with the manifest, whose extended
    /// attributes a program has listed. A program does that for each one that it stores faithfully.
    pub fn examined_count(&self) -> u64 {
        lock(&self.examined).len()
    }

    /// The first failure fails a job's run, so its program need not wait for further timeouts.
    fn check_not_doomed(&self) -> Outcome<()> {
        match self.manifest.is_some() && self.failure.get().is_some() {
            true => Err(Errno::EIO),
            false => Ok(()),
        }
    }

    fn is_manifest(&self, parent: u64, name: &[u8]) -> bool {
        self.manifest.is_some() && (parent, name) == (TOP, MANIFEST_NAME.as_bytes())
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

    fn manifest_entry(&self) -> Option<Entry> {
        let size = self.manifest.as_ref()?.len() as u64;
        let attributes = Attributes {
            inode: MANIFEST,
            kind: InodeKind::File.into(),
            mode: 0o400,
            nlink: 1,
            size,
            allocated: size,
            atime_ns: self.mounted_ns,
            mtime_ns: self.mounted_ns,
            ctime_ns: self.mounted_ns,
            ..Attributes::default()
        };
        Some(Entry {
            name: MANIFEST_NAME.into(),
            attributes,
            ..Entry::default()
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
        } else if let Some(own) = self.manifest_entry().filter(|_| number == MANIFEST) {
            return Ok((self.remember(vec![own]), 0));
        }
        let attributes = self.check(number, self.client.stat_link(self.inode(number)).await)?;
        let hidden = self
            .client
            .internal()
            .hidden_states(&[attributes.inode])
            .await;
        let hidden = self.check(number, hidden)?.pop().unwrap_or_default();
        let entry = Entry {
            name: Vec::new(),
            attributes,
            hidden,
            may_have_xattrs: true,
        };
        Ok((self.remember(vec![entry]), 0))
    }

    pub(crate) async fn attributes(&self, number: u64) -> Outcome<Attributes> {
        let (page, index) = self.find(number).await?;
        Ok(page[index].attributes.clone())
    }

    pub(crate) async fn lookup(&self, parent: u64, name: &[u8]) -> Outcome<Attributes> {
        self.check_not_doomed()?;
        if self.is_manifest(parent, name) {
            return self.attributes(MANIFEST).await;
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
            found => self.check(parent, found),
        }
    }

    /// The names, each terminated by a NUL. Only root sees the `trusted` namespace.
    pub(crate) async fn list_xattrs(&self, number: u64, is_root: bool) -> Outcome<Vec<u8>> {
        let (page, index) = self.find(number).await?;
        let (entry, mut names) = (&page[index], Vec::new());
        let is_counted = matches!(
            entry.attributes.kind(),
            InodeKind::File | InodeKind::Directory
        );
        if is_counted && number != TOP && self.manifest.is_some() {
            lock(&self.examined).insert(number);
        }
        if entry.may_have_xattrs || entry.attributes.has_acl {
            names = self.check(
                number,
                self.client.list_xattrs(self.inode(number), false).await,
            )?;
            names.retain(|it| !is_left_out(it));
        }
        names.extend(entry.hidden.xattrs().map(|it| it.0.into()));
        names.retain(|it| is_root || !it.starts_with(b"trusted."));
        Ok(names
            .into_iter()
            .flat_map(|it| it.into_iter().chain([0]))
            .collect())
    }

    pub(crate) async fn get_xattr(&self, number: u64, name: &[u8]) -> Outcome<Vec<u8>> {
        let (page, index) = self.find(number).await?;
        let entry = &page[index];
        if let Some((_, value)) = entry.hidden.xattrs().find(|it| it.0.as_bytes() == name) {
            return Ok(value.to_vec());
        }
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
