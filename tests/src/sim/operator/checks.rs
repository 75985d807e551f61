//! Compares what the leader does and reports with the disks. `docs/design/testing.md` numbers the checks.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cairn_client::{BackgroundStatus, JobStatus};

use super::Operator;
use super::disks::{Chunk, used_chunks};
use super::oracle::{Margin, Nodes, Shape, indexes};

/// By then the leader knows that a datanode is silent, and its earlier instructions have arrived.
pub(super) const DETECTION: Duration = Duration::from_secs(6);
/// Covers the report of a finished copy, and an instruction that crosses it.
const IN_FLIGHT: Duration = Duration::from_secs(1);
/// Covers the expiry of an unanswered instruction to delete, and the retry of a failed rebuild.
const SETTLED_WITHIN: Duration = Duration::from_secs(300);
/// A disk with less may refuse a copy.
const COPY_BYTES: u64 = 3 << 20;
/// What a conversion leaves to writers on each disk, with its own bytes.
const CONVERSION_BYTES: u64 = 8 << 20;

fn least(one: Margin, other: Margin) -> Margin {
    [0, 1, 2].map(|level| one[level].min(other[level]))
}

fn reaches(margin: Margin, target: Margin) -> bool {
    least(margin, target) == target
}

impl Operator<'_> {
    fn margin(&self, chunk: &Chunk, running: Nodes) -> Margin {
        self.domains
            .margin(chunk.shape.needed, &chunk.holders(&self.disks), running)
    }

    /// Leaves out the copies that may have ended after the leader decided on a deletion. A member also
    /// keeps no duplicate for the sake of a fragment that has already left a decommissioned datanode.
    fn established_margin(&self, chunk: &Chunk, deleter: usize) -> Margin {
        let ignores_replaced = chunk.pieces.len() > 1 && self.members & (1 << deleter) != 0;
        let mut holders = chunk.holders(&self.disks);
        for (piece, nodes) in chunk.pieces.iter().zip(&mut holders) {
            let is_old =
                |it: &usize| self.written_at[&(*it, *piece)] + IN_FLIGHT < self.cluster.now();
            *nodes = indexes(*nodes).filter(is_old).map(|it| 1 << it).sum();
            if ignores_replaced && *nodes & self.members & self.running != 0 {
                *nodes &= self.members;
            }
        }
        self.domains
            .margin(chunk.shape.needed, &holders, self.running)
    }

    /// The margin of all data if only these datanodes ran.
    pub fn true_margin(&self, running: Nodes) -> Result<Margin> {
        let chunks = used_chunks(self.cluster)?;
        Ok(chunks
            .iter()
            .map(|it| self.margin(it, running))
            .fold([i32::MAX; 3], least))
    }

    pub fn is_readable(&self, running: Nodes) -> Result<bool> {
        Ok(self.true_margin(running)?[0] >= 0)
    }

    pub fn target(&mut self, shape: Shape, nodes: Nodes) -> Option<Margin> {
        let known = self.targets.entry((shape, nodes));
        *known.or_insert_with(|| self.domains.target(shape, nodes))
    }

    /// Runs one tick, and check 1 for each file that a datanode deleted in it.
    pub fn tick(&mut self) -> Result<()> {
        self.cluster.step();
        ensure!(!self.cluster.trace.has_violations(), "violated");
        for index in indexes(self.running) {
            let Some(listing) = self.disks[index].refreshed(&self.cluster.datanodes[index].disk)?
            else {
                continue;
            };
            let old = self.disks[index].files.keys();
            let deleted = Vec::from_iter(old.filter(|it| !listing.files.contains_key(it)));
            let mut chunks = Vec::new();
            if !deleted.is_empty() && self.cluster.now() >= self.detected {
                chunks = used_chunks(self.cluster)?;
                chunks.retain(|chunk| deleted.iter().any(|it| chunk.pieces.contains(it)));
            }
            let before = Vec::from_iter(chunks.iter().map(|it| self.established_margin(it, index)));
            for (id, len) in &listing.files {
                if let growth @ 1.. =
                    len.saturating_sub(*self.disks[index].files.get(id).unwrap_or(&0))
                {
                    self.written_bytes += growth;
                    self.written_at.insert((index, *id), self.cluster.now());
                }
            }
            self.disks[index] = listing;
            for (chunk, before) in chunks.iter().zip(before) {
                let (id, after) = (chunk.id, self.margin(chunk, self.running));
                let target = self.target(chunk.shape, self.members).unwrap_or_default();
                ensure!(
                    reaches(after, least(before, target)),
                    "check 1: a deletion on datanode-{index} took chunk {id} from {before:?} to {after:?}, with target {target:?}"
                );
                self.cluster.trace.tally("deletions checked");
            }
        }
        Ok(())
    }

    /// Fetches the status, and runs check 2 on it.
    pub fn status(&mut self) -> Result<BackgroundStatus> {
        let is_detected = self.cluster.now() >= self.detected;
        let before = self.true_margin(self.running)?;
        let status = self.call(async |fs| fs.background_status().await)??;
        if let Some(reported) = reported_margin(&status).filter(|_| is_detected) {
            let after = self.true_margin(self.running)?;
            ensure!(
                reaches(before, reported) || reaches(after, reported),
                "check 2: the leader reports the margin {reported:?}, and the disks have {after:?}"
            );
        }
        Ok(status)
    }

    /// Compares every byte of every file.
    pub fn read_all(&mut self) -> Result<()> {
        let files = self.files.clone();
        self.call(async move |fs| {
            for (path, bytes) in files {
                ensure!(
                    fs.read_file(path.as_str()).await? == bytes,
                    "{path} has wrong bytes"
                );
            }
            Ok(())
        })?
    }

    /// Waits until check 5 holds, and then runs check 3.
    pub fn settle(&mut self) -> Result<BackgroundStatus> {
        self.pass(self.detected.saturating_sub(self.cluster.now()))?;
        let deadline = self.cluster.now() + SETTLED_WITHIN;
        loop {
            self.pass(Duration::from_secs(1))?;
            let status = self.status()?;
            match self.check_settled(&status) {
                Err(error) if self.cluster.now() > deadline => return Err(error),
                Err(_) => {}
                Ok(()) => {
                    if self.is_readable(self.running)? {
                        self.read_all().context("check 3")?;
                    }
                    return Ok(status);
                }
            }
        }
    }

    fn check_settled(&mut self, status: &BackgroundStatus) -> Result<()> {
        let summary = self.call(async |fs| fs.status().await)??;
        let is_readable = self.is_readable(self.running)?;
        ensure!(
            !is_readable || summary.counts.chunks_unavailable == 0,
            "check 3: data on running datanodes stays unavailable"
        );
        let alive = summary.datanodes.iter().filter(|it| it.alive).count();
        let is_informed =
            !status.is_scanning && status.reports_pending + status.chunks_delayed == 0;
        ensure!(
            is_informed && alive == self.running.count_ones() as usize,
            "check 5: the leader keeps waiting: {status:?}"
        );
        let mut has_obstacle = false;
        for chunk in used_chunks(self.cluster)? {
            let (margin, target) = (
                self.margin(&chunk, self.running),
                self.target(chunk.shape, self.members),
            );
            let is_blocked = margin[0] < 0 || !self.can_reach_target(chunk.shape);
            has_obstacle |= is_blocked;
            let (id, holders) = (chunk.id, chunk.holders(&self.disks));
            let is_exact = holders
                .iter()
                .map(|it| (it & self.running).count_ones())
                .sum::<u32>()
                == chunk.shape.width;
            ensure!(
                is_blocked || is_exact && reaches(margin, target.unwrap_or_default()),
                "check 5: chunk {id} stays at {margin:?} with target {target:?}, on {:?}",
                Vec::from_iter(holders.iter().map(|it| Vec::from_iter(indexes(*it))))
            );
        }
        // The chunks that only a backup holds may have any of the shapes.
        has_obstacle |= summary.counts.chunks_held > 0
            && self
                .shapes
                .clone()
                .iter()
                .any(|it| !self.can_reach_target(*it));
        for job in status
            .jobs
            .iter()
            .filter(|it| it.backlog_chunks + it.running > 0)
        {
            ensure!(
                job.running == 0 && job.obstacle.is_some(),
                "check 5: the backlog does not end: {job:?}"
            );
            ensure!(
                has_obstacle || self.explains_conversion(job),
                "check 5: the obstacle is not real: {job:?}"
            );
            self.cluster.trace.tally("obstacles checked");
        }
        Ok(())
    }

    /// The running datanodes in service that have this much space.
    fn takers(&self, bytes: u64) -> Nodes {
        let serving = indexes(self.running & self.members & !self.in_maintenance);
        serving
            .filter(|it| self.disks[*it].usable_bytes() >= bytes)
            .map(|it| 1 << it)
            .sum()
    }

    fn can_reach_target(&mut self, shape: Shape) -> bool {
        let target = self.target(shape, self.members);
        self.in_maintenance == 0
            && target.is_some()
            && self.target(shape, self.takers(COPY_BYTES)) == target
    }

    /// Whether the disks lack the datanodes, or the space, that a rewrite is said to wait for.
    fn explains_conversion(&mut self, job: &JobStatus) -> bool {
        let is_about_space = job.obstacle.as_ref().is_some_and(|it| it.contains("space"));
        let takers = self.takers(if is_about_space { CONVERSION_BYTES } else { 0 });
        let has_several = self
            .domains
            .0
            .each_ref()
            .map(|all| i32::from(all.iter().filter(|it| *it & self.members != 0).count() > 1));
        let fits = self
            .target(self.policy, takers)
            .is_some_and(|it| self.policy.needed == 1 || reaches(it, has_several));
        let lacks_repair_space = self.domains.0[1].iter().any(|host| {
            let free = indexes(takers & !host).map(|it| {
                self.disks[it].usable_bytes() - CONVERSION_BYTES.min(self.disks[it].usable_bytes())
            });
            free.sum::<u64>()
                < indexes(*host)
                    .map(|it| self.disks[it].used_bytes())
                    .sum::<u64>()
                    + COPY_BYTES
        });
        ["conversion", "compaction"].contains(&job.kind.as_str())
            && (!fits || is_about_space && lacks_repair_space)
    }
}

pub(super) fn reported_margin(status: &BackgroundStatus) -> Option<Margin> {
    let least = status.margin.as_ref()?.least?;
    Some([least.datanodes, least.hosts, least.racks].map(|it| it as i32))
}
