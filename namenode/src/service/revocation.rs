//! Revokes a login or all tokens of a user, and rotates the key that signs tokens.

use std::collections::BTreeSet;

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::login::{
    API_CLIENT, LogoutReply, RevokeUserRequest, RotateTokenKeyRequest,
};
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::login::SHARED_CLIENT;
use super::principal::Principal;
use super::tokens::{check_not_gateway_token, check_proved, info};
use super::{NamenodeService, internal};
use crate::namespace::command::{CommandKind, RevokeUserTokens, RotateUserKey};
use crate::store::records::UserTokenRecord;
use crate::store::{TOKENS_OF_USER, USER_TOKENS};

/// Tokens that one step examines.
const PAGE_MAX: usize = 1000;

/// The source and the label of a login.
fn machine(record: &UserTokenRecord) -> Option<(&str, &str)> {
    record
        .login
        .as_ref()
        .map(|it| (it.source.as_str(), it.client.as_str()))
}

impl NamenodeService {
    pub(super) async fn revoke_user(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let RevokeUserRequest { caller, user, uid } = request.decode()?;
        check_proved(principal)?;
        check_not_gateway_token(&caller)?;
        let by_uid = self.caller(principal, caller).await?.uid;
        if by_uid != 0 && uid != Some(by_uid) {
            return Err(RpcError::new(
                ErrorCode::NotPermitted,
                "only the superuser may revoke the tokens of another user",
            ));
        }
        let matches_names = by_uid == 0 && !user.is_empty();
        let count = self
            .revoke_matching(|_, it| {
                Some(it.bearer.uid) == uid
                    || (matches_names && (it.user == user || it.real_user == user))
            })
            .await?;
        tracing::info!(target: "audit", user, uid, by_uid, count, outcome = "revoked", "tokens");
        Ok(Reply::new(&count))
    }

    /// An expired token must be revoked too, or the next login would make it valid again.
    pub(super) async fn logout(&self, request: Request) -> Result<Reply, RpcError> {
        let token: Vec<u8> = request.decode()?;
        self.group.require_leader()?;
        self.group.linearize().await?;
        let mut ended = LogoutReply::default();
        match self
            .token_id(&token)
            .and_then(|id| Ok((id, self.token_record(id)?)))
        {
            Ok((_, record))
                if record
                    .login
                    .as_ref()
                    .is_some_and(|it| it.client == SHARED_CLIENT) =>
            {
                return Ok(Reply::new(&record.revoked));
            }
            Ok((id, record)) if record.login.is_some() && !record.revoked => {
                // After a key rotation, a machine has one token for each key.
                let mut ids = TOKENS_OF_USER
                    .page(
                        &self.group.state().store().snapshot(),
                        record.bearer.uid,
                        0,
                        usize::MAX,
                    )
                    .map_err(internal)?;
                ids.retain(|&other| {
                    self.token_record(other).is_ok_and(|it| {
                        machine(&it) == machine(&record)
                            && (other == id || machine(&it).is_some_and(|it| it.1 != API_CLIENT))
                            && it.user == record.user
                            && it.real_user == record.real_user
                    })
                });
                let parents = BTreeSet::from_iter(
                    ids.iter()
                        .copied()
                        .filter(|&id| self.token_record(id).is_ok_and(|it| !it.revoked)),
                );
                self.commit(CommandKind::RevokeUserTokens(RevokeUserTokens { ids }))
                    .await?;
                if record.bearer.uid == 0 {
                    ended = self.revoke_descendants(parents).await?;
                }
                tracing::info!(target: "audit", token = id, user = record.user, ended = ended.ended_count, "logout");
            }
            Err(error) if error.code() == ErrorCode::Internal => return Err(error),
            _ => {}
        }
        ended.is_revoked = true;
        Ok(Reply::new(&ended))
    }

    /// Lists the tokens that have ended with `parents`, and marks them for `dfs token list`.
    async fn revoke_descendants(
        &self,
        mut parents: BTreeSet<u64>,
    ) -> Result<LogoutReply, RpcError> {
        let mut reply = LogoutReply::default();
        let count = self.revoke_matching(|id, record| {
            // A token's id is greater than its parent's.
            let has_ended = parents.contains(&record.parent) && parents.insert(id);
            if has_ended && reply.ended.len() < PAGE_MAX {
                let mut info = info(id, record.clone());
                info.bearer.groups.clear();
                reply.ended.push(info);
            }
            has_ended
        });
        reply.ended_count = count.await?;
        Ok(reply)
    }

    pub(super) async fn rotate_token_key(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let RotateTokenKeyRequest { caller, revoke_old } = request.decode()?;
        check_proved(principal)?;
        check_not_gateway_token(&caller)?;
        self.require_superuser(principal, caller, "rotate the token key")
            .await?;
        self.group.require_leader()?;
        let command = RotateUserKey {
            secret: self.new_token_secret()?,
            drops_old: revoke_old,
        };
        let first_token = self.commit(CommandKind::RotateUserKey(command)).await?.id;
        tracing::info!(target: "audit", first_token, revoke_old, "token key rotated");
        // The old tokens are void already. The mark shows that in lists, and frees their records.
        let count = if revoke_old {
            self.revoke_matching(|id, _| id < first_token).await?
        } else {
            0
        };
        Ok(Reply::new(&count))
    }

    /// Ends only when a scan after its last commit finds no match, so a token cannot escape by
    /// issuing another one meanwhile.
    pub(super) async fn revoke_matching(
        &self,
        mut matches: impl FnMut(u64, &UserTokenRecord) -> bool,
    ) -> Result<u64, RpcError> {
        self.group.require_leader()?;
        self.group.linearize().await?;
        let store = self.group.state().store();
        let (mut next, mut count) = (0, 0);
        loop {
            let (mut seen, mut ids) = (0, Vec::new());
            USER_TOKENS
                .scan(&store.snapshot(), next, &mut |id, record| {
                    ids.extend((!record.revoked && matches(id, &record)).then_some(id));
                    (next, seen) = (id + 1, seen + 1);
                    Ok(seen < PAGE_MAX)
                })
                .map_err(internal)?;
            if !ids.is_empty() {
                count += ids.len() as u64;
                self.commit(CommandKind::RevokeUserTokens(RevokeUserTokens { ids }))
                    .await?;
            } else if seen < PAGE_MAX {
                return Ok(count);
            }
            tokio::task::yield_now().await;
        }
    }
}
