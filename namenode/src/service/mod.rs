//! What the namenode answers: authorise, stamp, translate, call. No logic of the namespace and none of the controllers.
//!
//! `client` answers clients, `feed` tells them what changes, `datanode` answers datanodes, `admin`, `maintenance`, `backup` and `status` operators, `audit` notes what clients change, `slow` which of that took long, `locks` who waits for one; `tokens` issues those of users, `principal` believes them;
//! `grants` mints tokens and fills in
//! what replicated state does not hold (addresses, tokens).

mod admin;
mod audit;
mod backup;
mod barrier;
mod buckets;
mod client;
mod clients;
mod datanode;
mod datanode_state;
mod encryption;
mod expiry;
mod feed;
mod find_name;
mod finished;
mod footprints;
mod grants;
mod hadoop_tokens;
mod handles;
mod hidden_state;
mod leased_files;
mod leases;
mod limit;
mod load;
mod locks;
mod login;
mod lost_files;
mod machines;
mod maintenance;
mod mirror;
mod names;
mod prepare;
pub(crate) mod principal;
mod query;
mod quorum;
mod quota;
mod readers;
mod recall;
mod revocation;
mod s3_keys;
mod securing;
mod sharing;
mod slow;
mod snapshots;
mod space;
mod status;
mod status_frame;
mod storage;
mod subscriptions;
mod sync;
mod synced_files;
mod tokens;
mod trash;

use std::sync::{Arc, Mutex, PoisonError};

use cairn_daemon::Clock;
use cairn_daemon::audit::AuditLog;
use cairn_daemon::cache::ExpiringCache;
use cairn_daemon::config::HdfsAddresses;
use cairn_daemon::telemetry::Metrics;
use cairn_daemon::users::NameService;
use cairn_protocol::ids::InodeId;
use cairn_protocol::inode_handle::HandleKey;
use cairn_protocol::messages::admin::SlowRequest;
use cairn_protocol::messages::common::{CertificateExpiry, FailureInfo};
use cairn_protocol::net::{Proof, Role};
use cairn_protocol::rpc::{FramedStream, Hello, Peer, Reply, Request, RpcError, Service};
use cairn_protocol::{ErrorCode, Failure, Method};

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::config::{self, NamenodeConfig};
use crate::consensus::group::Group;
use crate::controllers::Controllers;
use crate::founding::Founder;
use crate::metrics::ServiceMetrics;
use crate::monitor::Monitor;
use crate::namespace::command::{CommandKind, Outcome};
use crate::removal::Removed;
use crate::store::tail::Tail;

pub(crate) use backup::Exports;
use limit::Limit;
pub(crate) use login::refresh_issuer_keys;
use principal::Principal;
pub(crate) use securing::Security;

/// What the service is made of.
pub(crate) struct Parts {
    pub group: Group,
    pub controllers: Arc<Controllers>,
    pub clock: Clock,
    pub monitor: Monitor,
    pub exports: Exports,
    pub certificates: watch::Receiver<Option<CertificateExpiry>>,
    /// `host:port` of this member as others reach it.
    pub address: String,
    /// Where Hadoop clients reach this process.
    pub hdfs: HdfsAddresses,
    /// The Hadoop RPC and HTTP ports of this process.
    pub gateway_ports: Vec<u32>,
    /// The directory of the S3 buckets.
    pub s3_root: String,
    /// Founds a cluster when an operator says so.
    pub founder: Founder,
    /// Whether this member was removed.
    pub removed: Removed,
    /// Counters of this process.
    pub metrics: Metrics,
    /// The most entries that a recursive removal checks for permission.
    pub recursive_remove_entries_max: usize,
    /// Of changes, if the settings name a file.
    pub audit_log: Option<AuditLog>,
    /// Cancelled when the process is about to end: calls that only wait are answered.
    pub stopping: CancellationToken,
}

/// The cluster that this member belongs to, once it is known. Shared with whoever introduces this process.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterCell(Arc<Mutex<Option<[u8; 16]>>>);

