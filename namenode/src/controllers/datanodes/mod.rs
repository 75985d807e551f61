//! What the leader knows about datanodes, and how it reaches them.
//!
//! Heartbeats, placement and readers take the registry's lock, so the store is never read under it.

mod admission;
pub(super) mod datanode;
pub(super) mod evidence;
pub(super) mod layouts;
pub(super) mod liveness;
pub(super) mod outbox;
pub(super) mod placement;
mod probes;
pub(super) mod reachability;
pub(super) mod registry;
pub(super) mod report;
pub(super) mod space;
#[cfg(test)]
pub(super) mod tests;
pub(super) mod topology;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use cairn_protocol::ids::{ChunkId, DatanodeId, Incarnation};
use cairn_protocol::messages::datanode::{
    InstructReply, InstructRequest, InstructResult, Instruction, InstructionKind,
};
use cairn_protocol::messages::reachability::is_network_failure;
use cairn_protocol::messages::transfer::Probe;
use cairn_protocol::rpc::{Peers, RpcError};
use cairn_protocol::token::GrantKind;
use cairn_protocol::{ErrorCode, Method};
use tokio::sync::Notify;

use super::term::{Term, lock};
use crate::store::StoreError;
use crate::store::records::ReplicaRecord;
use registry::Registry;

/// A datanode refuses an instruction that is older than this.
pub(crate) const TOKEN_LIFE: Duration = Duration::from_secs(60);

/// The datanodes' default. Their observed pace is often shorter, because news triggers a heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// A datanode that has not answered instructions after this long is probed.
const SUSPECT_AFTER: Duration = Duration::from_secs(2);

/// Names a replica. The incarnation alone does not: all replicas that lost their header have 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ReplicaId {
    pub chunk: ChunkId,
    pub datanode: DatanodeId,
    pub incarnation: Incarnation,
}

impl ReplicaId {
    pub fn listed(chunk: ChunkId, replica: &ReplicaRecord) -> Self {
        Self {
            chunk,
            datanode: DatanodeId(replica.datanode),
            incarnation: Incarnation(replica.incarnation),
        }
    }

    pub fn instruction(self, kind: InstructionKind) -> Instruction {
        Instruction {
            chunk: self.chunk.0,
            incarnation: self.incarnation.0,
            kind: Some(kind),
            length_max: None,
        }
    }
}

/// The owner of the [`Registry`].
pub(crate) struct Datanodes {
    term: Arc<Term>,
    peers: Peers,
    registry: Mutex<Registry>,
    /// Held from reading datanode records until the registry has them, so that older records never
    /// replace newer ones. Taken before `registry`.
    refreshing: Mutex<()>,
    refusals: Mutex<admission::Refusals>,
    /// No other lock is taken while this one is held.
    suspects: Mutex<reachability::Suspects>,
    events: Notify,
    instructions: Notify,
}

impl Datanodes {
    /// Gives every datanode of the committed state a full timeout.
    pub fn new(term: Arc<Term>, peers: Peers) -> Result<Self, StoreError> {
        let datanodes = Self {
            term,
            peers,
            registry: Mutex::default(),
            refreshing: Mutex::default(),
            refusals: Mutex::default(),
            suspects: Mutex::default(),
            events: Notify::new(),
            instructions: Notify::new(),
        };
        liveness::refresh(&datanodes)?;
        // The census covers what these first events stand for.
        datanodes.with(Registry::take_events);
        Ok(datanodes)
    }

    /// Runs `work` under the lock, and wakes the loops for which it leaves something to do.
    pub fn with<T>(&self, work: impl FnOnce(&mut Registry) -> T) -> T {
        let mut registry = lock(&self.registry);
        let result = work(&mut registry);
        if registry.has_events() {
            self.events.notify_one();
        }
        if registry.outbox().take_signal() {
            self.instructions.notify_one();
        }
        result
    }

    /// Waits until the registry may have events. Cancel-safe.
    pub async fn wait_events(&self) {
        self.events.notified().await;
    }

    /// Waits until the outbox may have new instructions. Cancel-safe.
    pub async fn wait_instructions(&self) {
        self.instructions.notified().await;
    }

    /// See [`Registry::is_halted`].
    pub fn is_halted(&self) -> Result<bool, StoreError> {
        let cluster = self.term.cluster()?;
        Ok(self.with(|registry| registry.is_halted(&cluster)))
    }

