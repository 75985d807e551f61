//! Calls to the namenodes: finds the leader, and sends a request again, to the same or another member, until it is
//! answered or the caller's patience is over. Nothing else in this crate repeats a request to a namenode.

use std::collections::{BTreeSet, VecDeque};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use cairn_protocol::messages::common::{Caller, ClusterSettings};
use cairn_protocol::messages::query::{
    Freshness, QueryKind, QueryReply, QueryRequest, QueryResult,
};
use cairn_protocol::messages::session::{ClusterInfo, ClusterInfoRequest};
use cairn_protocol::net::Role;
use cairn_protocol::rpc::{ConnectionOptions, Hello, Peers};
use cairn_protocol::{ErrorCode, Failure, Method};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use prost::Message;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::boot_time::Moment;
use crate::cancel::{self, is_given_up, unless_given_up};
use crate::config::{ClusterConfig, Timeouts};
use crate::error::{Error, Result, Subject};
use crate::rpc::inode_handles::Handles;
use crate::rpc::retry::{Backoff, Randomness};

/// A leader that names another leader is believed this often in a row; then we pause, as for any failure.
const HINTS_MAX: u32 = 3;

/// After so many answers that it is too much, the answer stands: it may be the remembered outcome of the mutation.
const OVERLOADS_MAX: u32 = 8;

/// After this part of [`Timeouts::request`] without an answer the other members are asked whether somebody else leads by now: a
/// machine that has vanished hangs up on nobody.
const SILENT_AFTER: u32 = 3;
/// They are asked again after this part of it.
const ASK_AGAIN_AFTER: u32 = 10;

/// Why a call was given up.
#[derive(Debug)]
pub(crate) struct CallError {
    /// The answer, or the last thing that went wrong.
    pub(crate) failure: Failure,
    /// True if a namenode decided; false if nobody did within the patience.
    pub(crate) answered: bool,
    /// True if some attempt may have reached a namenode without a decisive answer.
    pub(crate) maybe_done: bool,
}

impl CallError {
    /// True if the answer is the outcome also of what was sent before it. Too much to do, for now, is none, and nor is
    /// a proof that is not good any more: both are judged before anybody looks whether the mutation has happened.
    pub(crate) fn is_outcome(&self) -> bool {
        let judged_before = [ErrorCode::Overloaded, ErrorCode::Unauthenticated];
        self.answered && !judged_before.contains(&self.failure.code)
    }

    /// For calls that change nothing, or nothing that cannot be repeated.
    pub(crate) fn into_error(self, subject: &Subject, patience: Duration) -> Error {
        let subject = subject.clone();
        let failure = self.failure;
        if self.answered {
            Error::Refused { subject, failure }
        } else {
            Error::Unreachable {
                subject,
                patience,
                failure,
            }
        }
    }
}

/// The group of namenodes as this client knows it.
#[derive(Debug)]
pub(crate) struct Namenode {
    peers: Peers,
    config: ClusterConfig,
    caller: Caller,
    timeouts: Timeouts,
    pub(crate) randomness: Randomness,
    /// Held for a look-up or an update, never across an await.
    members: Mutex<Members>,
    /// The cluster as last heard, and when that was.
    info: Mutex<Option<(ClusterInfo, Moment)>>,
    pub(crate) feed: FeedPlace,
    pub(crate) handles: Handles,
    /// The log entry that the known members come from.
    members_index: AtomicU64,
    /// What has been tried in vain for the longest. Held for a look or an update.
    vain: Mutex<Option<(Instant, Failure)>>,
    /// Who leads, as the others than a silent member said last. Held while they are asked, so that all who wait share the question.
    said: tokio::sync::Mutex<Option<Said>>,
}

/// What the others know of the leader.
#[derive(Debug)]
struct Said {
    at: Instant,
    /// Who was not asked.
    silent: String,
    leader: Option<String>,
}

/// Something that this client has tried for a while, without an answer from anybody since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting {
    /// For how long.
    pub so_far: Duration,
    /// The last thing that went wrong.
    pub failure: Failure,
}

/// Sessions of this client that are remembered as its own.
const OWN_SESSIONS_MAX: usize = 16;

