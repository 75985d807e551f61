//! Faults that last, outside a healthy *core*: a majority of the namenodes, four datanodes and one
//! client (ADR 56). Three things must hold:
//!
//! 1. Each call of the core's client succeeds within twice `session_ttl`, and later calls are quick.
//!    An election restarts that time for a call that waits for a delegation.
//! 2. The status names the machines at fault, and no healthy one.
//! 3. Nothing is lost once the faults end.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, ensure};
use cairn_client::{ClusterReport, FileSystem, Health, WriteOptions};
use cairn_protocol::net::firewall::{self, Rule};
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::time::{Instant, sleep, timeout};

use super::super::held::mounted::Mode;
use super::super::options::Options;
use super::stage::Stage;
use super::striping;
use super::stuck_mount::{self, Cues, MOUNT};
use crate::harness::content;

pub(super) const SESSION_TTL: Duration = Duration::from_secs(15);

/// After the last fault, the cluster has this long to adapt.
const SETTLING_MS: u64 = 40_000;

const DATA_PORT: Option<u16> = Some(9866);
const MTU: usize = 1500;
const FILE_BYTES: usize = 20_000;

/// The product's timeouts, but for `session_ttl`.
pub(super) fn options() -> Options {
    Options {
        datanodes: 5,
        tick: Duration::from_millis(20),
        session_ttl: SESSION_TTL,
        datanode_dead_after: Duration::from_secs(30),
        rotate_keys_after: Duration::from_secs(3600),
        hasty_controllers: false,
        scrubs: false,
        raft: Default::default(),
        ..Options::patient()
    }
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The mount's packets of this size or more reach no datanode.
    MountWithoutDatanodes(Mode, usize),
    MountWithoutNamenodes,
    LeaderWithoutPeers,
    /// Its peers hear it, but it does not hear them.
    DeafLeader,
    LeaderDropsLargePackets,
    LeaderHearsNoDatanode,
    LeaderReachesNoDatanode,
    FollowerWithoutPeers,
    ClosedDataPort,
    ReachesNoOtherDatanode,
    DropsLargePackets,
    SendsNoLargePackets,
    FullDisk,
}

/// The first, third and fourth row of the table in ADR 56, all at once.
pub(super) fn three_faults(stage: &mut Stage) -> anyhow::Result<()> {
    use Fault::*;
    endure(
        stage,
        &[
            LeaderWithoutPeers,
            MountWithoutDatanodes(Mode::Journal, 0),
            DropsLargePackets,
        ],
        false,
    )
}

pub(super) fn drawn(stage: &mut Stage) -> anyhow::Result<()> {
    let faults = draw(stage);
    endure(stage, &faults, false)
}

/// Each fault begins while another client writes over several pipelines.
pub(super) fn drawn_during_stripes(stage: &mut Stage) -> anyhow::Result<()> {
    let faults = draw(stage);
    endure(stage, &faults, true)
}

/// Up to one sick mount, namenode and datanode, in any order.
fn draw(stage: &mut Stage) -> Vec<Fault> {
    use Fault::*;
    let kinds: [&[Fault]; 3] = [
        &[
            MountWithoutDatanodes(Mode::Journal, 0),
            MountWithoutDatanodes(Mode::Journal, MTU),
            MountWithoutDatanodes(Mode::NoJournal, 0),
            MountWithoutNamenodes,
        ],
        &[
            LeaderWithoutPeers,
            DeafLeader,
            LeaderDropsLargePackets,
            LeaderHearsNoDatanode,
            LeaderReachesNoDatanode,
            FollowerWithoutPeers,
        ],
        &[
            ClosedDataPort,
            ReachesNoOtherDatanode,
            DropsLargePackets,
            SendsNoLargePackets,
            FullDisk,
        ],
    ];
    let rng = &mut stage.cluster.rng;
    let mut faults = Vec::from_iter(kinds.iter().filter_map(|it| it.choose(rng).copied()));
    faults.shuffle(rng);
    faults.truncate(rng.random_range(1..=3));
    faults
}

/// Drops what `from` sends to `to`: to one port or all, in writes of at least `bytes_min`.
pub(super) fn block(
    stage: &Stage,
    from: &[String],
    to: &[String],
    port: Option<u16>,
    bytes_min: usize,
) {
    let ip = |name: &String| stage.cluster.sim.lookup(name.as_str());
    for (from, to) in from
        .iter()
        .flat_map(|one| to.iter().map(move |other| (one, other)))
    {
        if from != to {
            firewall::add(Rule {
                from: ip(from),
                to: ip(to),
                port,
                bytes_min,
            });
        }
    }
}

pub(super) fn datanodes(stage: &Stage) -> Vec<String> {
    stage
        .cluster
        .datanodes
        .iter()
        .map(|it| it.name.clone())
        .collect()
}

