//! Adds the key of future user tokens, and drops the keys whose tokens are all gone.

use super::done;
use super::rotate_keys::check_secret;
use crate::namespace::command::{Outcome, RotateUserKey};
use crate::namespace::error::OpError;
use crate::store::records::UserKeyRecord;
use crate::store::{Txn, USER_TOKENS};

/// Returns the id of the first token under the new key.
pub(super) fn apply(txn: &mut Txn, cmd: &RotateUserKey) -> Result<Outcome, OpError> {
    check_secret(&cmd.secret)?;
    let cluster = txn.cluster_mut();
    let mut old = std::mem::take(&mut cluster.user_token_keys);
    let secret = std::mem::take(&mut cluster.user_token_secret);
    if !secret.is_empty() {
        old.push(UserKeyRecord {
            first_token: 0,
            secret,
        });
    }
    if cmd.drops_old {
        old.clear();
    }
    let first_token = cluster.last_user_token + 1;
    let mut kept = vec![UserKeyRecord {
        first_token,
        secret: cmd.secret.clone(),
    }];
    for key in old.into_iter().rev() {
        let mut is_used = false;
        USER_TOKENS.scan(txn, key.first_token, &mut |id, _| {
            is_used = id < kept[0].first_token;
            Ok(false)
        })?;
        if is_used {
            kept.insert(0, key);
        }
    }
    txn.cluster_mut().user_token_keys = kept;
    Ok(done(first_token, false))
}
