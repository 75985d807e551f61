//! Registration, heartbeats and reports of datanodes.

use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::datanode::{
    ClusterDirections, HeartbeatReply, HeartbeatRequest, LogMark, RegisterDatanodeReply,
    RegisterDatanodeRequest, ReplicaReportReply, ReplicaReportRequest,
};
use cairn_protocol::net::{Certificate, Proof};
use cairn_protocol::rpc::{Peer, Reply, Request, RpcError};
use cairn_protocol::{ErrorCode, level};

use super::{NamenodeService, grants, internal};
use crate::namespace::command::{CommandKind, RegisterDatanode};
use crate::namespace::succeeds;
use crate::store::Read;
use crate::store::records::ClusterRecord;

/// Longest host, rack, address or version string of a datanode.
const TEXT_BYTES_MAX: usize = 255;
/// Replicas in one page of a report.
const REPORT_PAGE_MAX: usize = 10_000;
/// Changes in one heartbeat.
const CHANGED_MAX: usize = 1_000;

impl NamenodeService {
    pub(super) async fn register_datanode(
        &self,
        peer: &Peer,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let mut request: RegisterDatanodeRequest = request.decode()?;
        let mark = self.note_mark(request.mark.as_ref());
        let report = request.encryption.take().unwrap_or_default();
        self.monitor.callers().note(request.datanode);
        let term = self.group.require_majority()?;
        check_registration(&request)?;
        check_certificate(peer, &request.address)?;
        let cluster = self.founded_cluster()?;
        let admitted = self.admit_datanode(&cluster, &request).await;
        let refusal = admitted
            .as_ref()
            .err()
            .map(|it| it.failure.message.as_str());
        self.controllers.note_refusal(&request.address, refusal);
        let adopted = admitted?;
        let register = RegisterDatanode {
            uuid: request.uuid.clone(),
            address: request.address.clone(),
            host: request.host.clone(),
            rack: request.rack.clone(),
            local_socket: request.local_socket.clone(),
            version: request.version.clone(),
            http_address: request.http_address.clone(),
            datanode: request.datanode,
        };
        let command = match adopted {
            true => CommandKind::AdoptDatanode(register),
            false => CommandKind::RegisterDatanode(register),
        };
        let datanode = DatanodeId(self.commit(command).await?.id);
        self.record_encryption(datanode, report).await?;
        // Read after the report is stored: a later requirement has then seen that report.
        let requires_encryption = self.founded_cluster()?.requires_encryption;
        let is_ahead = match mark {
            Some(mark) => Box::pin(self.group.lacks(&mark)).await,
            None => false,
        };
        self.controllers.registered(datanode, &request, is_ahead)?;
        let directions = self.directions(term, datanode)?;
        let reply = RegisterDatanodeReply {
            datanode: datanode.0,
            cluster_id: cluster.cluster_id,
            directions,
            adopted,
            requires_encryption,
            is_encryption_recorded: true,
        };
        Ok(Reply::new(&reply))
    }

    /// Lets a datanode's mark count in elections, and returns it, unless it is another cluster's.
    fn note_mark(&self, mark: Option<&LogMark>) -> Option<LogMark> {
        let cluster_id = self.cluster.get()?;
        let mark = mark.filter(|it| it.cluster_id == cluster_id)?;
        self.group.note_mark(mark);
        Some(mark.clone())
    }

    /// Fails if the process may not register. True if its volumes are to be adopted from a predecessor of this cluster.
    async fn admit_datanode(
        &self,
        cluster: &ClusterRecord,
        request: &RegisterDatanodeRequest,
    ) -> Result<bool, RpcError> {
        let former = || request.former_clusters.iter();
        let adopted = former().any(|id| *id != cluster.cluster_id);
        let belongs = match adopted {
            true => former().all(|id| succeeds(cluster, id)),
            false => request.cluster_id.is_empty() || request.cluster_id == cluster.cluster_id,
        };
        if !belongs {
            let message = format!(
                "datanode {}: its volumes belong to another cluster",
                request.address
            );
            return Err(RpcError::new(ErrorCode::WrongCluster, message));
        }
        if level::reported(request.level) < cluster.feature_level {
            let message = format!(
                "its software does not support the cluster's feature level {}: upgrade it",
                cluster.feature_level
            );
            return Err(RpcError::new(ErrorCode::NotSupported, message));
        }
        self.controllers.check_identity(request).await?;
        Ok(adopted)
    }

