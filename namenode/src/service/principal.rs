//! Who asks, and what proves it. With `auth = "simple"` connections are in the clear, and what a request says is believed.
//! Otherwise a node is what its certificate says, and a user is the one whose token comes with the connection or the request.

use cairn_daemon::users::NameServiceError;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::login::LOGIN_ROLE;
use cairn_protocol::net::{Proof, Role, Roles};
use cairn_protocol::rpc::{Hello, Peer, RpcError};
use cairn_protocol::s3_key::is_gateway_token;
use cairn_protocol::user_token::{UserTokenKey, claimed_id};
use cairn_protocol::{ErrorCode, Failure, Method};

use super::client::check_caller;
use super::{NamenodeService, grants, internal};
use crate::namespace::{GENERATIONS_MAX, session_owner};
use crate::store::records::{ClusterRecord, UserTokenRecord};
use crate::store::{Read, SESSIONS, USER_TOKENS};

/// User and group that nobody is: as whom a node asks that brings no token of a user.
pub(super) const NOBODY: u32 = 65_534;

/// Who is at the other end of a connection, as far as it is proved.
#[derive(Clone, Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "a box would cost each request an allocation"
)]
pub(crate) enum Principal {
    /// Whoever it says, in the clear.
    Believed,
    /// A user of this machine whom the kernel has named, on a cluster without `auth`.
    Local(Caller),
    /// Whoever it says: the superuser in person.
    Operator,
    /// A namenode or datanode. Its gateway asks for users, each with a token of his.
    Node,
    /// The user of a token.
    User(u64, UserTokenRecord),
}

impl Principal {
    /// Whether the connection is one user's, and not that of a node or an operator.
    pub(super) fn is_user(&self) -> bool {
        matches!(self, Self::Local(_) | Self::User(..))
    }

    /// Whose sessions this one may use; empty where everybody is believed.
    pub fn owner(&self) -> String {
        match self {
            Self::Believed => String::new(),
            Self::Local(user) => session_owner::of_user(user),
            Self::Operator => "operator".to_owned(),
            Self::Node => "node".to_owned(),
            Self::User(_, record) => session_owner::of_user(&record.bearer),
        }
    }

    /// Whether it may know what users asked of gateways: a node, or where everybody is believed the superuser.
    pub fn is_gateway(&self, claimed: &Caller) -> bool {
        match self {
            Self::Believed => claimed.uid == 0,
            Self::Node => true,
            Self::Local(_) | Self::Operator | Self::User(..) => false,
        }
    }
}

/// What this member knows of a genuine token that was not revoked.
#[expect(
    clippy::large_enum_variant,
    reason = "a box would cost each request an allocation"
)]
enum Known {
    Good(u64, UserTokenRecord),
    Expired(u64),
    /// It has expired, and a machine's agent will extend it.
    Lapsed(u64),
    Nothing,
}

fn unauthenticated(message: impl Into<String>) -> RpcError {
    RpcError::new(ErrorCode::Unauthenticated, message)
}

fn token_wanted() -> RpcError {
    unauthenticated(
        "this cluster requires a token: join this machine with `sudo dfs join`, run `dfs login`, or get one with `dfs token issue`, pass it with --token-file or CAIRN_TOKEN",
    )
}

/// The role without whose certificate a method is refused.
fn needed_role(method: Method) -> Option<Role> {
    match method {
        Method::RegisterDatanode
        | Method::Heartbeat
        | Method::ReplicaReport
        | Method::LocateStripe => Some(Role::Datanode),
        Method::Greet
        | Method::RaftAppend
        | Method::RaftVote
        | Method::RaftSnapshotStep
        | Method::RaftTransfer
        | Method::RaftTerm
        | Method::ReadIndex
        | Method::FetchDelegationToken => Some(Role::Namenode),
        Method::FetchS3Key | Method::FetchBucketSettings => Some(Role::S3),
        _ => None,
    }
}

impl NamenodeService {
    /// Fails if one without a certificate brings no genuine token: nothing that he asks would be answered.
    pub(super) fn admit_guest(&self, theirs: &Hello, proof: Proof) -> Result<(), Failure> {
        if proof != Proof::Anonymous || theirs.role == LOGIN_ROLE {
            return Ok(());
        }
        if theirs.token.is_empty() {
            return Err(token_wanted().failure);
        }
        // One that has expired, or that this member has not heard of, is looked at again with the first request.
        match self.known_user_token(&theirs.token) {
            Ok(_) => Ok(()),
            Err(refused) => Err(refused.failure),
        }
    }

