//! Maps a proved identity to an account, for Kerberos and OIDC alike (ADR 44). Names resolve in the
//! order that gateways use: the name table, then the name service. Only `superusers` yields uid 0.

use cairn_daemon::users::{NameServiceError, UserIds};
use cairn_identity::{Identity, MappedName};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::binding::{BoundIdentity, KERBEROS};
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::login::Vouched;
use cairn_protocol::messages::names::NameKind;
use cairn_protocol::names::{check_name, is_table_id};
use cairn_protocol::rpc::RpcError;

use super::{LoginError, refused};
use crate::namespace::command::{CommandKind, RegisterNames};
use crate::service::NamenodeService;
use crate::service::client::check_caller;
use crate::store::records::LoginRecord;

/// The user that a login's token is for.
pub(super) struct Account {
    pub(super) subject: String,
    pub(super) user: String,
    pub(super) real_user: String,
    pub(super) bearer: Caller,
    /// Without the client's label. Its source is the realm or the issuer, so a service's principals
    /// on a thousand hosts share a token.
    pub(super) login: LoginRecord,
    pub(super) dropped_groups: Vec<String>,
    /// The canonical name, and the identity to which it must be bound. The superuser and the users
    /// of a proxy need no binding, because the operator's settings name them.
    pub(super) binding: Option<(String, BoundIdentity)>,
}

/// The ids that systems give to `nobody`.
const NOBODY: [u32; 3] = [65534, 65535, u32::MAX - 1];

fn unavailable(error: NameServiceError) -> RpcError {
    RpcError::new(ErrorCode::Unavailable, error.to_string())
}

impl NamenodeService {
    pub(super) async fn account(&self, mut identity: Identity) -> Result<Account, LoginError> {
        let bound = match &identity.issuer {
            Some(issuer) => BoundIdentity::new(issuer, &identity.subject),
            None => BoundIdentity::new(KERBEROS, ""),
        };
        let (mut bearer, mut binding) = (Caller::default(), None);
        if !identity.is_superuser {
            let ids = self.login_ids(&identity).await?;
            (bearer.uid, bearer.gid, bearer.groups) = (ids.uid, ids.gid, ids.groups);
            binding = Some((
                self.canonical_name(&identity.user.name, ids.uid).await?,
                bound.clone(),
            ));
        }
        for group in &identity.groups {
            match self.claimed_group(&bearer, group).await? {
                Ok(gid) => bearer.groups.push(gid),
                Err(reason) => identity.dropped.add(reason, &group.name),
            }
        }
        bearer.groups.sort_unstable();
        bearer.groups.dedup();
        check_caller(&bearer)?;
        let dropped_groups = identity.dropped.into_lines();
        let source = identity
            .issuer
            .as_ref()
            .unwrap_or(&identity.subject)
            .rsplit('@')
            .next();
        let login = LoginRecord {
            source: source.unwrap_or_default().to_owned(),
            subject: Some(bound.subject),
            dropped_groups: dropped_groups.clone(),
            ..LoginRecord::default()
        };
        Ok(Account {
            subject: identity.subject,
            user: identity.user.name,
            real_user: String::new(),
            bearer,
            login,
            dropped_groups,
            binding,
        })
    }

    /// An unknown user gets an entry in the name table.
    async fn login_ids(&self, identity: &Identity) -> Result<UserIds, LoginError> {
        let (subject, user) = (&identity.subject, &identity.user.name);
        let unfit = |cause: &str| {
            refused(format_args!(
                "{subject:.255} maps to the user `{user:.255}`: {cause}"
            ))
        };
        if user != "root" {
            check_name(user).map_err(|failure| unfit(&failure.message))?;
        }
        if self.logins.registers_users && self.user_ids(user).await?.is_none() {
            self.require_writable_names().await?;
            self.check_new_name(NameKind::User, user).await?;
            let names = RegisterNames {
                users: vec![user.clone()],
                is_provisional: true,
                ..RegisterNames::default()
            };
            self.commit(CommandKind::RegisterNames(names)).await?;
        }
        let ids = self.user_ids(user).await?;
        let ids =
            ids.ok_or_else(|| unfit("it has no account, and gateway.register_users is off"))?;
        if ids.uid == 0 {
            return Err(unfit("its uid is 0, which only `superusers` grants"));
        }
        let is_proxy =
            identity.issuer.is_none() && self.logins.providers.proxy_user(user).is_some();
        if (self.is_system(ids.uid) || ids.gid == 0) && !identity.user.is_explicit && !is_proxy {
            return Err(unfit(
                "it is a system account, and no rule spells out its name",
            ));
        }
        Ok(ids)
    }

    fn is_system(&self, id: u32) -> bool {
        id <= self.logins.system_id_max || NOBODY.contains(&id)
    }

    /// The gid of a group that an issuer asserts, or why the login does not get it.
    async fn claimed_group(
        &self,
        bearer: &Caller,
        group: &MappedName,
    ) -> Result<Result<u32, &'static str>, RpcError> {
        if check_name(&group.name).is_err() {
            return Ok(Err("not a valid name"));
        }
        let Some(gid) = self.group_id(&group.name).await? else {
            return Ok(Err("no such group on the leader or in the name table"));
        };
        let reason = match gid {
            0 => return Ok(Err("no claim grants gid 0")),
            _ if group.is_explicit
                || is_table_id(gid)
                || gid == bearer.gid
                || bearer.groups.contains(&gid) =>
            {
                return Ok(Ok(gid));
            }
            _ if self.is_system(gid) => "a system group, which no rule spells out",
            _ if self
                .user_ids(&group.name)
                .await?
                .is_some_and(|it| it.gid == gid) =>
            {
                "another user's private group, which no rule spells out"
            }
            _ => return Ok(Ok(gid)),
        };
        Ok(Err(reason))
    }

    /// One name for all that the name service resolves to `uid`, such as `Ada` and `ada@corp`.
    pub(super) async fn canonical_name(&self, name: &str, uid: u32) -> Result<String, RpcError> {
        if is_table_id(uid) {
            return Ok(name.to_owned());
        }
        let account = self
            .name_service
            .user_by_id(uid)
            .await
            .map_err(unavailable)?;
        account.map(|it| it.0).ok_or_else(|| {
            RpcError::new(
                ErrorCode::Unavailable,
                format!("the name service has no name for uid {uid}"),
            )
        })
    }

    /// The account of `real`, or of the other user that it asks and is allowed to act for.
    pub(super) async fn effective_account(
        &self,
        real: Identity,
        vouched: &Vouched,
    ) -> Result<Account, LoginError> {
        let user = match vouched.effective_user.as_str() {
            "" => real.user.name.clone(),
            other => self.kerberos()?.short_name(other)?,
        };
        if user == real.user.name {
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
            .proxy_user(&real.user.name)
            .ok_or_else(|| deny("it is not in `proxy_users`"))?;
        if !vouched
            .address
            .parse()
            .is_ok_and(|it| proxy.allows_host(it))
        {
            return Err(deny("the address is not in its `hosts`"));
        }
        let is_explicit = proxy.lists_user(&user) || self.is_member(&user, proxy.groups()).await?;
        if !is_explicit && !proxy.allows_user(&user) {
            return Err(deny("the user is in neither its `users` nor its `groups`"));
        }
        let effective = Identity {
            subject: real.subject,
            user: MappedName {
                name: user,
                is_explicit,
            },
            ..Identity::default()
        };
        Ok(Account {
            real_user: real.user.name,
            binding: None,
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

    pub(super) async fn user_ids(&self, name: &str) -> Result<Option<UserIds>, RpcError> {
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
