//! An operator sets, changes and removes storage policies above the clients' files. Meanwhile
//! fragments are destroyed, and all power may fail during a conversion.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_client::FileSystem;
use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::storage::{Code, StoragePolicy};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use tokio::time::sleep;

use super::{insist, newest_store};
use crate::sim::cluster::{Cluster, Stop};
use crate::sim::options::Options;
use crate::sim::stripes::{self, Chunks, chunks, policy};

/// K and M.
const CODES: [(u32, u32); 5] = [(2, 1), (3, 1), (2, 2), (3, 2), (4, 2)];
const DIRECTORIES: [&str; 3] = ["/", "/c0", "/c1"];
const OUTAGE: Duration = Duration::from_millis(300);

/// The progress of the power cut.
#[derive(Clone, Copy)]
enum PowerCut {
    /// It follows the allocation of this many stripes.
    After(usize),
    At(Duration),
    Until(Duration),
    None,
}

pub(super) struct Coding {
    rng: StdRng,
    /// No fault begins later than this.
    window: Duration,
    /// What the operator sets, each after a pause.
    changes: Vec<(Duration, &'static str, Option<StoragePolicy>)>,
    power_cut: PowerCut,
    next_loss: Duration,
    /// The newest state that was observed.
    index: u64,
    chunks: Chunks,
    sealed: BTreeSet<ChunkId>,
    /// Destroyed fragments that are not rebuilt yet, with their incarnations.
    destroyed: BTreeMap<ChunkId, u64>,
}

impl Coding {
    /// Adds datanodes, and draws their racks again until some code fits.
    pub(super) fn draw(mut rng: StdRng, options: &mut Options, window: Duration) -> Self {
        options.datanodes += rng.random_range(0..=2_usize);
        let mut codes = Vec::new();
        while codes.is_empty() {
            options.draw_racks(&mut rng);
            let all = CODES.map(|(data, parity)| Code { data, parity });
            codes.extend(all.into_iter().filter(|it| fits(*it, &options.racks)));
        }
        let coded = |rng: &mut StdRng| Some(policy(codes.choose(rng).copied()));
        let mut changes = vec![(Duration::ZERO, "/", coded(&mut rng))];
        for _ in 0..3 {
            let pause = window.mul_f64(rng.random_range(0.2..0.4));
            let directory = DIRECTORIES[rng.random_range(0..DIRECTORIES.len())];
            let next = match rng.random_range(0..4) {
                0 => None,
                1 => Some(policy(None)),
                _ => coded(&mut rng),
            };
            changes.push((pause, directory, next));
        }
        Self {
            power_cut: PowerCut::After(rng.random_range(1..=8)),
            rng,
            window,
            changes,
            next_loss: Duration::ZERO,
            index: 0,
            chunks: Chunks::new(),
            sealed: BTreeSet::new(),
            destroyed: BTreeMap::new(),
        }
    }

    /// Starts the operator. A run with bit rot never loses power.
    pub(super) fn begin(&mut self, cluster: &mut Cluster, has_rot: bool) {
        if has_rot {
            self.power_cut = PowerCut::None;
        }
        let (config, trace) = (cluster.client_config("archivist"), cluster.trace.clone());
        let changes = self.changes.clone();
        cluster.client("archivist", async move {
            let fs = insist(async || FileSystem::connect(config.clone()).await).await;
            for (pause, directory, policy) in changes {
                sleep(pause).await;
                insist(async || fs.set_storage_policy(directory, policy).await).await;
                trace.event(format!("the policy of {directory} is {policy:?}"));
            }
            Ok(())
        });
    }

    pub(super) fn advance(&mut self, cluster: &mut Cluster, now: Duration) -> anyhow::Result<()> {
        self.observe(cluster)?;
        if now >= self.window {
            return Ok(());
        }
        self.power_cut = match self.power_cut {
            PowerCut::After(count) if cluster.stripes.len() >= count => {
                // A conversion takes about ten messages in sequence.
                PowerCut::At(now + cluster.options.latency_max * self.rng.random_range(0..10))
            }
            PowerCut::At(time) if now >= time => {
                cluster.trace.tally("power cuts while coding");
                cluster.stop_all(Stop::PowerLoss);
                PowerCut::Until(now + OUTAGE)
            }
            PowerCut::Until(time) if now >= time => {
                cluster.start_all();
                PowerCut::None
            }
            unchanged => unchanged,
        };
        if now >= self.next_loss {
            self.next_loss = now + Duration::from_millis(self.rng.random_range(0..2500));
            self.destroy_fragments(cluster);
        }
        Ok(())
    }

    /// Hits one stripe in use up to M times.
    fn destroy_fragments(&mut self, cluster: &mut Cluster) {
        let used = self.chunks.values().filter(|it| it.live_bytes > 0);
        let Some(stripe) = used.filter_map(|it| it.stripe).choose(&mut self.rng) else {
            return;
        };
        for _ in 0..stripe.code.parity {
            let id = stripe.fragment(self.rng.random_range(0..stripe.code.width()));
            if let [replica] = &self.chunks[&id].replicas[..]
                && cluster.may_damage(id)
                && cluster.destroy(id)
            {
                self.destroyed.insert(id, replica.incarnation);
            }
        }
    }

    /// Records new stripes and finished rebuilds.
    fn observe(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        let Some(store) = newest_store(cluster) else {
            return Ok(());
        };
        let index = store.applied()?.map_or(0, |applied| applied.index);
        if index <= self.index {
            return Ok(());
        }
        (self.index, self.chunks) = (index, chunks(&store)?);
        for (id, record) in &self.chunks {
            cluster.stripes.extend(record.stripe.map(|it| (*id, it)));
            if record.stripe.is_some() && record.length > 0 && self.sealed.insert(*id) {
                cluster.trace.tally("stripes made");
            }
            if let Some(old) = self.destroyed.get(id)
                && record.replicas.iter().any(|it| it.incarnation != *old)
            {
                self.destroyed.remove(id);
                cluster.trace.tally("fragments rebuilt");
            }
        }
        Ok(())
    }

    pub(super) fn verify(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        cluster.settle(stripes::check)?;
        self.observe(cluster)
    }
}

/// Whether datanodes in these racks can hold a stripe.
fn fits(code: Code, racks: &[usize]) -> bool {
    let distinct = BTreeSet::from_iter(racks);
    let limit = if distinct.len() > 1 {
        code.parity as usize
    } else {
        code.width()
    };
    let share = |rack| racks.iter().filter(|it| *it == rack).take(limit).count();
    distinct.into_iter().map(share).sum::<usize>() >= code.width()
}
