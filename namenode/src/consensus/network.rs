//! How members reach each other: the Raft library's requests as calls of our own protocol.
//!
//! Bodies are postcard of the types in `wire`, tagged with the encoding's number in [`RaftEnvelope`]; they travel in the
//! frame's payload, because a batch of entries may be larger than a header. Every envelope names sender and receiver, so
//! that a process that took over an address never answers for its predecessor.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use cairn_protocol::messages::admin::{RaftAnswer, RaftEnvelope};
use cairn_protocol::rpc::{Peers, RpcError};
use cairn_protocol::{ErrorCode, Method};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::commit_notices::CommitNotices;
use super::health::Health;
use super::lag::Lag;
use super::lease::LeaseGuard;
use super::room::Room;
use super::snapshot;
use super::state_machine::Snapshot;
use super::types::{Member, NodeId, SnapshotHandle, TypeConfig, Vote};
use super::vote_floor::VoteFloor;
use super::wire::{Append, AppendReply, Ballot, TransferReply, Wire};

/// Encoding of the bodies: postcard of the types in `wire`.
pub(super) const ENCODING: u32 = 1;

/// Requests take at least this long to be given up: an idle machine may be slow to wake up, and a lost
/// connection is noticed at once anyway.
const TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// Entries also wait for the follower's disk.
const ENTRIES_TIMEOUT_MIN: Duration = Duration::from_secs(1);
/// Each byte of a request extends its timeout by this much, which suits links down to 4 Mbit/s.
const TIMEOUT_PER_BYTE: Duration = Duration::from_micros(2);

/// Where the members are. A link looks the address up for each request, so that a move takes effect before it is in the log.
#[derive(Clone, Default)]
pub(super) struct Addresses(Arc<Mutex<BTreeMap<NodeId, Arc<str>>>>);

impl Addresses {
    pub(super) fn set(&self, member: NodeId, address: &str) {
        let mut addresses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        addresses.insert(member, Arc::from(address));
    }

    fn of(&self, member: NodeId) -> Arc<str> {
        let addresses = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        addresses.get(&member).cloned().unwrap_or_default()
    }
}

/// Makes the connections of one member to the others.
#[derive(Clone)]
pub struct Network {
    pub(super) own_id: NodeId,
    /// Shared with everything else that this namenode sends to other namenodes.
    pub(super) peers: Peers,
    pub(super) addresses: Addresses,
    pub(super) room: Arc<Room>,
    pub(super) health: Arc<Health>,
    pub(super) lease: LeaseGuard,
    pub(super) floor: VoteFloor,
    pub(super) lag: Lag,
    pub(super) notices: CommitNotices,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> Link {
        self.addresses.set(target, &node.address);
        Link {
            own_id: self.own_id,
            target,
            addresses: self.addresses.clone(),
            peers: self.peers.clone(),
            room: self.room.clone(),
            health: self.health.clone(),
            lease: self.lease.clone(),
            floor: self.floor.clone(),
            lag: self.lag.clone(),
            notices: self.notices.clone(),
        }
    }
}

/// One member's way to another.
#[derive(Clone)]
pub struct Link {
    own_id: NodeId,
    target: NodeId,
    addresses: Addresses,
    peers: Peers,
    pub(super) room: Arc<Room>,
    pub(super) health: Arc<Health>,
    lease: LeaseGuard,
    floor: VoteFloor,
    lag: Lag,
    notices: CommitNotices,
}

impl Link {
    fn envelope(&self, body: Vec<u8>) -> RaftEnvelope {
        RaftEnvelope {
            encoding: ENCODING,
            body,
            from: self.own_id,
            to: self.target,
        }
    }

    /// Sends one request. The library tells a target that is away (`Unreachable`: wait before the next try) from a
    /// request that was lost (`Network`: try again).
    async fn call<Req: Serialize, Rep: DeserializeOwned>(
        &self,
        method: Method,
        request: &Req,
        timeout: Duration,
    ) -> Result<Rep, RPCError<TypeConfig>> {
        let body = postcard::to_vec(request)
            .map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        let bytes = u32::try_from(body.len()).unwrap_or(u32::MAX);
        let timeout = timeout.max(TIMEOUT_MIN) + TIMEOUT_PER_BYTE * bytes;
        let envelope = self.envelope(Vec::new());
        let reply = self
            .peers
            .call(
                &self.addresses.of(self.target),
                method.into(),
                &envelope,
                Bytes::from(body),
                timeout,
            )
            .await
            .map_err(rpc_error)?;
        if let Ok(RaftAnswer { disk_low }) = reply.decode() {
            self.room.heard(self.target, disk_low);
        }
        postcard::from_bytes(&reply.payload)
            .map_err(|error| RPCError::Network(NetworkError::new(&error)))
    }

