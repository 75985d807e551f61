//! What the planners share during one pass of the scheduler.

use std::cell::Cell;

use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::common::ReplicaTarget;

use super::slots::{Admission, Link, Reservation, Slots};
use crate::controllers::chunks::Chunks;
use crate::controllers::chunks::examine::Context;
use crate::controllers::chunks::tracker::Queue;
use crate::controllers::chunks::view::ReplicaView;
use crate::controllers::datanodes::placement::Refusal;
use crate::controllers::datanodes::registry::Registry;
use crate::store::Read;

/// The chunks that one planner considers in a pass.
pub(super) const CHUNKS_MAX: usize = 512;
/// A planner ends its pass after this many chunks in a row whose datanodes are busy.
pub(super) const MISSES_MAX: usize = 16;

/// One round of planning, from the most important work down.
pub(super) struct Pass<'a> {
    pub chunks: &'a Chunks,
    pub reader: &'a dyn Read,
    pub context: Context<'a>,
    pub slots: &'a mut Slots,
    /// For the planner whose turn it is.
    pub admission: Admission,
    /// Some work waits for busy datanodes.
    pub is_blocked: bool,
    /// Some planner stopped before it ran out of work.
    pub has_more: bool,
    /// What jobs that cost space may still write; measured when the first one asks.
    pub headroom: Cell<Option<u64>>,
}

impl Pass<'_> {
    /// Begins the next planner's turn. It yields if earlier ones left work waiting.
    pub fn next_turn(&mut self) -> &mut Self {
        self.admission = match self.is_blocked || self.has_more {
            true => Admission::Yielding,
            false => Admission::Normal,
        };
        self
    }

    pub fn queued(&self, queue: Queue, start: ChunkId) -> Vec<ChunkId> {
        self.chunks.with(|inventory, _| {
            inventory
                .tracker
                .queued(queue, start)
                .take(CHUNKS_MAX)
                .collect()
        })
    }

    /// The chunks of a queue from `cursor` on, and then from its start. Advancing the cursor keeps
    /// chunks on busy datanodes from blocking the others.
    pub fn rotated(&self, queue: Queue, cursor: ChunkId) -> Vec<ChunkId> {
        let mut chunks = self.queued(queue, cursor);
        let earlier = self.queued(queue, ChunkId(0)).into_iter();
        chunks.extend(
            earlier
                .take_while(|id| *id < cursor)
                .take(CHUNKS_MAX - chunks.len()),
        );
        chunks
    }

    pub fn is_busy(&self, link: Link) -> bool {
        self.slots.is_busy(link, self.admission)
    }

    /// Whether a datanode must wait before it takes `bytes` more, of which `free_bytes` would fit.
    pub fn is_target_busy(&self, id: DatanodeId, bytes: u64, free_bytes: u64) -> bool {
        self.is_busy(Link::To(id)) || self.slots.incoming_bytes(id) + bytes > free_bytes
    }

    pub fn reserve(&mut self, reservation: &Reservation) {
        self.slots.reserve(reservation, self.admission);
    }

    /// Where to read these replicas, the least busy first. There is at least one.
    pub fn sources<'a>(
        &self,
        registry: &Registry,
        replicas: impl Iterator<Item = &'a ReplicaView>,
    ) -> Result<Vec<ReplicaTarget>, Refusal> {
        let mut sources = Vec::from_iter(replicas.filter_map(|view| view.target(registry)));
        sources.sort_by_key(|it| (self.is_busy(link_from(it)), self.slots.jobs(link_from(it))));
        match sources.first() {
            None => Err(Refusal::NoTarget),
            Some(first) if self.is_busy(link_from(first)) => Err(Refusal::Busy),
            Some(_) => Ok(sources),
        }
    }
}

pub(super) fn link_from(source: &ReplicaTarget) -> Link {
    Link::From(source.datanode.datanode.into())
}
