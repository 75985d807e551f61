//! The replicas and chunks that jobs are creating, which must not be mistaken for leftovers.

use std::collections::BTreeMap;

use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::datanode::{ReplicaState, SealReplica};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::controllers::datanodes::ReplicaId;
use crate::store::records::ChunkRecord;

/// What the running jobs are creating.
#[derive(Debug, Default)]
pub(crate) struct Transfers {
    /// The seal that each replica must confirm, and the channel on which its job waits for that.
    replicas: BTreeMap<ReplicaId, (SealReplica, watch::Sender<bool>)>,
    /// The number of running rewrites, by the lowest id that their new chunk can have.
    rewrites: BTreeMap<ChunkId, usize>,
    /// The datanode that each moving chunk should leave.
    origins: BTreeMap<ChunkId, DatanodeId>,
    /// The fragments whose copy failed, each with the time of its next attempt.
    retries: BTreeMap<ChunkId, Instant>,
}

impl Transfers {
    /// The receiver turns true when the datanode confirms `seal`.
    pub fn begin(&mut self, replica: ReplicaId, seal: SealReplica) -> watch::Receiver<bool> {
        let (sender, receiver) = watch::channel(false);
        self.replicas.insert(replica, (seal, sender));
        receiver
    }

    pub fn end(&mut self, replica: ReplicaId) {
        self.replicas.remove(&replica);
    }

    pub(super) fn contains(&self, replica: ReplicaId) -> bool {
        self.replicas.contains_key(&replica)
    }

    /// Passes what a datanode says about a replica on to the job that creates it.
    pub fn observe(&self, replica: ReplicaId, state: &ReplicaState) {
        if let Some((seal, is_confirmed)) = self.replicas.get(&replica)
            && state.incarnation == replica.incarnation.0
        {
            let is_exact = (state.epoch, state.length) == (seal.epoch, seal.length);
            if state.bad || state.gone {
                is_confirmed.send_replace(false);
            } else if state.sealed && is_exact {
                is_confirmed.send_replace(true);
            }
        }
    }

    /// Lets the other fragments of the stripe go first until `retry`.
    pub fn postpone(&mut self, fragment: ChunkId, retry: Instant) {
        let now = Instant::now();
        self.retries.retain(|_, retry| now < *retry);
        self.retries.insert(fragment, retry);
    }

    pub fn postponed_until(&self, fragment: ChunkId, now: Instant) -> Option<Instant> {
        self.retries
            .get(&fragment)
            .copied()
            .filter(|retry| now < *retry)
    }

    pub fn begin_rewrite(&mut self, next_chunk: ChunkId) {
        *self.rewrites.entry(next_chunk).or_default() += 1;
    }

    pub fn end_rewrite(&mut self, next_chunk: ChunkId) {
        if let Some(count @ 2..) = self.rewrites.remove(&next_chunk) {
            self.rewrites.insert(next_chunk, count - 1);
        }
    }

    /// No running rewrite fills a chunk below this id.
    pub fn lowest_filling(&self) -> ChunkId {
        self.rewrites
            .keys()
            .next()
            .copied()
            .unwrap_or(ChunkId(u64::MAX))
    }

    /// Whether a running rewrite may have allocated the chunk.
    pub fn may_be_filling(&self, id: ChunkId, record: &ChunkRecord) -> bool {
        record.compaction && id >= self.lowest_filling()
    }

    /// Names the datanode that should lose its replica once the chunk has one too many.
    pub fn set_origin(&mut self, chunk: ChunkId, origin: DatanodeId) {
        self.origins.insert(chunk, origin);
    }

    pub(super) fn origin(&self, chunk: ChunkId) -> Option<DatanodeId> {
        self.origins.get(&chunk).copied()
    }

    pub(super) fn clear_origin(&mut self, chunk: ChunkId) {
        self.origins.remove(&chunk);
    }
}
