//! A conversion loses and leaks nothing, whichever step a failure interrupts. Rebuilt fragments
//! are good enough to rebuild others.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use cairn_client::WriteOptions;
use cairn_datanode::chunk_store::{ReplicaInfo, ReplicaState};
use cairn_namenode::store::Store;
use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::storage::Code;
use cairn_protocol::messages::stripe::Stripe;
use futures::FutureExt;

use super::replicas::{write, write_with};
use super::stage::Stage;
use crate::harness::content;
use crate::sim::cluster::{Cluster, Stop};
use crate::sim::faults::{chunk_of, data_files};
use crate::sim::stripes::{self, chunks, policy};

/// Needs every datanode of a plain cluster.
const CODE: Code = Code { data: 2, parity: 2 };
/// More than half a chunk, and not divisible by K.
const FILE_BYTES: usize = 600_001;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Victim {
    Leader,
    Encoder,
    Holder,
    Power,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Allocated,
    FirstBytes,
    AllBytes,
    FragmentSealed,
    StripeSealed,
    Repointed,
    SourceDropped,
}

const STEPS: [Step; 7] = [
    Step::Allocated,
    Step::FirstBytes,
    Step::AllBytes,
    Step::FragmentSealed,
    Step::StripeSealed,
    Step::Repointed,
    Step::SourceDropped,
];

/// Converts one file for each step, and stops the victim there.
pub(super) fn interrupt(stage: &mut Stage, victim: Victim) -> anyhow::Result<()> {
    set_policy(stage)?;
    let mut duplicates = Vec::new();
    for step in STEPS {
        interrupt_at(stage, victim, step, &mut duplicates)
            .with_context(|| format!("at step {step:?}"))?;
    }
    stage.finish()
}

fn interrupt_at(
    stage: &mut Stage,
    victim: Victim,
    step: Step,
    duplicates: &mut Vec<(usize, ChunkId)>,
) -> anyhow::Result<()> {
    let path = format!("/c0/{step:?}");
    let options = WriteOptions {
        sync: true,
        // The encoder is a holder of the source, so a single replica identifies it.
        replication: if victim == Victim::Encoder { 1 } else { 3 },
        ..WriteOptions::default()
    };
    let bytes = write_with(stage, &path, content(step as u64, FILE_BYTES), options)?;
    stage.expect(&path, &bytes);
    let source = stage.chunk_of(&path)?;
    let has_source = |index: &usize| replica(stage, *index, source).is_some();
    let (with_source, others): (Vec<_>, Vec<_>) = (0..CODE.width()).partition(has_source);
    run_to(stage, source, step)?;
    let leader = stage.cluster.leader().context("no leader")?;
    match victim {
        Victim::Leader => stage.cluster.stop_namenode(leader, Stop::Kill),
        Victim::Encoder => stage.cluster.stop_datanode(with_source[0], Stop::Kill),
        Victim::Holder => stage.cluster.stop_datanode(others[0], Stop::PowerLoss),
        Victim::Power => stage.cluster.stop_all(Stop::PowerLoss),
    }
    // Long enough for an election, or for a datanode to be declared dead.
    stage.pass(2_000)?;
    duplicates.extend(on_two_volumes(&stage.cluster));
    stage.cluster.start_all();
    read(stage, path, bytes)?;
    stage
        .cluster
        .settle(|cluster, store| only_stripes_remain(cluster, store, duplicates))
}

/// Datanodes by index, each with a chunk that it has twice because a power loss undid a deletion.
/// It leaves the older files alone until its next start.
fn on_two_volumes(cluster: &Cluster) -> Vec<(usize, ChunkId)> {
    let mut seen = BTreeSet::new();
    let all = cluster
        .datanodes
        .iter()
        .enumerate()
        .flat_map(|(index, machine)| {
            data_files(&machine.disk)
                .into_iter()
                .map(move |(path, _)| (index, chunk_of(&path)))
        });
    all.filter(|it| !seen.insert(*it)).collect()
}

