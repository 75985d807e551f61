//! The leader's CPU time per request, above its load from heartbeats and mounts.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use cairn_protocol::messages::datanode::ReplicaState;
use cairn_protocol::messages::operation::{
    AllocateChunk, CommitExtent, OperationKind, OutcomeKind, SealChunk,
};
use cairn_protocol::messages::query::{QueryKind, Stat};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::datanode::Datanode;
use crate::layout::{self, Size};
use crate::report::{Goal, Report};
use crate::session::Session;

const CLIENTS: usize = 32;
const WINDOW: Duration = Duration::from_secs(4);
/// The leader seals replicas after it has replied, and that work counts too.
const TAIL: Duration = Duration::from_secs(1);
/// Small enough that new chunks do not unbalance the datanodes.
const WRITTEN_BYTES: u64 = 1 << 20;

#[derive(Clone, Copy)]
enum Request {
    Heartbeat,
    Stat,
    Create,
    NewChunk,
}

pub async fn run(cluster: &mut Cluster, report: &mut Report) -> Result<()> {
    let leader = cluster.leader().await?;
    let idle_cores = cluster.leader_load(WINDOW).await?;
    report.add("idle with mounts: leader cores", idle_cores, Goal::None);
    for (name, request) in [
        ("heartbeat", Request::Heartbeat),
        ("stat", Request::Stat),
        ("create", Request::Create),
        ("new chunk", Request::NewChunk),
    ] {
        let (started, before) = (Instant::now(), cluster.namenodes.cpu_seconds(leader.index)?);
        let count = send_for_a_window(cluster, request).await? as f64;
        let rate = count / started.elapsed().as_secs_f64();
        if matches!(request, Request::NewChunk) {
            sleep(TAIL).await;
        }
        let gross = cluster.namenodes.cpu_seconds(leader.index)? - before;
        let net = gross - idle_cores * started.elapsed().as_secs_f64();
        cluster.require_leader(leader).await?;
        let mut add = |figure, value, goal| report.add(&format!("{name}: {figure}"), value, goal);
        add("per second", rate, Goal::None);
        add(
            "µs of CPU with the idle load",
            gross * 1e6 / count,
            Goal::None,
        );
        add("µs of CPU", net * 1e6 / count, Goal::RatioAtMost(1.5));
    }
    Ok(())
}

/// Returns the number of requests that completed.
async fn send_for_a_window(cluster: &Cluster, request: Request) -> Result<u64> {
    let (mut clients, end) = (JoinSet::new(), Instant::now() + WINDOW);
    for _ in 0..CLIENTS {
        let (link, size, datanodes) = (cluster.link(), cluster.size, cluster.datanodes.clone());
        clients.spawn(async move {
            let (mut session, mut count) = (Session::open(link).await?, 0);
            while Instant::now() < end {
                request.send(&mut session, size, &datanodes).await?;
                count += 1;
            }
            session.close().await;
            anyhow::Ok(count)
        });
    }
    clients.join_all().await.into_iter().sum()
}

impl Request {
    async fn send(
        self,
        session: &mut Session,
        size: Size,
        datanodes: &[Arc<Datanode>],
    ) -> Result<()> {
        match self {
            Self::Heartbeat => {
                let datanode = &datanodes[rand::random_range(0..datanodes.len())];
                datanode.heartbeat(&[]).await?;
                Ok(())
            }
            Self::Stat => {
                let (location, follow) =
                    (layout::location(rand::random_range(0..size.files)), false);
                session
                    .query(QueryKind::Stat(Stat { location, follow }))
                    .await
            }
            Self::Create => session.create(Vec::new()).await,
            Self::NewChunk => write_chunk(session, datanodes).await,
        }
    }
}

/// Allocates a chunk, creates a file in it, and seals it.
pub async fn write_chunk(session: &mut Session, datanodes: &[Arc<Datanode>]) -> Result<()> {
    let allocate = OperationKind::AllocateChunk(AllocateChunk {
        whole: true,
        ..AllocateChunk::default()
    });
    let Some(OutcomeKind::Chunk(grant)) = session.mutate(allocate).await? else {
        bail!("an allocation returned no chunk");
    };
    let (chunk, epoch, length) = (grant.chunk, grant.epoch, WRITTEN_BYTES);
    for target in &grant.targets {
        let state = ReplicaState {
            chunk,
            incarnation: target.incarnation,
            epoch,
            length,
            synced_length: length,
            ..ReplicaState::default()
        };
        let datanode = &datanodes[target.datanode.datanode as usize - 1];
        datanode.replicas().set(chunk, Some(state));
    }
    let extent = CommitExtent {
        chunk,
        epoch,
        length,
        ..CommitExtent::default()
    };
    session.create(vec![extent]).await?;
    let seal = SealChunk {
        chunk,
        epoch,
        failed: Vec::new(),
    };
    session
        .mutate(OperationKind::SealChunk(seal))
        .await
        .map(drop)
}
