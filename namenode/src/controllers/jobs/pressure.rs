//! How full a chunk may be and still be compacted: that depends on the free space (ADR 57).
//!
//! The required unused share falls in proportion to the free space, from one half to its minimum. A
//! cluster under steady churn therefore settles where compaction frees as much as writers take.

use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::datanode::VolumeSpace;
use cairn_protocol::messages::space::UNUSED_PERCENT_MIN;

use crate::controllers::chunks::Inventory;
use crate::controllers::chunks::garbage::SPARSE_PERCENT;
use crate::controllers::chunks::tracker::Tally;
use crate::controllers::datanodes::registry::Registry;
use crate::controllers::datanodes::space::{unreserved_bytes, usable_bytes};
use crate::store::records::ClusterRecord;

/// With this many thousandths of the usable space free, only sparse chunks are compacted.
const AMPLE_PERMILLE: u64 = 125;

/// The free space at one moment. Shares are in thousandths of the space that files can use.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pressure {
    chunk_size: u64,
    /// Of the cluster, or of the fullest datanode that a new chunk cannot avoid.
    free_permille: u64,
    /// What dead chunks will add.
    dead_permille: u64,
}

impl Pressure {
    pub fn measure(inventory: &Inventory, registry: &Registry, cluster: &ClusterRecord) -> Self {
        let settings = cluster.settings.clone().unwrap_or_default();
        let spaces = registry.targets().map(|it| it.space().total());
        let (mut free_sum, mut size_sum) = (0, 0);
        let mut shares = Vec::from_iter(spaces.map(|space| {
            let (free, size) = free_and_size(&space, settings.chunk_size);
            (free_sum, size_sum) = (free_sum + free, size_sum + size);
            permille(free, size)
        }));
        let needed = (settings.replication.max(1) as usize).min(shares.len());
        let free_permille = match shares.len().checked_sub(needed).filter(|_| needed > 0) {
            Some(index) => permille(free_sum, size_sum).min(*shares.select_nth_unstable(index).1),
            None => AMPLE_PERMILLE,
        };
        let dead_bytes = inventory.tracker.total(Tally::DeadBytes).bytes;
        Self {
            chunk_size: settings.chunk_size,
            free_permille,
            dead_permille: permille(dead_bytes.into(), size_sum),
        }
    }

    /// A writer waits, so some datanodes that it needs are full, whatever the others have.
    pub fn with_waiting_writer(self) -> Self {
        Self {
            free_permille: 0,
            ..self
        }
    }

    /// The lowest unused share of any chunk that is compacted.
    pub fn percent_min(self) -> u8 {
        required_percent(self.free_permille + self.dead_permille)
    }

    /// The unused share that a chunk on these datanodes needs.
    pub fn percent_on(self, registry: &Registry, holders: &[DatanodeId]) -> u8 {
        let holders = holders.iter().filter_map(|id| registry.get(*id));
        let shares = holders.filter(|it| it.takes_replicas()).map(|it| {
            let (free, size) = free_and_size(&it.space().total(), self.chunk_size);
            permille(free, size)
        });
        let fullest = shares.min().unwrap_or(AMPLE_PERMILLE);
        required_percent(fullest.max(self.free_permille) + self.dead_permille)
    }
}

/// Backups would keep the chunks below this id, so compacting them frees nothing.
pub(super) fn first_unheld(cluster: &ClusterRecord) -> ChunkId {
    let limits = cluster
        .holds
        .iter()
        .map(|it| it.chunk_limit.unwrap_or(u64::MAX));
    ChunkId(limits.max().unwrap_or(0))
}

fn free_and_size(space: &VolumeSpace, chunk_size: u64) -> (u128, u128) {
    let size = u128::from(space.used_bytes) + u128::from(unreserved_bytes(space, chunk_size));
    (usable_bytes(space, chunk_size).into(), size)
}

fn permille(part: u128, whole: u128) -> u64 {
    (part * 1000 / whole.max(1)).min(1000) as u64
}

fn required_percent(free_permille: u64) -> u8 {
    let percent = u64::from(SPARSE_PERCENT) * free_permille.min(AMPLE_PERMILLE) / AMPLE_PERMILLE;
    (percent as u8).max(UNUSED_PERCENT_MIN)
}
