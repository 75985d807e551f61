//! The inode table: one record for each inode about which the mount keeps state.
//!
//! A record is pinned while its file is open, and while the kernel refers to a directory or to an
//! inode with a handle. The least recently used of the others are evicted at the table's capacity.
//! Losing such a record costs a request or the file's cached pages.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use cairn_client::OpenFile;
use cairn_protocol::checksum::crc32c;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use tokio::time::Instant;

use super::atime::AtimeUpdates;
use super::open::{OpenInode, Versions};
use super::open_list::OpenList;
use super::sizes::KernelSize;

use crate::caller::Thread;
use crate::ledger::Ledger;
use crate::record::InodeRecord;

/// The per-inode state. The lock is held briefly, and only that of the ledger is taken under it.
#[derive(Debug)]
pub(crate) struct InodeTable(Mutex<State>);

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) records: Records,
    pub(super) open: BTreeMap<InodeId, OpenInode>,
    /// By the kernel's file handle.
    pub(super) handles: BTreeMap<u64, OpenFile>,
    pub(super) ledger: Arc<Ledger>,
    /// Kept only for a mount with a holder.
    pub(super) open_list: Option<OpenList>,
    pub(super) reads: AtimeUpdates,
    /// Files that were just opened or locked, and until when programs ask for their size.
    pub(super) size_requests: BTreeMap<InodeId, Instant>,
}

#[derive(Debug, Default)]
pub(super) struct Records {
    records: HashMap<InodeId, Record>,
    /// Most records that are not pinned.
    capacity: usize,
    /// The number of records at which the next eviction runs.
    evict_at: usize,
    /// Counts updates, as a clock.
    pub(super) updates: u64,
}

#[derive(Debug, Default)]
pub(super) struct Record {
    updated: u64,
    /// The kernel's lookup count. It is kept only for directories and inodes with a handle.
    lookups: u64,
    pub(super) is_open: bool,
    /// The directory in which the inode was last found. Only a hint.
    pub(super) parent: Option<InodeId>,
    /// This mount has removed the directory. The cluster may not know yet.
    is_removed: bool,
    /// A directory's last attributes: a program can stay in it after it is removed.
    directory: Option<Box<Attributes>>,
    /// The client keeps an inode's handle for as long as a clone of it exists.
    handle: Bytes,
    /// Set when the file is closed.
    pub(super) versions: Option<Versions>,
    /// A version, and whether the inode had an ACL at that version.
    acl: Option<(u64, bool)>,
    page_check: Option<PageCheck>,
    pub(super) size: Option<KernelSize>,
    /// The name by which the kernel knows a directory in `parent`.
    name: Option<Box<[u8]>>,
    /// The [`place_hash`] of the name that the kernel got last.
    place_hash: Option<u32>,
    /// The thread that got that name, if the kernel was told not to cache it.
    uncached_for: Option<Thread>,
}

/// A moment at which the kernel had no stale pages of a file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PageCheck {
    pub(crate) version: u64,
    /// The subscription to the change feed that was unbroken at that moment, if any.
    pub(crate) subscription: Option<u64>,
}

/// Distinguishes the names of one inode.
pub(crate) fn place_hash(parent: InodeId, name: &[u8]) -> u32 {
    crc32c(name) ^ crc32c(&parent.0.to_le_bytes())
}

impl Record {
    fn set_place(&mut self, parent: InodeId, name: &[u8]) {
        self.parent = Some(parent);
        self.place_hash = Some(place_hash(parent, name));
        if let Some(directory) = &mut self.directory {
            (directory.parent, self.name) = (parent.0, Some(name.into()));
        }
    }

    fn is_pinned(&self) -> bool {
        self.lookups > 0 || self.is_open
    }

    pub(super) fn note_acl(&mut self, attributes: &Attributes) {
        if self
            .acl
            .is_none_or(|(version, _)| version <= attributes.version)
        {
            self.acl = Some((attributes.version, attributes.has_acl));
        }
    }
}