impl ClusterCell {
    pub fn get(&self) -> Option<[u8; 16]> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set(&self, cluster: [u8; 16]) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(cluster);
    }
}

/// Answers every connection of this process.
pub(crate) struct NamenodeService {
    group: Group,
    controllers: Arc<Controllers>,
    clock: Clock,
    monitor: Monitor,
    exports: Exports,
    certificates: watch::Receiver<Option<CertificateExpiry>>,
    /// Held from reading the settings until their change is applied.
    changing_settings: tokio::sync::Mutex<()>,
    /// Held from the check of a datanode's new state until it is applied, so that two do not count on each other.
    changing_datanodes: tokio::sync::Mutex<()>,
    address: String,
    hdfs: HdfsAddresses,
    gateway_ports: Vec<u32>,
    s3_root: String,
    founder: Founder,
    removed: Removed,
    cluster: ClusterCell,
    metrics: Metrics,
    counters: ServiceMetrics,
    recursive_remove_entries_max: usize,
    audit_log: Option<AuditLog>,
    stopping: CancellationToken,
    polls: Limit,
    name_hints: Arc<crate::namespace::NameHints>,
    recall_waiters: Limit,
    recalls: recall::Recalls,
    readers: readers::Readers,
    sharing: sharing::Sharing,
    /// Taken before the lock of the feed, and never held across an await.
    subscriptions: Mutex<subscriptions::Router>,
    footprints: footprints::Footprints,
    name_service: NameService,
    logins: login::Logins,
    security: Security,
    /// Large files that were synced in full while they had this tail.
    synced_before: ExpiringCache<InodeId, Tail>,
    /// By token id.
    handle_keys: ExpiringCache<u64, Arc<HandleKey>>,
    /// Whether a datanode lacks the encryption that is required, and when that was looked up.
    has_plain_volume: Mutex<Option<(tokio::time::Instant, bool)>>,
    load: load::Load,
    waiting_changes: slow::Waiting,
    /// Requests that took long: changes here, and what gateways told.
    slow: Mutex<Vec<SlowRequest>>,
}

impl NamenodeService {
    pub fn new(parts: Parts, cluster: ClusterCell) -> Self {
        let counters = ServiceMetrics::new(&parts.metrics);
        // No other namenode, and no earlier run of this one, may have used the same subscription ids.
        let first_id = parts.group.id().rotate_left(11) ^ parts.clock.now_ns();
        let router =
            subscriptions::Router::new(first_id, config::default_subscription_memory().bytes());
        Self {
            group: parts.group,
            controllers: parts.controllers,
            clock: parts.clock,
            monitor: parts.monitor,
            exports: parts.exports,
            certificates: parts.certificates,
            changing_settings: tokio::sync::Mutex::default(),
            changing_datanodes: tokio::sync::Mutex::default(),
            address: parts.address,
            hdfs: parts.hdfs,
            gateway_ports: parts.gateway_ports,
            s3_root: parts.s3_root,
            founder: parts.founder,
            removed: parts.removed,
            cluster,
            metrics: parts.metrics,
            counters,
            recursive_remove_entries_max: parts.recursive_remove_entries_max,
            audit_log: parts.audit_log,
            stopping: parts.stopping,
            polls: Limit::polls(config::default_polls_max()),
            name_hints: Arc::default(),
            recall_waiters: Limit::recall_waiters(config::default_recall_waiters_max()),
            recalls: recall::Recalls::new(),
            readers: readers::Readers::default(),
            sharing: sharing::Sharing::new(),
            subscriptions: Mutex::new(router),
            footprints: footprints::Footprints::default(),
            name_service: NameService::default(),
            logins: login::Logins::default(),
            security: Security::default(),
            synced_before: ExpiringCache::default(),
            handle_keys: ExpiringCache::default(),
            has_plain_volume: Mutex::default(),
            load: load::Load::new(),
            waiting_changes: slow::Waiting::default(),
            slow: Mutex::default(),
        }
    }

