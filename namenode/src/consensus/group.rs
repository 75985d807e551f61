//! The group of namenodes as the rest of this process sees it: propose, read, watch leadership, change members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_daemon::clock::Clock;
use cairn_daemon::{Tasks, blocking};
use cairn_protocol::messages::admin::{
    GreetReply, GreetRequest, RaftAnswer, ReadIndexReply, ReadIndexRequest, TermReply,
};
use cairn_protocol::messages::datanode::LogMark;
use cairn_protocol::repoll::repolled;
use cairn_protocol::rpc::{Peer, Peers, Reply, Request, RpcError};
use cairn_protocol::{ErrorCode, Method, level};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::storage::RaftLogStorage;
use openraft::type_config::TypeConfigExt;
use openraft::{Instant as _, Raft, SnapshotPolicy};
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::clock::ClusterClock;
use super::commit_notices::CommitNotices;
use super::elections::Elections;
use super::health::Health;
use super::lag::Lag;
use super::lease::LeaseGuard;
use super::log_store::{LogReader, LogStore};
use super::network::{self, Addresses, Network};
use super::proposer::{Proposed, Proposer, ProposerHandle};
use super::reader::{ReadMark, Reader, ReaderHandle};
use super::retention::Retention;
use super::room::{Room, RoomOptions};
use super::snapshot::{self, Receiver, Step, StepOutcome};
use super::state::State;
use super::state_machine::StateMachine;
use super::term_check::TermCheck;
use super::thread::ConsensusThread;
use super::types::{Member, NodeId, TypeConfig, Vote};
use super::vote_floor::VoteFloor;
use super::wire::{Append, AppendReply, Ballot, Transfer, Wire};
use super::{flusher, incoming, scrubber};
use crate::namespace::command::{Command, CommandKind};
use crate::namespace::require_level;
use crate::store::Read;

mod level_floor;
mod marks;
mod members;
mod transfer;
mod watchdog;

pub(super) type RaftHandle = Raft<TypeConfig, StateMachine>;

/// A read waits this long for its quorum and for apply at most.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// A payload that no link carries in one packet.
pub(crate) static PADDING: [u8; 16 << 10] = [0; _];

/// Includes connecting, over a slow link too.
const GREET_TIMEOUT: Duration = Duration::from_secs(2);

/// How the group behaves. The defaults suit a data centre; all members use the same ones.
#[derive(Clone, Debug)]
pub struct GroupOptions {
    /// Leader to followers.
    pub heartbeat_interval: Duration,
    /// An election without a winner is repeated after a random time between this …
    pub election_timeout_min: Duration,
    /// … and this, which is also how long a leader may be silent before its followers stand.
    pub election_timeout_max: Duration,
    /// For so long after a quorum heard it the leader answers reads without a round; zero for never.
    pub read_lease: Duration,
    /// A snapshot (and a purge of the log) after so many entries.
    pub snapshot_every_entries: u64,
    /// Entries kept behind the snapshot for members that lag a little.
    pub entries_kept: u64,
    /// Bytes kept behind the snapshot, if they hold more entries and the disk has space.
    pub log_retention_bytes: u64,
}

impl Default for GroupOptions {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(100),
            election_timeout_min: Duration::from_millis(500),
            election_timeout_max: Duration::from_millis(900),
            read_lease: Duration::ZERO,
            snapshot_every_entries: 50_000,
            entries_kept: 10_000,
            log_retention_bytes: 512 << 20,
        }
    }
}

impl GroupOptions {
    fn raft_config(&self) -> anyhow::Result<Arc<openraft::Config>> {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let config = openraft::Config {
            cluster_name: "cairn".to_owned(),
            // The library drops the reply to a heartbeat after this time, so it gets the longest one that it accepts.
            // `send_heartbeats` keeps the configured pace.
            heartbeat_interval: millis(self.election_timeout_min).saturating_sub(1),
            election_timeout_min: millis(self.election_timeout_min),
            election_timeout_max: millis(self.election_timeout_max),
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every_entries),
            // `Retention` purges the log instead.
            max_in_snapshot_log_to_keep: u64::MAX,
            install_snapshot_timeout: 60_000,
            enable_pre_vote: Some(true),
            // A leader without a quorum falls silent for a while, so that the followers it still reaches may vote for another.
            quorum_loss_probe_interval: Some(millis(self.election_timeout_max * 2)),
            // A follower that was restored from an older copy gets the missing entries again, or a snapshot.
            allow_log_reversion: Some(true),
            // A restarted leader would campaign at once, without a pre-vote and even if it is unfit.
            enable_leader_restore: Some(false),
            ..openraft::Config::default()
        };
        Ok(Arc::new(config.validate()?))
    }
}