/// Where this client is among the changes of all.
#[derive(Debug, Default)]
pub(crate) struct FeedPlace {
    /// The last entry in which others can have changed what the answers so far tell.
    changed_index: AtomicU64,
    /// The last entry that any answer so far reflects.
    applied_index: AtomicU64,
    /// Own sessions, the current one last. Held for a look only.
    sessions: Mutex<VecDeque<u64>>,
}

impl FeedPlace {
    pub(crate) fn changed_index(&self) -> u64 {
        self.changed_index.load(Ordering::SeqCst)
    }

    pub(crate) fn applied_index(&self) -> u64 {
        self.applied_index.load(Ordering::SeqCst)
    }

    /// Takes note of an answer.
    pub(crate) fn answered(&self, changed_index: u64, applied_index: u64) {
        self.changed_index
            .fetch_max(changed_index, Ordering::SeqCst);
        self.applied_index
            .fetch_max(applied_index, Ordering::SeqCst);
    }

    /// The current session, 0 if there was none yet.
    pub(crate) fn session(&self) -> u64 {
        lock(&self.sessions).back().copied().unwrap_or(0)
    }

    pub(crate) fn is_own(&self, session: u64) -> bool {
        lock(&self.sessions).contains(&session)
    }

    pub(crate) fn opened(&self, session: u64) {
        let mut sessions = lock(&self.sessions);
        sessions.push_back(session);
        if sessions.len() > OWN_SESSIONS_MAX {
            sessions.pop_front();
        }
    }
}

#[derive(Debug)]
struct Members {
    /// As configured: tried again when those learnt later are all gone.
    seeds: Vec<String>,
    /// All that are known, without repetition.
    addresses: Vec<String>,
    leader: Option<String>,
    next: usize,
}

impl Members {
    /// True if none is left but `refusing`.
    fn are_all_among(&self, refusing: &BTreeSet<String>) -> bool {
        self.addresses.iter().all(|one| refusing.contains(one))
    }

    fn target(&mut self) -> String {
        if let Some(leader) = &self.leader {
            return leader.clone();
        }
        let address = self.addresses[self.next % self.addresses.len()].clone();
        self.next = (self.next + 1) % self.addresses.len();
        address
    }

    fn learn(&mut self, addresses: impl Iterator<Item = String>) {
        let mut all: Vec<String> = Vec::new();
        for address in addresses.chain(self.seeds.iter().cloned()) {
            if !address.is_empty() && !all.contains(&address) {
                all.push(address);
            }
        }
        self.addresses = all;
    }
}

impl Namenode {
    pub(crate) fn new(config: &ClusterConfig) -> Result<Self> {
        if config.namenodes.is_empty() {
            return Err(Error::invalid(
                &Subject::Cluster,
                "no namenode is configured",
            ));
        }
        let options = ConnectionOptions {
            connect_timeout: config.timeouts.connect,
            tls: config.tls.clone(),
            expects: Some(Role::Namenode),
            ..Default::default()
        };
        let members = Members {
            seeds: config.namenodes.clone(),
            addresses: config.namenodes.clone(),
            leader: None,
            next: 0,
        };
        Ok(Self {
            peers: Peers::new(hello(config, None), options),
            config: config.clone(),
            caller: config.caller.clone(),
            timeouts: config.timeouts.clone(),
            randomness: Randomness::new(config.seed),
            members: Mutex::new(members),
            info: Mutex::new(None),
            feed: FeedPlace::default(),
            handles: Handles::default(),
            members_index: AtomicU64::new(0),
            vain: Mutex::default(),
            said: tokio::sync::Mutex::default(),
        })
    }

    /// What is tried in vain, if anything is.
    pub(crate) fn waiting(&self) -> Option<Waiting> {
        let vain = lock(&self.vain);
        vain.as_ref().map(|(began, failure)| Waiting {
            so_far: began.elapsed(),
            failure: failure.clone(),
        })
    }

    fn in_vain(&self, began: Instant, failure: &Failure) {
        let mut vain = lock(&self.vain);
        let first = vain.as_ref().map_or(began, |(first, _)| began.min(*first));
        *vain = Some((first, failure.clone()));
    }