    async fn request_vote(
        &self,
        ballot: Ballot,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.lease.admit(&ballot).map_err(rpc_error)?;
        self.floor.admit(&ballot).map_err(rpc_error)?;
        let reply = self.call(Method::RaftVote, &ballot, option.hard_ttl());
        reply.await.map(|Wire(it)| it)
    }

    /// Sends one piece of a snapshot; the answer to the last one is the receiver's vote.
    pub(super) async fn send_piece(
        &self,
        method: Method,
        header: &impl Serialize,
        data: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, RpcError> {
        let body = postcard::to_vec(header).map_err(|error| {
            RpcError::new(
                ErrorCode::Internal,
                format!("encode snapshot piece: {error}"),
            )
        })?;
        let envelope = self.envelope(body);
        let reply = self
            .peers
            .call(
                &self.addresses.of(self.target),
                method.into(),
                &envelope,
                data,
                timeout,
            )
            .await?;
        Ok(reply.payload)
    }
}

fn rpc_error(error: RpcError) -> RPCError<TypeConfig> {
    match error.code() {
        ErrorCode::ConnectionLost | ErrorCode::TimedOut => {
            RPCError::Network(NetworkError::new(&error))
        }
        _ => RPCError::Unreachable(Unreachable::new(&error)),
    }
}

type AppendReplies<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;

impl RaftNetworkV2<TypeConfig> for Link {
    type SnapshotData = SnapshotHandle;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        if let (Some(first), Some(committed)) = (rpc.entries.first(), &rpc.leader_commit)
            && self.lag.ends_stream(first.log_id.index, committed.index)
        {
            let text = "the member does not catch up: the log is no longer kept for it";
            return Err(rpc_error(RpcError::new(ErrorCode::TimedOut, text)));
        }
        let mut timeout = option.hard_ttl();
        if !rpc.entries.is_empty() {
            timeout = timeout.max(ENTRIES_TIMEOUT_MIN);
        }
        let append = Append::from(rpc);
        let reply: AppendReply = self.call(Method::RaftAppend, &append, timeout).await?;
        reply.into_result(&append).ok_or_else(|| {
            let text = "the reply does not match the entries that were sent";
            rpc_error(RpcError::new(ErrorCode::Malformed, text))
        })
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendReplies<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let input = Box::pin(self.notices.coalesce(input));
        stream_append_sequential(self, input, option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(Ballot::new(&request), option).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let ballot = Ballot {
            pre_vote: true,
            ..Ballot::new(&request)
        };
        self.request_vote(ballot, option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = snapshot::send(self, vote, &snapshot) => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let reply: TransferReply = self
            .call(Method::RaftTransfer, &Wire(request), option.hard_ttl())
            .await?;
        Ok(reply.map_err(|Wire(it)| it))
    }
}

/// Encodes an answer.
pub(super) fn encode_body<T: Serialize>(body: &T) -> Result<Bytes, RpcError> {
    postcard::to_vec(body)
        .map(Bytes::from)
        .map_err(|error| RpcError::new(ErrorCode::Internal, format!("encode raft body: {error}")))
}

/// An I/O error of our own disk while sending, as the library wants it.
pub(super) fn storage_error(error: io::Error) -> StreamingError<TypeConfig> {
    StreamingError::Network(NetworkError::new(&error))
}

/// A failed piece.
pub(super) fn streaming_error(error: RpcError) -> StreamingError<TypeConfig> {
    match rpc_error(error) {
        RPCError::Unreachable(error) => StreamingError::Unreachable(error),
        RPCError::Network(error) => StreamingError::Network(error),
        RPCError::Timeout(error) => StreamingError::Timeout(error),
        RPCError::RemoteError(error) => StreamingError::Network(NetworkError::new(&error)),
    }
}