/// Who leads, as this member knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// Current term.
    pub term: u64,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// This member leads, and has applied an entry of its own term.
    pub is_established: bool,
    /// Besides, the cluster is founded and has reached [`level::FLOOR`]. Only then may this member
    /// propose, place and instruct.
    pub ready: bool,
}

/// One member for status displays.
#[derive(Clone, Debug)]
pub struct MemberStatus {
    /// Id.
    pub id: NodeId,
    /// Address.
    pub address: String,
    /// Votes (false: learner).
    pub voter: bool,
    /// Last log index that the leader knows it to have; `None` on followers.
    pub matched_index: Option<u64>,
    /// Less than the reserve is free on its disk, as it said last; false on followers, but for themselves.
    pub disk_low: bool,
    /// Its log lacks entries from before [`Group::lag_mark`]; false on followers.
    pub lagging: bool,
}

/// This member's part in the group. Cheap to clone.
#[derive(Clone)]
pub struct Group {
    id: NodeId,
    raft: RaftHandle,
    state: Arc<State>,
    clock: ClusterClock,
    proposer: ProposerHandle,
    reader: ReaderHandle,
    log: LogReader,
    notices: CommitNotices,
    peers: Peers,
    leadership: watch::Receiver<Leadership>,
    /// The term in which this member resigned, and its successor; see [`Group::resign`].
    resignation: watch::Sender<Option<(u64, NodeId)>>,
    receiver: Arc<Mutex<Receiver>>,
    room: Arc<Room>,
    /// When a leader was heard last, or this process began.
    heard: Arc<watch::Sender<Instant>>,
    lease: LeaseGuard,
    floor: VoteFloor,
    /// The last mark that was made for a datanode, and when.
    last_mark: Arc<std::sync::Mutex<Option<(LogMark, Instant)>>>,
    health: Arc<Health>,
    addresses: Addresses,
    /// When each member last announced its shutdown.
    stops: Arc<std::sync::Mutex<BTreeMap<NodeId, Instant>>>,
    /// Why this leader cannot raise the cluster to the floor yet.
    floor_obstacle: Arc<std::sync::Mutex<Option<String>>>,
    /// Set by the watchdog.
    lag_mark: Arc<AtomicU64>,
    /// Held from the check of a change of voters until it is committed.
    changing: Arc<Mutex<()>>,
    /// A leader that no majority has answered for this long has probably been replaced.
    isolated_after: Duration,
    thread: ConsensusThread,
}

/// What a member is made of.
pub struct GroupParts {
    /// This member's id.
    pub id: NodeId,
    /// Its log.
    pub log: LogStore,
    /// Its state.
    pub state: Arc<State>,
    /// Connections to other namenodes.
    pub peers: Peers,
    /// Time, for stamps.
    pub clock: Clock,
    /// Behaviour.
    pub options: GroupOptions,
    /// Its disks.
    pub room: RoomOptions,
}