    /// Replaces the default limits with the configured ones.
    pub fn with_limits(mut self, config: &NamenodeConfig) -> Self {
        self.polls = Limit::polls(config.polls_max);
        self.recall_waiters = Limit::recall_waiters(config.recall_waiters_max);
        self.router().bytes_max = config.subscription_memory.bytes();
        self
    }

    async fn dispatch(&self, peer: &Peer, request: Request) -> Result<Reply, RpcError> {
        let method = Method::from_number(request.method).ok_or_else(|| unknown_method(&request))?;
        if peer.proof.certifies(Role::Machine) && method == Method::Login {
            return Box::pin(self.login(peer, request)).await;
        }
        if peer.proof == Proof::Anonymous && peer.hello.token.is_empty() {
            // The connection stays unproved, so the limits for strangers apply to it.
            match method {
                Method::Login => return Box::pin(self.login(peer, request)).await,
                Method::Logout => return self.logout(request).await,
                Method::Join => return Box::pin(self.join(peer, request)).await,
                Method::RenewCertificate => {
                    return Box::pin(self.renew_certificate(peer, request)).await;
                }
                Method::LoginMethods => return self.login_methods(false),
                Method::RelayToIssuer => {
                    return Box::pin(self.relay_to_issuer(request)).await;
                }
                _ => {}
            }
        }
        let principal = match self.authenticate(peer, method).await {
            Ok(principal) => principal,
            Err(refused) => {
                self.audit(peer, None, method, Some(&refused));
                return Err(refused);
            }
        };
        peer.standing.prove();
        let result = self.answer(peer, &principal, method, request).await;
        self.audit(peer, Some(&principal), method, result.as_ref().err());
        result.map_err(|error| self.redirect_if_damaged(error))
    }

    /// Makes a client ask another namenode for what this one cannot read.
    fn redirect_if_damaged(&self, mut error: RpcError) -> RpcError {
        if error.code() == ErrorCode::Internal
            && self.group.state().store().damage().is_some()
            && self.group.has_other_voters()
        {
            error.failure.code = ErrorCode::Unavailable;
        }
        error
    }

    /// Proposes a command of the leader. A refusal by apply is an error.
    async fn commit(&self, command: CommandKind) -> Result<Outcome, RpcError> {
        let outcome = self.group.propose(command).await?.outcome;
        match outcome_failure(&outcome) {
            Some(failure) => Err(failure.into()),
            None => Ok(outcome),
        }
    }

