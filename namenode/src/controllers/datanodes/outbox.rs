//! Instructions that wait to be sent. Each datanode has at most one request in flight per lane.

use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::datanode::InstructionKind;
use tokio::time::Instant;

use super::ReplicaId;

/// The instructions of one request in each lane.
pub(super) const QUICK_MAX: usize = 256;
const SLOW_MAX: usize = 4;

/// Quick instructions do not wait behind those that read whole replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lane {
    Quick,
    Slow,
}

/// The instructions of one request.
pub(crate) struct Batch {
    pub datanode: DatanodeId,
    pub lane: Lane,
    pub instructions: Vec<(ReplicaId, InstructionKind)>,
}

/// Keeps the latest instruction for each replica and lane.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    queues: BTreeMap<(DatanodeId, Lane), BTreeMap<ReplicaId, InstructionKind>>,
    count: usize,
    in_flight: BTreeSet<(DatanodeId, Lane)>,
    /// The earliest retry after a failed request.
    backoffs: BTreeMap<(DatanodeId, Lane), Instant>,
    signal: bool,
}

impl Outbox {
    pub fn push(&mut self, replica: ReplicaId, kind: InstructionKind) {
        let lane = match kind {
            InstructionKind::Verify(_) => Lane::Slow,
            _ => Lane::Quick,
        };
        let queue = self.queues.entry((replica.datanode, lane)).or_default();
        self.count += usize::from(queue.insert(replica, kind).is_none());
        self.signal = true;
    }

    /// Whether anything was pushed since the last call.
    pub(super) fn take_signal(&mut self) -> bool {
        std::mem::take(&mut self.signal)
    }

    /// The instructions that wait.
    pub fn count(&self) -> usize {
        self.count
    }

    /// The verifications that wait for one datanode.
    pub fn slow_count(&self, datanode: DatanodeId) -> usize {
        self.queues
            .get(&(datanode, Lane::Slow))
            .map_or(0, BTreeMap::len)
    }

    /// Whether no instruction is waiting or in flight.
    pub fn is_idle(&self) -> bool {
        self.count == 0 && self.in_flight.is_empty()
    }

    /// Whether a quick instruction for the datanode is waiting or in flight.
    pub fn is_busy(&self, datanode: DatanodeId) -> bool {
        let key = (datanode, Lane::Quick);
        self.queues.contains_key(&key) || self.in_flight.contains(&key)
    }

    /// The requests that can be sent now.
    pub fn take(&mut self, now: Instant) -> Vec<Batch> {
        self.backoffs.retain(|_, until| *until > now);
        let mut batches = Vec::new();
        self.queues.retain(|key, queue| {
            if !self.backoffs.contains_key(key) && self.in_flight.insert(*key) {
                let (datanode, lane) = *key;
                let limit = if lane == Lane::Slow {
                    SLOW_MAX
                } else {
                    QUICK_MAX
                };
                let instructions = Vec::from_iter((0..limit).map_while(|_| queue.pop_first()));
                self.count -= instructions.len();
                batches.push(Batch {
                    datanode,
                    lane,
                    instructions,
                });
            }
            !queue.is_empty()
        });
        batches
    }

    /// Frees the lane of a request that has ended.
    pub fn complete(&mut self, batch: &Batch) {
        self.in_flight.remove(&(batch.datanode, batch.lane));
    }

    /// Queues the instructions of a failed request again, except those that were superseded.
    pub fn retry(&mut self, batch: Batch, at: Instant) {
        let key = (batch.datanode, batch.lane);
        self.complete(&batch);
        self.backoffs.insert(key, at);
        for (replica, kind) in batch.instructions {
            if !self
                .queues
                .get(&key)
                .is_some_and(|it| it.contains_key(&replica))
            {
                self.push(replica, kind);
            }
        }
    }

    /// Drops what waits for a datanode, and returns the replicas that it concerned.
    pub(super) fn discard(&mut self, datanode: DatanodeId) -> Vec<ReplicaId> {
        let queues = [Lane::Quick, Lane::Slow].map(|lane| self.queues.remove(&(datanode, lane)));
        let replicas = Vec::from_iter(queues.into_iter().flatten().flat_map(BTreeMap::into_keys));
        self.count -= replicas.len();
        replicas
    }
}
