//! Finds the one datanode that holds up a pipeline, long before the pipeline times out (ADR 31).
//!
//! While the writer mostly waits for acknowledgements, a task probes all members and compares them
//! with each other. It reports an outlier only if the leader can place an equally safe chunk
//! without it, or if the leader has found the datanode unreachable (ADR 56).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_protocol::busy_timer::BusyTimer;
use cairn_protocol::messages::common::DatanodeAddress;
use cairn_protocol::messages::operation::ChunkGrant;
use cairn_protocol::messages::session::{
    FailedReplica, ReportReplicasReply, ReportReplicasRequest,
};
use cairn_protocol::messages::transfer::{Probe, ProbeReply};
use cairn_protocol::{ErrorCode, Method};
use futures::future::join_all;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::outlier::{Detector, Outlier, Sample};
use super::pipeline::{allocate, seal};
use crate::context::Core;
use crate::error::Subject;
use crate::rpc::datanodes::ReadKind;
use crate::rpc::stragglers::is_as_safe;

const INTERVAL: Duration = Duration::from_millis(150);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// After this long without a reply, probes carry more bytes than any link has in one packet.
const PADDED_AFTER: Duration = Duration::from_secs(1);
static PADDING: [u8; 16 << 10] = [0; _];

/// The least time between two attempts to replace a datanode.
const TRIAL_INTERVAL: Duration = Duration::from_secs(30);
/// If more datanodes seem slow, they are more likely distant than sick.
const STRAGGLERS_MAX: usize = 4;

/// The pipeline's end of the task, which ends when this is dropped.
#[derive(Default)]
pub(super) struct Monitor {
    /// Runs while the pipeline owes a reply.
    pub(super) waiting: BusyTimer,
    replies: Arc<AtomicU64>,
    straggler: Option<mpsc::Receiver<u64>>,
}

impl Monitor {
    /// `excluded` are the datanodes that the writer's next chunk must avoid in any case.
    pub(super) fn start(core: &Arc<Core>, grant: &ChunkGrant, excluded: Vec<u64>) -> Self {
        let (report, straggler) = mpsc::channel(1);
        let (waiting, replies) = (BusyTimer::default(), Arc::<AtomicU64>::default());
        let task = Task {
            core: core.clone(),
            grant: grant.clone(),
            excluded,
            waiting: waiting.clone(),
            replies: replies.clone(),
            started: Instant::now(),
        };
        core.background.spawn_for_all(task.run(report));
        Self {
            waiting,
            replies,
            straggler: Some(straggler),
        }
    }

    pub(super) fn note_reply(&self) {
        self.replies.fetch_add(1, Ordering::Relaxed);
    }

    /// Waits until the writer should leave the pipeline, and returns the cause. Cancel-safe.
    pub(super) async fn straggler(&mut self) -> u64 {
        if let Some(receiver) = &mut self.straggler
            && let Some(datanode) = receiver.recv().await
        {
            return datanode;
        }
        std::future::pending().await
    }
}

struct Task {
    core: Arc<Core>,
    grant: ChunkGrant,
    excluded: Vec<u64>,
    waiting: BusyTimer,
    replies: Arc<AtomicU64>,
    started: Instant,
}

impl Task {
    async fn run(self, report: mpsc::Sender<u64>) {
        // The number of replies, and the total time of waiting when it was first seen.
        let mut progress = (0, Duration::ZERO);
        loop {
            let outlier = tokio::select! {
                biased;
                () = report.closed() => return,
                outlier = self.find_outlier(&mut progress) => outlier,
            };
            let member = &self.grant.targets[outlier.index].datanode;
            if self.avoid(member, outlier.is_silent).await
                || (outlier.is_silent && self.is_absent(member).await)
            {
                let datanode = member.datanode;
                tracing::info!(
                    datanode,
                    chunk = self.grant.chunk,
                    "leaving a pipeline that one datanode holds up"
                );
                // The pipeline may have ended meanwhile.
                let _ = report.try_send(datanode);
                return;
            }
        }
    }

