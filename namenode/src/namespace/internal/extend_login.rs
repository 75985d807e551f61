//! Extends the token of a repeated login, even after it has expired, and updates its groups.

use cairn_protocol::ErrorCode;

use super::done;
use crate::namespace::command::{ExtendLogin, Outcome};
use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::store::{Txn, USER_TOKENS};

pub(super) fn apply(txn: &mut Txn, cmd: &ExtendLogin, ctx: &Context) -> Result<Outcome, OpError> {
    let record = USER_TOKENS.get(txn, cmd.id)?;
    let Some(mut record) =
        record.filter(|it| it.login.is_some() && !it.revoked && it.bearer.uid == cmd.bearer.uid)
    else {
        let message = format!("the login with token {} has ended", cmd.id);
        return Err(OpError::new(ErrorCode::Unauthenticated, message));
    };
    record.login = cmd.login.clone().or(record.login);
    record.bearer.clone_from(&cmd.bearer);
    record.expires_at_ms = ctx.stamp.time_ms().saturating_add(cmd.lifetime_ms);
    record.renewable_until_ms = ctx
        .stamp
        .time_ms()
        .saturating_add(cmd.renewable_ms.max(cmd.lifetime_ms));
    USER_TOKENS.put(txn, cmd.id, &record);
    Ok(done(cmd.id, false))
}