    pub(crate) fn caller(&self) -> Caller {
        self.caller.clone()
    }

    pub(crate) fn timeouts(&self) -> &Timeouts {
        &self.timeouts
    }

    /// Asks about the cluster, and remembers its members, settings and time.
    pub(crate) async fn refresh(&self, patience: Duration) -> std::result::Result<(), CallError> {
        let asked_at = Moment::now();
        let info: ClusterInfo = self
            .call(Method::ClusterInfo, &ClusterInfoRequest {}, patience)
            .await?;
        let Ok(cluster) = <[u8; 16]>::try_from(info.cluster_id.as_slice()) else {
            let failure = Failure::new(ErrorCode::Malformed, "a cluster id has 16 bytes");
            return Err(CallError {
                failure,
                answered: true,
                maybe_done: false,
            });
        };
        self.peers.set_hello(hello(&self.config, Some(cluster)));
        let leader = info.namenodes.iter().find(|n| n.namenode == info.leader);
        let leader = leader.map(|n| n.address.clone());
        {
            let mut members = lock(&self.members);
            self.members_index
                .fetch_max(info.members_index, Ordering::Relaxed);
            members.learn(info.namenodes.iter().map(|n| n.address.clone()));
            if members.leader.is_none() {
                members.leader = leader;
            }
        }
        *lock(&self.info) = Some((info, asked_at));
        Ok(())
    }

    /// The cluster's id, once [`Namenode::refresh`] has succeeded.
    pub(crate) fn cluster_id(&self) -> Option<[u8; 16]> {
        let info = lock(&self.info);
        info.as_ref()
            .and_then(|(info, _)| info.cluster_id.as_slice().try_into().ok())
    }

    /// The cluster's settings as last heard.
    pub(crate) fn settings(&self) -> ClusterSettings {
        lock(&self.info)
            .as_ref()
            .map(|(info, _)| info.settings.clone())
            .unwrap_or_default()
    }

    /// The cluster's time now, in ms since 1970: as last heard, plus what has passed since that was asked for; 0 if it never was.
    pub(crate) fn cluster_time_ms(&self) -> u64 {
        lock(&self.info)
            .as_ref()
            .map(|(info, at)| info.time_ms.saturating_add(at.elapsed().as_millis() as u64))
            .unwrap_or_default()
    }

    /// One read.
    pub(crate) async fn query(
        &self,
        subject: &Subject,
        kind: QueryKind,
        caller: Caller,
        freshness: Freshness,
    ) -> Result<QueryResult> {
        let request = QueryRequest {
            handles: self.handles.of(&caller, &kind),
            caller,
            freshness: freshness as i32,
            session: self.feed.session(),
            kind: Some(kind),
        };
        let patience = self.timeouts.patience;
        let mut reply: QueryReply = self
            .call(Method::Query, &request, patience)
            .await
            .map_err(|error| error.into_error(subject, patience))?;
        self.feed.answered(reply.changed_index, reply.applied_index);
        self.handles.learn(&request.caller, &mut reply.result);
        if reply.members_index > self.members_index.load(Ordering::Relaxed) {
            // Boxed, for it is rare, and would make the future of every read larger and deeper.
            Box::pin(self.learn_members(reply.members_index)).await;
        }
        reply.result.ok_or_else(|| Error::unexpected(subject))
    }

    /// Asks who the namenodes are now: once for each change of them, and while nobody answers again with the next query.
    async fn learn_members(&self, index: u64) {
        let known = self.members_index.fetch_max(index, Ordering::Relaxed);
        if known >= index {
            return;
        }
        if let Err(error) = self.refresh(self.timeouts.request).await {
            debug!(error = %error.failure, "who the namenodes are is not known yet");
            self.members_index.store(known, Ordering::Relaxed);
        }
    }

    /// Sends `request` until it is answered. Cancel-safe for requests that change nothing.
    pub(crate) async fn call<R: Message + Default>(
        &self,
        method: Method,
        request: &impl Message,
        patience: Duration,
    ) -> std::result::Result<R, CallError> {
        // Kilobytes, which every operation that may ask would else carry and copy, also where it need not ask.
        Box::pin(self.call_within(method, request, self.timeouts.request, patience)).await
    }

