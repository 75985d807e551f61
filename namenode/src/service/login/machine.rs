//! Tokens for the users of a joined machine, whose agent vouches for them (ADR 70). A user has one
//! token on each machine, which every request of the agent extends.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::login::LoginGrant;
use cairn_protocol::messages::security::LocalUser;
use cairn_protocol::net::{Role, Roles};
use cairn_protocol::rpc::{Peer, RpcError};

use super::token::RETENTION_MS;
use crate::namespace::command::{CommandKind, ExtendLogin, IssueUserToken};
use crate::service::client::check_caller;
use crate::service::principal::{NOBODY, user_token_key};
use crate::service::{NamenodeService, grants, internal};
use crate::store::records::{LoginRecord, UserTokenRecord};
use crate::store::{Read, StoreError, TOKENS_OF_USER, USER_TOKENS};

/// Takes the superuser's ids from a user of a machine whose root is not trusted, as NFS does.
fn without_root(mut user: LocalUser) -> LocalUser {
    if user.ids.uid == 0 {
        user.name = "nobody".to_owned();
        (user.ids.uid, user.ids.gid, user.ids.groups) = (NOBODY, NOBODY, Vec::new());
    } else if user.ids.gid == 0 {
        user.ids.gid = NOBODY;
    }
    user.ids.groups.retain(|&gid| gid != 0);
    user
}

/// The token `id`, or for 0 the newest, if it is one of this user on this machine and can be extended.
fn find(
    read: &impl Read,
    (machine, uid): (u64, u32),
    id: u64,
    now_ms: u64,
) -> Result<Option<(u64, UserTokenRecord)>, StoreError> {
    let cluster = read.cluster_record()?;
    let ids = match id {
        0 => TOKENS_OF_USER.page(read, uid, 0, usize::MAX)?,
        id => vec![id],
    };
    for id in ids.into_iter().rev() {
        let record = USER_TOKENS.get(read, id)?.filter(|it| {
            it.login.as_ref().is_some_and(|it| it.machine == machine)
                && it.bearer.uid == uid
                && !it.revoked
                && now_ms < it.renewable_until_ms
                && user_token_key(&cluster, id).is_some()
        });
        if let Some(record) = record {
            return Ok(Some((id, record)));
        }
    }
    Ok(None)
}

impl NamenodeService {
    pub(super) async fn log_in_local_user(
        &self,
        peer: &Peer,
        user: LocalUser,
        extends: u64,
    ) -> Result<LoginGrant, RpcError> {
        let machine = self.machine_of(peer)?.ok_or_else(|| {
            RpcError::new(
                ErrorCode::Unauthenticated,
                "only a joined machine may vouch for its users",
            )
        })?;
        let (authority, true) = self.authority()? else {
            return Err(RpcError::new(
                ErrorCode::Unavailable,
                "the namenodes have not stored the cluster's CA yet",
            ));
        };
        // A certificate stays valid after its machine has joined again with fewer roles.
        self.group.linearize().await?;
        let recorded = self.machine(machine)?.map(|it| it.description);
        let is_superuser = peer.proof.certifies(Role::Superuser)
            && (recorded.as_ref())
                .is_none_or(|it| Roles::from_bits(it.roles).contains(Role::Superuser));
        let scope = recorded.and_then(|it| it.scope);
        if scope.is_none() && peer.proof.certifies(Role::Scoped) {
            let message =
                "the cluster does not know this machine's scope: run `sudo dfs join` again";
            return Err(RpcError::new(ErrorCode::Unauthenticated, message));
        }
        let LocalUser { name, ids } = match is_superuser {
            true => user,
            false => without_root(user),
        };
        let bearer = Caller {
            uid: ids.uid,
            gid: ids.gid,
            groups: ids.groups,
            scope,
            ..Caller::default()
        };
        check_caller(&bearer)?;
        let locks = &self.logins.issuing;
        let _issuing = locks[(machine ^ u64::from(bearer.uid)) as usize % locks.len()]
            .lock()
            .await;
        let now_ms = grants::cluster_time_ms(self.group.clock(), &self.founded_cluster()?);
        let (store, uid) = (self.group.state().store(), bearer.uid);
        let search = move || find(&store.snapshot(), (machine, uid), extends, now_ms);
        let found = cairn_daemon::blocking(search).await.map_err(internal)?;
        // A token keeps its scope, because its handles stay valid.
        let found = found.filter(|(_, it)| it.bearer.scope == bearer.scope);
        let lifetime_ms = self.logins.lifetime_ms.min(authority.lifetime_ms);
        let command = match found {
            Some((id, it))
                if it.bearer == bearer
                    && it.expires_at_ms >= now_ms + lifetime_ms - lifetime_ms / 6 =>
            {
                return self.grant(id, false);
            }
            Some((id, _)) => CommandKind::ExtendLogin(ExtendLogin {
                login: None,
                id,
                bearer,
                lifetime_ms,
                renewable_ms: RETENTION_MS,
            }),
            None if extends != 0 => {
                let message =
                    format!("token {extends} was revoked, or has not been used for a week");
                return Err(RpcError::new(ErrorCode::NotFound, message));
            }
            None => CommandKind::IssueUserToken(IssueUserToken {
                user: name.clone(),
                // A mount of root serves all users of its machine.
                acts_for_others: uid == 0,
                bearer,
                lifetime_ms,
                renewable_ms: RETENTION_MS,
                until_ms: u64::MAX,
                secret: self.new_token_secret()?,
                login: Some(LoginRecord {
                    source: format!("machine {machine:016x}"),
                    machine,
                    ..LoginRecord::default()
                }),
                ..IssueUserToken::default()
            }),
        };
        let is_new = matches!(command, CommandKind::IssueUserToken(_));
        let token = self.commit(command).await?.id;
        if is_new {
            let (source, from) = (format!("machine {machine:016x}"), &peer.address);
            tracing::info!(target: "audit", token, user = name, uid, source, from, "login");
        }
        self.grant(token, false)
    }
}