    pub(super) async fn heartbeat(&self, request: Request) -> Result<Reply, RpcError> {
        let mut request: HeartbeatRequest = request.decode()?;
        self.note_mark(request.mark.as_ref());
        self.monitor.callers().note(request.datanode);
        let term = self.group.require_majority()?;
        if request.changed.len() > CHANGED_MAX {
            let message = format!(
                "{} changes in a heartbeat, at most {CHANGED_MAX}",
                request.changed.len()
            );
            return Err(RpcError::new(ErrorCode::TooLarge, message));
        }
        self.controllers.heartbeat(&request)?;
        if let Some(report) = request.encryption.take() {
            Box::pin(self.record_encryption(request.datanode.into(), report)).await?;
        }
        let directions = self.directions(term, DatanodeId(request.datanode))?;
        let cluster = self.founded_cluster()?;
        let mark = match self.controllers.may_replace_mark(request.datanode.into()) {
            true => Box::pin(self.group.mark(&cluster.cluster_id)).await,
            false => None,
        };
        let unready = self
            .controllers
            .readiness_objection(request.datanode.into(), request.is_refilling)?;
        Ok(Reply::new(&HeartbeatReply {
            directions,
            mark,
            unready,
            level: cluster.feature_level,
            requires_encryption: cluster.requires_encryption,
        }))
    }

    pub(super) async fn replica_report(&self, request: Request) -> Result<Reply, RpcError> {
        let request: ReplicaReportRequest = request.decode()?;
        self.group.require_leader()?;
        if request.replicas.len() > REPORT_PAGE_MAX {
            let message = format!(
                "{} replicas in a page, at most {REPORT_PAGE_MAX}",
                request.replicas.len()
            );
            return Err(RpcError::new(ErrorCode::TooLarge, message));
        }
        let controllers = self.controllers.clone();
        cairn_daemon::blocking(move || controllers.replica_report(&request)).await?;
        Ok(Reply::new(&ReplicaReportReply {}))
    }

    pub(super) fn founded_cluster(&self) -> Result<ClusterRecord, RpcError> {
        let store = self.group.state().store();
        let cluster = store.snapshot().cluster_record().map_err(internal)?;
        if cluster.cluster_id.is_empty() {
            return Err(RpcError::new(
                ErrorCode::Unavailable,
                "the cluster has not been created yet",
            ));
        }
        Ok(cluster)
    }

    fn directions(&self, term: u64, datanode: DatanodeId) -> Result<ClusterDirections, RpcError> {
        let store = self.group.state().store();
        let cluster = store.snapshot().cluster_record().map_err(internal)?;
        let time_ms = grants::cluster_time_ms(self.group.clock(), &cluster);
        let namenodes = self
            .group
            .members()
            .into_iter()
            .map(|member| member.address)
            .collect();
        let report = self.controllers.admit_report(datanode);
        grants::directions(&cluster, term, time_ms, namenodes, report)
    }
}

/// Where certificates count, nobody would talk to a datanode at an address that its own does not name: better that it hears why.
fn check_certificate(peer: &Peer, address: &str) -> Result<(), RpcError> {
    let names = |certificate: &Certificate| certificate.names(address);
    if peer.proof == Proof::Clear || peer.certificate.as_ref().is_some_and(names) {
        return Ok(());
    }
    let message = format!(
        "the datanode's certificate does not name the host of its advertised address {address}: issue one \
         with that --host, and restart it"
    );
    Err(RpcError::new(ErrorCode::Unauthenticated, message))
}

fn check_registration(request: &RegisterDatanodeRequest) -> Result<(), RpcError> {
    let texts = [
        &request.address,
        &request.host,
        &request.rack,
        &request.local_socket,
        &request.version,
        &request.http_address,
        &request.hdfs_data_address,
    ];
    let fits = texts.iter().all(|text| text.len() <= TEXT_BYTES_MAX);
    if request.uuid.len() != 16
        || request.boot_nonce.len() != 16
        || !fits
        || request.address.is_empty()
    {
        let message = "a datanode registers with a uuid and a nonce of 16 bytes, an address, and texts of at most 255 bytes";
        return Err(RpcError::new(ErrorCode::InvalidArgument, message));
    }
    Ok(())
}
