//! Reading the state: what a snapshot and a transaction have in common.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use cairn_protocol::ids::InodeId;
use rocksdb::{DBRawIterator, ErrorKind, ReadOptions, ReadTier};

use super::directories::{Directory, Found, Moment};
use super::error::StoreError;
use super::key::{Key, KeyKind};
use super::records::ClusterRecord;
use super::{Store, cluster};

/// Is called with (key, value) in key order until it returns false.
pub type Visit<'v> = dyn FnMut(&[u8], &[u8]) -> Result<bool, StoreError> + 'v;

/// A key and its value.
pub type Pair = (Vec<u8>, Vec<u8>);

/// A consistent view of the state.
pub trait Read {
    /// The value of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// Lends the value, if there is one, to `visit`, which must not read the store itself.
    fn with_value(&self, key: &[u8], visit: &mut dyn FnMut(&[u8])) -> Result<(), StoreError> {
        if let Some(value) = self.get(key)? {
            visit(&value);
        }
        Ok(())
    }

    /// Calls `visit(key, value)` in key order for start <= key < end until it returns false.
    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError>;

    /// The same from the last key to the first.
    fn scan_back(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError>;

    /// The last key with start <= key < end, for look-backs.
    fn last_before(&self, start: &[u8], end: &[u8]) -> Result<Option<Pair>, StoreError> {
        let mut last = None;
        self.scan_back(start, end, &mut |key, value| {
            last = Some((key.to_vec(), value.to_vec()));
            Ok(false)
        })?;
        Ok(last)
    }

    /// What is remembered of a directory.
    fn known_directory(&self, _id: InodeId) -> Found {
        None
    }

    /// What is remembered of the directory that a name leads to.
    fn known_entry(&self, _parent: InodeId, _name: &[u8]) -> Found {
        None
    }

    /// Remembers what was read here: a directory, and the name that leads to it unless it is where walks start.
    fn remember(&self, _name: Option<(InodeId, &[u8])>, _id: InodeId, _directory: Directory) {}

    /// Whether `.snapshot` directories and what lies in them can be read here.
    fn shows_snapshots(&self) -> bool {
        false
    }

    /// The cluster record; a transaction answers with its own changes.
    fn cluster_record(&self) -> Result<ClusterRecord, StoreError> {
        cluster::get(self)
    }

    /// The cluster's feature level.
    fn feature_level(&self) -> Result<u32, StoreError> {
        Ok(self.cluster_record()?.feature_level)
    }
}

/// The state as it was when the snapshot was taken.
pub struct Snapshot<'a> {
    tables: rocksdb::Snapshot<'a>,
    store: &'a Store,
    /// `None` if what is remembered does not fit to the tables.
    moment: Option<Moment>,
    /// The records that scans have visited.
    scanned: AtomicU64,
    scanned_max: u64,
    tier: ReadTier,
    has_missed: AtomicBool,
}

impl<'a> Snapshot<'a> {
    pub(super) fn new(store: &'a Store) -> Self {
        // First, so that the moment is never younger than the tables.
        let moment = store.directories.moment();
        Self {
            tables: store.db.snapshot(),
            store,
            moment,
            scanned: AtomicU64::new(0),
            scanned_max: u64::MAX,
            tier: ReadTier::All,
            has_missed: AtomicBool::new(false),
        }
    }

    /// Makes scans fail once they have visited this many records together.
    pub fn scanning_at_most(mut self, records: u64) -> Self {
        self.scanned_max = records;
        self
    }

    /// The records that scans have visited. Above the limit, what was read is incomplete.
    pub fn scanned(&self) -> u64 {
        self.scanned.load(Ordering::Relaxed)
    }

    /// Makes reads fail instead of waiting for the disk. The simulator reads anyway, because what
    /// RocksDB has cached depends on real time.
    pub fn cache_only(mut self) -> Self {
        if !cfg!(cairn_sim) {
            self.tier = ReadTier::BlockCache;
        }
        self
    }

