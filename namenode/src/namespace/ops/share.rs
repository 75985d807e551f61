//! Grants and takes back shared delegations. Neither appears in the change feed.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::{SHARE_DIRECTORIES_MAX, SHARED_COOLDOWN};
use cairn_protocol::messages::operation::{OutcomeKind, OutcomeValue, Share, Shared};

use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::namespace::shared;
use crate::store::records::SharedHolder;
use crate::store::{self, StoreError, Txn};

/// Skips a directory that cannot be granted, so that the returns in the same command take effect.
pub(super) fn apply(txn: &mut Txn, cmd: &Share, ctx: &Context) -> Result<OutcomeValue, OpError> {
    let count = cmd.take.len().max(cmd.give_back.len());
    if count > SHARE_DIRECTORIES_MAX {
        let message = format!("{count} directories, at most {SHARE_DIRECTORIES_MAX} are allowed");
        return Err(OpError::new(ErrorCode::InvalidArgument, message));
    }
    let Some(mut session) = store::SESSIONS.get(txn, ctx.session)? else {
        let message = format!("session {}", ctx.session);
        return Err(OpError::new(ErrorCode::SessionExpired, message));
    };
    if cmd.give_back_all {
        session.shared_round += 1;
        store::SESSIONS.put(txn, ctx.session, &session);
    }
    for &id in &cmd.give_back {
        give_back(txn, ctx, InodeId(id))?;
    }
    let (mut granted, round) = (Vec::new(), session.shared_round);
    for &id in &cmd.take {
        if !ctx.no_growth && grant(txn, ctx, InodeId(id), round)? {
            granted.push(id);
        }
    }
    Ok(OutcomeKind::Shared(Shared { granted, round }).into())
}

fn give_back(txn: &mut Txn, ctx: &Context, id: InodeId) -> Result<(), StoreError> {
    let is_own = |holder: &SharedHolder| holder.session == ctx.session.0;
    if let Some(mut record) = store::inode::get(txn, id)?
        && let Some(at) = record.shared_holders.iter().position(is_own)
    {
        record.shared_holders.remove(at);
        store::inode::put_unnoticed(txn, id, &record);
    }
    Ok(())
}

fn grant(txn: &mut Txn, ctx: &Context, id: InodeId, round: u64) -> Result<bool, StoreError> {
    let Some(mut record) = store::inode::get(txn, id)? else {
        return Ok(false);
    };
    let since_recall_ms = ctx.stamp.time_ms().saturating_sub(record.recalled_ms);
    let is_grantable = (record.recalled_ms == 0
        || u128::from(since_recall_ms) >= SHARED_COOLDOWN.as_millis())
        && shared::is_shareable(txn, &ctx.caller, id, &record)?;
    if !is_grantable {
        return Ok(false);
    }
    shared::prune(txn, &mut record)?;
    let holders = &mut record.shared_holders;
    holders.retain(|holder| holder.session != ctx.session.0);
    if holders.len() >= shared::HOLDERS_MAX {
        return Ok(false);
    }
    holders.push(SharedHolder {
        session: ctx.session.0,
        round,
        granted_index: ctx.stamp.index,
    });
    store::inode::put_unnoticed(txn, id, &record);
    Ok(true)
}
