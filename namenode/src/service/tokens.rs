//! Tokens of users: issue, list, renew, revoke; and who a caller is.

use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::scope::Scope;
use cairn_protocol::messages::user_token::{
    ChangeTokenReply, ChangeTokenRequest, IssueTokenReply, IssueTokenRequest, ListTokensReply,
    ListTokensRequest, TokenInfo, WhoAmIReply, WhoAmIRequest,
};
use cairn_protocol::rpc::{Reply, Request, RpcError};
use cairn_protocol::s3_key::is_gateway_token;
use cairn_protocol::user_token::{UserTokenKey, claimed_id};
use cairn_protocol::{ErrorCode, Failure};

use super::principal::{Principal, user_token_key};
use super::{NamenodeService, internal};
use crate::namespace::command::{ChangeUserToken, CommandKind, IssueUserToken};
use crate::store::records::UserTokenRecord;
use crate::store::{Read, USER_TOKENS};

/// Tokens in one page of a list.
const PAGE_MAX: usize = 1_000;

/// No token is good for longer, renewed or not.
const LIFETIME_MS_MAX: u64 = 10 * 365 * 24 * 3600 * 1000;

const NAME_BYTES_MAX: usize = 100;

/// Whether a caller may see and change a token. With a scope, it has only those that are no wider.
fn is_managed_by(caller: &Caller, bearer: &Caller) -> bool {
    ((caller.uid == 0 && caller.scope.is_none()) || bearer.uid == caller.uid)
        && is_no_wider(bearer, caller)
}

fn is_no_wider(bearer: &Caller, caller: &Caller) -> bool {
    let other = bearer.scope.as_deref();
    (caller.scope.as_ref()).is_none_or(|own| other.is_some_and(|it| own.includes(it)))
}

/// The scope of a new token, which inherits that of its issuer.
fn scope_for(issuer: &Caller, wanted: Option<&Scope>) -> Result<Option<Box<Scope>>, Failure> {
    let wanted = wanted.map(Scope::normalised).transpose()?.flatten();
    match &issuer.scope {
        Some(own) => Ok(Some(Box::new(own.narrowed(&wanted.unwrap_or_default())?))),
        None => Ok(wanted),
    }
}

/// Fails where everybody is believed: whoever could get tokens there would have them still when nobody is any more.
pub(super) fn check_proved(principal: &Principal) -> Result<(), RpcError> {
    match principal {
        Principal::Believed | Principal::Local(_) => Err(RpcError::new(
            ErrorCode::NotSupported,
            "user tokens and their scopes require auth = \"tokens\" in [security]",
        )),
        _ => Ok(()),
    }
}

/// A gateway must not turn its short-lived token into a lasting one.
pub(super) fn check_not_gateway_token(caller: &Caller) -> Result<(), RpcError> {
    if is_gateway_token(&caller.token) {
        let message = "an S3 key or a block token cannot issue or change tokens";
        return Err(RpcError::new(ErrorCode::NotPermitted, message));
    }
    Ok(())
}

pub(super) fn key_dropped(id: u64) -> RpcError {
    RpcError::new(
        ErrorCode::Unauthenticated,
        format!("token {id} was revoked with its key"),
    )
}

/// What a user asks to be issued.
#[derive(PartialEq)]
pub(super) enum TokenKind {
    Plain,
    S3Key,
    Delegation { renewer: String },
}

impl NamenodeService {
    pub(super) async fn issue_token(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let (key, info) = self
            .issue(principal, request.decode()?, TokenKind::Plain)
            .await?;
        let token = key.mint(info.id).bytes().to_vec();
        Ok(Reply::new(&IssueTokenReply { token, info }))
    }

