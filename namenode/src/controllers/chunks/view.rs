//! Joins a chunk's record with what the registry knows about its replicas.

use cairn_protocol::ids::{DatanodeId, Incarnation};
use cairn_protocol::messages::common::ReplicaTarget;

use crate::controllers::datanodes::datanode::{Datanode, address};
use crate::controllers::datanodes::registry::Registry;
use crate::redundancy::{Condition, Holding, Holdings, Place, Redundancy, Site, Standing, Target};
use crate::store::records::{ChunkRecord, ReplicaRecord};

/// A listed replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplicaView {
    pub datanode: DatanodeId,
    pub incarnation: Incarnation,
    pub condition: Condition,
    /// How full its datanode is, in thousandths.
    pub fullness: u64,
    /// Its datanode is alive and has reported, so it can be asked about single replicas.
    pub askable: bool,
    /// It has failed, and nothing can be read from it.
    pub empty: bool,
    /// Its length, if its datanode is alive and it failed only because it ends too early.
    pub short_length: Option<u64>,
    /// Its files cannot be read, but might after a restart of its datanode.
    pub unreadable: bool,
    /// It was read in full, so that another replica may go.
    pub proven: bool,
    /// It was listed again after it had been replaced. The record shows that to a later leader
    /// if it follows a newer incarnation there.
    pub is_readopted: bool,
}

impl ReplicaView {
    pub fn site(&self) -> Site {
        (self.datanode, self.condition.place)
    }

    pub fn is(&self, standing: Standing) -> bool {
        self.condition.standing == standing
    }

    /// Whether it has failed, but some bytes may still be read from it.
    pub fn is_salvageable(&self) -> bool {
        self.is(Standing::Failed) && !self.empty && !self.unreadable
    }

    /// Where to read it; `None` unless its datanode is alive.
    pub fn target(&self, registry: &Registry) -> Option<ReplicaTarget> {
        let datanode = registry.get(self.datanode).filter(|it| it.is_alive())?;
        Some(ReplicaTarget {
            datanode: address(self.datanode, datanode.record()),
            incarnation: self.incarnation.0,
        })
    }
}

pub(crate) fn views(registry: &Registry, record: &ChunkRecord) -> Vec<ReplicaView> {
    let view = |(index, replica): (usize, &ReplicaRecord)| {
        let incarnation = Incarnation(replica.incarnation);
        let datanode = registry.get(replica.datanode.into());
        let alive = datanode.filter(|it| it.is_alive());
        let fault = datanode.and_then(|it| it.evidence().fault(incarnation));
        let fault = fault.map(|it| it.given_synced_length(record.synced_length));
        ReplicaView {
            datanode: replica.datanode.into(),
            incarnation,
            condition: registry.condition(replica),
            fullness: datanode
                .and_then(|it| it.space().permille())
                .unwrap_or(1000),
            askable: alive.is_some_and(|it| it.report().is_complete()),
            empty: fault.is_some_and(|it| it.is_empty()),
            short_length: alive.and_then(|_| fault?.short_length),
            unreadable: fault.is_some_and(|it| it.unreadable),
            is_readopted: datanode.is_some_and(|it| it.evidence().is_unread(incarnation))
                || record.replicas[..index]
                    .iter()
                    .any(|it| it.incarnation > replica.incarnation),
            proven: datanode.is_some_and(|it| it.evidence().is_proven(incarnation)),
        }
    };
    record.replicas.iter().enumerate().map(view).collect()
}

pub(crate) fn redundancy(record: &ChunkRecord, views: &[ReplicaView]) -> Redundancy {
    Redundancy::of(record, views.iter().map(|view| view.condition))
}

/// The holdings of a replicated chunk.
pub(crate) fn holdings(target: Target, views: &[ReplicaView]) -> Holdings {
    let replicas = views.iter().map(|it| Holding {
        piece: 0,
        datanode: it.datanode,
        condition: it.condition,
    });
    Holdings {
        target,
        replicas: replicas.collect(),
    }
}

/// The places of the replicas that count for the spread over racks and hosts.
pub(crate) fn staying_places(views: &[ReplicaView]) -> Vec<Place> {
    let staying = views.iter().filter(|view| view.condition.is_staying());
    staying.map(|view| view.condition.place).collect()
}

/// The datanode's free bytes, if it has space for a copy of the chunk and holds no replica of it.
pub(crate) fn space_for_copy(datanode: &Datanode, record: &ChunkRecord) -> Option<u64> {
    let free_bytes = datanode.space().free_for_copy();
    let is_holder = record
        .replicas
        .iter()
        .any(|it| it.datanode == datanode.id().0);
    (!is_holder && free_bytes >= record.held_length()).then_some(free_bytes)
}

/// How many datanodes could take a copy of the chunk, counted up to `limit`.
pub(super) fn count_targets(registry: &Registry, record: &ChunkRecord, limit: usize) -> usize {
    registry
        .targets()
        .filter_map(|it| space_for_copy(it, record))
        .take(limit)
        .count()
}
