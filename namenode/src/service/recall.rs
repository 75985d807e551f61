//! Directories that are delegated to a client are asked back when somebody else needs them (`namespace/delegation.rs`).
//!
//! Those who wait for one directory stand in line. The first of them tells the holder and watches for the end; the others then look
//! once each. So the log and the state are asked as often for a thousand as for one.
//!
//! A holder that ignores the recall is revoked once its lease has certainly expired. For exclusive
//! holders, `controllers/sessions/holders.rs` keeps that deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::{InodeId, SessionId};
use cairn_protocol::limits::SHARED_REVOKE_DELAY;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::operation::OperationKind;
use cairn_protocol::rpc::RpcError;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep, timeout_at};

use super::load::Payer;
use super::{NamenodeService, internal, outcome_failure};
use crate::consensus::Proposed;
use crate::controllers::client_name;
use crate::namespace::command::{ClientCommand, CommandKind, RecallDelegation, RevokeShared};
use crate::namespace::{Paths, is_shared_by_others, kept_by};
use crate::store::SESSIONS;

/// After this a holder is told again: it may have connected anew meanwhile.
const REMINDER: Duration = Duration::from_millis(500);

/// Then whoever waits is told to ask again, before it takes us for dead.
const PATIENCE: Duration = Duration::from_secs(2);

/// Waiting requests of one session. Fewer than its connection carries, so that its keep-alives pass.
const SESSION_WAITERS_MAX: usize = 512;

/// Between two looks at a directory, so that a busy log does not make us look for each entry.
const REST: Duration = Duration::from_millis(1);

/// How long a revocation stays scheduled after it is due if no request waits for it.
const REVOCATION_KEPT: Duration = Duration::from_secs(60);

/// What a waiting request does in the directory.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    /// Waits for an exclusive holder.
    Read,
    /// Waits for shared holders too.
    Write,
}

/// The revocation that follows a recall of shared delegations. It is safe at any time after `due`,
/// in any term, because it affects only holders that the recall named.
#[derive(Clone, Copy)]
struct Revocation {
    due: Instant,
    granted_before: u64,
}

/// When a request that begins now has waited long enough.
pub(super) fn patience() -> Instant {
    Instant::now() + PATIENCE
}

/// Tells a client that has waited long enough to retry.
pub(super) fn still_delegated(directory: InodeId) -> RpcError {
    let message =
        format!("waiting for a mount to return its delegation (directory inode {directory})");
    RpcError::new(ErrorCode::Unavailable, message)
}

/// The directories that are being asked back.
pub(super) struct Recalls {
    /// How many requests of each session wait. Never held across an await.
    waiters: Mutex<BTreeMap<SessionId, usize>>,
    /// Each lives as long as somebody waits for it. Held for a look-up, never across an await.
    directories: Mutex<BTreeMap<InodeId, Weak<Recall>>>,
    /// These outlive the requests, so that a retry does not restart the delay. Never held across an
    /// await.
    revocations: Mutex<BTreeMap<InodeId, Revocation>>,
    /// The sessions whose flush another session waits for, and when that was last seen.
    holders: tokio::sync::watch::Sender<BTreeMap<u64, Instant>>,
}

#[derive(Default)]
struct Recall {
    /// Held by the request that tells the holder: when it was last told.
    told_at: tokio::sync::Mutex<Option<Instant>>,
    path: OnceLock<String>,
}

/// Counts a waiting request until it is dropped.
pub(super) struct Waiter<'a> {
    recalls: &'a Recalls,
    session: SessionId,
    _permit: SemaphorePermit<'a>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut waiters = self.recalls.waiters();
        if let Some(count @ 2..) = waiters.remove(&self.session) {
            waiters.insert(self.session, count - 1);
        }
    }
}

impl Recalls {
    pub(super) fn new() -> Self {
        Self {
            waiters: Mutex::default(),
            directories: Mutex::default(),
            revocations: Mutex::default(),
            holders: Default::default(),
        }
    }

    fn note_holder(&self, session: SessionId) {
        self.holders.send_modify(|holders| {
            holders.retain(|_, seen| seen.elapsed() < PATIENCE);
            holders.insert(session.0, Instant::now());
        });
    }

    pub(super) fn is_recalled(&self, session: u64) -> bool {
        self.holders
            .borrow()
            .get(&session)
            .is_some_and(|it| it.elapsed() < PATIENCE)
    }

    /// Cancel-safe.
    pub(super) async fn until_recalled(&self, session: u64) {
        let mut changes = self.holders.subscribe();
        while !self.is_recalled(session) && changes.changed().await.is_ok() {}
    }

