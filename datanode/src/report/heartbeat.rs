//! Registers with the leader and then keeps it informed: a heartbeat at every interval, and at once when a replica or
//! a volume changed for the worse or a seal was confirmed.
//!
//! A leader that does not know this process (a new one, or our volumes were away) makes it register again, which is
//! idempotent.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use cairn_daemon::blocking;
use cairn_daemon::identity::Uuid;
use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::common::CertificateExpiry;
use cairn_protocol::messages::datanode::{
    ClusterDirections, HeartbeatReply, HeartbeatRequest, LogMark, RegisterDatanodeReply,
    RegisterDatanodeRequest, VolumeReport,
};
use cairn_protocol::messages::session::FailedReplica;
use cairn_protocol::rpc::RpcError;
use cairn_protocol::{ErrorCode, Failure, Method, level};

use super::{Leader, Readiness, Reports};
use crate::cluster::Identity;
use crate::error::DatanodeError;
use crate::scrubber::Scrubber;
use crate::transfer::Transfer;
use crate::volumes::Volumes;

/// Replicas told of in one heartbeat.
const CHANGED_MAX: usize = 1000;

/// However much changes, heartbeats that a leader answers come no more often than this in one interval.
const CHANGES_PER_INTERVAL: u32 = 20;

/// Pause before the next attempt while no leader answers. A new one places nothing on datanodes that it has not heard, so who
/// creates a file waits for this, too.
const NO_LEADER_PAUSE: Duration = Duration::from_millis(200);

/// So long after the first failure they follow each other that quickly: an election is over by then.
const ELECTION: Duration = Duration::from_secs(5);

/// How long a shutdown waits for the leader to hear of it.
const LAST_HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);

/// Who we say we are.
#[derive(Clone, Debug)]
pub(crate) struct Introduction {
    pub address: String,
    /// Of the HTTP gateway; empty without one.
    pub http_address: String,
    /// Of the HDFS data port; empty without one.
    pub hdfs_data_address: String,
    pub host: String,
    pub rack: String,
    pub is_ssd: bool,
    /// 16 random bytes of this process.
    pub boot_nonce: Vec<u8>,
}

/// The component that talks to the leader.
pub(crate) struct Reporter {
    pub(crate) introduction: Introduction,
    pub(crate) interval: Duration,
    pub(crate) leader: Leader,
    pub(crate) volumes: Arc<Volumes>,
    pub(crate) transfer: Transfer,
    pub(crate) reports: Reports,
    pub(crate) scrubber: Arc<Scrubber>,
    /// Paths of volumes whose failure the leader has been told of.
    pub(crate) known_failed: BTreeSet<PathBuf>,
    /// The last mark that a leader gave this datanode. `mark::keep` saves it.
    pub(crate) mark: watch::Sender<Option<LogMark>>,
    /// Tells who waits for it that this datanode is registered.
    pub(crate) registered: Arc<watch::Sender<Option<DatanodeId>>>,
    /// See [`crate::Datanode::check_ready`].
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) certificates: watch::Receiver<Option<CertificateExpiry>>,
}

/// Why the heartbeat stops.
enum Stop {
    /// Register again.
    Unknown,
    /// The daemon ends.
    Shutdown,
    /// A volume's key was removed.
    Locked(DatanodeError),
}

impl Reporter {
    /// Runs until `stop`; fails only if this datanode cannot belong to the cluster.
    pub(crate) async fn run(mut self, stop: CancellationToken) -> Result<(), DatanodeError> {
        if self.volumes.has_new_volume() {
            self.readiness
                .set_objection(Some("a disk may have been replaced".to_owned()), false);
        }
        loop {
            let Some(identity) = self.register_until(&stop).await? else {
                return Ok(());
            };
            if let Err(failure) = self.continue_report(identity).await {
                tracing::debug!(error = %failure, "replica report will be retried");
            }
            self.registered.send_replace(Some(identity.datanode));
            match self.heartbeats(identity, &stop).await {
                Stop::Unknown => {
                    tracing::info!("the leader does not know this datanode, registering again")
                }
                Stop::Shutdown => return Ok(()),
                Stop::Locked(error) => return Err(error),
            }
        }
    }

    async fn register_until(
        &mut self,
        stop: &CancellationToken,
    ) -> Result<Option<Identity>, DatanodeError> {
        let mut waiting = false;
        loop {
            match self.register().await? {
                Ok(identity) => return Ok(Some(identity)),
                Err(failure) if !waiting && !stop.is_cancelled() => {
                    waiting = true;
                    tracing::warn!(error = %failure, "cannot register yet");
                }
                Err(failure) => tracing::debug!(error = %failure, "cannot register yet"),
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(None),
                () = sleep(NO_LEADER_PAUSE) => {}
            }
        }
    }

