//! Resolves an authenticated name to ids, in the order that gateways use: the name table, then the
//! name service. Only `superusers` yields uid 0.

use cairn_daemon::users::{NameServiceError, UserIds};
use cairn_identity::Identity;
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::login::Vouched;
use cairn_protocol::messages::names::NameKind;
use cairn_protocol::names::check_name;
use cairn_protocol::rpc::RpcError;

use super::{LoginError, refused};
use crate::namespace::command::{CommandKind, RegisterNames};
use crate::service::NamenodeService;
use crate::service::client::check_caller;

/// The user that a login's token is for.
pub(super) struct Account {
    pub(super) subject: String,
    pub(super) user: String,
    pub(super) real_user: String,
    pub(super) bearer: Caller,
}

impl Account {
    /// The realm or the issuer. A service's principals on a thousand hosts thus share a token.
    pub(super) fn source(&self) -> &str {
        self.subject.rsplit('@').next().unwrap_or_default()
    }
}

fn unavailable(error: NameServiceError) -> RpcError {
    RpcError::new(ErrorCode::Unavailable, error.to_string())
}

impl NamenodeService {
    /// An unknown user gets an entry in the name table. Unknown groups are left out.
    pub(super) async fn account(&self, identity: Identity) -> Result<Account, LoginError> {
        let Identity {
            subject,
            user,
            groups,
            is_superuser,
        } = identity;
        let mut bearer = Caller::default();
        if !is_superuser {
            let unfit = |cause: &str| {
                refused(format_args!(
                    "{subject} maps to the user `{user:.255}`: {cause}"
                ))
            };
            if user != "root" {
                check_name(&user).map_err(|failure| unfit(&failure.message))?;
            }
            if self.logins.registers_users && self.user_ids(&user).await?.is_none() {
                self.require_writable_names().await?;
                let names = RegisterNames {
                    users: vec![user.clone()],
                    groups: Vec::new(),
                    is_provisional: true,
                };
                self.commit(CommandKind::RegisterNames(names)).await?;
            }
            let ids = self
                .user_ids(&user)
                .await?
                .ok_or_else(|| unfit("it has no account, and gateway.register_users is off"))?;
            if ids.uid == 0 {
                return Err(unfit("its uid is 0, which only `superusers` grants"));
            }
            (bearer.uid, bearer.gid, bearer.groups) = (ids.uid, ids.gid, ids.groups);
        }
        for group in groups.iter().filter(|it| check_name(it).is_ok()) {
            bearer
                .groups
                .extend(self.group_id(group).await?.filter(|gid| *gid != 0));
        }
        bearer.groups.sort_unstable();
        bearer.groups.dedup();
        check_caller(&bearer)?;
        Ok(Account {
            subject,
            user,
            real_user: String::new(),
            bearer,
        })
    }

    /// The account of `real`, or of the other user that it asks and is allowed to act for.
    pub(super) async fn effective_account(
        &self,
        real: Identity,
        vouched: &Vouched,
    ) -> Result<Account, LoginError> {
        let user = match vouched.effective_user.as_str() {
            "" => real.user.clone(),
            other => self.kerberos()?.short_name(other)?,
        };
        if user == real.user {
            return self.account(real).await;
        }
        let deny = |cause: &str| {
            LoginError::Refused(
                ErrorCode::PermissionDenied,
                format!(
                    "{} at {} may not act for {user}: {cause}",
                    real.subject, vouched.address
                ),
            )
        };
        let proxy = self
            .logins
            .providers
            .proxy_user(&real.user)
            .ok_or_else(|| deny("it is not in `proxy_users`"))?;
        if !vouched
            .address
            .parse()
            .is_ok_and(|it| proxy.allows_host(it))
        {
            return Err(deny("the address is not in its `hosts`"));
        }
        if !proxy.allows_user(&user) && !self.is_member(&user, proxy.groups()).await? {
            return Err(deny("the user is in neither its `users` nor its `groups`"));
        }
        let effective = Identity {
            subject: real.subject,
            user,
            groups: Vec::new(),
            is_superuser: false,
        };
        Ok(Account {
            real_user: real.user,
            ..self.account(effective).await?
        })
    }

    async fn is_member(&self, user: &str, groups: &[String]) -> Result<bool, RpcError> {
        if let Some(ids) = self.user_ids(user).await? {
            for group in groups {
                if self
                    .group_id(group)
                    .await?
                    .is_some_and(|gid| gid == ids.gid || ids.groups.contains(&gid))
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    async fn user_ids(&self, name: &str) -> Result<Option<UserIds>, RpcError> {
        match self.table_id(NameKind::User, name).await? {
            Some(uid) => Ok(Some(UserIds::private(uid))),
            None => self.name_service.user(name).await.map_err(unavailable),
        }
    }

    async fn group_id(&self, name: &str) -> Result<Option<u32>, RpcError> {
        match self.table_id(NameKind::Group, name).await? {
            Some(gid) => Ok(Some(gid)),
            None => self.name_service.group(name).await.map_err(unavailable),
        }
    }
}
