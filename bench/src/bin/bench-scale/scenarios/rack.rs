//! A rack is checked with `ok-to-stop`, lost and rebuilt in full, and then returns intact.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use cairn_protocol::Method;
use cairn_protocol::messages::maintenance::SetBackgroundSettingsRequest;
use cairn_protocol::messages::margin::{OkToStopRequest, StopAssessment};
use tokio::time::{Instant, sleep};

use super::movement::{check_placement, job, measure, wait_idle};
use crate::cluster::{Cluster, POLL_INTERVAL};
use crate::layout::{RACK_DATANODES, REPLICATION};
use crate::replicas::Replicas;
use crate::report::{Goal, Report};

pub async fn run(cluster: &mut Cluster, report: &mut Report) -> Result<()> {
    let (before, deaths) = (
        job(cluster, "repair").await?,
        cluster.namenodes.declared_deaths()?,
    );
    let rack = cluster.datanodes[..RACK_DATANODES as usize].to_vec();
    ok_to_stop(cluster, report, "a rack", &[0]).await?;
    let rack_bytes: u64 = rack.iter().map(|it| it.replicas().used_bytes).sum();
    // No generated chunk has all its replicas in these three racks, but no margin proves that.
    if sum(cluster, |it| it.copied_bytes) == 0 && cluster.size.datanodes >= 10 * RACK_DATANODES {
        ok_to_stop(cluster, report, "three racks", &[0, 1, 3]).await?;
    }
    let lost = Instant::now();
    rack.iter().for_each(|datanode| datanode.stop());
    cluster.true_deaths += rack.len();
    measure(cluster, report, &before).await?;
    ensure!(
        cluster.namenodes.declared_deaths()? >= deaths + rack.len(),
        "the logs do not show the rack's datanodes as dead, so false deaths cannot be counted"
    );
    // At the measured pace, the rebuilds would take an hour.
    set_pace(cluster, 16, Duration::from_millis(200)).await?;
    wait_idle(cluster).await?;
    report.add(
        "rack's loss: rebuilt, s",
        lost.elapsed().as_secs_f64(),
        Goal::None,
    );
    report.add(
        "rack's loss: fragments rebuilt",
        sum(cluster, |it| it.rebuilds) as f64,
        Goal::None,
    );

    let (returned, copied) = (Instant::now(), sum(cluster, |it| it.copied_bytes));
    let stored = sum(cluster, |it| it.used_bytes);
    rack.iter().for_each(|datanode| datanode.restart());
    cluster.wait_verified().await?;
    while sum(cluster, |it| it.used_bytes) > stored - rack_bytes {
        sleep(POLL_INTERVAL).await;
    }
    wait_idle(cluster).await?;
    report.add(
        "rack's return: settled, s",
        returned.elapsed().as_secs_f64(),
        Goal::None,
    );
    let share = (sum(cluster, |it| it.copied_bytes) - copied) as f64 / rack_bytes as f64;
    report.add(
        "rack's return: % of its bytes copied",
        100.0 * share,
        Goal::AtMost(5.0),
    );
    check_placement(cluster, report, "rack's return").await;
    set_pace(cluster, cluster.options.copies, cluster.options.copy_time()).await
}

fn sum(cluster: &Cluster, figure: fn(&Replicas) -> u64) -> u64 {
    cluster
        .datanodes
        .iter()
        .map(|it| figure(&it.replicas()))
        .sum()
}

async fn set_pace(cluster: &Cluster, copies: u32, copy_time: Duration) -> Result<()> {
    cluster
        .datanodes
        .iter()
        .for_each(|it| it.replicas().copy_time = copy_time);
    let mut request = SetBackgroundSettingsRequest::default();
    request.background.copies_per_datanode = Some(copies);
    cluster
        .link()
        .call(Method::SetBackgroundSettings, &request)
        .await?;
    Ok(())
}

async fn ok_to_stop(
    cluster: &Cluster,
    report: &mut Report,
    name: &str,
    racks: &[u64],
) -> Result<()> {
    let stopping = cluster
        .datanodes
        .iter()
        .filter(|it| racks.contains(&crate::layout::rack(it.id)));
    // The leader may have placed a chunk of an earlier scenario in exactly these racks.
    let mut new_replicas = BTreeMap::<u64, u32>::new();
    for datanode in stopping.clone() {
        let replicas = datanode.replicas();
        for chunk in replicas.changed_chunks() {
            *new_replicas.entry(chunk).or_default() += u32::from(replicas.get(chunk).is_some());
        }
    }
    let is_safe = racks.len() == 1 || new_replicas.values().all(|it| *it < REPLICATION);
    let (mut request, mut link) = (OkToStopRequest::default(), cluster.link());
    request.datanodes = stopping.clone().map(|it| it.id).collect();
    link.timeout = cluster.options.timeout();
    let started = Instant::now();
    let answer: StopAssessment = link.call(Method::OkToStop, &request).await?.decode()?;
    ensure!(
        answer.risks.is_empty() == is_safe,
        "the datanodes' replicas contradict the leader's risks for {name}: {:?}",
        answer.risks
    );
    report.add(
        &format!("ok-to-stop, {name}: s"),
        started.elapsed().as_secs_f64(),
        Goal::None,
    );
    let share =
        answer.chunks_checked as f64 / stopping.map(|it| it.replicas().count()).sum::<u64>() as f64;
    report.add(
        &format!("ok-to-stop, {name}: chunks read per replica there"),
        share,
        Goal::AtMost(1.0),
    );
    Ok(())
}
