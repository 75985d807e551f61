//! Revokes many tokens in one command.

use super::done;
use crate::namespace::command::RevokeUserTokens;
use crate::namespace::command::{ChangeUserToken, Outcome};
use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::store::{Txn, USER_TOKENS};

pub(super) fn apply(
    txn: &mut Txn,
    cmd: &RevokeUserTokens,
    ctx: &Context,
) -> Result<Outcome, OpError> {
    for &id in &cmd.ids {
        if USER_TOKENS.get(txn, id)?.is_some() {
            super::change_user_token::apply(txn, &ChangeUserToken { id, lifetime_ms: 0 }, ctx)?;
        }
    }
    Ok(done(0, false))
}
