//! An operator raises the feature level, takes a backup, and pauses the cluster for a while. No chunk that the backup needs may
//! disappear, and none at all during the pause.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, ensure};
use cairn_client::{ClusterConfig, FileSystem};
use cairn_namenode::store::{Read, Store};
use cairn_protocol::ids::ChunkId;
use cairn_protocol::level;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::time::sleep;

use super::{insist, newest_store};
use crate::sim::cluster::Cluster;
use crate::sim::stripes::chunks;
use crate::sim::trace::Trace;

/// Longer than all jumps of the clocks together, so the hold lasts to the end of the run.
const HOLD: Duration = Duration::from_secs(7 * 24 * 3600);
const CHECK_EVERY: Duration = Duration::from_millis(20);

pub(super) struct Upgrade {
    at: Duration,
    pause: Duration,
    /// Exists once the operator has begun, and is set when the operator is done.
    done: Option<Rc<Cell<bool>>>,
    next_check: Duration,
    /// The newest state that was checked.
    index: u64,
    /// Chunks that had live bytes while a hold covered them.
    needed: BTreeSet<ChunkId>,
    /// The chunks of the last state, if that was paused.
    paused: BTreeSet<ChunkId>,
    held_count: usize,
}

impl Upgrade {
    pub(super) fn draw(rng: &mut StdRng, window: Duration) -> Self {
        Self {
            at: window.mul_f64(rng.random_range(0.05..0.6)),
            pause: window.mul_f64(rng.random_range(0.05..0.4)),
            done: None,
            next_check: Duration::ZERO,
            index: 0,
            needed: BTreeSet::new(),
            paused: BTreeSet::new(),
            held_count: 0,
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.done.as_ref().is_some_and(|done| done.get())
    }

    pub(super) fn held_count(&self) -> usize {
        self.held_count
    }

    pub(super) fn advance(&mut self, cluster: &mut Cluster, now: Duration) -> anyhow::Result<()> {
        if now < self.at.max(self.next_check) {
            return Ok(());
        }
        self.next_check = now + CHECK_EVERY;
        if self.done.is_none() {
            let done = self.done.insert(Rc::default()).clone();
            let (config, trace) = (cluster.client_config("upgrader"), cluster.trace.clone());
            let pause = self.pause;
            cluster.client("upgrader", async move {
                operate(&config, pause, &trace).await?;
                done.set(true);
                Ok(())
            });
        }
        newest_store(cluster).map_or(Ok(()), |store| self.check(&store))
    }

    /// Checks a state against the earlier ones.
    fn check(&mut self, store: &Store) -> anyhow::Result<()> {
        let index = store.applied()?.map_or(0, |applied| applied.index);
        if index <= self.index {
            return Ok(());
        }
        self.index = index;
        let (cluster, chunks) = (store.snapshot().cluster_record()?, chunks(store)?);
        let lost =
            |ids: &BTreeSet<ChunkId>| ids.iter().copied().find(|id| !chunks.contains_key(id));
        if let Some(id) = lost(&self.needed) {
            anyhow::bail!("I9: chunk {id} is gone at {index}, although a backup holds it");
        }
        if let Some(id) = lost(&self.paused).filter(|_| cluster.paused) {
            anyhow::bail!("I9: chunk {id} is gone at {index}, although deletion is paused");
        }
        self.paused.clear();
        for (id, record) in &chunks {
            let mut limits = cluster.holds.iter().map(|hold| hold.chunk_limit);
            // A hold without a limit gets one that is above all present chunks.
            if record.live_bytes > 0 && limits.any(|limit| limit.is_none_or(|it| id.0 < it)) {
                self.needed.insert(*id);
            }
            if cluster.paused {
                self.paused.insert(*id);
            }
        }
        Ok(())
    }

    /// The level is raised, and datanodes still have the bytes of every chunk that the backup needs.
    pub(super) fn verify(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        let store = newest_store(cluster).context("no namenode runs")?;
        self.check(&store)?;
        let level = store.snapshot().cluster_record()?.feature_level;
        ensure!(level == level::SUPPORTED, "the cluster is at level {level}");
        let mut lengths = BTreeMap::new();
        for machine in &cluster.datanodes {
            let running = machine.running.borrow();
            for replica in running.iter().flat_map(|it| it.store().list()) {
                let longest = lengths.entry(replica.chunk).or_insert(0);
                *longest = replica.length.max(*longest);
            }
        }
        // Two power losses may destroy bytes that were not synced.
        let losses = BTreeSet::from_iter(cluster.power_losses.borrow().clone()).len();
        for (id, record) in chunks(&store)? {
            if self.needed.contains(&id) {
                let has = |id, length| lengths.get(&id) >= Some(&length);
                let is_stored = match record.stripe {
                    Some(stripe) => stripe.fragments().all(|it| has(it, stripe.fragment_len())),
                    None => has(id, record.length) || losses >= 2,
                };
                ensure!(is_stored, "I9: held chunk {id} has no replica");
                self.held_count += usize::from(record.live_bytes == 0);
            }
        }
        Ok(())
    }
}

async fn operate(config: &ClusterConfig, pause: Duration, trace: &Trace) -> anyhow::Result<()> {
    let fs = insist(async || FileSystem::connect(config.clone()).await).await;
    insist(async || fs.raise_level(level::SUPPORTED).await).await;
    trace.event("the level is raised");
    let backup = insist(async || fs.begin_backup().await).await.backup;
    insist(async || fs.end_backup(backup, Some(HOLD)).await).await;
    trace.event(format!("backup {backup} holds its chunks"));
    insist(async || fs.set_paused(true).await).await;
    trace.event("paused");
    sleep(pause).await;
    insist(async || fs.set_paused(false).await).await;
    trace.event("resumed");
    Ok(())
}
