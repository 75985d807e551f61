//! The loss of the leader, and of a follower's disk.

use std::time::Duration;

use anyhow::Result;
use cairn_protocol::Method;
use cairn_protocol::messages::admin::{AddNamenodeRequest, GreetReply};
use tokio::time::{Instant, sleep};

use super::requests::write_chunk;
use crate::cluster::{Cluster, POLL_INTERVAL};
use crate::link::Link;
use crate::namenodes::COUNT;
use crate::report::{Goal, Report};
use crate::session::Session;

const WRITER_PAUSE: Duration = Duration::from_millis(10);
const IDLE_WINDOW: Duration = Duration::from_secs(3);

pub async fn election(cluster: &mut Cluster, report: &mut Report, name: &str) -> Result<()> {
    let mut add = |figure, value, goal| report.add(&format!("{name}: {figure}"), value, goal);
    let old = cluster.leader().await?;
    let mut link = cluster.link();
    link.retry_pause = WRITER_PAUSE;
    let mut session = Session::open(link).await?;
    let before = (0..COUNT).map(|index| cluster.namenodes.cpu_seconds(index));
    let before = before.collect::<Result<Vec<_>>>()?;
    let killed = Instant::now();
    cluster.namenodes.kill(old.index);

    write_chunk(&mut session, &cluster.datanodes).await?;
    add(
        "first write, s",
        killed.elapsed().as_secs_f64(),
        Goal::RatioAtMost(2.0),
    );
    let leader = cluster.leader().await?;
    cluster.wait_verified().await?;
    let seconds = killed.elapsed().as_secs_f64();
    let gross = cluster.namenodes.cpu_seconds(leader.index)? - before[leader.index];
    add("all datanodes verified, s", seconds, Goal::None);
    let net = gross - cluster.leader_load(IDLE_WINDOW).await? * seconds;
    cluster.require_leader(leader).await?;
    let replicas: u64 = cluster
        .datanodes
        .iter()
        .map(|it| it.replicas().count())
        .sum();
    let micros = |cpu| cpu * 1e6 / replicas as f64;
    add(
        "µs of CPU per replica with the idle load",
        micros(gross),
        Goal::None,
    );
    add("µs of CPU per replica", micros(net), Goal::None);

    session.close().await;
    cluster.namenodes.start(old.index)?;
    wait_caught_up(cluster, old.index).await
}

pub async fn follower(cluster: &mut Cluster, report: &mut Report) -> Result<()> {
    let (mut session, datanodes) = (
        Session::open(cluster.link()).await?,
        cluster.datanodes.clone(),
    );
    let (started, mut chunks) = (Instant::now(), 0.0);
    let load = async {
        loop {
            if let Err(error) = write_chunk(&mut session, &datanodes).await {
                return error;
            }
            chunks += 1.0;
            sleep(WRITER_PAUSE).await;
        }
    };
    tokio::select! {
        error = load => return Err(error),
        result = replace_follower(cluster) => result?,
    }
    let seconds = started.elapsed().as_secs_f64();
    report.add("empty follower: caught up, s", seconds, Goal::None);
    report.add(
        "empty follower: new chunks per second meanwhile",
        chunks / seconds,
        Goal::None,
    );
    session.close().await;
    Ok(())
}

async fn replace_follower(cluster: &mut Cluster) -> Result<()> {
    let follower = (cluster.leader().await?.index + 1) % COUNT;
    let old = greet(cluster, follower).await?;
    cluster.namenodes.kill(follower);
    std::fs::remove_dir_all(cluster.namenodes.directory(follower))?;
    cluster.namenodes.start(follower)?;
    let request = AddNamenodeRequest {
        address: greet(cluster, follower).await?.address,
        replaces: old.namenode,
        ..AddNamenodeRequest::default()
    };
    let mut link = cluster.link();
    link.timeout = cluster.options.timeout();
    link.call(Method::AddNamenode, &request).await?;
    wait_caught_up(cluster, follower).await
}

/// Waits until a follower is at most one polling interval behind the leader.
async fn wait_caught_up(cluster: &mut Cluster, follower: usize) -> Result<()> {
    loop {
        let leader = cluster.leader().await?;
        let target = greet(cluster, leader.index).await?.applied_index;
        sleep(POLL_INTERVAL).await;
        if greet(cluster, follower).await?.applied_index >= target {
            return Ok(());
        }
    }
}

async fn greet(cluster: &Cluster, index: usize) -> Result<GreetReply> {
    let link = Link::new(
        [cluster.namenodes.addresses[index].clone()].into(),
        0,
        "client",
        0,
    );
    Ok(link.call(Method::Greet, &()).await?.decode()?)
}