    /// Like [`Namenode::call`], with another limit for a single answer.
    pub(crate) async fn call_within<R: Message + Default>(
        &self,
        method: Method,
        request: &impl Message,
        answer_timeout: Duration,
        patience: Duration,
    ) -> std::result::Result<R, CallError> {
        if is_given_up() {
            return Err(CallError {
                failure: cancel::failure(),
                answered: false,
                maybe_done: false,
            });
        }
        let mut backoff = Backoff::new(&self.randomness, patience);
        let (mut maybe_done, mut hints, mut overloads) = (false, 0, 0);
        // Members that do not believe us, or that we do not believe.
        let mut refusing = BTreeSet::new();
        // How the last attempt failed whose time was its own: when patience ends in the middle of one, that one says nothing.
        let mut told = None;
        // Why a leader could not do it: that others are none says nothing beside that.
        let mut reason = None;
        loop {
            let address = lock(&self.members).target();
            let limit = answer_timeout.min(backoff.remaining());
            let result = {
                let attempt = pin!(self.attempt(&address, method, request, limit));
                let silence = self.silence(method, answer_timeout);
                let answered = self.unless_replaced(&address, silence, attempt);
                let given_up = |failure| Err(Attempt::Failed(failure, None));
                unless_given_up(answered).await.unwrap_or_else(given_up)
            };
            let result = match result {
                Err(Attempt::Failed(failure, _)) if is_unknown_method(&failure, method) => {
                    // Boxed, for it is rare, and would make the future of every call larger.
                    Err(Box::pin(self.redirect_from_older(&address, method, limit)).await)
                }
                result => result,
            };
            let (failure, hint) = match result {
                Ok(reply) => {
                    self.believe(address, method);
                    *lock(&self.vain) = None;
                    return Ok(reply);
                }
                // It will not believe us the next time either, but perhaps another one does: its certificate may be the
                // one that is bad.
                Err(Attempt::NotSent(failure)) if failure.code == ErrorCode::Unauthenticated => {
                    self.doubt(&address, None);
                    let is_new = refusing.insert(address.clone());
                    if lock(&self.members).are_all_among(&refusing) {
                        return Err(CallError {
                            failure,
                            answered: true,
                            maybe_done,
                        });
                    }
                    if is_new {
                        debug!(%address, error = %failure, "namenode does not come into question");
                        continue;
                    }
                    (failure, None)
                }
                Err(Attempt::NotSent(failure)) => (failure, None),
                Err(Attempt::Failed(failure, hint)) => {
                    overloads += u32::from(failure.code == ErrorCode::Overloaded);
                    let refused =
                        failure.code == ErrorCode::Overloaded && overloads > OVERLOADS_MAX;
                    if !failure.code.is_retryable() || (refused && !maybe_done) {
                        return Err(CallError {
                            failure,
                            answered: true,
                            maybe_done,
                        });
                    }
                    let decided = [ErrorCode::NotLeader, ErrorCode::Overloaded];
                    maybe_done |= !decided.contains(&failure.code);
                    (failure, hint)
                }
            };
            debug!(%address, method = method.name(), error = %failure, "namenode call failed");
            if is_given_up() {
                // That says nothing about the namenode.
                return Err(CallError {
                    failure,
                    answered: false,
                    maybe_done,
                });
            }
            let cut_short = failure.code == ErrorCode::TimedOut && limit < answer_timeout;
            let failure = told.take().filter(|_| cut_short).unwrap_or(failure);
            told = Some(failure.clone());
            let failure = match failure.code {
                ErrorCode::NotLeader => reason.clone().unwrap_or(failure),
                ErrorCode::Unavailable => reason.insert(failure).clone(),
                _ => failure,
            };
            let hinted = failure.code != ErrorCode::Overloaded && self.doubt(&address, hint);
            hints = if hinted { hints + 1 } else { 0 };
            if hinted && hints <= HINTS_MAX {
                continue;
            }
            self.in_vain(backoff.started(), &failure);
            if !backoff.pause().await {
                *lock(&self.vain) = None;
                return Err(CallError {
                    failure,
                    answered: false,
                    maybe_done,
                });
            }
        }
    }