impl Records {
    pub(super) fn get(&self, inode: InodeId) -> Option<&Record> {
        self.records.get(&inode)
    }

    pub(super) fn get_mut(&mut self, inode: InodeId) -> Option<&mut Record> {
        self.records.get_mut(&inode)
    }

    /// Returns the inode's record, which is created if necessary and counts as recently used.
    pub(super) fn update(&mut self, inode: InodeId) -> &mut Record {
        if self.records.len() >= self.evict_at {
            self.evict();
        }
        self.updates += 1;
        let record = self.records.entry(inode).or_default();
        record.updated = self.updates;
        record
    }

    fn evict(&mut self) {
        let kept = self.capacity / 2;
        let unpinned = self.records.values().filter(|record| !record.is_pinned());
        let mut ages: Vec<u64> = unpinned.map(|record| record.updated).collect();
        if let Some(last_evicted) = ages.len().checked_sub(kept + 1) {
            let newest_evicted = *ages.select_nth_unstable(last_evicted).1;
            self.records
                .retain(|_, record| record.is_pinned() || record.updated > newest_evicted);
        }
        self.evict_at = self.records.len() + kept.max(1);
    }
}

impl InodeTable {
    pub(crate) fn new(capacity: usize) -> Self {
        let mut state = State::default();
        state.records.capacity = capacity;
        Self(Mutex::new(state))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn ledger(&self) -> Arc<Ledger> {
        self.lock().ledger.clone()
    }

    pub(crate) fn set_open_list(&self, list: Option<OpenList>) {
        self.lock().open_list = list;
    }

    /// Returns the default if the mount has no holder.
    pub(crate) fn with_open_list<T: Default>(&self, access: impl FnOnce(&mut OpenList) -> T) -> T {
        self.lock()
            .open_list
            .as_mut()
            .map(access)
            .unwrap_or_default()
    }

    /// Records the session whose locks a successor keeps after a crash.
    pub(crate) fn note_session(&self, session: u64) {
        self.with_open_list(|list| list.set_session(session));
    }

    /// Returns the records that a successor cannot rebuild.
    pub(crate) fn export_records(&self) -> Vec<InodeRecord> {
        let state = self.lock();
        let needed = state
            .records
            .records
            .iter()
            .filter(|(_, it)| it.lookups > 0 || it.size.is_some());
        needed
            .map(|(inode, it)| InodeRecord {
                inode: inode.0,
                lookups: it.lookups,
                directory: it.directory.as_deref().cloned(),
                is_removed: it.is_removed,
                has_stale_size: it.size.is_some(),
            })
            .collect()
    }

    pub(crate) fn import_record(&self, from: InodeRecord, handle: Bytes) {
        if from.has_stale_size {
            self.mark_size_stale(InodeId(from.inode));
        }
        let mut state = self.lock();
        let record = state.records.update(InodeId(from.inode));
        (record.lookups, record.is_removed) = (from.lookups, from.is_removed);
        let parent = from.directory.as_ref().map(|it| InodeId(it.parent));
        record.parent = parent.filter(|it| it.0 != 0);
        (record.directory, record.handle) = (from.directory.map(Box::new), handle);
    }

    /// Counts a reply that gives the kernel a name for this inode.
    pub(crate) fn note_named(&self, attributes: &Attributes) {
        let is_directory = attributes.kind == InodeKind::Directory as i32;
        if is_directory || !attributes.handle.is_empty() {
            let mut state = self.lock();
            let record = state.records.update(InodeId(attributes.inode));
            record.lookups += 1;
            record.is_removed = false;
            record.directory = is_directory.then(|| Box::new(attributes.clone()));
            if !attributes.handle.is_empty() {
                record.handle = attributes.handle.clone();
            }
        }
    }

    /// Records the attributes of a reply, if they are those of a directory that the kernel knows.
    pub(crate) fn note_attributes(&self, attributes: &Attributes) {
        let inode = InodeId(attributes.inode);
        let mut state = self.lock();
        if inode == state.ledger.root() {
            // The kernel never looks the root up, and never forgets it.
            let root = state.records.update(inode);
            root.lookups = u64::MAX / 2;
            root.directory = Some(Box::new(attributes.clone()));
        } else if let Some(record) = state.records.get_mut(inode)
            && let Some(directory) = &mut record.directory
        {
            Attributes::clone_from(directory, attributes);
        }
    }

    /// Records that this mount has removed a directory.
    pub(crate) fn note_removed(&self, inode: InodeId) {
        if let Some(record) = self.lock().records.get_mut(inode) {
            record.is_removed = record.directory.is_some();
        }
    }

    /// Lowers the kernel's lookup count.
    pub(crate) fn forget_lookups(&self, inode: InodeId, lookups: u64) {
        if let Some(record) = self.lock().records.get_mut(inode) {
            record.lookups = record.lookups.saturating_sub(lookups);
            if record.lookups == 0 {
                (record.directory, record.handle) = (None, Bytes::new());
                record.name = None;
                record.is_removed = false;
            }
        }
    }

    /// The last attributes of a directory that the kernel knows.
    pub(crate) fn last_attributes(&self, inode: InodeId) -> Option<Attributes> {
        self.lock()
            .records
            .get(inode)?
            .directory
            .as_deref()
            .cloned()
    }

    pub(crate) fn is_removed(&self, inode: InodeId) -> bool {
        let state = self.lock();
        state.records.get(inode).is_some_and(|it| it.is_removed)
    }

    /// Whether the inode had no ACL when its attributes were last fetched.
    pub(crate) fn has_no_acl(&self, inode: InodeId) -> bool {
        let acl = self.lock().records.get(inode).and_then(|it| it.acl);
        acl.is_some_and(|(_, has_acl)| !has_acl)
    }

    /// Whether the kernel's pages are still valid: the file is unchanged, or no change was missed.
    /// This mount's own writes went through the pages.
    pub(crate) fn has_valid_pages(&self, inode: InodeId, now: PageCheck) -> bool {
        let then = self.lock().records.get(inode).and_then(|it| it.page_check);
        then.is_some_and(|then| {
            then.version == now.version
                || (now.subscription.is_some() && then.subscription == now.subscription)
        })
    }

    pub(crate) fn note_checked(&self, inode: InodeId, now: PageCheck) {
        self.lock().records.update(inode).page_check = Some(now);
    }

    pub(crate) fn note_parent(&self, inode: InodeId, parent: InodeId) {
        self.lock().records.update(inode).parent = Some(parent);
    }

    /// Like [`Self::note_parent`], and keeps the name of a directory that the kernel knows.
    pub(crate) fn note_place(&self, inode: InodeId, parent: InodeId, name: &[u8]) {
        self.lock().records.update(inode).set_place(parent, name);
    }

    /// Like [`Self::note_place`], for a reply. Returns whether the kernel last got another name.
    pub(crate) fn note_reply(
        &self,
        inode: InodeId,
        (parent, name): (InodeId, &[u8]),
        uncached_for: Option<Thread>,
    ) -> bool {
        let mut state = self.lock();
        let record = state.records.update(inode);
        let before = record.place_hash;
        record.set_place(parent, name);
        record.uncached_for = uncached_for;
        before.is_some() && before != record.place_hash
    }

    /// Whether the inode's last name went to this thread, and was not to be cached.
    pub(crate) fn is_uncached_for(&self, inode: InodeId, thread: Thread) -> bool {
        self.lock()
            .records
            .get(inode)
            .and_then(|it| it.uncached_for)
            == Some(thread)
    }

    /// Records that no call uses that name any more.
    pub(crate) fn forget_uncached(&self, inode: InodeId) {
        if let Some(record) = self.lock().records.get_mut(inode) {
            record.uncached_for = None;
        }
    }

    /// Whether the kernel last got this inode under this name.
    pub(crate) fn has_place(&self, inode: InodeId, parent: InodeId, name: &[u8]) -> bool {
        self.lock().records.get(inode).and_then(|it| it.place_hash)
            == Some(place_hash(parent, name))
    }

    /// Whether the kernel last got this inode under another name.
    pub(crate) fn has_other_place(&self, inode: InodeId, parent: InodeId, name: &[u8]) -> bool {
        let known = self.lock().records.get(inode).and_then(|it| it.place_hash);
        known.is_some_and(|it| it != place_hash(parent, name))
    }

    pub(crate) fn place(&self, directory: InodeId) -> Option<(InodeId, Box<[u8]>)> {
        let state = self.lock();
        let record = state.records.get(directory)?;
        record.parent.zip(record.name.clone())
    }

    pub(crate) fn forget_name(&self, directory: InodeId, name: &[u8]) {
        if let Some(record) = self.lock().records.get_mut(directory) {
            record.name.take_if(|it| **it == *name);
        }
    }

    /// The directory in which a file was last found. It may have moved since.
    pub(crate) fn parent(&self, inode: InodeId) -> Option<InodeId> {
        self.lock().records.get(inode)?.parent
    }
}

#[cfg(test)]
mod tests {
    use super::{Attributes, InodeId, InodeKind, InodeTable, PageCheck};

