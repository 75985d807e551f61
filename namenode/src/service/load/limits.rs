//! Slows the users that have a rate limit. A request starts when its user has no debt, and pays
//! its cost as time, so it may cost more than a second allows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_protocol::messages::load::{RateLimits, RateLimitsRequest, may_be_throttled};
use cairn_protocol::messages::operation::{OperationKind, Step};
use cairn_protocol::rpc::{Reply, Request, RpcError};
use futures::future::join_all;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep_until, timeout};

use super::{Charge, Payer};
use crate::namespace::command::{ClientCommand, CommandKind, RecallDelegation};
use crate::service::principal::Principal;
use crate::service::{NamenodeService, grants, internal};
use crate::store::{Read, SESSIONS, rate_limits};

/// Short, because a waiting mutation holds a sequence number of a session that others may share.
const WAIT_MAX: Duration = Duration::from_millis(250);
/// Further requests of a user are sent back at once, so that they fill no connection.
const WAITERS_MAX: usize = 256;
/// The debt with which a request still starts. It covers a client's pause between two attempts.
const BURST: Duration = Duration::from_millis(200);
/// Half of the timeout of older clients, which do not wait for a limit indefinitely.
const DEBT_MAX: Duration = Duration::from_secs(30);
/// A mutation that so many later ones of its session have passed waits no longer.
const PASSED_MAX: u64 = 4096;
/// How long the replicated limits are cached.
const RELOAD_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone)]
struct Bucket {
    rate: u32,
    /// When the debt is paid.
    paid_at: Instant,
    /// Held from a request's wait until it has paid.
    turn: Arc<tokio::sync::Mutex<()>>,
}

/// The buckets by uid, and when they were loaded. Never held across an await.
#[derive(Default)]
pub(super) struct Limits(Mutex<(BTreeMap<u32, Bucket>, Option<Instant>)>);

impl Limits {
    fn lock(&self) -> MutexGuard<'_, (BTreeMap<u32, Bucket>, Option<Instant>)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn charge(&self, uid: u32, cost: u64) {
        if let Some(bucket) = self.lock().0.get_mut(&uid) {
            let (now, price) = (Instant::now(), Duration::from_secs(cost) / bucket.rate);
            bucket.paid_at = (bucket.paid_at.max(now) + price).min(now + DEBT_MAX);
        }
    }

    async fn until_paid(&self, uid: u32) {
        let paid_at = self.lock().0.get(&uid).map(|it| it.paid_at);
        if let Some(paid_at) = paid_at.filter(|it| *it > Instant::now() + BURST) {
            sleep_until(paid_at - BURST).await;
        }
    }
}

impl NamenodeService {
    fn limits_in_force(&self) -> Result<RateLimits, RpcError> {
        let store = self.group.state().store();
        let snapshot = store.snapshot();
        let now_ms = grants::cluster_time_ms(
            self.group.clock(),
            &snapshot.cluster_record().map_err(internal)?,
        );
        rate_limits::get(&snapshot, now_ms).map_err(internal)
    }

    fn bucket(&self, uid: u32) -> Result<Option<Bucket>, RpcError> {
        let ((buckets, loaded_at), now) = (&mut *self.load.limits.lock(), Instant::now());
        if loaded_at.is_none_or(|it| it + RELOAD_INTERVAL <= now) {
            let current = self.limits_in_force()?.limits.into_iter().map(|limit| {
                let kept = buckets
                    .remove(&limit.uid)
                    .filter(|it| it.rate == limit.rate);
                (
                    limit.uid,
                    kept.unwrap_or_else(|| Bucket {
                        rate: limit.rate,
                        paid_at: now,
                        turn: Arc::default(),
                    }),
                )
            });
            (*buckets, *loaded_at) = (current.collect(), Some(now));
        }
        Ok(buckets.get(&uid).cloned())
    }