    /// Who asks, if he may ask for `method` at all.
    pub(super) async fn authenticate(
        &self,
        peer: &Peer,
        method: Method,
    ) -> Result<Principal, RpcError> {
        if let Some(role) = needed_role(method)
            && !peer.proof.allows(role)
        {
            let message = format!(
                "{} needs the certificate of a {}",
                method.name(),
                role.name()
            );
            return Err(unauthenticated(message));
        }
        let roles = match peer.proof {
            Proof::Clear => {
                self.admit_plain(peer, needed_role(method))?;
                return Ok(Principal::Believed);
            }
            Proof::Local(uid) => {
                return Ok(Principal::Local(Box::pin(self.local_user(uid)).await?));
            }
            Proof::Anonymous => None,
            Proof::Certified(roles) => Some(roles),
        };
        // The membership decides among namenodes, whose tables may lag.
        if needed_role(method) != Some(Role::Namenode) {
            self.machine_of(peer)?;
        }
        let has = |role| roles.is_some_and(|roles| roles.contains(role));
        if has(Role::Operator) {
            return Ok(Principal::Operator);
        }
        if has(Role::Namenode) || has(Role::Datanode) {
            return Ok(Principal::Node);
        }
        if peer.hello.token.is_empty() {
            return Err(token_wanted());
        }
        if is_gateway_token(&peer.hello.token) {
            return Err(unauthenticated(
                "a gateway's token cannot open a connection",
            ));
        }
        let (id, record) = self.user_token(&peer.hello.token).await?;
        Ok(Principal::User(id, record))
    }

    async fn local_user(&self, uid: u32) -> Result<Caller, RpcError> {
        let unavailable =
            |error: NameServiceError| RpcError::new(ErrorCode::Unavailable, error.to_string());
        let names = &self.name_service;
        let ids = match names.account(uid).await.map_err(unavailable)? {
            Some((_, ids)) => ids,
            None => {
                (names.without_account(uid).await.map_err(unavailable)?).map_err(unauthenticated)?
            }
        };
        Ok(Caller {
            uid,
            gid: ids.gid,
            groups: ids.groups,
            ..Caller::default()
        })
    }

    /// Whether this is the token of root on a namenode's machine.
    pub(super) fn is_root_of_namenode(&self, token: &UserTokenRecord) -> Result<bool, RpcError> {
        let id = token.login.as_ref().map_or(0, |it| it.machine);
        let machine = self.machine(id)?.filter(|_| token.bearer.uid == 0);
        Ok(machine
            .is_some_and(|it| Roles::from_bits(it.description.roles).contains(Role::Namenode)))
    }

    /// Fails unless the caller could read the cluster's secrets anyway. A token that can be revoked
    /// is not enough, except that of root on a namenode's machine.
    pub(super) async fn require_operator(
        &self,
        principal: &Principal,
        caller: Caller,
        what: &str,
    ) -> Result<(), RpcError> {
        let is_operator = match principal {
            Principal::Believed => !self.is_joined(),
            Principal::Operator => true,
            Principal::Local(_) | Principal::Node => false,
            Principal::User(_, token) => self.is_root_of_namenode(token)?,
        };
        if !is_operator {
            let message = format!(
                "{what}: this reaches the cluster's secrets, and needs root on a namenode's machine or an operator's certificate"
            );
            return Err(RpcError::new(ErrorCode::NotPermitted, message));
        }
        self.require_superuser(principal, caller, what).await
    }

    /// In whose name a request is carried out. A request's own token counts more than its connection's.
    /// Refuses a token with a scope, so a method serves none unless it is written for that.
    pub(super) async fn caller(
        &self,
        principal: &Principal,
        claimed: Caller,
    ) -> Result<Caller, RpcError> {
        let caller = self.caller_with_scope(principal, claimed).await?;
        match &caller.scope {
            Some(scope) => Err(scope
                .refusal("a token with a scope cannot administer")
                .into()),
            None => Ok(caller),
        }
    }

