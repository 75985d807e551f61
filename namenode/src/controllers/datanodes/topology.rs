//! Indexes and sums over all datanodes, kept so that no request has to visit every datanode.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::admin::DatanodeAdminState;
use cairn_protocol::messages::common::ClusterSettings;
use cairn_protocol::messages::datanode::VolumeSpace;
use cairn_protocol::messages::storage::StorageClass;

use super::datanode::Datanode;
use super::space::{placeable_bytes, unreserved_bytes, usable_bytes};
use crate::redundancy::Domains;

pub(crate) const REPLICATION_MAX: usize = 16;

/// Rebuilt when a datanode joins, dies, returns, moves or changes its state.
#[derive(Debug, Default)]
pub(crate) struct Topology {
    /// The datanodes that take replicas, each after the number of its host, sorted.
    pub targets: Vec<(usize, DatanodeId)>,
    /// The racks of `targets`.
    pub target_racks: BTreeSet<usize>,
    /// The datanodes in service that may yet register with this leader.
    pub unregistered: Vec<DatanodeId>,
    /// The racks that a new chunk may hope for: those of `targets` and `unregistered`.
    pub rack_count: usize,
    pub alive_count: usize,
    /// The failure domains that set the targets of all chunks.
    pub domains: Domains,
    /// Those of `targets` whose class is `ssd`.
    pub ssd_count: usize,
    /// The intended size of the cluster: all datanodes that are not decommissioned.
    pub member_count: usize,
    /// A datanode whose chunks prove that the metadata was restored from an older copy.
    pub ahead: Option<DatanodeId>,
}

impl Topology {
    pub(super) fn of(datanodes: &BTreeMap<DatanodeId, Datanode>) -> Self {
        let mut topology = Self::default();
        let mut other_racks = BTreeSet::new();
        for (&id, datanode) in datanodes {
            if datanode.takes_replicas() {
                topology.targets.push((datanode.place.host, id));
                topology.target_racks.insert(datanode.place.rack);
                topology.ssd_count += usize::from(datanode.class() == StorageClass::Ssd);
            } else if datanode.is_in_service() && !datanode.is_dead() && !datanode.is_alive() {
                topology.unregistered.push(id);
                other_racks.insert(datanode.place.rack);
            }
            topology.alive_count += usize::from(datanode.is_alive());
            topology.member_count +=
                usize::from(datanode.admin_state() != DatanodeAdminState::Decommissioned);
            if datanode.process.as_ref().is_some_and(|it| it.is_ahead) {
                topology.ahead.get_or_insert(id);
            }
        }
        topology.targets.sort_unstable();
        let members = datanodes.values().filter(|it| it.is_member());
        topology.domains = Domains::of(&Vec::from_iter(members.map(|it| (it.site(), it.class()))));
        topology.rack_count = topology.target_racks.union(&other_racks).count();
        topology
    }

    /// How many replicas a new chunk starts with.
    ///
    /// While datanodes are away, writers continue on the `available` ones, and the missing replicas
    /// are added later. They never continue on a single one, whose loss would lose acknowledged
    /// data, nor in a cluster that never had enough.
    pub fn initial_replicas(&self, wanted: usize, available: usize) -> usize {
        if available < wanted && self.member_count >= wanted && available >= 2 {
            available
        } else {
            wanted
        }
    }
}

/// The space of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct ClusterSpace {
    /// Over all live datanodes.
    pub total: VolumeSpace,
    /// A lower bound of what can still be placed, for each replication from 1 up.
    pub writable_by_replication: Vec<u64>,
    /// The bytes of files that still fit, at the default replication.
    pub writable_bytes: u64,
}

impl ClusterSpace {
    /// Leaves promises out: every writer holds one, and few use it up.
    pub(super) fn of(
        datanodes: &BTreeMap<DatanodeId, Datanode>,
        topology: &Topology,
        settings: &ClusterSettings,
    ) -> Self {
        let targets = || datanodes.values().filter(|it| it.takes_replicas());
        let descending = |bytes: fn(&VolumeSpace, u64) -> u64| {
            let mut free =
                Vec::from_iter(targets().map(|it| bytes(&it.space.total(), settings.chunk_size)));
            free.sort_unstable_by_key(|bytes| Reverse(*bytes));
            free
        };
        let replicas = |wanted| topology.initial_replicas(wanted, topology.targets.len());
        let free = descending(unreserved_bytes);
        let writable = |wanted| match topology.ahead {
            None => free.get(replicas(wanted) - 1).copied().unwrap_or(0),
            Some(_) => 0,
        };
        // Datanodes on one host may share a disk, which these totals count once.
        let of_targets = VolumeSpace::of(targets().flat_map(Datanode::volumes));
        let alive = datanodes.values().filter(|it| it.is_alive());
        let default = replicas(settings.replication.max(1) as usize);
        Self {
            total: match topology.alive_count == topology.targets.len() {
                true => of_targets,
                false => VolumeSpace::of(alive.flat_map(Datanode::volumes)),
            },
            writable_by_replication: (1..=REPLICATION_MAX).map(writable).collect(),
            writable_bytes: placeable_bytes(&descending(usable_bytes), default)
                .min(usable_bytes(&of_targets, settings.chunk_size) / default as u64),
        }
    }
}
