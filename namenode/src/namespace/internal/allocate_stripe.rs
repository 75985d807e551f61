//! Creates a coded chunk and its fragments.
//!
//! The chunk is sealed, empty and unused from the start. So nothing can point into it before
//! `SealStripe`, and reclaim drops it if its job ends early.

use std::collections::BTreeSet;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::stripe::Stripe;
use cairn_protocol::stripe::FRAGMENT_EPOCH;

use super::{done, load_datanode};
use crate::namespace::command::{AllocateStripe, Outcome};
use crate::namespace::{Context, OpError, chunks};
use crate::store::records::{ChunkRecord, ChunkState, ReplicaRecord};
use crate::store::{self, Txn};

pub(super) fn apply(
    txn: &mut Txn,
    cmd: &AllocateStripe,
    ctx: &Context,
) -> Result<Outcome, OpError> {
    let id = ChunkId(txn.cluster().next_chunk.max(1));
    let stripe = Stripe {
        chunk: id.0,
        code: cmd.code,
        length: cmd.length,
        trailer_crc: 0,
    };
    stripe.check()?;
    let width = cmd.code.width();
    if cmd.datanodes.len() != width || BTreeSet::from_iter(&cmd.datanodes).len() != width {
        let message = format!("a stripe needs {width} different datanodes");
        return Err(OpError::new(ErrorCode::InvalidArgument, message));
    }
    let common = ChunkRecord {
        state: ChunkState::Sealed.into(),
        epoch: FRAGMENT_EPOCH,
        replication: 1,
        class: cmd.class,
        ..ChunkRecord::default()
    };
    for (fragment, &datanode) in stripe.fragments().zip(&cmd.datanodes) {
        load_datanode(txn, datanode.into())?;
        let (incarnation, length) = (chunks::next_incarnation(txn).0, stripe.fragment_len());
        let record = ChunkRecord {
            parent: Some(id.0),
            length,
            synced_length: length,
            capacity: length,
            replicas: vec![ReplicaRecord {
                datanode,
                incarnation,
            }],
            ..common.clone()
        };
        chunks::add_replica_row(txn, datanode.into(), fragment)?;
        store::CHUNKS.put(txn, fragment, &record);
    }
    let parent = ChunkRecord {
        stripe: Some(stripe),
        capacity: cmd.length,
        compaction: true,
        created_ns: ctx.stamp.time_ns,
        settled_ns: ctx.stamp.time_ns,
        ..common
    };
    store::CHUNKS.put(txn, id, &parent);
    store::DEAD_CHUNKS.put(txn, id, &());
    txn.touched_chunk(id);
    let cluster = txn.cluster_mut();
    cluster.next_chunk = stripe.fragment(width).0;
    cluster.chunk_count += 1;
    Ok(done(id.0, false))
}
