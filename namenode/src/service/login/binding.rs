//! Binds a user name to the first person who logs in under it, and lets the superuser change that
//! (ADR 44).

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::binding::{
    BoundIdentity, KERBEROS, ListBindingsReply, ListBindingsRequest, SetBindingReply,
    SetBindingRequest,
};
use cairn_protocol::names::check_name;
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::LoginError;
use super::account::Account;
use crate::namespace::command::{CommandKind, SetBinding};
use crate::service::principal::Principal;
use crate::service::tokens::{check_not_gateway_token, check_proved};
use crate::service::{NamenodeService, internal};
use crate::store::{TOKENS_OF_USER, binding};

const SUBJECT_BYTES_MAX: usize = 1024;
const IDENTITIES_MAX: usize = 32;
const PAGE_BYTES: usize = 64 << 10;

fn invalid(message: impl Into<String>) -> RpcError {
    RpcError::new(ErrorCode::InvalidArgument, message.into())
}

impl NamenodeService {
    fn identities(&self, user: &str) -> Result<Vec<BoundIdentity>, RpcError> {
        binding::get(&self.group.state().store().snapshot(), user).map_err(internal)
    }

    /// Commits what `change` makes of the identities, until that changes nothing.
    async fn update_binding(
        &self,
        user: &str,
        change: impl Fn(&mut Vec<BoundIdentity>) -> Result<(), RpcError>,
    ) -> Result<(), RpcError> {
        loop {
            let old = self.identities(user)?;
            let mut new = old.clone();
            change(&mut new)?;
            if new == old {
                return Ok(());
            }
            if new.len() > IDENTITIES_MAX
                || new.iter().any(|it| it.subject.len() > SUBJECT_BYTES_MAX)
            {
                return Err(invalid(format!(
                    "a name has at most {IDENTITIES_MAX} identities, with subjects of at most {SUBJECT_BYTES_MAX} bytes"
                )));
            }
            self.commit(CommandKind::SetBinding(SetBinding {
                user: user.to_owned(),
                old,
                new,
            }))
            .await?;
        }
    }

    /// Binds a name that is free for this login, and refuses one that is another person's.
    pub(super) async fn bind(&self, account: &Account) -> Result<(), LoginError> {
        if let Some((user, own)) = &account.binding {
            self.update_binding(user, |bound| {
                if bound.iter().all(|it| it.issuer != own.issuer)
                    && self.may_join(account, own, bound)?
                {
                    bound.push(own.clone());
                }
                Ok(())
            })
            .await?;
        }
        self.require_binding(account)
    }

    fn shares_names(&self, identity: &BoundIdentity) -> bool {
        let mut tables = self
            .logins
            .providers
            .issuers()
            .iter()
            .map(|it| it.settings());
        identity.issuer == KERBEROS
            || tables.any(|it| it.shares_names && it.issuer == identity.issuer)
    }

    /// Whether a name that is `bound` only at other providers is free at that of `own`.
    fn may_join(
        &self,
        account: &Account,
        own: &BoundIdentity,
        bound: &[BoundIdentity],
    ) -> Result<bool, RpcError> {
        if bound.is_empty()
            || (self.shares_names(own) && bound.iter().any(|it| self.shares_names(it)))
        {
            return Ok(true);
        }
        // A user who logged in both ways before level 15 keeps both.
        let ids = TOKENS_OF_USER.page(
            &self.group.state().store().snapshot(),
            account.bearer.uid,
            0,
            usize::MAX,
        );
        let records = ids
            .map_err(internal)?
            .into_iter()
            .filter_map(|id| self.token_record(id).ok());
        let mut logins = records
            .filter(|it| !it.revoked && it.real_user.is_empty())
            .filter_map(|it| it.login);
        Ok(logins.any(|it| it.subject.is_none() && it.source == account.login.source))
    }

    pub(super) fn require_binding(&self, account: &Account) -> Result<(), LoginError> {
        let Some((user, own)) = &account.binding else {
            return Ok(());
        };
        if self.identities(user)?.contains(own) {
            return Ok(());
        }
        // The caller has proved this identity, and needs it to ask the operator for help.
        let cause = format!(
            "the name `{user}` is bound to another identity than {own}; the superuser can change that with `dfs admin binding`"
        );
        tracing::warn!(target: "audit", subject = account.subject, cause, "login refused");
        Err(RpcError::new(
            ErrorCode::Unauthenticated,
            format!("login refused: {cause}"),
        )
        .into())
    }

    async fn require_bindings(&self) -> Result<(), RpcError> {
        self.group.require_leader()?;
        self.group.linearize().await
    }

    pub(in crate::service) async fn list_bindings(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let ListBindingsRequest { caller, after, .. } = request.decode()?;
        self.require_superuser(principal, caller, "list bindings")
            .await?;
        self.require_bindings().await?;
        let reply = ListBindingsReply {
            bindings: binding::page(&self.group.state().store().snapshot(), &after, PAGE_BYTES)
                .map_err(internal)?,
        };
        Ok(Reply::new(&reply))
    }

    pub(in crate::service) async fn set_binding(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let SetBindingRequest {
            caller,
            mut user,
            identity,
            adds,
            ..
        } = request.decode()?;
        check_proved(principal)?;
        check_not_gateway_token(&caller)?;
        self.require_superuser(principal, caller, "change a binding")
            .await?;
        self.require_bindings().await?;
        check_name(&user)?;
        identity.iter().try_for_each(|it| self.check_identity(it))?;
        let uid = self.user_ids(&user).await?.map(|it| it.uid);
        match uid {
            Some(uid) => user = self.canonical_name(&user, uid).await?,
            None if self.identities(&user)?.is_empty() => {
                return Err(invalid(format!("there is no user `{user}`")));
            }
            None => {}
        }
        self.update_binding(&user, |bound| {
            // Dropping the subject of a provider that shares names would only let another one join.
            let stays = |old: &BoundIdentity| {
                identity.as_ref().is_some_and(|new| {
                    new.issuer != old.issuer && self.shares_names(new) && self.shares_names(old)
                })
            };
            bound.retain(|it| adds || stays(it));
            bound.extend(identity.clone().filter(|it| !bound.contains(it)));
            Ok(())
        })
        .await?;
        let mut revoked = 0;
        if !adds {
            revoked = self
                .revoke_matching(|_, it| {
                    it.bearer.uid != 0 && (Some(it.bearer.uid) == uid || it.user == user)
                })
                .await?;
        }
        tracing::info!(target: "audit", user, ?identity, adds, revoked, "binding changed");
        let mut reply = SetBindingReply::default();
        (reply.revoked, reply.identities) = (revoked, self.identities(&user)?);
        Ok(Reply::new(&reply))
    }

    /// Refuses an identity that no login can have.
    fn check_identity(&self, identity: &BoundIdentity) -> Result<(), RpcError> {
        let (providers, subject) = (&self.logins.providers, &identity.subject);
        let mut known = Vec::from_iter(
            providers
                .issuers()
                .iter()
                .map(|it| it.settings().issuer.as_str()),
        );
        known.extend(providers.kerberos().map(|_| KERBEROS));
        if !known.contains(&identity.issuer.as_str()) {
            return Err(invalid(format!(
                "`{:.200}` is not among the cluster's issuers: {}",
                identity.issuer,
                known.join(", ")
            )));
        }
        if subject.is_empty() != (identity.issuer == KERBEROS) || subject.trim() != subject {
            return Err(invalid(
                "an OIDC issuer needs a subject without surrounding spaces, and `kerberos` takes none",
            ));
        }
        Ok(())
    }
}
