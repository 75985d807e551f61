//! Caches the contents of small files that this mount has just written or has prefetched.
//!
//! Written content is valid while the inode is exclusive, and is kept only if the file was written
//! from start to end. Prefetched content is valid for one version of the file, and so is a
//! prefetched location.

use crate::coherence::unused::UnusedItems;
use cairn_client::FileLocation;
use cairn_protocol::ids::InodeId;
use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};

/// Largest content that is recorded from writes.
const FILE_BYTES_MAX: usize = 256 << 10;
/// Most files. This bounds the cache when the files are empty or nearly so.
const FILES_MAX: usize = 65_536;

/// How long unread content holds up further prefetches.
const UNREAD_LIFETIME: Duration = Duration::from_secs(5);
/// How long a location is kept, which is less than the life of its tokens.
const LOCATION_LIFETIME: Duration = Duration::from_secs(600);

/// The contents of small files, by inode.
#[derive(Debug)]
pub(crate) struct SmallFileCache(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    contents: HashMap<InodeId, Content>,
    /// Most bytes of all contents. Beyond that the oldest are evicted.
    capacity: usize,
    /// In the order of insertion. May include files that were already evicted.
    order: VecDeque<InodeId>,
    bytes: usize,
    /// Prefetched contents that have not been read.
    unread: UnusedItems<()>,
    locations: UnusedItems<FileLocation>,
}

#[derive(Debug, Default)]
struct Content {
    bytes: BytesMut,
    /// The file's version, if the content was prefetched.
    version: Option<u64>,
}

impl SmallFileCache {
    pub(crate) fn new(capacity: usize) -> Self {
        Self(Mutex::new(State {
            capacity,
            ..State::default()
        }))
    }

    // Every holder leaves the state consistent, so poisoning can be ignored.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts to record what is written to an empty file.
    pub(crate) fn begin(&self, inode: InodeId) {
        self.lock().insert(inode, Content::default());
    }

    /// Keeps the prefetched content of one version of a file.
    pub(crate) fn insert_fetched(&self, inode: InodeId, version: u64, bytes: Bytes) {
        let (length, version) = (bytes.len(), Some(version));
        let mut state = self.lock();
        state.insert(
            inode,
            Content {
                bytes: bytes.into(),
                version,
            },
        );
        state.unread.insert(inode, (), length);
    }

    pub(crate) fn may_prefetch(&self) -> bool {
        let state = &mut *self.lock();
        state.unread.has_space(state.capacity / 4, UNREAD_LIFETIME)
    }

    pub(crate) fn may_locate(&self) -> bool {
        let state = &mut *self.lock();
        state
            .locations
            .has_space(state.capacity / 2, LOCATION_LIFETIME)
    }

    pub(crate) fn insert_location(&self, location: FileLocation) {
        let (inode, bytes) = (
            InodeId(location.attributes().inode),
            location.memory_bytes(),
        );
        self.lock().locations.insert(inode, location, bytes);
    }

    pub(crate) fn take_location(&self, inode: InodeId) -> Option<FileLocation> {
        self.lock().locations.take(inode)
    }

    /// Evicts the prefetched content of one file, or of all files.
    pub(crate) fn evict_fetched(&self, inode: Option<InodeId>) {
        let mut state = self.lock();
        match inode {
            Some(inode) => drop(state.locations.take(inode)),
            None => state.locations = UnusedItems::default(),
        }
        let inodes = inode.map_or_else(
            || state.contents.keys().copied().collect(),
            |inode| vec![inode],
        );
        for inode in inodes {
            if state
                .contents
                .get(&inode)
                .is_some_and(|it| it.version.is_some())
            {
                state.evict(inode);
            }
        }
    }

    /// Records a write. Evicts the file unless the write extends written content within the limit.
    pub(crate) fn write(&self, inode: InodeId, offset: u64, bytes: &[u8]) {
        let mut state = self.lock();
        state.locations.take(inode);
        let Some(Content {
            bytes: content,
            version,
        }) = state.contents.get_mut(&inode)
        else {
            return;
        };
        let fits = content.len() + bytes.len() <= FILE_BYTES_MAX;
        if content.len() as u64 == offset && fits && version.is_none() {
            content.extend_from_slice(bytes);
            state.bytes += bytes.len();
            state.trim();
        } else {
            state.evict(inode);
        }
    }