    /// Like [`Self::caller`], for a method that keeps to the caller's scope.
    pub(super) async fn caller_with_scope(
        &self,
        principal: &Principal,
        claimed: Caller,
    ) -> Result<Caller, RpcError> {
        Ok(self.identify(principal, claimed).await?.0)
    }

    /// Like [`Self::caller_with_scope`], with the token that says so.
    pub(super) async fn identify(
        &self,
        principal: &Principal,
        mut claimed: Caller,
    ) -> Result<(Caller, Option<(u64, UserTokenRecord)>), RpcError> {
        let token = std::mem::take(&mut claimed.token);
        (claimed.session, claimed.scope) = (0, None);
        check_caller(&claimed)?;
        let (id, record) = match principal {
            Principal::Believed => return Ok((claimed, None)),
            Principal::Local(user) if claimed.uid == user.uid => {
                let umask = claimed.umask;
                return Ok((
                    Caller {
                        umask,
                        ..user.clone()
                    },
                    None,
                ));
            }
            Principal::Local(user) => {
                return Err(unauthenticated(format!(
                    "uid {} may not act as uid {}: only root and the user who runs this cluster may use another name",
                    user.uid, claimed.uid
                )));
            }
            Principal::User(..) if is_gateway_token(&token) => {
                return Err(unauthenticated("only a node may use a gateway's token"));
            }
            _ if !token.is_empty() => self.user_token(&token).await?,
            Principal::Operator => return Ok((claimed, None)),
            Principal::Node => {
                let nobody = Caller {
                    uid: NOBODY,
                    gid: NOBODY,
                    umask: claimed.umask,
                    ..Caller::default()
                };
                return Ok((nobody, None));
            }
            Principal::User(id, record) => (*id, record.clone()),
        };
        let caller = if record.acts_for_others {
            Caller {
                scope: record.bearer.scope.clone(),
                ..claimed
            }
        } else {
            Caller {
                umask: claimed.umask,
                session: 0,
                ..record.bearer.clone()
            }
        };
        Ok((caller, Some((id, record))))
    }

    /// A token's record, if it is genuine and good now.
    pub(super) async fn user_token(
        &self,
        token: &[u8],
    ) -> Result<(u64, UserTokenRecord), RpcError> {
        if let Known::Good(id, record) = self.known_user_token(token)? {
            return Ok((id, record));
        }
        // This member may not have heard of it, or that it was renewed.
        self.group.linearize().await?;
        match self.known_user_token(token)? {
            Known::Good(id, record) => Ok((id, record)),
            Known::Expired(id) => Err(unauthenticated(format!(
                "token {id} has expired: ask for another one (`dfs login` or `dfs token issue`)"
            ))),
            // After an outage, the request may come before the agent's. The client tries again.
            Known::Lapsed(id) => Err(RpcError::new(
                ErrorCode::Unavailable,
                format!(
                    "token {id} has expired, and the agent of its machine has not extended it: see `systemctl status cairn-agent`"
                ),
            )),
            Known::Nothing => Err(unauthenticated(
                "token is not known, or expired long ago: ask for another one (`dfs login` or `dfs token issue`)",
            )),
        }
    }

    fn known_user_token(&self, token: &[u8]) -> Result<Known, RpcError> {
        let store = self.group.state().store();
        let snapshot = store.snapshot();
        let cluster = snapshot.cluster_record().map_err(internal)?;
        let claimed = claimed_id(token).unwrap_or(0);
        // A token that this member lacks may have a key that it lacks too.
        let key = user_token_key(&cluster, claimed).filter(|_| claimed <= cluster.last_user_token);
        let Some(key) = key else {
            return Ok(Known::Nothing);
        };
        let now_ms = grants::cluster_time_ms(self.group.clock(), &cluster);
        let id = match is_gateway_token(token) {
            true => key.verify_for_gateway(token, now_ms)?,
            false => key.verify(token)?,
        };
        let Some(mut record) = USER_TOKENS.get(&snapshot, id).map_err(internal)? else {
            return Ok(Known::Nothing);
        };
        if record.revoked {
            return Err(unauthenticated(format!("token {id} was revoked")));
        }
        let mut above = record.parent;
        for _ in 0..GENERATIONS_MAX {
            if above == 0 {
                break;
            }
            match USER_TOKENS.get(&snapshot, above).map_err(internal)? {
                Some(parent) if parent.revoked => {
                    let message = format!("token {id} was revoked with token {above}");
                    return Err(unauthenticated(message));
                }
                Some(parent) => {
                    // A token loses a group with the login that issued it, whose groups are sorted.
                    if parent.login.is_some() && parent.bearer.uid != 0 {
                        record
                            .bearer
                            .groups
                            .retain(|it| parent.bearer.groups.binary_search(it).is_ok());
                    }
                    above = parent.parent;
                }
                // Over for good, or revoked some time ago.
                None => return Ok(Known::Nothing),
            }
        }
        if now_ms >= record.expires_at_ms {
            let is_of_machine = record.login.is_some_and(|it| it.machine != 0);
            return Ok(match is_of_machine && now_ms < record.renewable_until_ms {
                true => Known::Lapsed(id),
                false => Known::Expired(id),
            });
        }
        Ok(Known::Good(id, record))
    }

