//! Digests of sets of replicas, with which a datanode and a new leader skip what they agree on.
//!
//! The digest of a set is the wrapping sum of its members' digests. It detects accidents, not a
//! datanode that lies: such a datanode could lie in a full report too.

use crate::messages::datanode::ReplicaState;

/// The digest of an intact, sealed replica. It is part of the wire protocol.
pub fn sealed_replica(chunk: u64, incarnation: u64, epoch: u64, length: u64) -> u64 {
    let fields = [chunk, incarnation, epoch, length];
    fields.into_iter().fold(0, |hash, field| mix(hash ^ field))
}

/// The digest of a datanode's replicas; `None` unless all of them are intact and sealed.
pub fn of_replicas(replicas: &[ReplicaState]) -> Option<u64> {
    replicas.iter().try_fold(0_u64, |sum, it| {
        let digest = sealed_replica(it.chunk, it.incarnation, it.epoch, it.length);
        (it.sealed && !it.bad && !it.gone).then(|| sum.wrapping_add(digest))
    })
}

/// One step of the SplitMix64 generator: each input bit affects every output bit.
fn mix(value: u64) -> u64 {
    let mut value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    for (shift, factor) in [(30, 0xbf58_476d_1ce4_e5b9), (27, 0x94d0_49bb_1331_11eb)] {
        value = (value ^ (value >> shift)).wrapping_mul(factor);
    }
    value ^ (value >> 31)
}