    const INODE: InodeId = InodeId(2);

    fn directory() -> Attributes {
        Attributes {
            inode: INODE.0,
            kind: InodeKind::Directory as i32,
            ..Attributes::default()
        }
    }

    #[test]
    fn the_handle_of_a_file_is_held_until_it_is_forgotten() {
        let table = InodeTable::new(8);
        let file = Attributes {
            inode: INODE.0,
            handle: vec![7; 33].into(),
            ..Attributes::default()
        };
        table.note_named(&file);
        assert!(!file.handle.is_unique() && table.last_attributes(INODE).is_none());
        table.forget_lookups(INODE, 1);
        assert!(file.handle.is_unique());
    }

    #[test]
    fn a_directory_is_known_until_each_lookup_is_forgotten() {
        let table = InodeTable::new(8);
        (0..3).for_each(|_| table.note_named(&directory()));
        table.forget_lookups(INODE, 2);
        assert!(table.last_attributes(INODE).is_some());
        table.forget_lookups(INODE, 1);
        assert!(table.last_attributes(INODE).is_none());
    }

    #[test]
    fn only_old_records_that_are_not_pinned_are_evicted() {
        let table = InodeTable::new(8);
        table.note_named(&directory());
        let check = PageCheck {
            version: 1,
            subscription: None,
        };
        for inode in (10..1000).map(InodeId) {
            table.note_checked(inode, check);
            assert!(table.lock().records.records.len() <= 8 + 1);
        }
        assert!(table.last_attributes(INODE).is_some());
        assert!((996..1000).all(|inode| table.has_valid_pages(InodeId(inode), check)));
        assert!(!table.has_valid_pages(InodeId(10), check));
    }

    #[test]
    fn pages_of_another_version_are_valid_only_if_no_change_was_missed() {
        let at = |version, subscription| PageCheck {
            version,
            subscription,
        };
        let table = InodeTable::new(8);
        assert!(
            !table.has_valid_pages(INODE, at(10, Some(1))),
            "never checked"
        );
        table.note_checked(INODE, at(10, Some(1)));
        assert!(table.has_valid_pages(INODE, at(10, None)));
        assert!(table.has_valid_pages(INODE, at(11, Some(1))));
        assert!(!table.has_valid_pages(INODE, at(11, Some(2))));
        assert!(!table.has_valid_pages(INODE, at(11, None)));
        table.note_checked(INODE, at(11, None));
        assert!(!table.has_valid_pages(INODE, at(12, None)));
    }
}
