//! Takes a cluster from open to closed, and changes its CA (ADR 70).
//!
//! A new CA waits in a file of each namenode's machine. The leader stores it only when all members
//! speak TLS, because until then anyone could read the log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_protocol::config::Auth;
use cairn_protocol::messages::security::{
    ClusterAuthority, OpenStatus, SecurityAction, SecurityReply, SecurityRequest,
};
use cairn_protocol::net::{Openness, Role, Roles, Tls};
use cairn_protocol::rpc::{Peer, Reply, Request, RpcError};
use cairn_protocol::{ErrorCode, level};
use futures::future::join_all;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::principal::Principal;
use super::{NamenodeService, internal};
use crate::authority;
use crate::namespace::command::{CommandKind, RotateKeys};
use crate::store::Read;
use crate::store::security::{self, SecurityRecord};

const INTERVAL: Duration = Duration::from_millis(200);

/// Every peer with a session or a heartbeat calls the leader within this time.
const PLAIN_PEER_KEPT: Duration = Duration::from_secs(15);
const PLAIN_PEERS_MAX: usize = 20_000;
const PLAIN_PEERS_NAMED: usize = 20;
const JOIN_TOKEN_LIFETIME_MAX: Duration = Duration::from_secs(366 * 24 * 3600);

/// How this namenode is secured.
#[derive(Default)]
pub(crate) struct Security {
    auth: Auth,
    /// Only on a joined machine.
    tls: Option<Tls>,
    /// What the machine's directory held at the start.
    new_authority: Option<ClusterAuthority>,
    /// When each peer without TLS last sent a request, by its role and address. Held for a look-up.
    plain_peers: Mutex<BTreeMap<String, Instant>>,
}

impl Security {
    /// Blocks.
    pub fn new(
        settings: &cairn_protocol::config::SecuritySettings,
        tls: Option<&Tls>,
    ) -> anyhow::Result<Self> {
        let machine = settings.machine();
        Ok(Self {
            auth: settings.auth,
            tls: tls.filter(|_| machine.is_some()).cloned(),
            new_authority: machine
                .as_ref()
                .map(authority::read_new)
                .transpose()?
                .flatten(),
            plain_peers: Mutex::default(),
        })
    }