/// Returns the sick machine, and whether the status must name it: one that no longer harms anything
/// may go unnoticed.
fn inflict(stage: &mut Stage, fault: Fault) -> anyhow::Result<(String, bool)> {
    let (leader, index) = (stage.leader()?, stage.cluster.rng.random_range(0..5));
    let namenodes = Vec::from_iter(stage.cluster.namenodes.iter().map(|it| it.name.clone()));
    let datanodes = datanodes(stage);
    let all = [&namenodes[..], &datanodes, &stage.cluster.clients].concat();
    let (leading, following) = (
        &namenodes[leader..=leader],
        &[namenodes[(leader + 1) % 3].clone()][..],
    );
    let (mount, datanode) = (&[MOUNT.to_owned()][..], &datanodes[index..=index]);
    let block = |from, to, port, bytes_min| block(stage, from, to, port, bytes_min);
    let (sick, is_named) = match fault {
        Fault::MountWithoutDatanodes(mode, bytes_min) => {
            block(mount, &datanodes, None, bytes_min);
            (mount, mode == Mode::Journal)
        }
        Fault::MountWithoutNamenodes => {
            block(mount, &namenodes, None, 0);
            (mount, false)
        }
        Fault::LeaderWithoutPeers | Fault::FollowerWithoutPeers => {
            let sick = if matches!(fault, Fault::LeaderWithoutPeers) {
                leading
            } else {
                following
            };
            block(sick, &namenodes, None, 0);
            block(&namenodes, sick, None, 0);
            (sick, true)
        }
        Fault::DeafLeader => {
            block(&namenodes, leading, None, 0);
            (leading, true)
        }
        Fault::LeaderDropsLargePackets => {
            block(&all, leading, None, MTU);
            (leading, false)
        }
        Fault::LeaderHearsNoDatanode => {
            block(&datanodes, leading, Some(9000), 0);
            (leading, false)
        }
        Fault::LeaderReachesNoDatanode => {
            block(leading, &datanodes, DATA_PORT, 0);
            (leading, false)
        }
        Fault::ClosedDataPort => {
            block(&all, datanode, DATA_PORT, 0);
            (datanode, true)
        }
        Fault::ReachesNoOtherDatanode => {
            block(datanode, &datanodes, DATA_PORT, 0);
            // At the end of a pipeline it works.
            (datanode, false)
        }
        Fault::DropsLargePackets => {
            block(&all, datanode, None, MTU);
            (datanode, true)
        }
        Fault::SendsNoLargePackets => {
            block(datanode, &all, None, MTU);
            (datanode, true)
        }
        Fault::FullDisk => {
            stage.cluster.datanodes[index].disk.set_full(0);
            (datanode, true)
        }
    };
    stage.cluster.trace.event(format!("{fault:?}: {}", sick[0]));
    Ok((sick[0].clone(), is_named))
}

/// What the core's client has done.
#[derive(Default)]
struct Core {
    is_over: Cell<bool>,
    /// How long each round of calls took. Round `n` has written the file `/c0/n`.
    rounds: RefCell<Vec<Duration>>,
}

fn endure(stage: &mut Stage, faults: &[Fault], has_stripes: bool) -> anyhow::Result<()> {
    let mode = faults.iter().find_map(|it| match it {
        Fault::MountWithoutDatanodes(mode, _) => Some(*mode),
        _ => None,
    });
    let cues = stuck_mount::start(stage, mode.unwrap_or(Mode::Journal))?;
    let core = Rc::new(Core::default());
    let (shared, of_mount) = (core.clone(), cues.clone());
    // Only a datanode that is in a pipeline causes complaints. A full one rightly fails such a write.
    let widest = if faults.iter().any(|it| matches!(it, Fault::FullDisk)) {
        3
    } else {
        5
    };
    stage.begin(move |fs| work(fs, widest, shared, of_mount));
    stage.pass(4_000)?;
    let usual = *core
        .rounds
        .borrow()
        .iter()
        .max()
        .context("no call has ended")?;

    let mut sick = Vec::new();
    for (seed, &fault) in (0..).zip(faults) {
        if has_stripes {
            striping::begin_write(stage, seed)?;
            striping::expect(stage, seed);
        }
        sick.push(inflict(stage, fault)?);
        if sick.last().is_some_and(|it| it.0 == MOUNT) {
            cues.has_contact
                .set(!matches!(fault, Fault::MountWithoutNamenodes));
            cues.is_cut_off.set(true);
        }
        let pause = stage.cluster.rng.random_range(0..8_000);
        stage.pass(pause + 100)?;
    }
    stage.pass(SETTLING_MS)?;
    let settled = core.rounds.borrow().len() + 1;
    stage
        .cluster
        .run_until(4 * SESSION_TTL, "five more rounds", |_, _| {
            core.rounds.borrow().len() >= settled + 5
        })?;
    let latest = core.rounds.borrow()[settled..].to_vec();
    ensure!(
        latest.iter().all(|it| *it <= 2 * usual),
        "calls took {usual:?} before the faults, and now {latest:?}"
    );
    check_status(stage, sick)?;
    cues.check_reads(stage)?;

    core.is_over.set(true);
    cues.is_healed.set(true);
    firewall::clear();
    for machine in &stage.cluster.datanodes {
        machine.disk.set_capacity(stage.cluster.options.disk_bytes);
    }
    stage
        .cluster
        .run_clients(8 * SESSION_TTL, "the clients end")?;
    for round in 0..core.rounds.borrow().len() {
        stage.expect(&format!("/c0/{round}"), &content(round as u64, FILE_BYTES));
    }
    stage.finish()
}

