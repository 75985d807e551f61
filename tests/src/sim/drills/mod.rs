//! Faults and procedures that take several steps, each of which waits for the cluster. They run beside a seed's other faults.

mod damage;
mod rollback;
mod upgrade;

use std::time::Duration;

use anyhow::Context;
use rand::Rng;
use rand::rngs::StdRng;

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
    /// When the faults began.
    start: Duration,
}

impl Drills {
    /// Draws drills that begin within `window`. A cluster that is to be upgraded is founded at the first level.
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
            start: Duration::ZERO,
        }
    }

    /// Sets the time from which the drills count.
    pub(crate) fn begin_at(&mut self, start: Duration) {
        self.start = start;
    }

    /// Takes the steps that are due. Call it after every tick.
    pub(crate) fn advance(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        let elapsed = cluster.now().saturating_sub(self.start);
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
    pub(crate) fn verify(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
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

/// Repeats an operator's request until it succeeds. Faults can make any request fail.
async fn insist<T, E>(mut request: impl AsyncFnMut() -> Result<T, E>) -> T {
    loop {
        if let Ok(reply) = request().await {
            return reply;
        }
        tokio::time::sleep(OPERATOR_PAUSE).await;
    }
}