    fn plain_peers(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        self.plain_peers
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

fn precondition(message: impl Into<String>) -> RpcError {
    RpcError::new(ErrorCode::PreconditionFailed, message)
}

impl NamenodeService {
    pub fn with_security(self, security: Security) -> Self {
        Self { security, ..self }
    }

    /// Whether this namenode has a certificate of the cluster's own CA.
    pub(super) fn is_joined(&self) -> bool {
        self.security.tls.is_some()
    }

    /// What this namenode allows. Meaningful only if it [is joined](Self::is_joined).
    pub(super) fn openness(&self) -> Openness {
        self.security
            .tls
            .as_ref()
            .map_or(Openness::Closed, Tls::openness)
    }

    /// What machines may rely on. The leader restricts itself a moment before that is stored.
    pub(super) fn agreed_openness(&self) -> Result<Openness, RpcError> {
        Ok(match (self.security_record()?, self.openness()) {
            (Some(record), own) => own.min(record.openness()),
            (None, Openness::Closed) => Openness::Closed,
            (None, _) => Openness::Open,
        })
    }

    /// The stored record, unless it may have been planted while the cluster was open.
    fn security_record(&self) -> Result<Option<SecurityRecord>, RpcError> {
        let stored = security::get(&self.group.state().store().snapshot()).map_err(internal)?;
        let lineage = self.security.new_authority.as_ref().map(|it| it.lineage);
        Ok(stored.filter(|it| lineage.is_none_or(|own| own == it.authority.lineage)))
    }

    /// The cluster's id if a recovery has given it one, and else empty.
    pub(super) fn recovered_as(&self) -> Result<Vec<u8>, RpcError> {
        let cluster = self
            .group
            .state()
            .store()
            .snapshot()
            .cluster_record()
            .map_err(internal)?;
        Ok(cluster
            .recovery
            .as_ref()
            .map(|_| cluster.cluster_id.clone())
            .unwrap_or_default())
    }

    pub(super) fn trusts_previous_authority(&self) -> Result<bool, RpcError> {
        let now_ms = authority::now_ms(&self.clock);
        Ok(self
            .security_record()?
            .is_some_and(|it| now_ms < it.authority.previous_until_ms))
    }

    /// The cluster's CA, and whether it is stored yet.
    pub(super) fn authority(&self) -> Result<(ClusterAuthority, bool), RpcError> {
        if !self.is_joined() {
            let message = "this cluster keeps no CA of its own: it was not created by `dfs setup`, \
                           nor secured by `dfs admin secure`";
            return Err(RpcError::new(ErrorCode::NotSupported, message));
        }
        match (self.security_record()?, &self.security.new_authority) {
            (Some(record), _) => Ok((record.authority, true)),
            (None, Some(new)) => Ok((new.clone(), false)),
            (None, None) => {
                let message = format!(
                    "the namenode at {} has not received the cluster's CA yet",
                    self.address
                );
                Err(RpcError::new(ErrorCode::Unavailable, message))
            }
        }
    }

    /// Follows the stored openness. As the leader, stores a new CA as soon as that is safe.
    pub async fn maintain_security(self: Arc<Self>, stop: CancellationToken) -> anyhow::Result<()> {
        let rounds = async {
            while let Some(tls) = self.security.tls.as_ref() {
                match self.security_record() {
                    Ok(Some(record)) => {
                        tls.restrict(record.openness());
                        if record.openness() == Openness::Closed {
                            break;
                        }
                    }
                    _ => {
                        if let Err(error) = self.store_new_authority(tls).await {
                            tracing::debug!(%error, "the new CA is not stored yet");
                        }
                    }
                }
                sleep(INTERVAL).await;
            }
        };
        stop.run_until_cancelled(rounds).await;
        stop.cancelled().await;
        Ok(())
    }

    async fn store_new_authority(&self, tls: &Tls) -> Result<(), RpcError> {
        self.group.require_leader()?;
        let (authority, _) = self.authority()?;
        if self.founded_cluster()?.feature_level < level::V0_6
            || !self.plain_members().await.is_empty()
        {
            return Ok(());
        }
        tls.restrict(Openness::ExceptNamenodes);
        let record = SecurityRecord {
            authority,
            openness: tls.openness() as i32,
            last_exposed_key: None,
        };
        self.commit(CommandKind::SetSecurity(Box::new(record)))
            .await?;
        tracing::info!("the namenodes have stored the cluster's CA");
        Ok(())
    }

    /// The addresses of the other members that do not answer over TLS.
    async fn plain_members(&self) -> Vec<String> {
        let mut others = self.group.members();
        others.retain(|it| it.id != self.group.id());
        let checks = others.into_iter().map(async |member| {
            let machine = self.group.machine_at(&member.address).await;
            machine.is_none().then_some(member.address)
        });
        join_all(checks).await.into_iter().flatten().collect()
    }

    /// Decides on a request without TLS, whose method may need a role.
    pub(super) fn admit_plain(&self, peer: &Peer, role: Option<Role>) -> Result<(), RpcError> {
        if !self.is_joined() {
            return Ok(());
        }
        if !self.openness().admits(role) {
            // The client connects again, and then learns the cause.
            let message = "this cluster speaks TLS only: run `sudo dfs join` on this machine";
            return Err(RpcError::new(ErrorCode::Unavailable, message));
        }
        let role = Role::from_name(&peer.hello.role).map_or("client", Role::name);
        let host = peer.address.rsplit_once(':').map_or("", |it| it.0);
        let mut peers = self.security.plain_peers();
        if peers.len() < PLAIN_PEERS_MAX {
            peers.insert(format!("{role} at {host}"), Instant::now());
        }
        Ok(())
    }

    pub(super) fn open_status(&self) -> Option<OpenStatus> {
        if self.security.auth == Auth::Simple {
            return Some(OpenStatus::default());
        }
        if self.openness() == Openness::Closed {
            return None;
        }
        let mut peers = self.security.plain_peers();
        peers.retain(|_, seen| seen.elapsed() < PLAIN_PEER_KEPT);
        Some(OpenStatus {
            is_being_secured: true,
            plain_peers: peers.keys().take(PLAIN_PEERS_NAMED).cloned().collect(),
            plain_peer_count: peers.len() as u64,
        })
    }

    pub(super) async fn change_security(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let SecurityRequest { caller, action } = request.decode()?;
        self.authority()?;
        self.require_operator(principal, caller, "change the cluster's security")
            .await?;
        let _turn = self.changing_settings.lock().await;
        self.group.require_leader()?;
        self.group.linearize().await?;
        let record = self
            .security_record()?
            .ok_or_else(|| precondition("the namenodes have not all joined yet"))?;
        let mut reply = SecurityReply::default();
        match action.ok_or(ErrorCode::NotSupported)? {
            SecurityAction::IssueJoinToken(terms) => {
                let lifetime = Duration::from_millis(terms.lifetime_ms);
                let roles = Roles::from_bits(terms.roles);
                if lifetime.is_zero()
                    || lifetime > JOIN_TOKEN_LIFETIME_MAX
                    || roles.contains(Role::Operator)
                {
                    let message = "a join token lasts at most a year, and makes no operator";
                    return Err(RpcError::new(ErrorCode::InvalidArgument, message));
                }
                let scope = terms.scope.normalised()?;
                let is_client = roles
                    .iter()
                    .all(|it| matches!(it, Role::Machine | Role::Superuser));
                if scope.is_some() && !is_client {
                    let message = "only a client can have a scope, because a node reaches all data";
                    return Err(RpcError::new(ErrorCode::InvalidArgument, message));
                }
                let token = authority::join_token(
                    &record.authority,
                    &self.recovered_as()?,
                    (roles, &scope.unwrap_or_default()),
                    lifetime,
                    &self.clock,
                );
                reply.join_token = token.map_err(internal)?.to_string();
            }
            SecurityAction::Close(is_forced) => self.close(record, is_forced).await?,
            SecurityAction::RotateAuthority(generation)
                if generation != record.authority.generation => {}
            SecurityAction::RotateAuthority(_) => self.rotate_authority(record).await?,
            SecurityAction::RemoveMachine(id) => self.remove_machine(id).await?,
        }
        Ok(Reply::new(&reply))
    }

    async fn close(&self, mut record: SecurityRecord, is_forced: bool) -> Result<(), RpcError> {
        if record.openness() != Openness::Closed {
            if !is_forced {
                self.expect_no_plain_peer()?;
            }
            record.set_openness(Openness::Closed);
            record.last_exposed_key = self.founded_cluster()?.keys.first().map(|it| it.id);
            self.commit(CommandKind::SetSecurity(Box::new(record.clone())))
                .await?;
        }
        self.security
            .tls
            .iter()
            .for_each(|it| it.restrict(Openness::Closed));
        if let Some(current_id) = record.last_exposed_key {
            let secret = self.new_token_secret()?;
            self.commit(CommandKind::RotateKeys(RotateKeys { secret, current_id }))
                .await?;
        }
        Ok(())
    }

    fn expect_no_plain_peer(&self) -> Result<(), RpcError> {
        match self.open_status().filter(|it| it.plain_peer_count > 0) {
            None => Ok(()),
            Some(open) => Err(precondition(format!(
                "in the last {PLAIN_PEER_KEPT:?}, these peers have used no TLS: {} ({} in all). Join \
                 their machines and restart them, or cut them off with --force",
                open.plain_peers.join(", "),
                open.plain_peer_count
            ))),
        }
    }

    async fn rotate_authority(&self, mut record: SecurityRecord) -> Result<(), RpcError> {
        let left_ms =
            (record.authority.previous_until_ms).saturating_sub(authority::now_ms(&self.clock));
        if left_ms > 0 {
            let seconds = left_ms.div_ceil(1000);
            return Err(precondition(format!(
                "certificates of the previous CA are valid for another {seconds} s"
            )));
        }
        record.authority = authority::successor(record.authority, &self.clock).map_err(internal)?;
        self.commit(CommandKind::SetSecurity(Box::new(record)))
            .await
            .map(drop)
    }
}