pub(super) async fn in_time<T>(
    what: &str,
    call: impl Future<Output = cairn_client::Result<T>>,
) -> anyhow::Result<T> {
    let ended = timeout(2 * SESSION_TTL, call).await;
    ended
        .with_context(|| format!("{what} hangs"))?
        .with_context(|| format!("{what} fails"))
}

/// Every other file has the replication `widest`.
async fn work(fs: FileSystem, widest: u32, core: Rc<Core>, cues: Rc<Cues>) -> anyhow::Result<()> {
    for round in 0.. {
        if core.is_over.get() {
            break;
        }
        let (began, path) = (Instant::now(), format!("/c0/{round}"));
        if cues.is_stuck.get() && !cues.is_visited.get() {
            stuck_mount::visit(&fs, &cues).await?;
        }
        let replication = if round % 2 == 0 { 3 } else { widest };
        let options = WriteOptions {
            replication,
            sync: true,
            ..WriteOptions::default()
        };
        in_time(
            "a write",
            fs.write_file(path.as_str(), content(round, FILE_BYTES), &options),
        )
        .await?;
        let read = in_time(
            "a read",
            fs.read_file(format!("/c0/{}", round / 2).as_str()),
        )
        .await?;
        ensure!(
            read == content(round / 2, FILE_BYTES),
            "other bytes are read"
        );
        core.rounds.borrow_mut().push(began.elapsed());
        sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

/// The machines in which a report finds fault.
fn accused(report: &ClusterReport) -> BTreeSet<String> {
    let (status, background) = (
        &report.status,
        report.background.clone().unwrap_or_default(),
    );
    let namenodes = status
        .namenodes
        .iter()
        .filter(|it| !it.reachable || it.lagging);
    let datanodes = status
        .datanodes
        .iter()
        .filter(|it| !it.alive || it.late || it.full);
    let names = (namenodes.map(|it| &it.address))
        .chain(datanodes.map(|it| &it.address.address))
        .chain(background.unreachable.iter().map(|it| &it.address))
        .chain(background.stalled_clients.iter().map(|it| &it.name));
    names
        .filter_map(|it| Some(it.split([':', ' ']).next()?.to_owned()))
        .collect()
}

/// Starts at each namenode in turn.
fn check_status(stage: &mut Stage, sick: Vec<(String, bool)>) -> anyhow::Result<()> {
    let config = stage.cluster.client_config("operator");
    stage.act(move |_| async move {
        for first in &config.namenodes {
            let mut config = config.clone();
            config.namenodes = vec![first.clone()];
            let fs = in_time("a connection", FileSystem::connect(config)).await?;
            let report = in_time("the status", fs.cluster_report(Vec::new())).await?;
            let (accused, text) = (
                accused(&report),
                Health::of(&report.status, report.background.as_ref()).summary(),
            );
            let is_right = sick
                .iter()
                .all(|(name, is_named)| !is_named || accused.contains(name))
                && accused
                    .iter()
                    .all(|name| sick.iter().any(|it| it.0 == *name));
            ensure!(
                is_right,
                "of {sick:?}, the status from {first} names {accused:?}: {text}"
            );
        }
        Ok(())
    })
}

/// No probe passes between datanodes, and later none of them runs.
pub(super) fn all_datanodes_fail(stage: &mut Stage) -> anyhow::Result<()> {
    let (all, leader) = (datanodes(stage), stage.leader()?);
    let term = stage.term(leader);
    block(stage, &all, &all, DATA_PORT, 0);
    stage.act(|fs| async move {
        ensure!(
            fs.write_file("/lost", content(0, FILE_BYTES), &WriteOptions::default())
                .await
                .is_err()
        );
        sleep(Duration::from_secs(15)).await;
        let report = fs.cluster_report(Vec::new()).await?;
        let text = Health::of(&report.status, report.background.as_ref()).summary();
        ensure!(report.status.datanodes.iter().all(|it| it.alive), "{text}");
        ensure!(text.contains("Most datanodes fail probes"), "{text}");
        Ok(())
    })?;
    for index in 0..all.len() {
        stage
            .cluster
            .stop_datanode(index, super::super::cluster::Stop::Kill);
    }
    stage.pass(SETTLING_MS)?;
    ensure!(stage.term(leader) == term, "the leadership has moved");
    firewall::clear();
    stage.finish()
}
