//! Faults and procedures that take several steps, each of which waits for the cluster. They run beside a seed's other faults.

mod coding;
mod damage;
mod rollback;
mod upgrade;

use std::time::Duration;

use anyhow::Context;
use cairn_namenode::store::Store;
use rand::RngExt;
use rand::rngs::StdRng;

use self::coding::Coding;
use self::damage::Damage;
use self::rollback::Rollback;
use self::upgrade::Upgrade;
use super::cluster::Cluster;
use super::options::Options;

/// Before an operator repeats a request that failed.
const OPERATOR_PAUSE: Duration = Duration::from_millis(300);
/// After healing, all drills end within this time.
const FINISHED_WITHIN: Duration = Duration::from_secs(60);

/// What the drills of a run achieved.
#[derive(Clone, Copy, Debug, Default)]
pub struct Coverage {
    /// Namenodes that were started from an older copy.
    pub rolled_back: usize,
    /// Damaged namenodes that exited and were replaced.
    pub damaged: usize,
    /// Chunks that only a backup still needed at the end.
    pub held: usize,
}

/// The drills of one seed.
pub(crate) struct Drills {
    rollback: Option<Rollback>,
    damage: Option<Damage>,
    upgrade: Option<Upgrade>,
    coding: Option<Coding>,
    /// When the faults began.
    start: Duration,
}

impl Drills {
    /// Draws drills that begin within `window`. A cluster that is to be upgraded is founded at the first
    /// level, from which its leader raises it to the floor.
    pub(crate) fn draw(rng: &mut StdRng, options: &mut Options, window: Duration) -> Self {
        // Three namenodes tolerate one that is unsound or being replaced.
        let unsound = (!options.spare).then(|| rng.random_range(0..3));
        let upgrade = rng.random_bool(0.3).then(|| Upgrade::draw(rng, window));
        if upgrade.is_some() {
            options.founding_level = cairn_protocol::level::FIRST;
        }
        Self {
            rollback: (unsound == Some(0)).then(|| Rollback::draw(rng, options, window)),
            damage: (unsound == Some(1)).then(|| Damage::draw(rng, options, window)),
            upgrade,
            coding: None,
            start: Duration::ZERO,
        }
    }

    /// Adds erasure coding, which may change the datanodes and their racks.
    pub(crate) fn add_coding(&mut self, rng: StdRng, options: &mut Options, window: Duration) {
        self.coding = Some(Coding::draw(rng, options, window));
    }

    pub(crate) fn has_coding(&self) -> bool {
        self.coding.is_some()
    }

    /// Sets the time from which the drills count.
    pub(crate) fn begin_at(&mut self, cluster: &mut Cluster, start: Duration, has_rot: bool) {
        self.start = start;
        if let Some(coding) = &mut self.coding {
            coding.begin(cluster, has_rot);
        }
    }

    /// Takes the steps that are due. Call it after every tick.
    pub(crate) fn advance(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        let elapsed = cluster.now().saturating_sub(self.start);
        if let Some(coding) = &mut self.coding {
            coding.advance(cluster, elapsed).context("coding")?;
        }
        if let Some(rollback) = &mut self.rollback {
            rollback.advance(cluster, elapsed).context("rollback")?;
        }
        if let Some(damage) = &mut self.damage {
            damage.advance(cluster, elapsed).context("damage")?;
        }
        if let Some(upgrade) = &mut self.upgrade {
            upgrade.advance(cluster, elapsed)?;
        }
        Ok(())
    }

    /// Runs the healed cluster until the drills are over.
    pub(crate) fn finish(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        let deadline = cluster.now() + FINISHED_WITHIN;
        while !(self.damage.as_ref().is_none_or(Damage::is_over)
            && self.upgrade.as_ref().is_none_or(Upgrade::is_over))
        {
            anyhow::ensure!(cluster.now() < deadline, "a drill does not end");
            cluster.run_for(Duration::from_millis(1))?;
            self.advance(cluster)?;
        }
        Ok(())
    }

    /// The final checks, once the cluster has repaired itself.
    pub(crate) fn verify(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        if let Some(coding) = &mut self.coding {
            coding.verify(cluster)?;
        }
        self.upgrade
            .as_mut()
            .map_or(Ok(()), |it| it.verify(cluster))
    }

    pub(crate) fn coverage(&self) -> Coverage {
        Coverage {
            rolled_back: self.rollback.iter().filter(|it| it.happened()).count(),
            damaged: self.damage.iter().filter(|it| it.is_over()).count(),
            held: self.upgrade.as_ref().map_or(0, Upgrade::held_count),
        }
    }
}

/// The store of the sound namenode that has applied the most.
fn newest_store(cluster: &Cluster) -> Option<std::sync::Arc<Store>> {
    let sound = (0..cluster.namenodes.len()).filter(|it| !cluster.namenodes[*it].is_damaged.get());
    cluster.store(sound.max_by_key(|it| cluster.applied(*it))?)
}

/// Repeats an operator's request until it succeeds. Faults can make any request fail.
async fn insist<T, E>(mut request: impl AsyncFnMut() -> Result<T, E>) -> T {
    loop {
        if let Ok(reply) = request().await {
            return reply;
        }
        tokio::time::sleep(OPERATOR_PAUSE).await;
    }
}