    /// One attempt. The outer error ends the daemon.
    async fn register(&mut self) -> Result<Result<Identity, Failure>, DatanodeError> {
        let volumes = self.volume_reports().await;
        self.volumes.check_still_unlocked()?;
        let store = Arc::clone(&self.volumes.store);
        let highest_chunk = blocking(move || store.highest_chunk()).await;
        let Introduction {
            address,
            http_address,
            hdfs_data_address,
            host,
            rack,
            is_ssd,
            boot_nonce,
        } = self.introduction.clone();
        let request = RegisterDatanodeRequest {
            uuid: self.volumes.uuid.0.to_vec(),
            cluster_id: self
                .volumes
                .cluster()
                .map(|cluster| cluster.0.to_vec())
                .unwrap_or_default(),
            address,
            host,
            rack,
            is_ssd,
            local_socket: String::new(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            boot_nonce,
            volumes,
            http_address,
            hdfs_data_address,
            datanode: self.volumes.node().unwrap_or(0),
            level: level::SUPPORTED,
            highest_chunk: highest_chunk.0,
            former_clusters: Vec::from_iter(self.volumes.former_clusters()),
            mark: self.mark.borrow().clone(),
            encryption: Some(self.volumes.encryption()),
        };
        let reply: Result<RegisterDatanodeReply, RpcError> =
            self.leader.call(Method::RegisterDatanode, &request).await;
        let reply = match reply {
            Ok(reply) => {
                // No write is admitted before the keys in this reply have been learned.
                self.volumes.require_encryption(reply.requires_encryption);
                reply
            }
            Err(error) if error.code() == ErrorCode::WrongCluster => {
                return Err(DatanodeError::WrongCluster(
                    self.wrong_cluster(&error.failure.message),
                ));
            }
            Err(error) if error.code() == ErrorCode::PreconditionFailed => {
                return Err(DatanodeError::Forgotten {
                    volumes: self.volumes.paths(),
                    refusal: error.failure.message,
                });
            }
            Err(error) if error.code() == ErrorCode::AlreadyExists => {
                return Err(DatanodeError::Duplicate(error.failure.message));
            }
            Err(error) => return Ok(Err(error.failure)),
        };
        let Ok(cluster) = <[u8; 16]>::try_from(reply.cluster_id.as_slice()) else {
            return Ok(Err(Failure::new(
                ErrorCode::Malformed,
                "a cluster id must have 16 bytes",
            )));
        };
        let identity = Identity {
            cluster,
            datanode: DatanodeId(reply.datanode),
        };
        self.join(identity, reply.adopted).await?;
        // The leader asks for a new report after every registration, at once or later.
        self.reports.cancel();
        Ok(self
            .learn(identity, &reply.directions, false)
            .map(|()| identity))
    }

    fn wrong_cluster(&self, theirs: &str) -> String {
        let ours = self
            .volumes
            .cluster()
            .map_or_else(|| "no cluster".to_owned(), |id| format!("cluster {id}"));
        format!(
            "the volumes of this datanode belong to {ours}, but the namenodes report: {theirs}; \
             check `namenodes`, start it with --adopt if the cluster was recovered, or give it \
             empty volumes"
        )
    }

    /// Writes down whose we are before anybody can give us data to keep.
    async fn join(&mut self, identity: Identity, adopted: bool) -> Result<(), DatanodeError> {
        let (volumes, cluster) = (Arc::clone(&self.volumes), Uuid(identity.cluster));
        blocking(move || {
            if adopted {
                volumes.adopt(cluster)?;
                tracing::info!(%cluster, "the volumes now belong to the recovered cluster");
            }
            volumes.join(cluster, identity.datanode.0)
        })
        .await
    }

    async fn volume_reports(&self) -> Vec<VolumeReport> {
        let replicas = &self.transfer.replicas;
        let mut reports = replicas.volume_reports(self.known_failed.clone()).await;
        reports.extend_from_slice(&self.volumes.left_out);
        reports
    }

    /// Takes in what the leader says. Queues a full report if it asks for one, or if `report`.
    fn learn(
        &mut self,
        identity: Identity,
        directions: &ClusterDirections,
        report: bool,
    ) -> Result<(), Failure> {
        let cluster = &self.transfer.cluster;
        if !cluster.learn(identity, directions)? {
            return Err(Failure::new(
                ErrorCode::StaleTerm,
                "reply from a leader with a stale term",
            ));
        }
        self.leader.peers().set_hello(cluster.hello(None));
        self.leader.learn(&directions.namenodes);
        if directions.report_replicas || report {
            self.reports.request(&directions.digests);
        }
        Ok(())
    }

    /// Sends pages of a pending report until the next heartbeat is due.
    async fn continue_report(&mut self, identity: Identity) -> Result<(), Failure> {
        let (nonce, replicas) = (&self.introduction.boot_nonce, &self.transfer.replicas);
        let sent = self
            .reports
            .send(&mut self.leader, identity, nonce, replicas, self.interval);
        sent.await
            .map_err(|it| Failure::new(it.code, format!("replica report: {}", it.message)))
    }

    async fn heartbeats(&mut self, identity: Identity, stop: &CancellationToken) -> Stop {
        let mut failing_since = None;
        loop {
            let started = Instant::now();
            let due = started + self.interval;
            let volumes = self.volume_reports().await;
            if let Err(error) = self.volumes.check_still_unlocked() {
                return Stop::Locked(error);
            }
            let mut result = self.heartbeat(identity, volumes.clone(), false).await;
            if result.is_ok() {
                result = self.continue_report(identity).await;
            }
            self.readiness.set_connected(result.is_ok());
            match result {
                Ok(()) => failing_since = None,
                Err(failure) if is_unknown(failure.code) => return Stop::Unknown,
                Err(failure) => {
                    // Namenodes of the same process stop with this.
                    if failing_since.is_none() && !stop.is_cancelled() {
                        tracing::warn!(error = %failure, "heartbeat failed");
                    }
                    failing_since.get_or_insert(started);
                }
            }
            let next = async {
                if let Some(since) = failing_since {
                    let early = since.elapsed() < ELECTION;
                    let pause = if early {
                        NO_LEADER_PAUSE
                    } else {
                        self.interval
                    };
                    return sleep(pause.min(self.interval)).await;
                }
                if self.reports.is_pending() {
                    return;
                }
                // Many changes can wait for one heartbeat.
                let changed = self.transfer.replicas.changes().wait();
                if timeout_at(due, changed).await.is_err() {
                    return;
                }
                sleep_until(started + self.interval / CHANGES_PER_INTERVAL).await;
            };
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = next => continue,
            }
            // A leader that misses this notices the silence a few seconds later.
            let last = self.heartbeat(identity, volumes, true);
            let _ = timeout(LAST_HEARTBEAT_TIMEOUT, last).await;
            return Stop::Shutdown;
        }
    }

