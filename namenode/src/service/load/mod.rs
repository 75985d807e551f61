//! Shares the namenode among its users (ADR 46).
//!
//! Scans and proposals wait in fair queues here. `charge` says who pays for a request, `limits`
//! slows single users, and `top` counts. No wait outlasts a client's attempt, so a retry never finds
//! its earlier copy in a queue.

mod charge;
mod contention;
mod limits;
mod top;

use std::pin::pin;
use std::time::Duration;

use cairn_protocol::ErrorCode;
use cairn_protocol::fair::{FairPool, Permit};
use cairn_protocol::messages::load::{THROTTLED, may_be_throttled};
use cairn_protocol::messages::operation::OperationKind;
use cairn_protocol::rpc::RpcError;
use futures::future::{FutureExt, OptionFuture};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

pub(super) use self::charge::{Charge, Payer};
use super::{NamenodeService, internal};
use crate::namespace::command::ClientCommand;
use crate::store::Snapshot;

/// Half of the time after which clients resend.
const QUEUE_TIMEOUT: Duration = Duration::from_millis(1500);
/// A user's three quarters of these are a little more than two full log entries.
const OPERATIONS_MAX: u64 = 1536;
/// Scans that have begun and whose replies are not queued yet, which an unread connection delays.
const PAGES_MAX: u64 = 128;
/// Short queries that wait for the disk at once.
const MISSES_MAX: u64 = 32;

/// The queues, limits and counts of one namenode. All of it is soft state.
pub(super) struct Load {
    pub(super) scans: FairPool,
    /// For scans of whole trees, which would hold the other permits for seconds.
    pub(super) walks: FairPool,
    /// For short queries that have missed the cache, which need no processor while they wait.
    pub(super) misses: FairPool,
    pages: FairPool,
    proposals: FairPool,
    pub(super) contention: contention::Contention,
    limits: limits::Limits,
    top: top::Top,
}

impl Load {
    pub(super) fn new() -> Self {
        let cores = std::thread::available_parallelism()
            .ok()
            .filter(|_| !cfg!(cairn_sim));
        // The extra permit keeps one user's long scan from blocking all others.
        let threads = cores.map_or(1, |it| it.get().div_ceil(2)) as u64 + 1;
        Self {
            scans: FairPool::with_headroom(threads),
            walks: FairPool::with_headroom(threads),
            misses: FairPool::with_headroom(MISSES_MAX),
            pages: FairPool::with_headroom(PAGES_MAX),
            proposals: FairPool::with_headroom(OPERATIONS_MAX),
            contention: contention::Contention::new(),
            limits: limits::Limits::default(),
            top: top::Top::new(),
        }
    }
}

impl NamenodeService {
    /// Older clients retry this at once, and here, because of the hint.
    fn throttled(&self, cause: impl std::fmt::Display) -> RpcError {
        let mut error = RpcError::new(ErrorCode::Unavailable, format!("{THROTTLED}{cause}"));
        error.leader_hint = Some(self.address.clone());
        error
    }

    /// Runs a long read on another thread, within the user's limit and in its turn.
    pub(super) async fn scan<T: Send + 'static>(
        &self,
        charge: Charge<'_>,
        read: impl FnOnce(&Snapshot<'_>) -> T + Send + 'static,
    ) -> Result<T, RpcError> {
        let _turn = self.await_limit(charge).await?;
        self.scan_in_turn(&self.load.scans, charge, read).await
    }

    /// Like [`Self::scan`], for a caller that has awaited the limit.
    pub(super) async fn scan_in_turn<T: Send + 'static>(
        &self,
        pool: &FairPool,
        charge: Charge<'_>,
        read: impl FnOnce(&Snapshot<'_>) -> T + Send + 'static,
    ) -> Result<T, RpcError> {
        self.read_in_turn(pool, charge, u64::MAX, read).await
    }

    /// Like [`Self::scan_in_turn`], on a snapshot whose scans fail beyond `records_max`.
    pub(super) async fn read_in_turn<T: Send + 'static>(
        &self,
        pool: &FairPool,
        charge: Charge<'_>,
        records_max: u64,
        read: impl FnOnce(&Snapshot<'_>) -> T + Send + 'static,
    ) -> Result<T, RpcError> {
        let (pages, scans) = (self.load.pages.clone(), pool.clone());
        let (uid, store, since) = (charge.payer.uid, self.group.state().store(), Instant::now());
        // In a task of its own, the turn ends even if the connection stops polling its requests.
        let mut task = JoinSet::new();
        task.spawn(async move {
            let turn = async { (pages.acquire(uid, 1).await, scans.acquire(uid, 1).await) };
            let (page, scan) = timeout_at(since + QUEUE_TIMEOUT, turn).await.ok()?;
            let waited = since.elapsed();
            cairn_daemon::blocking(move || {
                let snapshot = store.snapshot().scanning_at_most(records_max);
                let result = read(&snapshot);
                scan.charge(snapshot.scanned());
                Some((result, snapshot.scanned(), waited, page))
            })
            .await
        });
        let ended = task
            .join_next()
            .await
            .transpose()
            .map_err(internal)?
            .flatten();
        let Some((result, scanned, waited, _page)) = ended else {
            self.load.top.add(charge, 0, QUEUE_TIMEOUT);
            return Err(self.throttled(format_args!("too many reads of user {uid} are waiting")));
        };
        self.pay(charge, scanned, waited);
        Ok(result)
    }

    /// Counts a request that was served.
    pub(super) fn pay(&self, charge: Charge<'_>, cost: u64, waited: Duration) {
        self.load.limits.charge(charge.payer.uid, cost.max(1));
        self.load.top.add(charge, cost.max(1), waited);
    }

    /// Waits for room in the log. The permits must not be held during a recall.
    pub(super) async fn proposal_turn(
        &self,
        payer: Payer<'_>,
        command: &ClientCommand,
    ) -> Result<Option<(Option<Permit>, Permit)>, RpcError> {
        let Some(kind) = &command.operation.kind else {
            return Ok(None);
        };
        let is_flush = matches!(
            kind,
            OperationKind::WriteBehind(_) | OperationKind::Commit(_)
        );
        if !is_flush && !may_be_throttled(kind) {
            return Ok(None);
        }
        let (charge, cost) = payer.for_operation(kind);
        // A larger amount would not fit beside a stalled user's share.
        let (uid, amount) = (charge.payer.uid, cost.min(OPERATIONS_MAX / 4));
        let Load {
            contention,
            proposals,
            ..
        } = &self.load;
        let is_capped = contention.record(uid) && !is_flush;
        let mut turn = pin!(async {
            let share = OptionFuture::from(is_capped.then(|| contention.turn(uid))).await;
            (share.flatten(), proposals.acquire(uid, amount).await)
        });
        let mut permit = turn.as_mut().now_or_never();
        if permit.is_none() {
            let since = Instant::now();
            permit = Box::pin(async {
                tokio::select! {
                    biased;
                    () = self.recalls.until_recalled(command.session), if is_flush => None,
                    turn = timeout(QUEUE_TIMEOUT, turn) => turn.ok(),
                }
            })
            .await;
            self.load.top.add(charge, 0, since.elapsed());
        }
        match &permit {
            Some((_, permit)) if cost > amount => permit.charge(cost - amount),
            None if !is_flush => {
                // Without the prefix, clients time out if the log makes no progress at all.
                let mut error = self.throttled("");
                error.failure.message = format!("too many changes of user {uid} are waiting");
                return Err(error);
            }
            _ => {}
        }
        Ok(permit)
    }
}