    /// Commits a new token. Returns it with the key from which its secret is derived.
    pub(super) async fn issue(
        &self,
        principal: &Principal,
        request: IssueTokenRequest,
        kind: TokenKind,
    ) -> Result<(UserTokenKey, TokenInfo), RpcError> {
        check_proved(principal)?;
        check_not_gateway_token(&request.caller)?;
        let (caller, shown) = self.identify(principal, request.caller).await?;
        if kind != TokenKind::Plain && request.acts_for_others {
            let message = "an S3 key or a delegation token cannot act for other users";
            return Err(RpcError::new(ErrorCode::InvalidArgument, message));
        }
        self.group.require_leader()?;
        super::client::check_caller(&request.bearer)?;
        if request.lifetime_ms == 0 || request.lifetime_ms > LIFETIME_MS_MAX {
            let message = "a token's lifetime must be 1 ms to 10 years";
            return Err(RpcError::new(ErrorCode::InvalidArgument, message));
        }
        if request.name.len() > NAME_BYTES_MAX || request.name.contains(char::is_control) {
            let message = format!("a token's name is one line of at most {NAME_BYTES_MAX} bytes");
            return Err(RpcError::new(ErrorCode::InvalidArgument, message));
        }
        let (uid, scope) = (
            caller.uid,
            scope_for(&caller, request.bearer.scope.as_deref())?,
        );
        let acts_for_others = shown.as_ref().is_some_and(|it| it.1.acts_for_others);
        let (mut bearer, mut user, mut until_ms) = (request.bearer, request.user, u64::MAX);
        bearer.token.clear();
        if caller.uid != 0 || (caller.scope.is_some() && !acts_for_others) {
            if bearer.uid != caller.uid || request.acts_for_others {
                let message = "only the superuser may issue a token for another user";
                return Err(RpcError::new(ErrorCode::NotPermitted, message));
            }
            bearer = caller;
        }
        bearer.scope = scope;
        let is_s3_key = kind == TokenKind::S3Key;
        let renewer = match kind {
            TokenKind::Delegation { renewer } => Some(renewer),
            TokenKind::Plain | TokenKind::S3Key => None,
        };
        let (mut parent, mut real_user, mut outlives_parent) = (0, String::new(), false);
        // Root on a namenode's machine is an operator, whose tokens depend on no other.
        if let Some((id, shown)) = shown
            && !(uid == 0 && self.is_root_of_namenode(&shown)?)
        {
            // One user can have thousands of subordinate uids.
            if shown.login.as_ref().is_some_and(|it| it.machine != 0)
                && shown.user == uid.to_string()
            {
                let message =
                    format!("uid {uid} has no account on its machine, so it cannot issue tokens");
                return Err(RpcError::new(ErrorCode::NotPermitted, message));
            }
            parent = id;
            real_user = shown.real_user;
            // A job must not end when its user logs out.
            outlives_parent = renewer.is_some() && shown.login.is_some();
            // A token begets none that lives longer, can do more, or has another name.
            until_ms = shown.renewable_until_ms;
            if !shown.acts_for_others && shown.bearer.uid == bearer.uid {
                user = shown.user;
            }
        }
        let command = CommandKind::IssueUserToken(IssueUserToken {
            user,
            bearer,
            acts_for_others: request.acts_for_others,
            lifetime_ms: request.lifetime_ms,
            renewable_ms: request.renewable_ms.min(LIFETIME_MS_MAX),
            until_ms,
            secret: self.new_token_secret()?,
            parent,
            is_s3_key,
            login: None,
            renewer,
            real_user,
            outlives_parent,
            name: request.name,
        });
        let id = self.commit(command).await?.id;
        audit("issued", id, &self.token_info(id)?, uid, parent);
        let store = self.group.state().store();
        let cluster = store.snapshot().cluster_record().map_err(internal)?;
        let key = user_token_key(&cluster, id).ok_or_else(|| key_dropped(id))?;
        Ok((key, self.token_info(id)?))
    }

    pub(super) fn new_token_secret(&self) -> Result<Vec<u8>, RpcError> {
        let secret = self.controllers.new_secret().map(Vec::from);
        secret.ok_or_else(|| internal("the system has no random bytes for a token key"))
    }

    pub(super) fn token_record(&self, id: u64) -> Result<UserTokenRecord, RpcError> {
        let store = self.group.state().store();
        let record = USER_TOKENS.get(&store.snapshot(), id).map_err(internal)?;
        record.ok_or_else(|| RpcError::new(ErrorCode::NotFound, format!("token {id}")))
    }

    fn token_info(&self, id: u64) -> Result<TokenInfo, RpcError> {
        Ok(info(id, self.token_record(id)?))
    }

    pub(super) async fn list_tokens(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let request: ListTokensRequest = request.decode()?;
        let caller = self.caller_with_scope(principal, request.caller).await?;
        self.group.linearize().await?;
        let store = self.group.state().store();
        let (mut tokens, mut seen, mut next_after_id) = (Vec::new(), 0, 0);
        let first = request.after_id.saturating_add(1);
        USER_TOKENS
            .scan(&store.snapshot(), first, &mut |id, record| {
                if seen == PAGE_MAX {
                    next_after_id = id - 1;
                    return Ok(false);
                }
                seen += 1;
                if is_managed_by(&caller, &record.bearer) {
                    tokens.push(info(id, record));
                }
                Ok(true)
            })
            .map_err(internal)?;
        Ok(Reply::new(&ListTokensReply {
            tokens,
            next_after_id,
        }))
    }