    /// A namenode rejects a method that it does not know before it checks whether it leads. The
    /// rejection is final only if it does lead; otherwise the call goes on to the leader.
    async fn redirect_from_older(&self, address: &str, method: Method, limit: Duration) -> Attempt {
        let request = ClusterInfoRequest {};
        let asked = self.attempt::<ClusterInfo>(address, Method::ClusterInfo, &request, limit);
        let leader = asked.await.ok().and_then(|info| {
            let mut namenodes = info.namenodes.into_iter();
            namenodes.find(|one| one.namenode == info.leader)
        });
        match leader {
            Some(leader) if Some(leader.namenode) == self.peers.node_at(address) => {
                let message = format!(
                    "the leader at {address} runs older software without {}: upgrade it first",
                    method.name()
                );
                Attempt::Failed(Failure::new(ErrorCode::NotSupported, message), None)
            }
            leader => Attempt::Failed(ErrorCode::NotLeader.into(), leader.map(|one| one.address)),
        }
    }

    /// Asks one member after the other, each once, until one gives an answer that is accepted.
    pub(crate) async fn ask_each<R: Message + Default>(
        &self,
        method: Method,
        request: &impl Message,
        answer_timeout: Duration,
        accept: impl Fn(&R) -> bool,
    ) -> Option<R> {
        let addresses = lock(&self.members).addresses.clone();
        for address in addresses {
            let attempt = self.attempt(&address, method, request, answer_timeout);
            if let Some(accepted) = attempt.await.ok().filter(&accept) {
                return Some(accepted);
            }
        }
        None
    }

    /// Asks all members at once, each once: the address and the answer of those that gave one.
    pub(crate) async fn ask_all<R: Message + Default>(
        &self,
        method: Method,
        request: &impl Message,
        answer_timeout: Duration,
    ) -> Vec<(String, R)> {
        let addresses = lock(&self.members).addresses.clone();
        let attempts = addresses.into_iter().map(async |address| {
            let attempt = self.attempt(&address, method, request, answer_timeout);
            let answer = attempt.await.ok()?;
            Some((address, answer))
        });
        let answers = join_all(attempts).await;
        answers.into_iter().flatten().collect()
    }

    async fn attempt<R: Message + Default>(
        &self,
        address: &str,
        method: Method,
        request: &impl Message,
        limit: Duration,
    ) -> std::result::Result<R, Attempt> {
        let connection = self.peers.get(address).await.map_err(Attempt::NotSent)?;
        match connection
            .call(method as u16, request, Bytes::new(), limit)
            .await
        {
            Ok(reply) => reply
                .decode()
                .map_err(|failure| Attempt::Failed(failure, None)),
            Err(error) => Err(Attempt::Failed(error.failure, error.leader_hint)),
        }
    }

    /// How long an answer may take before anybody wonders whether its member is still there.
    fn silence(&self, method: Method, answer_timeout: Duration) -> Duration {
        let request = self.timeouts.request;
        let meant_to_wait = match method {
            Method::Changes | Method::WaitLock => answer_timeout.saturating_sub(request),
            _ => Duration::ZERO,
        };
        meant_to_wait + request / SILENT_AFTER
    }

    /// The result of an attempt at `address`; or, once there has been none for a while, word that somebody else leads. Who is busy and
    /// still leads is waited for: to ask again would only give it more to do.
    async fn unless_replaced<R>(
        &self,
        address: &str,
        silence: Duration,
        mut attempt: Pin<&mut impl Future<Output = std::result::Result<R, Attempt>>>,
    ) -> std::result::Result<R, Attempt> {
        if let Ok(result) = timeout(silence, attempt.as_mut()).await {
            return result;
        }
        tokio::select! {
            biased;
            result = attempt => result,
            // Boxed, for it is rare, and would make the future of every call larger.
            leader = Box::pin(self.other_leader(address)) => {
                // Whoever else waits there need not find out by himself.
                self.peers.hang_up(address);
                let message = format!("{address} does not answer, and {leader} leads by now");
                Err(Attempt::Failed(Failure::new(ErrorCode::TimedOut, message), Some(leader)))
            }
        }
    }

