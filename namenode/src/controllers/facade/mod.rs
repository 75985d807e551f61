//! The controllers of one process: starts a [`Leader`] for each term in which this namenode leads.

mod barrier;
mod liveness;
mod requests;
mod space;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use cairn_daemon::Tasks;
use cairn_daemon::clock::Clock;
use cairn_protocol::rpc::{Peers, RpcError};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::leader::{LOOPS, Leader, Loop};
use super::options::ControllerOptions;
use super::sessions::lock_waits::{self, LockWaits};
use super::term::{Term, lock};
use crate::consensus::group::Group;
use crate::store::records::ClusterRecord;
use crate::store::{Read, Store, StoreError};

/// The clocks of namenodes may differ by this much without a warning.
const TIME_AHEAD_MIN: Duration = Duration::from_secs(120);

/// The controllers of this process. They do nothing unless it leads.
pub struct Controllers {
    group: Group,
    peers: Peers,
    clock: Clock,
    options: ControllerOptions,
    /// Taken before every other lock of the controllers.
    current: Mutex<Option<Arc<Leader>>>,
    /// Seeds each term.
    rng: Mutex<StdRng>,
    lock_waits: Arc<LockWaits>,
}

impl Controllers {
    /// Built once per process. `peers` are connections to datanodes.
    pub fn new(
        group: Group,
        peers: Peers,
        clock: Clock,
        options: ControllerOptions,
        seed: u64,
    ) -> Arc<Self> {
        Arc::new(Self {
            group,
            peers,
            clock,
            options,
            current: Mutex::default(),
            rng: Mutex::new(StdRng::seed_from_u64(seed)),
            lock_waits: Arc::default(),
        })
    }

    /// Starts the loops.
    pub fn start(self: &Arc<Self>, tasks: &Tasks) {
        let (group, waits) = (self.group.clone(), self.lock_waits.clone());
        let waits = lock_waits::run(group, waits, self.options.interval);
        tasks.component("controllers-lock-waits", |stop| until_stopped(stop, waits));
        tasks.component("controllers-terms", |stop| {
            until_stopped(stop, self.clone().watch())
        });
        for &(name, work) in LOOPS {
            tasks.component(name, |stop| {
                until_stopped(stop, self.clone().run_in_each_term(work))
            });
        }
    }

    async fn run_in_each_term(self: Arc<Self>, work: Loop) -> Result<!, StoreError> {
        let mut leadership = self.group.leadership();
        loop {
            match self.leader() {
                Ok(leader) => tokio::select! {
                    biased;
                    () = leader.term.ended() => {}
                    failure = work(&leader) => return failure,
                },
                Err(_) => tokio::select! {
                    biased;
                    // Once Raft has stopped this fails at once, and must not end the wait.
                    Ok(()) = leadership.changed() => {}
                    () = tokio::time::sleep(self.options.interval) => {}
                },
            }
        }
    }

    /// Ends a term as soon as the leadership does. On every namenode it also shows the last stamp to
    /// the cluster's clock, and a leader warns once if that is ahead.
    async fn watch(self: Arc<Self>) -> Result<!, StoreError> {
        let (mut leadership, mut was_ahead) = (self.group.leadership(), false);
        loop {
            let ahead = self.time_ahead(&self.store().snapshot().cluster_record()?);
            let is_ahead = self.leader().is_ok() && !ahead.is_zero();
            if is_ahead && !was_ahead {
                tracing::warn!(
                    ahead_s = ahead.as_secs(),
                    "the cluster's time is ahead of this machine's clock, and runs at half speed until the clock catches \
                     up; check the clocks of all namenodes"
                );
            }
            was_ahead = is_ahead;
            tokio::select! {
                biased;
                Ok(()) = leadership.changed() => {}
                () = tokio::time::sleep(self.options.interval) => {}
            }
        }
    }

    /// How far the cluster's time is ahead of this machine's clock, if clocks rarely differ that
    /// much; else zero. A leader whose date was in the future causes it (ADR 14).
    pub fn time_ahead(&self, cluster: &ClusterRecord) -> Duration {
        let cluster_ns = self.group.clock().now_ns(cluster.last_stamp_ns);
        let ahead = Duration::from_nanos(cluster_ns.saturating_sub(self.clock.now_ns()));
        if ahead < TIME_AHEAD_MIN {
            Duration::ZERO
        } else {
            ahead
        }
    }

    pub(super) fn store(&self) -> Arc<Store> {
        self.group.state().store()
    }

    /// The leader of the current term, which the first call in the term builds.
    pub(super) fn leader(&self) -> Result<Arc<Leader>, RpcError> {
        let mut current = lock(&self.current);
        let number = self.group.require_leader();
        if let Some(former) = current.take_if(|it| number.as_ref().ok() != Some(&it.term.number)) {
            tracing::info!(term = former.term.number, "controllers stopped");
            former.term.end();
            self.group.state().collect_touched(false);
        }
        if let Some(leader) = &*current {
            return Ok(leader.clone());
        }
        let number = number?;
        let rng = StdRng::from_rng(&mut *lock(&self.rng));
        let term = Term::new(number, self.group.clone(), self.options.clone(), rng);
        let leader =
            Leader::new(term, self.peers.clone(), self.lock_waits.clone()).map_err(|error| {
                tracing::error!(%error, "cannot read the state to begin a term");
                RpcError::not_leader(self.group.leader_hint())
            })?;
        self.group.state().collect_touched(true);
        tracing::info!(term = number, "controllers started");
        Ok(current.insert(Arc::new(leader)).clone())
    }
}

/// Drops `work` wherever it waits. Proposals in flight continue, and everything else here is soft.
async fn until_stopped(
    stop: CancellationToken,
    work: impl Future<Output = Result<!, StoreError>>,
) -> Result<(), StoreError> {
    tokio::select! {
        biased;
        () = stop.cancelled() => Ok(()),
        failure = work => failure.map(|never| match never {}),
    }
}
