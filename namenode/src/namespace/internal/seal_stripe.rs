//! Gives a coded chunk its length, which permits `Repoint` to use it (I15).

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::ChunkId;

use super::done;
use crate::namespace::command::{Outcome, SealStripe};
use crate::namespace::{Context, OpError, chunks};
use crate::store::stripe::StripeRecords;
use crate::store::{self, Txn};

pub(super) fn apply(txn: &mut Txn, cmd: &SealStripe, ctx: &Context) -> Result<Outcome, OpError> {
    let id = ChunkId(cmd.chunk);
    let is_ready = |it: &StripeRecords| {
        let listed = it
            .fragments
            .iter()
            .map(|it| it.replicas.first().map(|it| &it.incarnation));
        it.id() == id && it.parent.length == 0 && listed.eq(cmd.confirmed.iter().map(Some))
    };
    let records = store::stripe::of(txn, &chunks::load(txn, id)?)?;
    let Some(StripeRecords {
        mut stripe,
        mut parent,
        ..
    }) = records.filter(is_ready)
    else {
        let message = format!("chunk {id} is not a new stripe whose fragments are all confirmed");
        return Err(OpError::new(ErrorCode::PreconditionFailed, message));
    };
    stripe.trailer_crc = cmd.trailer_crc;
    parent.stripe = Some(stripe);
    parent.synced_length = stripe.length;
    parent.settled_ns = ctx.stamp.time_ns;
    chunks::advance_length(txn, &mut parent, stripe.length);
    store::CHUNKS.put(txn, id, &parent);
    txn.touched_chunk(id);
    let storage = txn.cluster_mut().storage_mut();
    storage.stripes += 1;
    storage.coded_bytes += stripe.length;
    storage.fragment_bytes += stripe.stored_bytes();
    Ok(done(0, false))
}
