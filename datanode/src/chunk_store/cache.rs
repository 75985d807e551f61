//! Recently read sealed replicas: open handles and the index of their blocks, least recently used ones first to go.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cairn_protocol::ids::{ChunkId, Incarnation};
use lru::LruCache;

use super::data_file::DataFile;
use super::index::BlockIndex;

/// Replicas kept open at most; each may have two handles.
const REPLICAS_MAX: usize = 1024;

/// What handles and table entries cost besides the index.
const FIXED_BYTES: usize = 512;

/// A sealed replica, ready to be read.
pub(super) struct HotReplica {
    pub incarnation: Incarnation,
    pub data: DataFile,
    pub index: BlockIndex,
    /// 0 if `index` is complete. Otherwise it holds what the last of so many searches found.
    pub search_count: u8,
}

impl HotReplica {
    fn memory(&self) -> usize {
        self.index.memory() + FIXED_BYTES
    }
}

/// Bounded by memory and by open handles.
pub(super) struct Cache {
    bytes_max: usize,
    state: Mutex<State>,
}

struct State {
    replicas: LruCache<ChunkId, Arc<HotReplica>>,
    bytes: usize,
}

impl Cache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            state: Mutex::new(State {
                replicas: LruCache::unbounded(),
                bytes: 0,
            }),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The replica, if it is here and of this incarnation.
    pub(super) fn find(&self, chunk: ChunkId, incarnation: Incarnation) -> Option<Arc<HotReplica>> {
        let mut state = self.lock();
        let replica = state.replicas.get(&chunk)?;
        (replica.incarnation == incarnation).then(|| Arc::clone(replica))
    }

    /// Keeps a replica, and lets others go for it.
    pub(super) fn insert(&self, chunk: ChunkId, replica: Arc<HotReplica>) {
        let mut state = self.lock();
        state.remove(chunk);
        state.bytes += replica.memory();
        state.replicas.put(chunk, replica);
        while state.replicas.len() > REPLICAS_MAX
            || (state.bytes > self.bytes_max && state.replicas.len() > 1)
        {
            state.bytes -= state.replicas.pop_lru().map_or(0, |it| it.1.memory());
        }
    }

    /// Forgets a replica.
    pub(super) fn remove(&self, chunk: ChunkId) {
        self.lock().remove(chunk);
    }
}

impl State {
    fn remove(&mut self, chunk: ChunkId) {
        self.bytes -= self.replicas.pop(&chunk).map_or(0, |it| it.memory());
    }
}