impl Group {
    /// Starts the Raft library and the tasks around it.
    pub async fn start(parts: GroupParts, tasks: &Tasks) -> anyhow::Result<Self> {
        let GroupParts {
            id,
            mut log,
            state,
            peers,
            clock,
            options,
            room: room_options,
        } = parts;
        let config = options.raft_config()?;
        let room = Arc::new(Room::new());
        let heard = Arc::new(watch::Sender::new(Instant::now()));
        let lease = LeaseGuard {
            lease: options.read_lease,
            heard: heard.subscribe(),
        };
        let (lag, floor) = (Lag::new(&options), VoteFloor::default());
        let (health, addresses) = (Arc::new(Health::default()), Addresses::default());
        let notices = CommitNotices::default();
        let network = Network {
            notices: notices.clone(),
            own_id: id,
            peers: peers.separate(),
            addresses: addresses.clone(),
            room: room.clone(),
            health: health.clone(),
            lease: lease.clone(),
            floor: floor.clone(),
            lag,
        };
        let opened = state.clone();
        blocking(move || snapshot::discard_stale(&opened)).await?;
        let machine = StateMachine::new(state.clone());
        let log_reader = log.get_log_reader().await;
        let thread = ConsensusThread::start()?;
        let runtime = thread.runtime.clone();
        let raft = {
            // The library's own spawn passes the simulator's seed on.
            let _entered = runtime.enter();
            TypeConfig::spawn(Raft::new(id, config, network, log, machine))
        };
        let raft = raft.await??;
        let clock = ClusterClock::new(clock);
        let (proposer, handle) = Proposer::new(raft.clone(), clock.clone(), room.clone());
        let check = TermCheck {
            id,
            raft: raft.clone(),
            log: log_reader.clone(),
            state: state.clone(),
            peers: peers.clone(),
            notices: notices.clone(),
        };
        let (reader, reader_handle) = Reader::new(check, options.read_lease);
        tasks.component("state-flusher", |stop| flusher::run(state.clone(), stop));
        tasks.component("state-scrubber", |stop| scrubber::run(state.clone(), stop));
        tasks.component("proposer", |stop| repolled(proposer.run(stop)));
        tasks.component("reader", |stop| reader.run(stop));
        let (watched, members) = (room.clone(), raft.clone());
        tasks.component("room", |stop| {
            watched.watch(room_options, move || other_voters(id, &members), stop)
        });
        // The remaining components run on the consensus thread.
        let _entered = runtime.enter();
        let retention = Retention {
            raft: raft.clone(),
            log: log_reader.clone(),
            room: room.clone(),
            options: options.clone(),
        };
        tasks.component("log-retention", |stop| retention.run(stop));
        let heartbeat_interval = options.heartbeat_interval;
        let isolated_after = 3 * options.election_timeout_max;
        let elections = Elections {
            id,
            raft: raft.clone(),
            options,
            heard: heard.subscribe(),
            health: health.clone(),
        };
        tasks.component("elections", |stop| elections.run(stop));
        let (sender, leadership) = watch::channel(Leadership::default());
        let (resignation, resigned) = watch::channel(None);
        tasks.component("leadership", |stop| {
            watch_leadership(id, raft.clone(), state.clone(), sender, resigned, stop)
        });
        let group = Self {
            id,
            raft,
            state,
            clock,
            proposer: handle,
            reader: reader_handle,
            log: log_reader,
            notices,
            peers,
            leadership,
            resignation,
            receiver: Arc::default(),
            room,
            heard,
            lease,
            floor,
            last_mark: Arc::default(),
            health,
            addresses,
            stops: Arc::default(),
            floor_obstacle: Arc::default(),
            lag_mark: Arc::default(),
            changing: Arc::default(),
            isolated_after,
            thread,
        };
        let watched = group.clone();
        tasks.component("watchdog", |stop| async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => Ok(()),
                never = watched.send_heartbeats(heartbeat_interval) => match never {},
                never = watched.complete_changes() => match never {},
                never = watched.keep_floor() => match never {},
                ended = watched.watch_health() => ended,
            }
        });
        Ok(group)
    }

    /// Cancel-safe.
    async fn send_heartbeats(&self, interval: Duration) -> ! {
        loop {
            tokio::time::sleep(interval).await;
            let leads = self.leadership.borrow().leader == Some(self.id);
            if leads {
                // It fails only if the library has stopped, which `watch_leadership` reports.
                let _ = self.raft.trigger().heartbeat().await;
            }
        }
    }

    /// Where requests of other members should be served.
    pub fn runtime(&self) -> &tokio::runtime::Handle {
        &self.thread.runtime
    }

    /// What is wrong with this member.
    pub fn health(&self) -> &Health {
        &self.health
    }

    /// The entry that this leader had applied several seconds ago. A member that has not reached it is lagging. 0 on followers.
    pub fn lag_mark(&self) -> u64 {
        self.lag_mark.load(Ordering::Relaxed)
    }

    /// Asks the namenode at `address` for its identity and health. `own_address` may be empty. Cancel-safe.
    pub async fn greet(&self, address: &str, own_address: &str) -> Result<GreetReply, RpcError> {
        self.greet_about(address, own_address, "").await
    }

    /// Like [`Self::greet`], and has it try to reach the datanode at the address `datanode`.
    pub async fn greet_about(
        &self,
        address: &str,
        own_address: &str,
        datanode: &str,
    ) -> Result<GreetReply, RpcError> {
        let request = GreetRequest {
            namenode: self.id,
            address: own_address.to_owned(),
            is_stopping: false,
            datanode: datanode.to_owned(),
        };
        let method = Method::Greet.into();
        let call = self
            .peers
            .call_typed(address, method, &request, Bytes::new(), GREET_TIMEOUT);
        Ok(call.await?.0)
    }

    /// The machine whose certificate the namenode at `address` shows; `None` if it does not answer
    /// over TLS. The connection is new, because an old one may date from before its restart.
    pub async fn machine_at(&self, address: &str) -> Option<u64> {
        let connection = self.peers.separate().get(address).await.ok()?;
        connection
            .peer()
            .certificate
            .as_ref()
            .map(|it| it.machine())
    }

    /// Whether `PADDING` gets to a member and back. The connection is new, so that a lost packet
    /// holds up nothing else.
    pub async fn exchanges_large_packets(&self, address: &str) -> bool {
        let request = GreetRequest {
            namenode: self.id,
            address: String::new(),
            is_stopping: false,
            datanode: String::new(),
        };
        let (peers, padding) = (self.peers.separate(), Bytes::from_static(&PADDING));
        let call = peers.call(
            address,
            Method::Greet.into(),
            &request,
            padding,
            GREET_TIMEOUT,
        );
        call.await.is_ok()
    }

    /// This member's id.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The cluster's time.
    pub fn clock(&self) -> &ClusterClock {
        &self.clock
    }

    /// The replicated state.
    pub fn state(&self) -> &Arc<State> {
        &self.state
    }

    /// Index of the last entry that this member's log does not keep any more: whoever needs it gets a snapshot. 0 if it keeps all.
    pub fn purged_index(&self) -> u64 {
        let metrics = self.raft.metrics();
        metrics.borrow_watched().purged.map_or(0, |log| log.index)
    }

    /// Who leads; changes wake the receiver.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Address of the leader, if it is known and is not this member.
    pub fn leader_hint(&self) -> Option<String> {
        let leader = self.leadership.borrow().leader?;
        if leader == self.id {
            return None;
        }
        self.members()
            .into_iter()
            .find(|member| member.id == leader)
            .map(|member| member.address)
    }

    /// How long no leader was heard; zero for the leader itself.
    pub fn silent_for(&self) -> Duration {
        if self.leadership.borrow().is_established {
            return Duration::ZERO;
        }
        self.heard.borrow().elapsed()
    }

    /// Whether a majority of those who vote can be reached, as far as a leader knows without asking.
    pub fn reaches_majority(&self) -> bool {
        let (members, reachable) = (self.members(), self.reachable_members());
        let voters = members.iter().filter(|member| member.voter);
        let there = |id| id == self.id || reachable.contains(&id);
        let reached = voters.clone().filter(|member| there(member.id)).count();
        reached * 2 > voters.count()
    }

    /// Fails unless this member leads and is ready; tells the term.
    pub fn require_leader(&self) -> Result<u64, RpcError> {
        let leadership = self.leadership.borrow().clone();
        if leadership.ready {
            return Ok(leadership.term);
        }
        if let Some(obstacle) = self.floor_obstacle().filter(|_| leadership.is_established) {
            return Err(RpcError::new(ErrorCode::Unavailable, obstacle));
        }
        Err(RpcError::not_leader(self.leader_hint()))
    }

    /// Like [`Self::require_leader`], for a reply from soft state, which no majority confirms. It
    /// also fails once the others may have elected another leader.
    pub fn require_majority(&self) -> Result<u64, RpcError> {
        let term = self.require_leader()?;
        let acked = self.raft.metrics().borrow_watched().last_quorum_acked;
        if acked.is_some_and(|it| it.elapsed() > self.isolated_after) && self.has_other_voters() {
            let message = "no quorum of namenodes answers";
            return Err(RpcError::new(ErrorCode::Unavailable, message));
        }
        Ok(term)
    }

    /// Proposes a command; answers when it is applied here. Dropping the future does not take the command back.
    pub async fn propose(&self, command: impl Into<Command>) -> Result<Proposed, RpcError> {
        self.require_leader()?;
        let command = command.into();
        let needed = command.kind.as_ref().map_or(0, CommandKind::level);
        if needed > level::FLOOR {
            let cluster = self.state.store().snapshot().cluster_record();
            let cluster =
                cluster.map_err(|error| RpcError::new(error.code(), error.to_string()))?;
            require_level(&cluster, needed)?;
        }
        self.proposer.propose(command).await
    }

    /// Waits until this member has applied everything that was acknowledged before the call, anywhere. Cancel-safe.
    pub async fn linearize(&self) -> Result<(), RpcError> {
        let read = async {
            let index = if self.leadership.borrow().leader == Some(self.id) {
                self.reader.read_index().await?
            } else {
                self.leaders_read_index().await?
            };
            self.state.wait_applied(index).await;
            Ok(())
        };
        match tokio::time::timeout(READ_TIMEOUT, read).await {
            Ok(result) => result,
            Err(_) => Err(RpcError::new(
                ErrorCode::Unavailable,
                "no quorum of namenodes answers",
            )),
        }
    }

    /// The present moment, for [`Self::linearize_since`].
    pub fn read_mark(&self) -> ReadMark {
        self.reader.mark()
    }

    /// Waits until this member has applied everything that was acknowledged before `mark`. On the
    /// leader, any round since then serves, so long polls rarely need their own. Cancel-safe.
    pub async fn linearize_since(&self, mark: ReadMark) -> Result<(), RpcError> {
        match (self.reader.index_since(mark), self.state.applied_log_id()) {
            (Some(index), Some(applied)) if applied.index >= index => Ok(()),
            _ => self.linearize().await,
        }
    }

    async fn leaders_read_index(&self) -> Result<u64, RpcError> {
        let Some(address) = self.leader_hint() else {
            return Err(RpcError::not_leader(None));
        };
        let (reply, _) = self
            .peers
            .call_typed::<ReadIndexReply>(
                &address,
                Method::ReadIndex.into(),
                &ReadIndexRequest {},
                Bytes::new(),
                READ_TIMEOUT,
            )
            .await?;
        Ok(reply.index)
    }

    /// True once the group exists on this member.
    pub async fn is_initialized(&self) -> anyhow::Result<bool> {
        Ok(self.raft.is_initialized().await?)
    }

    /// Founds the group. Only for members whose logs are all empty.
    pub async fn initialize(&self, members: BTreeMap<NodeId, Member>) -> anyhow::Result<()> {
        self.raft.initialize(members).await?;
        Ok(())
    }

    /// Stands for election now instead of waiting for the timeout: for a group of one.
    pub async fn elect(&self) -> anyhow::Result<()> {
        self.raft.trigger().elect(false).await?;
        Ok(())
    }

    /// Answers another namenode.
    pub async fn handle(
        &self,
        peer: &Peer,
        method: Method,
        request: Request,
    ) -> Result<Reply, RpcError> {
        if method == Method::ReadIndex {
            let index = self.reader.read_index().await?;
            self.notices.hurry(index);
            return Ok(Reply::new(&ReadIndexReply { index }));
        }
        let envelope = incoming::open_envelope(self.id, peer, &request)?;
        let from = envelope.from;
        let fatal = |error: &dyn std::fmt::Display| {
            RpcError::new(ErrorCode::Unavailable, error.to_string())
        };
        let body = match method {
            Method::RaftTerm => {
                return Ok(Reply::new(&TermReply {
                    term: self.log.term(),
                }));
            }
            Method::RaftAppend => {
                let append: Append = incoming::decode_message(from, &request.payload)?;
                self.heard.send_replace(Instant::now());
                let last = append.last_log_id();
                let result = self.raft.append_entries(append.into()).await;
                let result = result.map_err(|error| fatal(&error))?;
                network::encode_body(&AppendReply::new(result, last))?
            }
            Method::RaftVote => {
                let ballot: Ballot = incoming::decode_message(from, &request.payload)?;
                self.lease.admit(&ballot)?;
                self.floor.admit(&ballot)?;
                let own_vote = self.raft.with_raft_state(|state| *state.vote_ref()).await;
                let request = ballot.to_request(own_vote.map_err(|error| fatal(&error))?);
                let vote = if ballot.pre_vote {
                    self.raft.pre_vote(request).await
                } else {
                    self.raft.vote(request).await
                };
                network::encode_body(&Wire(vote.map_err(|error| fatal(&error))?))?
            }
            Method::RaftTransfer => {
                let Wire(transfer): Transfer = incoming::decode_message(from, &request.payload)?;
                if *transfer.to_node_id() == self.id && !self.health.is_fit() {
                    return Err(fatal(&"this namenode is unfit to lead"));
                }
                let reply = self.raft.handle_transfer_leader(transfer).await;
                let reply = reply.map_err(|error| fatal(&error))?;
                network::encode_body(&reply.map_err(Wire))?
            }
            Method::RaftSnapshotStep => {
                let step = incoming::decode_message(from, &envelope.body)?;
                self.take_snapshot_step(step, request.payload).await?
            }
            other => {
                return Err(RpcError::new(
                    ErrorCode::Malformed,
                    format!("{} is not for namenodes", other.name()),
                ));
            }
        };
        let answer = RaftAnswer {
            disk_low: self.room.is_low(),
        };
        Ok(Reply::new(&answer).with_payload(body))
    }

    async fn take_snapshot_step(&self, step: Step, payload: Bytes) -> Result<Bytes, RpcError> {
        let vote = step.vote;
        self.refuse_deposed(&vote)?;
        self.heard.send_replace(Instant::now());
        // Held during the installation, whose files a new transfer would change.
        let mut receiver = self.receiver.lock().await;
        let snapshot = match receiver.step(&self.state, step, payload).await? {
            StepOutcome::Reply(body) => return Ok(body),
            StepOutcome::Install(snapshot) => snapshot,
        };
        match self.raft.install_full_snapshot(vote, snapshot).await {
            Ok(reply) => network::encode_body(&Wire(reply)),
            Err(error) => Err(RpcError::new(ErrorCode::Unavailable, error.to_string())),
        }
    }

    /// Whether the leader refuses what needs more room: the disks of too many members are almost full.
    pub fn is_short_of_room(&self) -> bool {
        self.room.is_short()
    }

    /// The bytes of metadata that this namenode must free, if that can end its shortage.
    pub fn missing_disk_bytes(&self) -> Option<u64> {
        self.room.missing_bytes()
    }

    /// A leader that was deposed does not get to write what it would not get to install.
    fn refuse_deposed(&self, vote: &Vote) -> Result<(), RpcError> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if *vote >= metrics.vote {
            return Ok(());
        }
        let message = format!("snapshot of vote {vote}, this member's is {}", metrics.vote);
        Err(RpcError::new(ErrorCode::StaleTerm, message))
    }

    /// Ends the Raft library's tasks: the log is synced, the state is as of its last flush.
    pub async fn shutdown(&self) -> anyhow::Result<()> {
        Ok(self.raft.try_shutdown().await?)
    }
}