    /// Waits until the others say that somebody else than `silent` leads.
    async fn other_leader(&self, silent: &str) -> String {
        let pause = self.timeouts.request / ASK_AGAIN_AFTER;
        loop {
            let leader = {
                let mut said = self.said.lock().await;
                let fresh = said
                    .as_ref()
                    .filter(|said| said.silent == silent && said.at.elapsed() < pause);
                match fresh {
                    Some(said) => said.leader.clone(),
                    None => {
                        let leader = self.ask_others(silent).await;
                        *said = Some(Said {
                            at: Instant::now(),
                            silent: silent.to_owned(),
                            leader: leader.clone(),
                        });
                        leader
                    }
                }
            };
            match leader {
                Some(leader) => return leader,
                None => sleep(pause).await,
            }
        }
    }

    /// Who leads instead of `silent`, as the one of the others says that has seen the latest term.
    async fn ask_others(&self, silent: &str) -> Option<String> {
        // It may call itself by another name than we do.
        let silent_node = self.peers.node_at(silent);
        let mut others = lock(&self.members).addresses.clone();
        others.retain(|address| address != silent);
        let limit = self.timeouts.request / SILENT_AFTER;
        let asked = others.iter().map(async |address| {
            let (method, request) = (Method::ClusterInfo, ClusterInfoRequest {});
            let attempt = self.attempt::<ClusterInfo>(address, method, &request, limit);
            attempt.await.ok()
        });
        let mut answers: FuturesUnordered<_> = asked.collect();
        let mut latest: Option<ClusterInfo> = None;
        let mut wait = limit;
        while let Ok(Some(answer)) = timeout(wait, answers.next()).await {
            let Some(answer) = answer else { continue };
            if latest
                .as_ref()
                .is_none_or(|latest| latest.term < answer.term)
            {
                latest = Some(answer);
            }
            // Those that have not answered by now may be gone as well.
            wait = self.timeouts.request / ASK_AGAIN_AFTER;
        }
        let latest = latest.filter(|latest| Some(latest.leader) != silent_node)?;
        let mut namenodes = latest.namenodes.into_iter();
        let leader = namenodes.find(|one| one.namenode == latest.leader)?.address;
        (leader != silent).then_some(leader)
    }

    /// Who answers what only the leader may is the leader. Any member answers reads: one that did is as good a guess as any.
    fn believe(&self, address: String, method: Method) {
        let mut members = lock(&self.members);
        let guess = match method {
            Method::ClusterInfo => false,
            Method::Query | Method::Changes => members.leader.is_none(),
            _ => members.leader.as_ref() != Some(&address),
        };
        if guess {
            members.leader = Some(address);
        }
    }

    /// Forgets a leader that failed us; true if `hint` names another one to try at once.
    fn doubt(&self, failed: &str, hint: Option<String>) -> bool {
        let mut members = lock(&self.members);
        match hint.filter(|hint| hint != failed) {
            Some(hint) => {
                members.leader = Some(hint);
                true
            }
            None => {
                // Another caller may have found the new leader meanwhile.
                if members.leader.as_deref() == Some(failed) {
                    members.leader = None;
                }
                false
            }
        }
    }
}

/// How this client introduces itself to namenodes. A token leaves under TLS only.
fn hello(config: &ClusterConfig, cluster: Option<[u8; 16]>) -> Hello {
    let hello = Hello::new("client", cluster, 0);
    match &config.token {
        Some(token) if config.tls.is_some() => hello.with_token(token.bytes().to_vec()),
        _ => hello,
    }
}

/// Released namenodes use `NotSupported` for other refusals too, so only their wording identifies
/// an unknown method.
fn is_unknown_method(failure: &Failure, method: Method) -> bool {
    failure.code == ErrorCode::NotSupported
        && failure.message == format!("method {} is unknown to this version", method as u16)
}

/// How a single attempt failed.
enum Attempt {
    /// The request never left.
    NotSent(Failure),
    /// The request may have been received; perhaps the answer names the leader.
    Failed(Failure, Option<String>),
}

/// Every update is complete when the lock is released, so a poisoned lock is as good as any.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