/// Loses all parity, and after its rebuild all data.
pub(super) fn rebuild(stage: &mut Stage) -> anyhow::Result<()> {
    set_policy(stage)?;
    let bytes = write(stage, "/c0/file", 1, FILE_BYTES)?;
    let source = stage.chunk_of("/c0/file")?;
    let stripe = run_to(stage, source, Step::SourceDropped)?;
    for lost in [[2, 3], [0, 1]] {
        for index in lost {
            ensure!(
                stage.cluster.destroy(stripe.fragment(index)),
                "fragment {index} is absent"
            );
        }
        read(stage, "/c0/file".to_owned(), bytes.clone())?;
        stage
            .cluster
            .settle(|cluster, store| only_stripes_remain(cluster, store, &[]))?;
    }
    stage.finish()
}

fn set_policy(stage: &mut Stage) -> anyhow::Result<()> {
    stage.act(|fs| async move {
        Ok(fs
            .set_storage_policy("/c0", Some(policy(Some(CODE))))
            .await?)
    })
}

fn read(stage: &mut Stage, path: String, bytes: Bytes) -> anyhow::Result<()> {
    stage.act(|fs| async move {
        ensure!(
            fs.read_file(&path).await? == bytes,
            "I1: {path} has wrong bytes"
        );
        Ok(())
    })
}

fn replica(stage: &Stage, datanode: usize, chunk: ChunkId) -> Option<ReplicaInfo> {
    let running = stage.cluster.datanodes[datanode].running.borrow();
    running.as_ref()?.store().find(chunk)
}

/// Stops in the tick in which the conversion of `source` reaches the step.
fn run_to(stage: &mut Stage, source: ChunkId, step: Step) -> anyhow::Result<Stripe> {
    for tick in 0..20_000 {
        // This runs the cluster for one tick.
        let chunks = stage.chunks()?;
        let mut newer = chunks.range(source..);
        let Some((parent, stripe)) = newer.find_map(|(_, it)| Some((it, it.stripe?))) else {
            continue;
        };
        let find = |id| (0..CODE.width()).find_map(|index| replica(stage, index, id));
        let fragments = Vec::from_iter(stripe.fragments().filter_map(find));
        let written: u64 = fragments.iter().map(|it| it.length).sum();
        let is_reached = match step {
            Step::Allocated => true,
            Step::FirstBytes => written > 0,
            Step::AllBytes => written == stripe.stored_bytes(),
            Step::FragmentSealed => fragments.iter().any(|it| it.state == ReplicaState::Sealed),
            Step::StripeSealed => parent.length > 0,
            Step::Repointed => parent.live_bytes > 0,
            Step::SourceDropped => !chunks.contains_key(&source),
        };
        if is_reached {
            ensure!(tick > 0, "the step was missed");
            stage
                .cluster
                .trace
                .event(format!("{step:?}: {written} bytes of {stripe:?}"));
            return Ok(stripe);
        }
    }
    bail!("the conversion did not get there")
}

/// Sources and failed attempts are gone, and the disks hold exactly what the records list.
fn only_stripes_remain(
    cluster: &Cluster,
    store: &Store,
    duplicates: &[(usize, ChunkId)],
) -> anyhow::Result<()> {
    let (mut listed, mut stored) = (BTreeSet::new(), BTreeSet::new());
    for (id, record) in chunks(store)? {
        let is_used_stripe = record.stripe.is_some() && record.live_bytes > 0;
        ensure!(
            is_used_stripe || record.is_fragment(),
            "chunk {id} remains: {record:?}"
        );
        listed.extend(record.replicas.iter().map(|it| (it.datanode, id)));
    }
    for (index, machine) in cluster.datanodes.iter().enumerate() {
        let running = machine.running.borrow();
        let id = running
            .as_ref()
            .and_then(|it| it.registered().now_or_never());
        let id = id.context("a datanode has not registered")?;
        stored.extend(
            data_files(&machine.disk)
                .iter()
                .map(|(path, _)| (id.0, chunk_of(path)))
                .filter(|it| listed.contains(it) || !duplicates.contains(&(index, it.1))),
        );
    }
    let differences = Vec::from_iter(stored.symmetric_difference(&listed));
    ensure!(
        differences.is_empty(),
        "disks and records differ in {differences:?}"
    );
    stripes::check(cluster, store)
}