    /// Cancel-safe.
    async fn find_outlier(&self, progress: &mut (u64, Duration)) -> Outlier {
        let mut detector = Detector::default();
        loop {
            let before = self.waiting.total();
            sleep(INTERVAL).await;
            if self.waiting.total().saturating_sub(before) < INTERVAL / 2 {
                continue;
            }
            let replies = self.replies.load(Ordering::Relaxed);
            if replies != progress.0 {
                *progress = (replies, self.waiting.total());
            }
            let payload = match self.waiting.total().saturating_sub(progress.1) < PADDED_AFTER {
                true => Bytes::new(),
                false => Bytes::from_static(&PADDING),
            };
            let members = self.grant.targets.iter();
            let samples =
                join_all(members.map(|it| self.probe(&it.datanode, payload.clone()))).await;
            if let Some(outlier) = detector.observe(Instant::now(), samples) {
                return outlier;
            }
        }
    }

    async fn probe(&self, datanode: &DatanodeAddress, payload: Bytes) -> Sample {
        let (datanodes, began) = (&self.core.datanodes, Instant::now());
        let request = Probe {
            token: self.grant.token.clone(),
        };
        let call = async {
            let connection = datanodes
                .connection(&datanode.address, ReadKind::Small)
                .await
                .ok()?;
            let limit = self.core.config.timeouts.read;
            match connection
                .call_typed::<ProbeReply>(Method::Probe.into(), &request, payload, limit)
                .await
            {
                Ok((reply, _)) => Some(reply.disk_us),
                Err(_) => None,
            }
        };
        let reply = timeout(PROBE_TIMEOUT, call).await;
        Sample {
            latency: began.elapsed(),
            is_silent: reply.is_err(),
            disk: reply.ok().flatten().flatten().map(Duration::from_micros),
            is_local: datanode.host == datanodes.host(),
        }
    }

    /// Complains to the leader, and returns whether it counts the datanode as dead.
    async fn is_absent(&self, datanode: &DatanodeAddress) -> bool {
        let replicas = vec![FailedReplica {
            datanode: datanode.datanode,
            code: ErrorCode::TimedOut as u32,
            ..FailedReplica::default()
        }];
        let (namenode, request) = (&self.core.namenode, ReportReplicasRequest { replicas });
        let reply: Result<ReportReplicasReply, _> = namenode
            .call(Method::ReportReplicas, &request, PROBE_TIMEOUT)
            .await;
        reply.is_ok_and(|it| !it.absent.is_empty())
    }

    /// Adds the datanode to the client's stragglers, if writers can do without it. A silent one
    /// takes the place of the others if necessary.
    async fn avoid(&self, datanode: &DatanodeAddress, is_silent: bool) -> bool {
        let stragglers = &self.core.stragglers;
        let mut failed = stragglers.failed_trials.lock().await;
        if stragglers.is_newer(datanode.datanode, self.started) {
            return true;
        }
        failed.retain(|_, at| at.elapsed() < TRIAL_INTERVAL);
        let trial = (datanode.datanode, self.grant.targets.len(), is_silent);
        if failed.contains_key(&trial) {
            return false;
        }
        let mut all = stragglers.current();
        all.retain(|other| other.datanode != datanode.datanode);
        all.insert(0, datanode.clone());
        if all.len() <= STRAGGLERS_MAX && self.can_place_without(&all).await {
            stragglers.add(datanode, true);
        } else if is_silent && all.len() > 1 && self.can_place_without(&all[..1]).await {
            stragglers.add(datanode, false);
        } else {
            failed.insert(trial, Instant::now());
            return false;
        }
        true
    }

    /// Only an allocation shows it. Its chunk is sealed empty, and the leader drops it.
    async fn can_place_without(&self, avoided: &[DatanodeAddress]) -> bool {
        let exclude = avoided
            .iter()
            .map(|it| it.datanode)
            .chain(self.excluded.clone())
            .collect();
        let replication = self.grant.targets.len();
        let Ok(trial) = allocate(
            &self.core,
            &Subject::Cluster,
            replication as u32,
            true,
            exclude,
        )
        .await
        else {
            return false;
        };
        seal(&self.core, &Subject::Cluster, trial.chunk, trial.epoch, 0).await;
        is_as_safe(&trial, replication, avoided)
    }
}