    pub(super) async fn change_token(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let request: ChangeTokenRequest = request.decode()?;
        check_proved(principal)?;
        check_not_gateway_token(&request.caller)?;
        let (caller, shown) = self.identify(principal, request.caller).await?;
        self.group.require_leader()?;
        self.group.linearize().await?;
        let id = if request.token.is_empty() {
            request.id
        } else {
            self.token_id(&request.token)?
        };
        let record = self.token_record(id)?;
        let is_renewer = shown.as_ref().is_some_and(|(_, own)| {
            !own.user.is_empty() && record.renewer.as_ref() == Some(&own.user)
        });
        let is_own = (shown.as_ref()).is_some_and(|(own, _)| [id, record.parent].contains(own));
        let is_permitted = match &caller.scope {
            Some(scope) if scope.is_read_only => is_own,
            _ => {
                is_managed_by(&caller, &record.bearer)
                    || (is_renewer && is_no_wider(&record.bearer, &caller))
            }
        };
        if !is_permitted {
            if let Some(scope) = &caller.scope {
                return Err(scope.refusal(&format!("token {id}")).into());
            }
            let message =
                format!("token {id}: only its user, its renewer and the superuser may change it");
            return Err(RpcError::new(ErrorCode::NotPermitted, message));
        }
        let lifetime_ms = request.lifetime_ms;
        if lifetime_ms != 0 && record.login.is_some() {
            let message =
                format!("token {id} comes from a login, and only another login extends it");
            return Err(RpcError::new(ErrorCode::NotPermitted, message));
        }
        let command = ChangeUserToken { id, lifetime_ms };
        self.commit(CommandKind::ChangeUserToken(command)).await?;
        let info = self.token_info(id)?;
        let what = if info.revoked { "revoked" } else { "renewed" };
        audit(what, id, &info, caller.uid, shown.map_or(0, |(id, _)| id));
        Ok(Reply::new(&ChangeTokenReply { info }))
    }

    /// The number of a genuine token, good or not.
    pub(super) fn token_id(&self, token: &[u8]) -> Result<u64, RpcError> {
        let store = self.group.state().store();
        let cluster = store.snapshot().cluster_record().map_err(internal)?;
        let key = user_token_key(&cluster, claimed_id(token).unwrap_or(0))
            .ok_or_else(|| RpcError::new(ErrorCode::NotFound, "the token is unknown"))?;
        Ok(key.verify(token)?)
    }

    pub(super) async fn who_am_i(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let request: WhoAmIRequest = request.decode()?;
        let (caller, token) = self.identify(principal, request.caller).await?;
        let login = token.as_ref().and_then(|it| it.1.login.clone());
        let login = login.unwrap_or_default();
        let reply = WhoAmIReply {
            source: login.source,
            subject: login.subject.unwrap_or_default(),
            dropped_groups: login.dropped_groups,
            real_user: token
                .as_ref()
                .map(|it| it.1.real_user.clone())
                .unwrap_or_default(),
            caller: Caller {
                token: Vec::new(),
                ..caller
            },
            token: token.map(|(id, record)| info(id, record)),
        };
        Ok(Reply::new(&reply))
    }
}

/// Notes what became of a token: whose it is, and who did it with which other.
fn audit(what: &str, id: u64, info: &TokenInfo, by_uid: u32, by_token: u64) {
    tracing::info!(
        target: "audit",
        token = id,
        user = info.user,
        uid = info.bearer.uid,
        acts_for_others = info.acts_for_others,
        name = Some(info.name.as_str()).filter(|it| !it.is_empty()),
        scope = info.bearer.scope.as_ref().map(ToString::to_string),
        by_uid,
        by_token,
        outcome = what,
        "token"
    );
}

pub(super) fn info(id: u64, record: UserTokenRecord) -> TokenInfo {
    TokenInfo {
        id,
        user: record.user,
        bearer: record.bearer,
        acts_for_others: record.acts_for_others,
        issued_at_ms: record.issued_at_ms,
        expires_at_ms: record.expires_at_ms,
        renewable_until_ms: record.renewable_until_ms,
        revoked: record.revoked,
        is_s3_key: record.is_s3_key,
        name: record.name,
    }
}
