//! Numbers that the kernel holds for open directories, and what has been told of each.
//!
//! A handle keeps the names that it told, in that order: an offset means the same entry for as long as it is open, whatever
//! others do to the directory, and what comes next is asked for after the last of them. Attributes are told only if they were
//! asked for in the same request: older ones would undo in the kernel what has happened since.

use cairn_protocol::messages::query::Listing;
use std::cmp::max_by_key;
use std::collections::BTreeMap;
use std::future::Future;
use std::mem::take;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use cairn_client::Error;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::query::ListingEntry;

/// Names that are asked for at once.
const NAMES_MAX: usize = 1000;
/// Entries with attributes that are asked for at first; then as many as the kernel took.
const ENTRIES_FIRST: usize = 64;

/// An open directory.
#[derive(Debug)]
pub(crate) struct OpenDirectory {
    pub(crate) inode: InodeId,
    listed: tokio::sync::Mutex<Cursor>,
}

/// A name that the kernel has got. There may be millions, so it is no larger than it must be.
#[derive(Clone, Debug)]
struct ListedName {
    name: Box<[u8]>,
    inode: InodeId,
    kind: i32,
}

impl ListedName {
    fn entry(&self) -> ListingEntry {
        ListingEntry {
            name: self.name.to_vec(),
            inode: self.inode.0,
            kind: self.kind,
            attributes: None,
            covered: false,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Cursor {
    returned: Vec<ListedName>,
    /// The longest pass before a rewind. Its positions stay valid for `seekdir`.
    earlier: Vec<ListedName>,
    /// What came after them when it was last asked; nothing of it has been told.
    next: Vec<ListingEntry>,
    /// There may be entries behind `next`.
    more: bool,
    /// How many entries with attributes the kernel took from an answer.
    fits: usize,
    /// All names were known when it was read from the beginning.
    known: bool,
}

impl Cursor {
    /// Lists the entries after the last one that has a position.
    async fn fetch<F: Future<Output = Result<Listing, Error>>>(
        &mut self,
        list: &impl Fn(Vec<u8>, u32, bool) -> F,
        limit: usize,
        attributes: bool,
    ) -> Result<(), Error> {
        let after = self.returned.last().map(|last| last.name.to_vec());
        let page = list(after.unwrap_or_default(), limit as u32, attributes).await?;
        self.more = page.more && !page.entries.is_empty();
        self.next = page.entries;
        Ok(())
    }

    /// Gives the next entries their positions.
    fn advance(&mut self, count: usize) {
        self.returned
            .extend(self.next.drain(..count).map(|entry| ListedName {
                name: entry.name.into(),
                inode: InodeId(entry.inode),
                kind: entry.kind,
            }));
    }
}

impl OpenDirectory {
    /// It is read from the beginning; these are all entries, if they are known.
    pub(crate) async fn begin(&self, known: Option<Vec<ListingEntry>>) {
        let mut listed = self.listed.lock().await;
        let (returned, earlier) = (take(&mut listed.returned), take(&mut listed.earlier));
        *listed = Cursor {
            earlier: max_by_key(earlier, returned, Vec::len),
            more: known.is_none(),
            fits: listed.fits.max(ENTRIES_FIRST),
            known: known.is_some(),
            next: known.unwrap_or_default(),
            ..Cursor::default()
        };
    }

    /// Prepares a read at a position that this pass has not reached. The listing goes on after the name that had the position
    /// before a rewind, and [`OpenDirectory::page`] counts entries from there.
    pub(crate) async fn seek(&self, index: usize) {
        let mut listed = self.listed.lock().await;
        if index <= listed.returned.len() {
            return;
        }
        let reached = index.min(listed.earlier.len());
        if reached > listed.returned.len() {
            listed.returned = listed.earlier[..reached].to_vec();
        }
        listed.next.clear();
        (listed.known, listed.more) = (false, true);
    }

    /// Others may change the directory by now: what has not been told is asked for.
    pub(crate) async fn forget_known(&self) {
        let mut listed = self.listed.lock().await;
        if take(&mut listed.known) {
            listed.next.clear();
            listed.more = true;
        }
    }

    /// True if all names were known when it was read from the beginning.
    pub(crate) async fn is_known(&self) -> bool {
        self.listed.lock().await.known
    }

    /// Some entries from this index on; none at the end. Index 0 begins anew. Entries that were told before come without
    /// attributes.
    pub(crate) async fn page<F: Future<Output = Result<Listing, Error>>>(
        &self,
        list: impl Fn(Vec<u8>, u32, bool) -> F,
        index: usize,
        attributes: bool,
    ) -> Result<Vec<ListingEntry>, Error> {
        let mut listed = self.listed.lock().await;
        if index < listed.returned.len() {
            let again = listed.returned[index..].iter().take(NAMES_MAX);
            return Ok(again.map(ListedName::entry).collect());
        }
        while index > listed.returned.len() {
            if !listed.more {
                return Ok(Vec::new());
            }
            let limit = (index - listed.returned.len()).min(NAMES_MAX);
            listed.fetch(&list, limit, false).await?;
            let skipped = listed.next.len();
            listed.advance(skipped);
        }
        // What the kernel did not take then is asked for again, unless names are all it wants.
        let aged = attributes && !listed.next.is_empty() && !listed.known;
        if aged || (listed.next.is_empty() && listed.more) {
            let limit = if attributes { listed.fits } else { NAMES_MAX };
            listed.fetch(&list, limit, attributes).await?;
        }
        let some = if listed.known {
            listed.fits.min(listed.next.len())
        } else {
            listed.next.len()
        };
        Ok(listed.next[..some].to_vec())
    }

    /// For saying what the kernel takes of what [`OpenDirectory::page`] returned. It may ask for what comes next as soon as it is
    /// answered, so this is said before. Waits for those who do so at the same time.
    pub(crate) async fn cursor(&self) -> CursorGuard<'_> {
        CursorGuard(self.listed.lock().await)
    }
}

/// See [`OpenDirectory::telling`].
pub(crate) struct CursorGuard<'a>(tokio::sync::MutexGuard<'a, Cursor>);

impl CursorGuard<'_> {
    /// The kernel takes entries up to this index; `full` if it had no room for another one with attributes.
    pub(crate) fn advance(mut self, to: usize, full: bool) {
        let listed = &mut *self.0;
        let count = to
            .saturating_sub(listed.returned.len())
            .min(listed.next.len());
        if full {
            listed.fits = count.max(1);
        } else if count >= listed.fits {
            listed.fits = (count * 2).min(NAMES_MAX);
        }
        listed.advance(count);
    }
}

/// All open directories.
#[derive(Debug, Default)]
pub(crate) struct Directories {
    last: AtomicU64,
    open: Mutex<BTreeMap<u64, Arc<OpenDirectory>>>,
}

impl Directories {
    pub(crate) fn open(&self, inode: InodeId) -> u64 {
        let handle = self.last.fetch_add(1, Ordering::Relaxed) + 1;
        let listed = tokio::sync::Mutex::new(Cursor {
            more: true,
            fits: ENTRIES_FIRST,
            ..Cursor::default()
        });
        let directory = Arc::new(OpenDirectory { inode, listed });
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.insert(handle, directory);
        handle
    }

    pub(crate) fn get(&self, handle: u64) -> Option<Arc<OpenDirectory>> {
        let open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.get(&handle).cloned()
    }

    pub(crate) fn close(&self, handle: u64) {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.remove(&handle);
    }
}