    async fn heartbeat(
        &mut self,
        identity: Identity,
        volumes: Vec<VolumeReport>,
        is_stopping: bool,
    ) -> Result<(), Failure> {
        let replicas = &self.transfer.replicas;
        let taken = replicas.changes().take(CHANGED_MAX);
        let failed: BTreeSet<PathBuf> = volumes
            .iter()
            .filter(|volume| volume.failed)
            .map(|volume| volume.path.clone().into())
            .collect();
        let request = HeartbeatRequest {
            datanode: identity.datanode.0,
            boot_nonce: self.introduction.boot_nonce.clone(),
            volumes,
            changed: taken
                .chunks
                .iter()
                .filter_map(|chunk| replicas.find(*chunk))
                .collect(),
            failed_sources: taken.sources.iter().map(failed_source).collect(),
            write_streams: self.transfer.budget.stream_count() as u32,
            reads: self.transfer.reads.count() as u32,
            certificates: *self.certificates.borrow(),
            traffic: Some(self.transfer.metrics.traffic()),
            oldest_unscrubbed_ms: self.scrubber.oldest_unscrubbed_ms(),
            is_stopping,
            mark: self.mark.borrow().clone(),
            is_refilling: self.readiness.is_refilling(),
            encryption: None,
        };
        let reply: Result<HeartbeatReply, RpcError> =
            self.leader.call(Method::Heartbeat, &request).await;
        let reply = match reply {
            Ok(reply) => reply,
            Err(error) => {
                self.transfer.replicas.changes().put_back(taken);
                return Err(error.failure);
            }
        };
        let report = taken.everything;
        if let Err(failure) = self.learn(identity, &reply.directions, report) {
            // A leader whose term is over heard it; the present one has to.
            self.transfer.replicas.changes().put_back(taken);
            return Err(failure);
        }
        self.readiness
            .set_objection(reply.unready, self.reports.has_completed());
        self.transfer.cluster.journals_allowed.cancel();
        self.volumes.require_encryption(reply.requires_encryption);
        self.known_failed = failed;
        if reply.mark.is_some() && reply.mark != *self.mark.borrow() {
            self.mark.send_replace(reply.mark);
        }
        Ok(())
    }
}

fn failed_source((source, code): (&(ChunkId, DatanodeId), &ErrorCode)) -> FailedReplica {
    let (chunk, datanode) = source;
    FailedReplica {
        chunk: chunk.0,
        datanode: datanode.0,
        code: *code as u32,
    }
}

/// The leader answers, but not to us as we are: everything else is tried again with the next heartbeat.
fn is_unknown(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotFound
            | ErrorCode::SessionExpired
            | ErrorCode::PreconditionFailed
            | ErrorCode::NotPermitted
    )
}