    fn waiters(&self) -> MutexGuard<'_, BTreeMap<SessionId, usize>> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn revocations(&self) -> MutexGuard<'_, BTreeMap<InodeId, Revocation>> {
        let revocations = self.revocations.lock();
        revocations.unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the delay for a recall that was just committed, unless an earlier recall has.
    fn schedule_revocation(&self, directory: InodeId, granted_before: u64) {
        let (mut revocations, now) = (self.revocations(), Instant::now());
        revocations.retain(|_, revocation| now < revocation.due + REVOCATION_KEPT);
        revocations.entry(directory).or_insert(Revocation {
            due: now + SHARED_REVOKE_DELAY,
            granted_before,
        });
    }

    /// A directory's path, which is searched for once for all who wait at the same time.
    fn path_of(&self, directory: InodeId, find: impl FnOnce() -> String) -> String {
        self.of(directory).path.get_or_init(find).clone()
    }

    fn of(&self, directory: InodeId) -> Arc<Recall> {
        let directories = self.directories.lock();
        let mut directories = directories.unwrap_or_else(PoisonError::into_inner);
        if let Some(recall) = directories.get(&directory).and_then(Weak::upgrade) {
            return recall;
        }
        directories.retain(|_, recall| recall.strong_count() > 0);
        let recall = Arc::default();
        directories.insert(directory, Arc::downgrade(&recall));
        recall
    }
}

impl NamenodeService {
    /// Proposes a client's command, again and again as long as it meets directories that are given back for it.
    pub(super) async fn propose_recalling(
        &self,
        payer: Payer<'_>,
        command: ClientCommand,
        may_recall: bool,
    ) -> Result<Proposed, RpcError> {
        let (session, until) = (SessionId(command.session), patience());
        let mut needed = BTreeSet::new();
        loop {
            self.sync_before(&command).await?;
            let turn = self.proposal_turn(payer, &command).await?;
            let proposed = self.propose_cleared(command.clone(), &needed).await?;
            drop(turn);
            match command
                .operation
                .kind
                .as_ref()
                .filter(|_| proposed.outcome.code == 0)
            {
                Some(OperationKind::WriteBehind(_)) => self.controllers.note_commit(session, true),
                Some(OperationKind::Commit(_)) => self.controllers.note_commit(session, false),
                Some(OperationKind::Delegate(it)) => {
                    self.controllers.note_return(session, &it.give_back)
                }
                _ => {}
            }
            if proposed.outcome.code != ErrorCode::Delegated as u32 {
                return Ok(proposed);
            }
            let directory = InodeId(proposed.outcome.id);
            // The first refusal of a directory may only mean that it was not foreseen.
            let is_repeated = !needed.insert(directory.0);
            if !may_recall {
                if is_repeated {
                    return Err(RpcError::new(
                        ErrorCode::PreconditionFailed,
                        format!("another client holds directory inode {directory}"),
                    ));
                }
                continue;
            }
            let (cleared, recalled) = futures::future::join(
                self.clear_directory(directory, session, until),
                self.recall_for(Access::Write, directory, (session, payer.host), until),
            )
            .await;
            cleared.and(recalled)?;
        }
    }

    /// Returns when a directory is given back, or its holder's session is over, or it is the asking session's own. Only the leader can wait for that: others send whoever
    /// asks to it. Cancel-safe.
    pub(super) async fn recall(
        &self,
        directory: InodeId,
        caller: (SessionId, &str),
        until: Instant,
    ) -> Result<(), RpcError> {
        self.recall_for(Access::Read, directory, caller, until)
            .await
    }

    pub(super) fn admit_waiter(&self, session: SessionId) -> Result<Waiter<'_>, RpcError> {
        let permit = self.recall_waiters.admit()?;
        let mut waiters = self.recalls.waiters();
        let count = waiters.entry(session).or_default();
        if session.0 != 0 && *count >= SESSION_WAITERS_MAX {
            let message = format!("{count} requests of this session already wait for delegations");
            return Err(RpcError::new(ErrorCode::Unavailable, message));
        }
        *count += 1;
        Ok(Waiter {
            recalls: &self.recalls,
            session,
            _permit: permit,
        })
    }

