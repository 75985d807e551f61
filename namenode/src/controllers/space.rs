//! Reports how much space is left for writers, and what occupies the rest.

use std::collections::BTreeMap;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::admin::SpaceReply;
use cairn_protocol::messages::datanode::VolumeSpace;
use cairn_protocol::rpc::RpcError;
use cairn_protocol::space::SpaceBreakdown;

use super::Controllers;
use super::instruct::internal;
use super::placement::GRANT_BYTES_MIN;
use super::reads::stored_counts;
use super::requests::{degraded_count, reserve_bytes};
use super::soft::settings;
use crate::store::Read;

/// The figures about space that the cluster record lacks.
#[derive(Debug, Default)]
pub(super) struct SpaceTotals {
    /// The length of each chunk that is kept for a backup.
    held: BTreeMap<ChunkId, u64>,
    held_bytes: u64,
    /// The trash's overcount at the last status request. Refusing a write must not scan the trash.
    pub trash_overcount: u64,
}

impl SpaceTotals {
    /// Records the length of a chunk that a backup holds, or with `None` that none holds it.
    pub fn set_held(&mut self, id: ChunkId, length: Option<u64>) {
        self.held_bytes -= self.held.remove(&id).unwrap_or(0);
        if let Some(length) = length {
            self.held.insert(id, length);
            self.held_bytes += length;
        }
    }
}

/// The bytes that writers can use on a datanode; 0 if placement would refuse it.
pub(super) fn usable_bytes(space: &VolumeSpace, chunk_size: u64) -> u64 {
    let reserve = reserve_bytes(space.capacity_bytes, chunk_size);
    let free = space.available_bytes.saturating_sub(reserve);
    if free < GRANT_BYTES_MIN.min(chunk_size) {
        0
    } else {
        free
    }
}

pub(super) fn report(controllers: &Controllers) -> Result<SpaceReply, RpcError> {
    let settings = settings(&controllers.store().snapshot()).map_err(internal)?;
    let soft = controllers.leading()?;
    let serving = || {
        soft.datanodes
            .iter()
            .map(|(_, known)| known)
            .filter(|known| known.takes_replicas())
    };
    let usable = |space| usable_bytes(&space, settings.chunk_size);
    let free = Vec::from_iter(serving().map(|known| usable(known.space())));
    let replicas = degraded_count(
        settings.replication.max(1) as usize,
        free.len(),
        soft.datanodes.meant_count(),
    );
    // Datanodes on one machine may share a disk, which this total counts once.
    let total = usable(VolumeSpace::of(serving().flat_map(|known| known.volumes())));
    Ok(SpaceReply {
        held_bytes: soft.space.held_bytes,
        writable_bytes: placeable_bytes(free, replicas).min(total / replicas as u64),
    })
}

/// The most bytes that fit if each goes to `replicas` different datanodes. The `n` emptiest
/// datanodes take at most `n` of the replicas, so the others must fit on the remaining datanodes.
fn placeable_bytes(mut free: Vec<u64>, replicas: usize) -> u64 {
    free.sort_unstable();
    let bound = |n: usize| {
        let rest = free.iter().rev().skip(n);
        rest.fold(0_u64, |sum, bytes| sum.saturating_add(*bytes)) / (replicas - n) as u64
    };
    (0..replicas).map(bound).min().unwrap_or(0)
}

/// Adds what occupies the space to a refusal for lack of it.
pub(super) fn explain_refusal(controllers: &Controllers, mut error: RpcError) -> RpcError {
    if error.code() == ErrorCode::NoSpace
        && let Ok(cluster) = controllers.store().snapshot().cluster_record()
        && let Some(soft) = controllers.soft()
    {
        let counts = stored_counts(&cluster, soft.space.trash_overcount);
        let advice = SpaceBreakdown::new(&counts, Some(soft.space.held_bytes)).advice();
        error.failure.message = format!("{}. {advice}", error.failure.message);
    }
    error
}

#[cfg(test)]
mod tests {
    use super::placeable_bytes;

    #[test]
    fn each_replica_needs_a_datanode_of_its_own() {
        assert_eq!(placeable_bytes(vec![30; 4], 3), 40);
        assert_eq!(placeable_bytes(vec![10, 1000, 20], 2), 30);
        assert_eq!(placeable_bytes(vec![10, 1000, 0], 3), 0);
        assert_eq!(placeable_bytes(vec![10, 1000], 3), 0);
    }
}
