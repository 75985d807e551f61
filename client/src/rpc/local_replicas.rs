//! A bounded cache of open replica files on this machine, with their block checksums. `read::local`
//! fills it and reads through it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cairn_protocol::messages::common::Extent;
use tokio::time::Instant;

use crate::mutex::lock;

/// Smaller extents are not worth a request to locate them.
const EXTENT_BYTES_MIN: u64 = 64 << 10;

/// How long a range that cannot be read here is not tried again. Extents become sealed within
/// minutes.
const REFUSED_LIFE: Duration = Duration::from_secs(30);

/// Only entries unused for this long are evicted to make room.
const UNUSED_MIN: Duration = Duration::from_secs(5);

/// How long eviction is not tried again after it found every entry in use.
const FULL_PAUSE: Duration = Duration::from_secs(1);

/// Most ranges, files and checksum blocks (eight bytes each) that are kept.
const RANGES_MAX: usize = 4096;

const FILES_MAX: usize = 256;

const BLOCKS_MAX: usize = 8 << 20;

/// An open replica.
#[derive(Debug)]
pub(crate) struct LocalFile {
    pub(crate) file: File,
    /// The datanode that stores it.
    pub(crate) datanode: u64,
    /// When it is closed: the replica may have been deleted, and its bytes take space until then.
    pub(crate) until: Instant,
}

/// A range of one replica that can be read here.
#[derive(Debug)]
pub(crate) struct LocalRange {
    pub(crate) file: Arc<LocalFile>,
    /// Where in the chunk, and in the file, the first block begins.
    pub(crate) offset: u64,
    pub(crate) blocks: Vec<Block>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Block {
    /// Counted from the range's offset.
    pub(crate) end: u32,
    pub(crate) crc32c: u32,
}

/// Chunk, and where in it an extent begins.
type Key = (u64, u64);

/// The cache. Its lock is never held across an await.
#[derive(Default)]
pub(crate) struct LocalReplicas(Mutex<State>);

#[derive(Default)]
struct State {
    ranges: BTreeMap<Key, Known>,
    blocks: usize,
    /// Until then every entry counts as in use.
    full_until: Option<Instant>,
    sweeping: bool,
}

struct Known {
    /// `None` while it is asked for, or after it was refused.
    range: Option<Arc<LocalRange>>,
    until: Instant,
    used_at: Instant,
}

/// What is known of an extent's bytes on this machine.
pub(crate) enum Found {
    Here(Arc<LocalRange>),
    /// The extent has not been located yet.
    Unknown,
    /// The extent is being located, or cannot be read locally.
    NotHere,
}

impl LocalReplicas {
    pub(crate) fn find(&self, extent: &Extent) -> Found {
        if extent.length < EXTENT_BYTES_MIN {
            return Found::NotHere;
        }
        let now = Instant::now();
        let mut state = lock(&self.0);
        match state.ranges.get_mut(&key(extent)) {
            Some(known) if now < known.until => {
                known.used_at = now;
                known.range.clone().map_or(Found::NotHere, Found::Here)
            }
            _ => Found::Unknown,
        }
    }

    pub(crate) fn file_of(&self, chunk: u64, datanode: u64) -> Option<Arc<LocalFile>> {
        let now = Instant::now();
        let state = lock(&self.0);
        let mut of_chunk = state.ranges.range((chunk, 0)..=(chunk, u64::MAX));
        let file = of_chunk.find_map(|(_, known)| {
            let file = &known.range.as_ref()?.file;
            (file.datanode == datanode && now < file.until).then_some(file)
        });
        file.cloned()
    }

    /// Sends reads of the extent through datanodes for a while.
    pub(crate) fn exclude(&self, extent: &Extent) {
        let now = Instant::now();
        lock(&self.0).put(key(extent), None, now, now + REFUSED_LIFE);
    }

    /// Reserves an entry for the extent. False if it has one already, or if the cache is full.
    pub(crate) fn reserve(&self, extent: &Extent) -> bool {
        let (now, key) = (Instant::now(), key(extent));
        let mut state = lock(&self.0);
        let exists = state
            .ranges
            .get(&key)
            .is_some_and(|known| now < known.until);
        if exists || !state.make_room(now) {
            return false;
        }
        state.put(key, None, now, now + REFUSED_LIFE);
        true
    }

