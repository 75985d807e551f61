//! The token of a login. A repeated login on one machine extends the same one, because inode
//! handles are bound to its id and a user has only 1,000 tokens.

use std::collections::BTreeSet;

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::login::{API_CLIENT, LoginGrant, LoginRequest};
use cairn_protocol::rpc::RpcError;

use super::SHARED_CLIENT;
use super::account::Account;
use crate::namespace::command::{CommandKind, ExtendLogin, IssueUserToken, RevokeUserTokens};
use crate::service::principal::user_token_key;
use crate::service::tokens::{info, key_dropped};
use crate::service::{NamenodeService, grants, internal};
use crate::store::records::{LoginRecord, UserTokenRecord};
use crate::store::{Read, StoreError, TOKENS_OF_USER, USER_TOKENS};

const DAY_MS: u64 = 24 * 3600 * 1000;
/// How long after a login another one can still extend its token.
pub(super) const RETENTION_MS: u64 = 7 * DAY_MS;
/// How long further requests get the same S3 key.
const S3_REUSE_MS: u64 = 5 * 60 * 1000;
/// A user's further machines share a token, so that one account can log in on every machine.
const CLIENTS_MAX: usize = 256;
/// The newest tokens of a user that are searched. Only the superuser can have more.
const SEARCHED_MAX: usize = 1300;

enum Search {
    Found(u64, Box<UserTokenRecord>),
    /// With the label for a new token.
    Missing(String),
}

/// The token that a login can use again.
fn reusable(
    read: &impl Read,
    account: &Account,
    request: &LoginRequest,
    now_ms: u64,
    lifetime_ms: u64,
) -> Result<Search, StoreError> {
    let keys = read.cluster_record()?;
    let mut ids = vec![request.extends];
    if request.extends == 0 {
        // After a rotation, new logins move to the new key.
        let first = keys.user_token_keys.last().map_or(0, |key| key.first_token);
        ids = TOKENS_OF_USER.page(read, account.bearer.uid, 0, usize::MAX)?;
        ids.retain(|id| *id >= first);
    }
    let (mut other_clients, mut shared) = (0, None);
    for id in ids.into_iter().rev().take(SEARCHED_MAX) {
        let Some(record) = USER_TOKENS.get(read, id)? else {
            continue;
        };
        let Some(login) = record.login.as_ref().filter(|it| it.machine == 0) else {
            continue;
        };
        let is_same_user = record.user == account.user
            && record.real_user == account.real_user
            && record.bearer.uid == account.bearer.uid
            && (login.subject.is_none() || login.subject == account.login.subject);
        let is_live = !record.revoked
            && now_ms < record.renewable_until_ms
            && user_token_key(&keys, id).is_some();
        if !is_same_user || !is_live || record.is_s3_key != (request.s3_lifetime_ms != 0) {
            continue;
        }
        let fits = if record.is_s3_key {
            record.bearer == account.bearer
                && record.expires_at_ms == record.issued_at_ms + request.s3_lifetime_ms
                && now_ms < record.issued_at_ms + S3_REUSE_MS
        } else if login.client == API_CLIENT {
            // A burst of logins shares a token.
            request.client == API_CLIENT
                && record.bearer == account.bearer
                && record.expires_at_ms >= now_ms + lifetime_ms - lifetime_ms / 10
        } else {
            other_clients += 1;
            request.extends != 0 || login.client == request.client
        };
        match login.source == account.login.source {
            true if fits => return Ok(Search::Found(id, Box::new(record))),
            true if login.client == SHARED_CLIENT && now_ms < record.expires_at_ms => {
                shared = Some(Search::Found(id, Box::new(record)))
            }
            _ => {}
        }
    }
    // Only the labels of machines have an `@`. Those of gateways are few.
    if other_clients >= CLIENTS_MAX && request.client.contains('@') {
        return Ok(shared.unwrap_or(Search::Missing(SHARED_CLIENT.to_owned())));
    }
    Ok(Search::Missing(request.client.clone()))
}

/// The expired logins over HTTP on which no other token depends. They would otherwise count against
/// the limits for a week.
fn spent(read: &impl Read, uid: u32, now_ms: u64) -> Result<Vec<u64>, StoreError> {
    let mut spent = BTreeSet::new();
    for id in TOKENS_OF_USER.page(read, uid, 0, usize::MAX)? {
        let record = USER_TOKENS
            .get(read, id)?
            .filter(|it| !it.revoked && now_ms < it.renewable_until_ms);
        let Some(record) = record else { continue };
        spent.remove(&record.parent);
        if record.expires_at_ms <= now_ms && record.login.is_some_and(|it| it.client == API_CLIENT)
        {
            spent.insert(id);
        }
    }
    Ok(Vec::from_iter(spent))
}