    /// Whether a read has failed for that reason. The caller must then discard all that it has read.
    pub fn has_missed(&self) -> bool {
        self.has_missed.load(Ordering::Relaxed)
    }

    fn in_tier(&self, mut options: ReadOptions) -> ReadOptions {
        options.set_read_tier(self.tier);
        options
    }

    fn note_error(&self, error: &StoreError) {
        match error {
            StoreError::Rocks { source, .. } if source.kind() == ErrorKind::Incomplete => {
                self.has_missed.store(true, Ordering::Relaxed);
            }
            _ => self.store.note_damage(error),
        }
    }

    fn count_record(&self) -> Result<(), StoreError> {
        match self.scanned.fetch_add(1, Ordering::Relaxed) < self.scanned_max {
            true => Ok(()),
            false => Err(StoreError::ScanLimit),
        }
    }
}

impl Read for Snapshot<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.tables
            .get_opt(key, self.in_tier(ReadOptions::default()))
            .map_err(StoreError::rocks("read", || name(key)))
            .inspect_err(|error| self.note_error(error))
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        let mut iterator = self
            .tables
            .raw_iterator_opt(self.in_tier(bounds(start, end)));
        iterator.seek(start);
        while let Some((key, value)) = iterator.item() {
            self.count_record()?;
            if !visit(key, value)? {
                return Ok(());
            }
            iterator.next();
        }
        finished(&iterator, start).inspect_err(|error| self.note_error(error))
    }

    fn scan_back(&self, start: &[u8], end: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        let mut iterator = self
            .tables
            .raw_iterator_opt(self.in_tier(bounds(start, end)));
        iterator.seek_to_last();
        while let Some((key, value)) = iterator.item() {
            self.count_record()?;
            if !visit(key, value)? {
                return Ok(());
            }
            iterator.prev();
        }
        finished(&iterator, start).inspect_err(|error| self.note_error(error))
    }

    fn known_directory(&self, id: InodeId) -> Found {
        self.store.directories.directory(self.moment?, id)
    }

    fn known_entry(&self, parent: InodeId, name: &[u8]) -> Found {
        self.store.directories.entry(self.moment?, parent, name)
    }

    fn remember(&self, name: Option<(InodeId, &[u8])>, id: InodeId, directory: Directory) {
        if let Some(moment) = self.moment {
            self.store.directories.remember(moment, name, id, directory);
        }
    }
}

/// Read options that never look outside start <= key < end, not even at tombstones.
pub(super) fn bounds(start: &[u8], end: &[u8]) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_lower_bound(start);
    options.set_iterate_upper_bound(end);
    options
}

/// An iterator that stopped may have stopped because of an error.
pub(super) fn finished(iterator: &DBRawIterator<'_>, start: &[u8]) -> Result<(), StoreError> {
    iterator
        .status()
        .map_err(StoreError::rocks("scan from", || name(start)))
}

/// A key for people: its bytes in hex.
pub(super) fn name(key: &[u8]) -> String {
    use std::fmt::Write as _;
    let mut text = String::from("key ");
    for byte in key {
        write!(text, "{byte:02x}").expect("writing to a string cannot fail");
    }
    text
}

/// Visits all keys of a kind whose fields begin with those of `prefix`, from `start` on.
pub(super) fn scan_prefix(
    reader: &(impl Read + ?Sized),
    start: Vec<u8>,
    prefix: Key,
    visit: &mut Visit<'_>,
) -> Result<(), StoreError> {
    reader.scan(&start, &prefix.end(), visit)
}

/// Visits all keys of a kind.
pub fn scan_kind(
    reader: &(impl Read + ?Sized),
    kind: KeyKind,
    visit: &mut Visit<'_>,
) -> Result<(), StoreError> {
    scan_prefix(reader, Key::new(kind).finish(), Key::new(kind), visit)
}