    /// Caches a range. True if the caller must start to call [`LocalReplicas::sweep`].
    pub(crate) fn insert(&self, extent: &Extent, range: LocalRange) -> bool {
        let (now, until) = (Instant::now(), range.file.until);
        let mut state = lock(&self.0);
        state.put(key(extent), Some(Arc::new(range)), now, until);
        !std::mem::replace(&mut state.sweeping, true)
    }

    /// Evicts expired entries. False if none is left, so that sweeping can stop.
    pub(crate) fn sweep(&self) -> bool {
        let mut state = lock(&self.0);
        state.sweep(Instant::now());
        state.sweeping = !state.ranges.is_empty();
        state.sweeping
    }
}

impl State {
    fn put(&mut self, key: Key, range: Option<Arc<LocalRange>>, now: Instant, until: Instant) {
        self.remove(&key);
        self.blocks += range.as_ref().map_or(0, |range| range.blocks.len());
        let used_at = now;
        self.ranges.insert(
            key,
            Known {
                range,
                until,
                used_at,
            },
        );
    }

    fn remove(&mut self, key: &Key) {
        let known = self.ranges.remove(key);
        let range = known.and_then(|known| known.range);
        self.blocks -= range.map_or(0, |range| range.blocks.len());
    }

    /// Makes room for one more range, if what is there is not in use.
    fn make_room(&mut self, now: Instant) -> bool {
        if self.full_until.is_some_and(|until| now < until) {
            return false;
        }
        while self.is_full() {
            let oldest = self.ranges.iter().min_by_key(|(_, known)| known.used_at);
            let Some((&key, known)) = oldest else {
                return true;
            };
            if now < known.used_at + UNUSED_MIN {
                self.full_until = Some(now + FULL_PAUSE);
                return false;
            }
            self.remove(&key);
        }
        true
    }

    fn is_full(&self) -> bool {
        if self.ranges.len() >= RANGES_MAX || self.blocks >= BLOCKS_MAX {
            return true;
        }
        if self.ranges.len() < FILES_MAX {
            return false;
        }
        let open = self
            .ranges
            .iter()
            .filter(|(_, known)| known.range.is_some());
        let chunks: BTreeSet<u64> = open.map(|((chunk, _), _)| *chunk).collect();
        chunks.len() >= FILES_MAX
    }

    fn sweep(&mut self, now: Instant) {
        let over = self.ranges.iter().filter(|(_, known)| known.until <= now);
        let over: Vec<Key> = over.map(|(key, _)| *key).collect();
        over.iter().for_each(|key| self.remove(key));
    }
}

fn key(extent: &Extent) -> Key {
    (extent.chunk, extent.offset_in_chunk)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::time::Instant;

    use super::{Block, FILES_MAX, LocalFile, LocalRange, RANGES_MAX, State, UNUSED_MIN};

    #[test]
    fn what_is_kept_is_bounded_and_only_what_is_unused_goes() {
        let begun = Instant::now();
        let mut state = State::default();
        let file = LocalFile {
            file: tempfile::tempfile().unwrap(),
            datanode: 1,
            until: begun,
        };
        let blocks = [10, 30].map(|end| Block { end, crc32c: 0 }).to_vec();
        let local = Arc::new(LocalRange {
            file: Arc::new(file),
            offset: 0,
            blocks,
        });
        for chunk in 0..FILES_MAX as u64 {
            assert!(state.make_room(begun));
            state.put(
                (chunk, 0),
                Some(local.clone()),
                begun,
                begun + UNUSED_MIN * 3,
            );
        }
        assert!(!state.make_room(begun));
        let later = begun + UNUSED_MIN;
        assert!(state.make_room(later));
        assert_eq!(
            (state.ranges.len(), state.blocks),
            (FILES_MAX - 1, 2 * (FILES_MAX - 1))
        );
        for offset in 1..RANGES_MAX as u64 {
            state.make_room(later);
            state.put((1, offset), None, later, later + UNUSED_MIN);
        }
        assert!(state.ranges.len() <= RANGES_MAX);
        state.sweep(begun + UNUSED_MIN * 2);
        assert!(state.ranges.values().all(|known| known.range.is_some()));
        state.sweep(begun + UNUSED_MIN * 3);
        assert_eq!((state.ranges.len(), state.blocks), (0, 0));
    }
}