    pub fn space(&self) -> Result<topology::ClusterSpace, StoreError> {
        let settings = self.term.cluster()?.settings.unwrap_or_default();
        Ok(self.with(|registry| registry.space(&settings)))
    }

    /// Whether the datanode has missed a heartbeat, and does not answer a probe within `limit`.
    pub async fn is_unresponsive(&self, datanode: DatanodeId, limit: Duration) -> bool {
        // The probe runs during the end of the wait for the heartbeat.
        let overdue = |after: Duration| {
            self.with(|registry| {
                let datanode = registry.get(datanode)?;
                let silence = datanode.silence(tokio::time::Instant::now()) + after;
                (silence >= datanode.pace.max(HEARTBEAT_INTERVAL) * 6 / 5)
                    .then(|| datanode.record().address.clone())
            })
        };
        let Some(address) = overdue(limit) else {
            return false;
        };
        let request = Probe::default();
        let call = self.peers.call(
            &address,
            Method::Probe.into(),
            &request,
            Bytes::new(),
            limit,
        );
        let is_silent = match tokio::time::timeout(limit, call).await {
            Ok(reply) => reply.is_err_and(|error| is_network_failure(error.code())),
            Err(_) => true,
        };
        is_silent && overdue(Duration::ZERO).is_some()
    }

    /// Sends one instruction at once; `None` if the datanode does not reply.
    pub async fn instruct_one(
        &self,
        replica: ReplicaId,
        kind: InstructionKind,
    ) -> Option<InstructResult> {
        let timeout = self.term.options.instruct_timeout;
        let reply = self.instruct(replica.datanode, vec![replica.instruction(kind)], timeout);
        reply.await.ok()?.results.pop()
    }

    /// Sends instructions. They carry the term, so that datanodes refuse those of a deposed leader.
    pub async fn instruct(
        &self,
        datanode: DatanodeId,
        instructions: Vec<Instruction>,
        timeout: Duration,
    ) -> Result<InstructReply, RpcError> {
        self.instruct_padded(datanode, instructions, Bytes::new(), timeout)
            .await
    }

    /// Whether a request arrives that is larger than any packet.
    pub async fn responds(&self, datanode: DatanodeId, timeout: Duration) -> bool {
        let padding = Bytes::from_static(&crate::consensus::group::PADDING);
        self.instruct_padded(datanode, Vec::new(), padding, timeout)
            .await
            .is_ok()
    }

    async fn instruct_padded(
        &self,
        datanode: DatanodeId,
        instructions: Vec<Instruction>,
        padding: Bytes,
        timeout: Duration,
    ) -> Result<InstructReply, RpcError> {
        let request = InstructRequest {
            instructions,
            ..InstructRequest::default()
        };
        let call = self.call(datanode, request, padding, timeout);
        let mut call = std::pin::pin!(call);
        let result = match tokio::time::timeout(SUSPECT_AFTER, &mut call).await {
            Ok(result) => result,
            Err(_) => {
                self.suspect(datanode);
                call.await
            }
        };
        if result
            .as_ref()
            .is_err_and(|it| is_network_failure(it.code()))
        {
            self.suspect(datanode);
        }
        result
    }

    async fn call(
        &self,
        datanode: DatanodeId,
        request: InstructRequest,
        padding: Bytes,
        timeout: Duration,
    ) -> Result<InstructReply, RpcError> {
        self.term.check()?;
        let address = self
            .with(|registry| Some(registry.get(datanode)?.record().address.clone()))
            .ok_or_else(|| RpcError::new(ErrorCode::NotFound, format!("datanode {datanode}")))?;
        let (term, count) = (self.term.number, request.instructions.len());
        let grant = GrantKind::Instruct { datanode, term };
        let request = InstructRequest {
            term,
            datanode: datanode.0,
            token: self.term.mint(ChunkId(0), grant, TOKEN_LIFE)?,
            ..request
        };
        let method = Method::Instruct.into();
        let call = self
            .peers
            .call_typed(&address, method, &request, padding, timeout);
        let (reply, _): (InstructReply, _) = call.await?;
        if reply.results.len() != count {
            let message = format!(
                "datanode {datanode} answered {} of {count} instructions",
                reply.results.len()
            );
            return Err(RpcError::new(ErrorCode::Malformed, message));
        }
        Ok(reply)
    }
}