    async fn answer(
        &self,
        peer: &Peer,
        principal: &Principal,
        method: Method,
        request: Request,
    ) -> Result<Reply, RpcError> {
        match method {
            Method::Query => self.query(&peer.address, principal, request).await,
            Method::Mutate => self.change_files(peer, principal, request).await,
            Method::ClusterInfo => self.cluster_info(),
            Method::OpenSession => self.open_session(peer, principal, request).await,
            Method::KeepAlive => self.keep_alive(principal, request).await,
            Method::LeaseHolder => self.lease_holder(request),
            Method::Flushed => self.flushed(principal, request),
            Method::Sync => self.sync(principal, request).await,
            Method::Changes => self.changes(principal, request).await,
            Method::Finished => self.finished(&peer.address, principal, request).await,
            Method::Subscribe => self.subscribe(principal, request).await,
            Method::Share => self.share(principal, request).await,
            Method::FindName => self.find_name(&peer.address, principal, request).await,
            Method::Recalls => self.poll_recalls(principal, request).await,
            Method::ReportReplicas => self.report_replicas(request),
            Method::WaitLock => self.wait_lock(principal, request).await,
            Method::ListTrash => self.list_trash(&peer.address, principal, request).await,
            Method::LookUpNames => self.look_up_names(request).await,
            Method::RegisterNames => self.register_names(principal, request).await,
            Method::RetireName => self.retire_name(principal, request).await,
            Method::RegisterDatanode => self.register_datanode(peer, request).await,
            Method::SetStoragePolicy => {
                self.set_storage_policy(&peer.address, principal, request)
                    .await
            }
            Method::GetStoragePolicy => {
                self.storage_policy(&peer.address, principal, request).await
            }
            Method::StorageUsage => self.storage_usage(&peer.address, principal, request).await,
            Method::AssessLayout => self.assess_layout(&request),
            Method::GetMirror => self.get_mirror(principal, request).await,
            Method::SetMirror => self.set_mirror(principal, request).await,
            Method::FlushMounts => self.flush_mounts(principal, request).await,
            Method::LocateStripe => self.locate_stripe(request).await,
            Method::Heartbeat => self.heartbeat(request).await,
            Method::ReplicaReport => self.replica_report(request).await,
            Method::FoundCluster => self.found_cluster(peer, principal, request).await,
            Method::AddNamenode => self.add_namenode(peer, principal, request).await,
            Method::RemoveNamenode => self.remove_namenode(principal, request).await,
            Method::TransferLeadership => self.transfer_leadership(principal, request).await,
            Method::SetDatanodeState => self.set_datanode_state(principal, request).await,
            Method::RaiseLevel => self.raise_level(principal, request).await,
            Method::SetSettings => self.set_settings(principal, request).await,
            Method::SetBackgroundSettings => self.set_background_settings(principal, request).await,
            Method::SetPaused => self.set_paused(principal, request).await,
            Method::EndRecovery => self.end_recovery(principal, request).await,
            Method::BeginBackup => self.begin_backup(principal, request).await,
            Method::ReadBackup => self.read_backup(principal, request).await,
            Method::EndBackup => self.end_backup(principal, request).await,
            Method::Status => self.status(principal, request).await,
            Method::StatusPage => self.status_page(principal, request).await,
            Method::Background => self.background(principal),
            Method::Space => Box::pin(self.space_report()).await,
            Method::Fsck => self.fsck(principal, request).await,
            Method::FsckFiles => self.fsck_files(principal, request).await,
            Method::ListLeasedFiles => self.list_leased_files(principal, request).await,
            Method::Metrics => self.metrics(principal),
            Method::IssueToken => self.issue_token(principal, request).await,
            Method::IssueS3Key => self.issue_s3_key(principal, request).await,
            Method::FetchBucketSettings => self.fetch_bucket_settings(request).await,
            Method::FetchS3Key => self.fetch_s3_key(principal, request).await,
            Method::Login => Box::pin(self.login(peer, request)).await,
            Method::LoginMethods => self.login_methods(true),
            Method::IssueDelegationToken => self.issue_delegation_token(principal, request).await,
            Method::FetchDelegationToken => self.fetch_delegation_token(principal, request).await,
            Method::BlockKeys => self.block_keys(peer).await,
            Method::Logout => self.logout(request).await,
            Method::RevokeUser => self.revoke_user(principal, request).await,
            Method::RotateTokenKey => self.rotate_token_key(principal, request).await,
            Method::ListTokens => self.list_tokens(principal, request).await,
            Method::ChangeToken => self.change_token(principal, request).await,
            Method::WhoAmI => self.who_am_i(principal, request).await,
            Method::OkToStop => Box::pin(self.ok_to_stop(principal, request)).await,
            Method::FindLostFiles => {
                Box::pin(self.find_lost_files(&peer.address, principal, request)).await
            }
            Method::RelayToIssuer => Box::pin(self.relay_to_issuer(request)).await,
            Method::ListExpiry => {
                Box::pin(self.list_expiry(&peer.address, principal, request)).await
            }
            Method::HiddenState => {
                Box::pin(self.hidden_state(&peer.address, principal, request)).await
            }
            Method::FindExpired => {
                Box::pin(self.find_expired(&peer.address, principal, request)).await
            }
            Method::Top => Box::pin(self.top(principal, request)).await,
            Method::RateLimits => Box::pin(self.rate_limits(principal, request)).await,
            Method::ListBindings => Box::pin(self.list_bindings(principal, request)).await,
            Method::SetBinding => Box::pin(self.set_binding(principal, request)).await,
            Method::ListClients => {
                Box::pin(self.list_clients(&peer.address, principal, request)).await
            }
            Method::EvictClient => Box::pin(self.evict_client(principal, request)).await,
            Method::EncryptionStatus => Box::pin(self.encryption_status(principal, request)).await,
            Method::RequireEncryption => {
                Box::pin(self.require_encryption(principal, request)).await
            }
            Method::Join => Box::pin(self.join(peer, request)).await,
            Method::RenewCertificate => Box::pin(self.renew_certificate(peer, request)).await,
            Method::ChangeSecurity => Box::pin(self.change_security(principal, request)).await,
            Method::ListMachines => Box::pin(self.list_machines(principal, request)).await,
            Method::IssueConsoleLink => Box::pin(self.issue_console_link(principal, request)).await,
            Method::Compact => Box::pin(self.compact(principal, request)).await,
            Method::Greet => self.greet(request).await,
            Method::RaftAppend
            | Method::RaftVote
            | Method::RaftSnapshotStep
            | Method::RaftTransfer
            | Method::RaftTerm
            | Method::ReadIndex => self.group.handle(peer, method, request).await,
            Method::Hello
            | Method::Instruct
            | Method::OpenWrite
            | Method::Packet
            | Method::PacketAck
            | Method::ReadReplica
            | Method::ReadRanges
            | Method::Probe
            | Method::LocateReplica => {
                let message = format!("{} is not for a namenode", method.name());
                Err(RpcError::new(ErrorCode::NotSupported, message))
            }
        }
    }
}