/// Who votes, without this member.
fn other_voters(id: NodeId, raft: &RaftHandle) -> Vec<NodeId> {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let voters = metrics.membership_config.membership().voter_ids();
    voters.filter(|voter| *voter != id).collect()
}

/// Follows the library's metrics and tells the rest of the process who leads. Ends when the library does: a stopped library
/// (a failed disk, say) must take the process down.
async fn watch_leadership(
    id: NodeId,
    raft: RaftHandle,
    state: Arc<State>,
    sender: watch::Sender<Leadership>,
    mut resigned: watch::Receiver<Option<(u64, NodeId)>>,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let mut metrics = raft.metrics();
    let mut has_floor = false;
    loop {
        let now = {
            let metrics = metrics.borrow_watched();
            if let Err(fatal) = &metrics.running_state {
                if stop.is_cancelled() {
                    return Ok(());
                }
                anyhow::bail!("raft stopped: {fatal}");
            }
            let applied_term = metrics
                .last_applied
                .map(|log_id| *log_id.committed_leader_id());
            let term = metrics.current_term;
            let leads = metrics.state.is_leader() && metrics.current_leader == Some(id);
            let successor = resigned
                .borrow_and_update()
                .filter(|(at, _)| leads && *at == term)
                .map(|(_, successor)| successor);
            let is_established = leads
                && successor.is_none()
                && applied_term.is_some_and(|applied| *applied == term);
            if is_established && !has_floor {
                let found = state.store().snapshot().feature_level();
                has_floor = found.is_ok_and(|it| it >= level::FLOOR);
            }
            Leadership {
                term,
                leader: successor.or(metrics.current_leader),
                is_established,
                ready: is_established && has_floor,
            }
        };
        sender.send_if_modified(|old| {
            let changed = *old != now;
            if changed {
                info!(
                    term = now.term,
                    leader = now.leader,
                    ready = now.ready,
                    "leadership changed"
                );
                *old = now;
            }
            changed
        });
        tokio::select! {
            biased;
            () = stop.cancelled() => return Ok(()),
            Ok(()) = resigned.changed() => {}
            changed = metrics.changed() => if changed.is_err() {
                if stop.is_cancelled() {
                    return Ok(());
                }
                anyhow::bail!("raft ended");
            },
        }
    }
}