    async fn recall_for(
        &self,
        access: Access,
        directory: InodeId,
        (session, host): (SessionId, &str),
        until: Instant,
    ) -> Result<(), RpcError> {
        self.group.require_leader()?;
        let _waiting = self.admit_waiter(session)?;
        self.note_waiter(directory, session, host)?;
        let recall = self.recalls.of(directory);
        let given_back = async {
            let mut told_at = recall.told_at.lock().await;
            self.have_given_back(access, directory, session, &mut told_at)
                .await
        };
        tokio::select! {
            biased;
            () = self.stopping.cancelled() => {
                Err(RpcError::new(ErrorCode::Unavailable, "namenode is shutting down"))
            }
            ended = timeout_at(until, given_back) => ended.unwrap_or_else(|_| Err(self.timed_out(directory, session, host))),
        }
    }

    /// Starts the deadline of the directory's exclusive holder, and returns that.
    fn note_waiter(
        &self,
        directory: InodeId,
        session: SessionId,
        host: &str,
    ) -> Result<Option<SessionId>, RpcError> {
        let store = self.group.state().store();
        let holder = kept_by(&store.snapshot(), session, directory).map_err(internal)?;
        Ok(holder.inspect(|&it| self.controllers.note_recall(it, directory, host)))
    }

    /// Names the holder, and the directory if its path is public.
    fn timed_out(&self, directory: InodeId, session: SessionId, host: &str) -> RpcError {
        let store = self.group.state().store();
        let (snapshot, nobody) = (
            store.snapshot(),
            Caller {
                uid: u32::MAX,
                gid: u32::MAX,
                ..Caller::default()
            },
        );
        let holder = self.note_waiter(directory, session, host).ok().flatten();
        let record = holder.and_then(|it| SESSIONS.get(&snapshot, it).ok()?);
        let Some((holder, record)) = holder.zip(record) else {
            return still_delegated(directory);
        };
        let path = self.recalls.path_of(directory, || {
            match Paths::new(&snapshot, &nobody).of(directory) {
                Ok(Some(path)) => format!("{:?}", String::from_utf8_lossy(&path)),
                _ => format!("directory inode {directory}"),
            }
        });
        let message = format!(
            "waiting for client {holder} ({}) to return its delegation of {path}",
            client_name(&record)
        );
        RpcError::new(ErrorCode::Unavailable, message)
    }

    async fn have_given_back(
        &self,
        access: Access,
        directory: InodeId,
        session: SessionId,
        told_at: &mut Option<Instant>,
    ) -> Result<(), RpcError> {
        let command = RecallDelegation {
            directory: directory.0,
        };
        let store = self.group.state().store();
        let mut applied = self.group.state().watch_applied();
        loop {
            // Before the look: what is applied after it wakes us.
            applied.borrow_and_update();
            let (holder, is_shared) = {
                let snapshot = store.snapshot();
                let holder = kept_by(&snapshot, session, directory).map_err(internal)?;
                let is_shared = access == Access::Write
                    && is_shared_by_others(&snapshot, session, directory).map_err(internal)?;
                (holder, is_shared)
            };
            if holder.is_none() && !is_shared {
                if access == Access::Write {
                    self.recalls.revocations().remove(&directory);
                }
                *told_at = None;
                return Ok(());
            }
            let now = Instant::now();
            let mut due = told_at.map_or(now, |at| at + REMINDER);
            let revocation = self.recalls.revocations().get(&directory).copied();
            if let Some(revocation) = revocation.filter(|_| is_shared) {
                if revocation.due <= now {
                    let revoke = RevokeShared {
                        directory: directory.0,
                        granted_before: revocation.granted_before,
                    };
                    self.propose_for_recall(CommandKind::RevokeShared(revoke))
                        .await?;
                    self.recalls.revocations().remove(&directory);
                    *told_at = None;
                    continue;
                }
                due = due.min(revocation.due);
            }
            if due > now {
                let more = async {
                    sleep(REST).await;
                    // Its sender lives as long as the state.
                    let _ = applied.changed().await;
                };
                // Whether it was given back is looked at either way.
                let _ = timeout_at(due, more).await;
                continue;
            }
            *told_at = Some(now);
            if let Some(holder) = holder {
                self.recalls.note_holder(holder);
                self.readers.note_recall(directory, holder);
            }
            let asked = CommandKind::RecallDelegation(command);
            let granted_before = self.propose_for_recall(asked).await?.outcome.id;
            if granted_before != 0 {
                self.recalls.schedule_revocation(directory, granted_before);
            }
        }
    }

    async fn propose_for_recall(&self, command: CommandKind) -> Result<Proposed, RpcError> {
        let proposed = self.group.propose(command).await?;
        match outcome_failure(&proposed.outcome) {
            Some(failure) => Err(failure.into()),
            None => Ok(proposed),
        }
    }
}