impl Service for NamenodeService {
    fn admit(&self, theirs: &Hello, proof: Proof) -> Result<(), Failure> {
        self.admit_guest(theirs, proof)
    }

    fn hello(&self, _theirs: &Hello) -> Result<Hello, Failure> {
        Ok(Hello::new("namenode", self.cluster.get(), self.group.id()))
    }

    async fn call(&self, peer: &Peer, request: Request) -> Result<Reply, RpcError> {
        let (method, since) = (request.method, tokio::time::Instant::now());
        let result = self.dispatch(peer, request).await;
        self.counters.answered(
            method,
            since.elapsed(),
            result.as_ref().err().map(RpcError::code),
        );
        result
    }

    async fn stream(&self, _peer: &Peer, _stream: FramedStream) {
        // A namenode has no streams: the connection is closed.
    }

    fn runtime_for(&self, peer: &Peer) -> Option<tokio::runtime::Handle> {
        (peer.hello.role == "namenode").then(|| self.group.runtime().clone())
    }

    fn is_heavy(&self, method: u16) -> bool {
        [
            Method::FindName,
            Method::Login,
            Method::Join,
            Method::RenewCertificate,
            Method::Fsck,
            Method::StorageUsage,
            Method::FsckFiles,
            Method::ListLeasedFiles,
            Method::ListTrash,
            Method::ReadBackup,
            Method::Status,
            Method::StatusPage,
            Method::Background,
            Method::RaftSnapshotStep,
            Method::ReplicaReport,
            Method::Changes,
            Method::Finished,
            Method::Subscribe,
            Method::FindLostFiles,
            Method::Top,
        ]
        .into_iter()
        .any(|heavy| u16::from(heavy) == method)
    }
}

/// Clients recognize this wording.
fn unknown_method(request: &Request) -> RpcError {
    let message = format!("method {} is unknown to this version", request.method);
    RpcError::new(ErrorCode::NotSupported, message)
}

/// The failure inside an outcome, if it is one.
fn outcome_failure(outcome: &Outcome) -> Option<Failure> {
    if outcome.code == 0 {
        return None;
    }
    let info = FailureInfo {
        code: outcome.code,
        message: outcome.message.clone(),
    };
    Some(info.into())
}

/// A store failure while answering a read: the process goes on, the caller learns that it is our fault.
fn internal(error: impl std::fmt::Display) -> RpcError {
    RpcError::new(ErrorCode::Internal, error.to_string())
}
