//! The namenodes keep or regain a working majority: over slow links, in a partial partition, and after an interrupted procedure.

use std::time::Duration;

use anyhow::{Context, ensure};
use cairn_namenode::config::{FoundingSettings, RaftSettings};
use cairn_namenode::consensus::group::MemberStatus;

use super::replicas::write;
use super::stage::Stage;
use crate::sim::cluster::{Cluster, Stop};
use crate::sim::options::Options;

/// A few elections fit into this time, also over slow links.
const RECOVERS_WITHIN: Duration = Duration::from_secs(10);

/// A round trip of 300 ms between all machines, and the product's timeouts.
pub(super) fn slow_options() -> Options {
    let (latency, defaults) = (Duration::from_millis(150), FoundingSettings::default());
    Options {
        latency_min: latency,
        latency_max: latency,
        session_ttl: defaults.session_ttl,
        reclaim_grace: defaults.reclaim_grace,
        datanode_dead_after: defaults.datanode_dead_after,
        sync_interval: defaults.datanode_sync_interval,
        raft: RaftSettings::default(),
        hasty_controllers: false,
        ..Options::patient()
    }
}

/// The leader keeps its term while the cluster is idle, and each leader that dies gets a successor.
pub(super) fn slow_network(stage: &mut Stage) -> anyhow::Result<()> {
    write_and_read(stage, 0)?;
    let leader = stage.leader()?;
    let term = stage.term(leader);
    stage.pass(10_000)?;
    write_and_read(stage, 1)?;
    let has_stayed = stage.cluster.leads(leader) && stage.term(leader) == term;
    ensure!(has_stayed, "the idle cluster lost its leader");
    for round in 2..5 {
        let leader = stage.leader()?;
        stage.cluster.stop_namenode(leader, Stop::Kill);
        await_successor(stage, leader)?;
        write_and_read(stage, round)?;
        stage.cluster.start_all();
        stage.pass(3_000)?;
    }
    stage.finish()
}

pub(super) fn five_options() -> Options {
    Options {
        namenodes: 5,
        ..Options::plain()
    }
}

/// One of five is down, and the leader reaches only one follower. That follower must join the two others to form a majority.
pub(super) fn partial_partition(stage: &mut Stage) -> anyhow::Result<()> {
    write_and_read(stage, 0)?;
    let leader = stage.leader()?;
    stage.cluster.stop_namenode((leader + 1) % 5, Stop::Kill);
    for unreachable in [leader + 2, leader + 3] {
        let name = |index: usize| stage.cluster.namenodes[index % 5].name.clone();
        stage.cluster.sim.partition(name(leader), name(unreachable));
    }
    await_successor(stage, leader)?;
    for round in 1..4 {
        write_and_read(stage, round)?;
        stage.pass(2_000)?;
    }
    stage.finish()
}

/// With equal latencies, all followers receive an entry before the leader can commit it.
pub(super) fn spare_options() -> Options {
    let plain = Options::plain();
    Options {
        spare: true,
        latency_min: plain.latency_max,
        ..plain
    }
}

/// The leader dies after the joint configuration of a replacement, and the operator is gone too. The next leader completes it.
pub(super) fn leader_dies_in_a_change(stage: &mut Stage) -> anyhow::Result<()> {
    let leader = stage.leader()?;
    let (leaving, staying, spare) = ((leader + 1) % 3, (leader + 2) % 3, 3);
    let old = stage.cluster.id(leaving).context("the follower runs")?;
    let operator = stage.begin(move |fs| async move {
        let request = fs.add_namenode("namenode-3:9000", Some(old));
        let reply = tokio::time::timeout(RECOVERS_WITHIN, request).await;
        ensure!(
            !matches!(reply, Ok(Ok(()))),
            "the change was not interrupted"
        );
        Ok(())
    });
    let is_joint = |cluster: &Cluster, _| voters(cluster, staying).len() == 4;
    let cluster = &mut stage.cluster;
    cluster.run_until(RECOVERS_WITHIN, "a joint configuration", is_joint)?;
    ensure!(voters(cluster, leader).len() == 4, "the change is complete");
    cluster.stop_namenode(leader, Stop::Kill);
    stage.cut_off(&operator, &[], true);
    let is_complete = |cluster: &Cluster, _| {
        let voters = voters(cluster, spare);
        voters.len() == 3 && voters.iter().all(|voter| voter.id != old.0)
    };
    let cluster = &mut stage.cluster;
    cluster.run_until(RECOVERS_WITHIN, "the end of the change", is_complete)?;
    // Two of the new three suffice, which they would not in the joint configuration.
    stage.pass(500)?;
    stage.cluster.stop_namenode(leaving, Stop::Kill);
    write_and_read(stage, 0)?;
    stage.finish()
}