    /// Fails if the session was opened by somebody else: with it go open chunks, locks and remembered answers.
    /// False if this member does not know the session.
    pub(super) fn check_session(&self, principal: &Principal, id: u64) -> Result<bool, RpcError> {
        if matches!(principal, Principal::Believed) {
            return Ok(true);
        }
        let store = self.group.state().store();
        let record = SESSIONS
            .get(&store.snapshot(), id.into())
            .map_err(internal)?;
        match record {
            Some(record) if !session_owner::may_adopt(&principal.owner(), &record.owner) => {
                let message = match record.owner.is_empty() {
                    true => format!(
                        "session {id} has not named its user since the upgrade: try again in a minute"
                    ),
                    false => format!("session {id} belongs to another user"),
                };
                Err(RpcError::new(ErrorCode::PermissionDenied, message))
            }
            known => Ok(known.is_some()),
        }
    }

    /// Notes who was refused, and what operators did, where anybody has to prove anything.
    pub(super) fn audit(
        &self,
        peer: &Peer,
        principal: Option<&Principal>,
        method: Method,
        refused: Option<&RpcError>,
    ) {
        if peer.proof == Proof::Clear {
            return;
        }
        let denied = refused.is_some_and(|error| {
            matches!(
                error.code(),
                ErrorCode::Unauthenticated | ErrorCode::PermissionDenied | ErrorCode::NotPermitted
            )
        });
        let is_change = matches!(
            method,
            Method::AddNamenode
                | Method::RemoveNamenode
                | Method::TransferLeadership
                | Method::SetDatanodeState
                | Method::FoundCluster
                | Method::RaiseLevel
                | Method::SetSettings
                | Method::SetBackgroundSettings
                | Method::SetPaused
                | Method::EndRecovery
                | Method::BeginBackup
                | Method::EndBackup
                | Method::IssueToken
                | Method::IssueS3Key
                | Method::IssueDelegationToken
                | Method::RevokeUser
                | Method::RotateTokenKey
                | Method::ChangeToken
                | Method::RegisterNames
                | Method::RetireName
                | Method::SetStoragePolicy
                | Method::SetMirror
                | Method::SetBinding
                | Method::EvictClient
                | Method::RequireEncryption
                | Method::ChangeSecurity
        );
        if !denied && !is_change {
            return;
        }
        let (who, token) = match principal {
            Some(Principal::User(id, record)) => (record.user.clone(), *id),
            Some(principal) => (principal.owner(), 0),
            None => (String::new(), 0),
        };
        let outcome = refused.map_or_else(|| "ok".to_owned(), ToString::to_string);
        tracing::info!(
            target: "audit",
            from = peer.address.as_str(),
            role = peer.hello.role.as_str(),
            operation = method.name(),
            user = who,
            token,
            outcome,
            "request"
        );
    }
}

/// The key of the token with this id; `None` if it was dropped, or no token was issued yet.
pub(super) fn user_token_key(cluster: &ClusterRecord, id: u64) -> Option<UserTokenKey> {
    let rotated = cluster
        .user_token_keys
        .iter()
        .rfind(|key| key.first_token <= id);
    let secret = rotated.map_or(&cluster.user_token_secret, |key| &key.secret);
    Some(UserTokenKey {
        cluster: cluster.cluster_id.as_slice().try_into().ok()?,
        secret: secret.as_slice().try_into().ok()?,
    })
}