impl NamenodeService {
    /// Returns the id of a token that is valid for about the whole lifetime.
    pub(super) async fn login_token(
        &self,
        account: &Account,
        request: &LoginRequest,
        from: &str,
    ) -> Result<u64, RpcError> {
        let locks = &self.logins.issuing;
        let _issuing = locks[account.bearer.uid as usize % locks.len()]
            .lock()
            .await;
        let store = self.group.state().store();
        let now_ms = grants::cluster_time_ms(
            self.group.clock(),
            &store.snapshot().cluster_record().map_err(internal)?,
        );
        let is_s3_key = request.s3_lifetime_ms != 0;
        let (lifetime_ms, renewable_ms) = if is_s3_key {
            (request.s3_lifetime_ms, 0)
        } else {
            (self.logins.lifetime_ms, RETENTION_MS)
        };
        let bearer = account.bearer.clone();
        let login = |client| LoginRecord {
            client,
            ..account.login.clone()
        };
        let is_api = request.client == API_CLIENT;
        let is_fresh = |it: &UserTokenRecord| {
            it.login
                .as_ref()
                .is_some_and(|it| *it == login(it.client.clone()))
                && it.bearer == bearer
                && it.expires_at_ms >= now_ms + lifetime_ms - lifetime_ms / 60
        };
        let found =
            reusable(&store.snapshot(), account, request, now_ms, lifetime_ms).map_err(internal)?;
        let command = match found {
            Search::Found(id, record) if is_s3_key || is_api || is_fresh(&record) => return Ok(id),
            Search::Found(id, record) => CommandKind::ExtendLogin(ExtendLogin {
                login: record
                    .login
                    .map(|it| login(it.client))
                    .filter(|it| it.subject.is_some()),
                id,
                bearer,
                lifetime_ms,
                renewable_ms,
            }),
            Search::Missing(_) if request.extends != 0 => {
                let message = format!(
                    "token {} was revoked, or is no login of {}",
                    request.extends, account.user
                );
                return Err(RpcError::new(ErrorCode::Unauthenticated, message));
            }
            Search::Missing(client) => CommandKind::IssueUserToken(IssueUserToken {
                user: account.user.clone(),
                real_user: account.real_user.clone(),
                bearer,
                lifetime_ms,
                renewable_ms,
                until_ms: u64::MAX,
                secret: self.new_token_secret()?,
                is_s3_key,
                login: Some(login(client)),
                ..IssueUserToken::default()
            }),
        };
        // Tokens of other users may depend on those of the superuser.
        if is_api && account.bearer.uid != 0 {
            let ids = spent(&store.snapshot(), account.bearer.uid, now_ms).map_err(internal)?;
            if !ids.is_empty() {
                self.commit(CommandKind::RevokeUserTokens(RevokeUserTokens { ids }))
                    .await?;
            }
        }
        let token = self.commit(command).await?.id;
        let Account {
            subject,
            user,
            real_user,
            bearer,
            login,
            dropped_groups,
            ..
        } = account;
        let dropped_groups = Some(dropped_groups.join("; ")).filter(|it| !it.is_empty());
        tracing::info!(target: "audit", token, user, real_user, uid = bearer.uid, subject,
            source = login.source, from, dropped_groups, "login");
        Ok(token)
    }

    /// The secrets of a token. The caller checks that the peer may have them.
    pub(in crate::service) fn grant(
        &self,
        id: u64,
        with_gateway_token: bool,
    ) -> Result<LoginGrant, RpcError> {
        let cluster = self
            .group
            .state()
            .store()
            .snapshot()
            .cluster_record()
            .map_err(internal)?;
        let key = user_token_key(&cluster, id).ok_or_else(|| key_dropped(id))?;
        let (record, now_ms) = (
            self.token_record(id)?,
            grants::cluster_time_ms(self.group.clock(), &cluster),
        );
        let mut grant = LoginGrant {
            real_user: record.real_user.clone(),
            renewer: record.renewer.clone().unwrap_or_default(),
            valid_for_ms: record.expires_at_ms.saturating_sub(now_ms),
            info: info(id, record),
            ..LoginGrant::default()
        };
        if grant.info.is_s3_key {
            grant.s3_secret = key.s3_secret(id);
            return Ok(grant);
        }
        grant.token = key.mint(id).bytes().to_vec();
        if with_gateway_token {
            // The bytes stay the same for a day, because gateways key their caches by them.
            grant.gateway_token = key.mint_for_gateway(id, now_ms - now_ms % DAY_MS + RETENTION_MS);
        }
        Ok(grant)
    }
}