/// A namenode starts with a state that is ahead of its log, so it purges the log beyond its snapshot. As the leader, it must still
/// bring a lagging member up to date.
pub(super) fn state_ahead_of_the_log(stage: &mut Stage) -> anyhow::Result<()> {
    let leader = stage.leader()?;
    let (ahead, lagging) = ((leader + 1) % 3, (leader + 2) % 3);
    let machine = stage.cluster.namenodes[ahead].clone();
    stage.cluster.stop_namenode(lagging, Stop::Kill);
    // Enough for one snapshot, and not for a second one.
    make_directories(stage, 0..110)?;
    let log = machine.log_image()?;
    make_directories(stage, 110..120)?;
    stage.pass(300)?;
    stage.state_of(ahead, |state| Ok(state.store().flush()?))?;
    let applied = stage.cluster.applied(ahead);
    let id = stage.cluster.id(ahead);
    stage.cluster.stop_namenode(ahead, Stop::Kill);
    machine.restore_log(&log)?;
    stage.cluster.start_machine(&machine.name);
    stage.pass(1_000)?;
    let purged = machine
        .running
        .borrow()
        .as_ref()
        .map(|it| it.node.group().purged_index());
    ensure!(purged >= applied, "the log is purged only to {purged:?}");
    stage.act(move |fs| async move { Ok(fs.transfer_leadership(id).await?) })?;
    stage.cluster.stop_namenode(leader, Stop::Kill);
    let name = stage.cluster.namenodes[lagging].name.clone();
    stage.cluster.start_machine(&name);
    let has_caught_up = |cluster: &Cluster, _| cluster.applied(lagging) >= applied;
    let cluster = &mut stage.cluster;
    cluster.run_until(RECOVERS_WITHIN, "the member catches up", has_caught_up)?;
    write_and_read(stage, 0)?;
    stage.finish()
}

fn make_directories(stage: &mut Stage, numbers: std::ops::Range<u32>) -> anyhow::Result<()> {
    stage.act(|fs| async move {
        for number in numbers {
            fs.mkdir(format!("/directory-{number}"), 0o755).await?;
        }
        Ok(())
    })
}

/// The voters that a namenode knows of, in both halves of a joint configuration.
fn voters(cluster: &Cluster, namenode: usize) -> Vec<MemberStatus> {
    let running = cluster.namenodes[namenode].running.borrow();
    let members = running.iter().flat_map(|it| it.node.group().members());
    members.filter(|member| member.voter).collect()
}

fn await_successor(stage: &mut Stage, old: usize) -> anyhow::Result<()> {
    let count = stage.cluster.namenodes.len();
    let exists = |cluster: &Cluster, _| (0..count).any(|it| it != old && cluster.leads(it));
    let began = stage.cluster.now();
    stage
        .cluster
        .run_until(RECOVERS_WITHIN, "a new leader", exists)?;
    let took = stage.cluster.now().saturating_sub(began);
    stage
        .cluster
        .trace
        .event(format!("a new leader after {took:?}"));
    Ok(())
}

fn write_and_read(stage: &mut Stage, number: u64) -> anyhow::Result<()> {
    let path = format!("/c0/file-{number}");
    let written = write(stage, &path, number, 100_000)?;
    stage.act(|fs| async move {
        ensure!(
            fs.read_file(path.as_str()).await? == written,
            "I1: {path} differs"
        );
        Ok(())
    })
}
