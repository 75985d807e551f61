//! The rates of repair, compaction and balancing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cairn_protocol::messages::background::JobStatus;
use cairn_protocol::messages::operation::{OperationKind, Truncate};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, POLL_INTERVAL};
use crate::layout::{self, REPLICATION};
use crate::report::{Goal, Report};
use crate::session::Session;

/// The length of a measurement, in copy times.
const WINDOW_COPIES: u32 = 3;
const TRUNCATING_CLIENTS: usize = 128;
/// The time that the leader gets to delete surplus replicas after its last job.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

pub async fn compaction(cluster: &mut Cluster, report: &mut Report) -> Result<()> {
    let (size, before) = (cluster.size, job(cluster, "compaction").await?);
    // A job takes three slots to empty two chunks, so these outlast the window.
    let chunks = size.datanodes * u64::from(cluster.options.copies * (WINDOW_COPIES + 1));
    // A leader that catches up with the truncations would rest during the measurement.
    cluster.set_paused(true).await?;
    let mut clients = JoinSet::new();
    for first in 1..=TRUNCATING_CLIENTS as u64 {
        let link = cluster.link();
        clients.spawn(async move {
            let mut session = Session::open(link).await?;
            for chunk in (first..=chunks).step_by(TRUNCATING_CLIENTS) {
                let truncate = Truncate {
                    location: layout::location(size.first_file(chunk)),
                    ..Truncate::default()
                };
                session.mutate(OperationKind::Truncate(truncate)).await?;
            }
            session.close().await;
            anyhow::Ok(())
        });
    }
    clients
        .join_all()
        .await
        .into_iter()
        .collect::<Result<()>>()?;
    cluster.set_paused(false).await?;
    measure(cluster, report, &before).await?;
    wait_idle(cluster).await
}

pub async fn balance(cluster: &mut Cluster, report: &mut Report) -> Result<()> {
    let before = job(cluster, "balance").await?;
    for datanode in cluster.datanodes.iter().step_by(2) {
        datanode.replicas().capacity_bytes *= 2;
    }
    measure(cluster, report, &before).await?;
    for datanode in cluster.datanodes.iter().step_by(2) {
        datanode.replicas().capacity_bytes /= 2;
    }
    wait_idle(cluster).await?;
    check_placement(cluster, report, "balance").await;
    Ok(())
}

pub async fn job(cluster: &Cluster, kind: &str) -> Result<JobStatus> {
    let mut jobs = cluster.background().await?.jobs.into_iter();
    jobs.find(|job| job.kind == kind)
        .with_context(|| format!("the leader reports no {kind} jobs"))
}

/// Waits for the first job that completes after `before`, and measures the rate from then on.
pub async fn measure(cluster: &mut Cluster, report: &mut Report, before: &JobStatus) -> Result<()> {
    let (kind, copy_time) = (&before.kind, cluster.options.copy_time());
    let leader = cluster.leader().await?;
    while job(cluster, kind).await?.completed_chunks == before.completed_chunks {
        sleep(POLL_INTERVAL).await;
    }
    // Copies complete in waves. The window starts and ends between two of them.
    sleep(copy_time / 2).await;
    let (first, started) = (job(cluster, kind).await?, Instant::now());
    let cores = cluster.leader_load(copy_time * WINDOW_COPIES).await?;
    let (last, seconds) = (job(cluster, kind).await?, started.elapsed().as_secs_f64());
    cluster.require_leader(leader).await?;
    let rate = (last.completed_chunks - first.completed_chunks) as f64 / seconds;
    let mut add = |figure, value, goal| report.add(&format!("{kind}: {figure}"), value, goal);
    add("chunks per second", rate, Goal::RatioAtLeast(7.0));
    add("leader cores", cores, Goal::None);
    if kind == "compaction" {
        let chunks = (last.completed_chunks - first.completed_chunks).max(1);
        let micros = (last.planning_us - first.planning_us) as f64 / chunks as f64;
        add("µs to choose a chunk", micros, Goal::RatioAtMost(1.5));
    }
    add(
        "failed jobs",
        (last.failed - first.failed) as f64,
        Goal::None,
    );
    ensure!(
        last.backlog_chunks > 0,
        "{kind} ran out of work, so its rate is too low"
    );
    Ok(())
}

pub async fn wait_idle(cluster: &Cluster) -> Result<()> {
    loop {
        let status = cluster.background().await?;
        let is_idle = |job: &JobStatus| job.backlog_chunks == 0 && job.running == 0;
        if !status.is_scanning && status.jobs.iter().all(is_idle) {
            return Ok(());
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub async fn check_placement(cluster: &Cluster, report: &mut Report, name: &str) {
    let deadline = Instant::now() + CLEANUP_TIMEOUT;
    while count_misplaced(cluster) > 0 && Instant::now() < deadline {
        sleep(Duration::from_secs(1)).await;
    }
    let figure = format!("{name}: chunks left misplaced");
    report.add(&figure, count_misplaced(cluster) as f64, Goal::AtMost(0.0));
}

/// Counts the misplaced chunks by what the fakes hold, and not by the leader's account. Unchanged
/// chunks are placed correctly by construction.
fn count_misplaced(cluster: &Cluster) -> usize {
    let mut changed: BTreeMap<u64, BTreeSet<u64>> = BTreeMap::new();
    for datanode in cluster.datanodes.iter() {
        for chunk in datanode.replicas().changed_chunks() {
            changed.entry(chunk).or_default().insert(datanode.id);
        }
    }
    let holders = |chunk| {
        let mut ids = changed.get(&chunk).cloned().unwrap_or_default();
        ids.extend(cluster.size.holders(chunk));
        ids.retain(|id| {
            cluster.datanodes[*id as usize - 1]
                .replicas()
                .get(chunk)
                .is_some()
        });
        ids
    };
    let is_placed = |chunk| match cluster.size.stripe(chunk) {
        Some(stripe) => {
            is_stripe_placed(&Vec::from_iter(stripe.fragments().map(|it| holders(it.0))))
        }
        None => are_replicas_placed(&holders(chunk)),
    };
    changed.keys().filter(|chunk| !is_placed(**chunk)).count()
}

/// Three replicas in three racks, or none, as compaction leaves its sources.
fn are_replicas_placed(holders: &BTreeSet<u64>) -> bool {
    let racks = BTreeSet::from_iter(holders.iter().copied().map(layout::rack));
    holders.is_empty() || [holders.len(), racks.len()] == [REPLICATION as usize; 2]
}

/// Each fragment once, in a rack of its own.
fn is_stripe_placed(holders: &[BTreeSet<u64>]) -> bool {
    let racks = BTreeSet::from_iter(holders.iter().flatten().copied().map(layout::rack));
    holders.iter().all(|it| it.len() == 1) && racks.len() == holders.len()
}