    /// Reads from a file of this size, if its content is cached. `version` is `None` for content
    /// that was written.
    pub(crate) fn read(
        &self,
        inode: InodeId,
        (size, version): (u64, Option<u64>),
        offset: u64,
        length: usize,
    ) -> Option<Bytes> {
        let mut state = self.lock();
        state.unread.take(inode);
        let content = &state
            .contents
            .get(&inode)
            .filter(|it| it.version == version)?
            .bytes;
        if content.len() as u64 != size {
            return None;
        }
        let start = usize::try_from(offset).map_or(content.len(), |at| at.min(content.len()));
        let end = content.len().min(start.saturating_add(length));
        Some(Bytes::copy_from_slice(&content[start..end]))
    }

    /// Evicts everything. Call this when the mount no longer holds its delegations.
    pub(crate) fn clear(&self) {
        let mut state = self.lock();
        *state = State {
            capacity: state.capacity,
            ..State::default()
        };
    }

    /// Evicts a file that was deleted, or changed other than by a write.
    pub(crate) fn evict(&self, inode: InodeId) {
        self.lock().evict(inode);
    }
}

impl State {
    fn evict(&mut self, inode: InodeId) {
        self.unread.take(inode);
        self.locations.take(inode);
        if let Some(content) = self.contents.remove(&inode) {
            self.bytes -= content.bytes.len();
        }
    }

    fn trim(&mut self) {
        while self.bytes > self.capacity || self.order.len() > FILES_MAX {
            let Some(oldest) = self.order.pop_front() else {
                return;
            };
            self.evict(oldest);
        }
    }

    fn insert(&mut self, inode: InodeId, content: Content) {
        self.evict(inode);
        self.bytes += content.bytes.len();
        self.contents.insert(inode, content);
        self.order.push_back(inode);
        self.trim();
    }
}

#[cfg(test)]
mod tests {
    use super::{FILE_BYTES_MAX, FILES_MAX, InodeId, SmallFileCache};

    const FILE: InodeId = InodeId(1);

    #[test]
    fn content_that_was_written_from_start_to_end_is_read() {
        let cache = SmallFileCache::new(1 << 20);
        let read = |size, offset, length| cache.read(FILE, (size, None), offset, length);
        cache.write(FILE, 0, b"not new");
        assert!(read(7, 0, 9).is_none());
        cache.begin(FILE);
        assert_eq!(read(0, 0, 9).unwrap(), "");
        cache.write(FILE, 0, b"abc");
        cache.write(FILE, 3, b"def");
        cache.evict_fetched(None);
        assert_eq!(read(6, 2, 3).unwrap(), "cde");
        assert_eq!(read(6, 5, 9).unwrap(), "f");
        assert_eq!(read(6, 7, 9).unwrap(), "");
        assert!(read(7, 0, 9).is_none(), "of another size");
        cache.write(FILE, 2, b"x");
        assert!(read(6, 0, 9).is_none());
    }

    #[test]
    fn prefetched_content_serves_only_its_version() {
        let cache = SmallFileCache::new(1 << 20);
        cache.insert_fetched(FILE, 5, "abc".into());
        let read = |size, version| cache.read(FILE, (size, version), 0, 9);
        assert_eq!(read(3, Some(5)).unwrap(), "abc");
        assert!(read(3, Some(6)).is_none() && read(3, None).is_none());
        cache.write(FILE, 3, b"d");
        assert!(read(3, Some(5)).is_none() && read(4, Some(5)).is_none());
    }

    #[test]
    fn the_oldest_contents_are_evicted() {
        let cache = SmallFileCache::new(4 * FILE_BYTES_MAX);
        let (large, size) = (vec![7; FILE_BYTES_MAX], FILE_BYTES_MAX as u64);
        for inode in (0..=4).map(InodeId) {
            cache.begin(inode);
            cache.write(inode, 0, &large);
        }
        assert!(cache.read(InodeId(0), (size, None), 0, 1).is_none());
        assert!(cache.read(FILE, (size, None), 0, 1).is_some());
        cache.write(FILE, size, b"x");
        assert!(cache.read(FILE, (size + 1, None), 0, 1).is_none());
        (0..FILES_MAX as u64 + 9).for_each(|inode| cache.begin(InodeId(1000 + inode)));
        assert!(cache.lock().order.len() <= FILES_MAX && cache.lock().contents.len() <= FILES_MAX);
    }
}