    /// Waits until the user may start a request. The caller holds the result until it has paid.
    pub(in crate::service) async fn await_limit(
        &self,
        charge: Charge<'_>,
    ) -> Result<Option<OwnedMutexGuard<()>>, RpcError> {
        let uid = charge.payer.uid;
        let Some(Bucket { rate, turn, .. }) = self.bucket(uid)? else {
            return Ok(None);
        };
        // Each follower would otherwise grant the whole rate again.
        self.group.require_leader()?;
        let (since, has_room) = (Instant::now(), Arc::strong_count(&turn) <= WAITERS_MAX);
        let wait = async {
            let guard = turn.lock_owned().await;
            self.load.limits.until_paid(uid).await;
            guard
        };
        let guard = Box::pin(timeout(WAIT_MAX * u32::from(has_room), wait)).await;
        self.load.top.add(charge, 0, since.elapsed());
        guard.map(Some).map_err(|_| {
            self.throttled(format_args!("user {uid} is limited to a cost of {rate}/s"))
        })
    }

    /// Charges a mutation, and delays it if that loses nothing. Returns the directories in which
    /// users beyond their limit use write-behind: [`Self::end_write_behind`] recalls them.
    pub(in crate::service) async fn admit_mutation(
        &self,
        payer: Payer<'_>,
        command: &ClientCommand,
    ) -> Result<BTreeSet<u64>, RpcError> {
        let Some(kind) = &command.operation.kind else {
            return Ok(BTreeSet::new());
        };
        let (charge, cost) = payer.for_operation(kind);
        let is_limited = self.bucket(charge.payer.uid)?.is_some();
        if is_limited && self.is_remembered(command)? {
            return Ok(BTreeSet::new());
        }
        let _turn = match kind {
            OperationKind::WriteBehind(batch) => return self.charge_steps(payer, &batch.steps),
            _ if !is_limited || self.blocks_others(command)? => None,
            OperationKind::Commit(_) => self.await_limit(charge).await.unwrap_or(None),
            _ if may_be_throttled(kind) => self.await_limit(charge).await?,
            _ => None,
        };
        self.pay(charge, cost, Duration::ZERO);
        Ok(BTreeSet::new())
    }

    /// Whether a recall may wait for this mutation, or its session is running out of sequence numbers.
    fn blocks_others(&self, command: &ClientCommand) -> Result<bool, RpcError> {
        let store = self.group.state().store();
        let record = SESSIONS
            .get(&store.snapshot(), command.session.into())
            .map_err(internal)?;
        let passed = record.map_or(0, |it| it.highest_sequence.saturating_sub(command.sequence));
        Ok(passed > PASSED_MAX || self.recalls.is_recalled(command.session))
    }

    fn charge_steps(&self, payer: Payer<'_>, steps: &[Step]) -> Result<BTreeSet<u64>, RpcError> {
        let mut directories = BTreeSet::new();
        for step in steps {
            let charge = payer.for_step(step);
            self.pay(charge, 1, Duration::ZERO);
            if self
                .bucket(charge.payer.uid)?
                .is_some_and(|it| it.paid_at > Instant::now() + BURST)
            {
                directories.extend(charge.directory.map(|it| it.0));
                directories.extend(
                    matches!(step.operation.kind, Some(OperationKind::Mkdir(_)))
                        .then_some(step.inode),
                );
            }
        }
        Ok(directories)
    }

    /// If a recall fails, the mount's next flush causes another.
    pub(in crate::service) async fn end_write_behind(&self, directories: BTreeSet<u64>) {
        let recall = |directory| {
            self.group
                .propose(CommandKind::RecallDelegation(RecallDelegation {
                    directory,
                }))
        };
        join_all(directories.into_iter().map(recall)).await;
    }

    pub(in crate::service) async fn rate_limits(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let RateLimitsRequest { caller, change, .. } = request.decode()?;
        let by_uid = self.caller(principal, caller.clone()).await?.uid;
        self.group.require_leader()?;
        self.group.linearize().await?;
        if let Some(limit) = change {
            self.require_superuser(principal, caller, "change a limit")
                .await?;
            self.commit(CommandKind::SetRateLimit(limit)).await?;
            self.load.limits.lock().1 = None;
            tracing::info!(target: "audit", uid = limit.uid, rate = limit.rate, "limit changed");
        }
        let mut all = self.limits_in_force()?;
        all.limits.retain(|it| by_uid == 0 || it.uid == by_uid);
        Ok(Reply::new(&all))
    }
}
