//! Expires trash entries, and purges files early when datanodes run short of space.
//!
//! Purged bytes take `reclaim_grace` to leave the disks. Purging therefore starts at a low-water
//! mark, and a writer that finds no space meanwhile waits. Only the shortage that compaction cannot
//! cover counts. A file stays unless its purge frees space on a datanode that is short, and all
//! files stay if no purge can make a write possible (ADR 57).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_protocol::ids::{DatanodeId, InodeId};
use cairn_protocol::messages::operation::AllocateChunk;
use tokio::time::{Instant, sleep};

use super::Housekeeping;
use super::shortage::Shortage;
use crate::controllers::datanodes::registry::Registry;
use crate::controllers::jobs::Jobs;
use crate::controllers::jobs::forecast::Forecast;
use crate::controllers::term::{NS_PER_MS, Term, lock};
use crate::namespace::command::{CommandKind, ExpireTrash, SweepDirectories};
use crate::namespace::{PurgeGoal, PurgeOrder, PurgeSurvey, trash_retention_ms};
use crate::store::records::ClusterRecord;
use crate::store::{DETACHED, Read, StoreError, trash};

/// Entries that one command purges.
const STEP_ENTRIES: usize = 256;
/// What an entry and its file take on a namenode's disk, about.
const METADATA_BYTES_PER_ENTRY: u64 = 256;
/// Sweep commands that one listing request waits for.
const SWEEPS_PER_REQUEST: usize = 8;
/// The time for the sweep to release what was purged, before the shortage is judged again.
const SWEEP_DELAY: Duration = Duration::from_secs(2);
/// Allows for sealing, compaction and heartbeats, on top of the grace.
const RETURN_DELAY: Duration = Duration::from_secs(20);
/// The pause before files that freed nothing are examined again, and its growth with each entry.
const RESCAN_DELAY: Duration = Duration::from_secs(5);
const RESCAN_MICROS_PER_ENTRY: u64 = 500;
/// A writer that has not asked again for this long no longer waits.
const WAITER_TIMEOUT: Duration = Duration::from_secs(10);

/// The soft state of this controller.
#[derive(Debug, Default)]
pub(super) struct TrashProgress {
    /// No entry has a lower id. A scan from 0 would step over all that were deleted.
    oldest: u64,
    /// Where the search for files to purge early continues.
    order: PurgeOrder,
    /// What the trash holds on each datanode. It is taken only while a datanode is full.
    survey: PurgeSurvey,
    /// When the search and the survey start again from the oldest entry.
    rescan_at: Option<Instant>,
    /// When a writer was last asked to wait, for each replication.
    waiters: BTreeMap<u32, Instant>,
    last_purge: Option<EarlyPurge>,
    /// The datanodes that `last_purge` was for.
    purged_for: BTreeSet<DatanodeId>,
    /// Since when the forecast has left a shortage.
    short_since: Option<Instant>,
}

/// Early purges whose space may not have reached the datanodes yet.
#[derive(Clone, Copy, Debug)]
struct EarlyPurge {
    ended: Instant,
    /// [`garbage_bytes`] before the first of them.
    garbage_before: u64,
    /// Its largest growth since. Files that share their data with others free nothing.
    freed_bytes: u64,
    /// The live bytes that would have ended the first shortage.
    live_bytes_max: u64,
}

impl EarlyPurge {
    /// The part of a shortage that these purges will not cover. What was freed may have arrived
    /// already, and been written again.
    fn uncovered(&self, shortage_bytes: u64, live_bytes: u64) -> u64 {
        let excess = live_bytes.saturating_sub(self.live_bytes_max);
        excess.clamp(
            shortage_bytes.saturating_sub(self.freed_bytes),
            shortage_bytes,
        )
    }
}

impl TrashProgress {
    /// A hold, a snapshot or a copy may have gone, and a file that was deleted while open may have grown.
    fn rewind_if_due(&mut self) {
        if self.rescan_at.take_if(|at| *at <= Instant::now()).is_some() {
            self.rewind();
        }
    }

    fn rewind(&mut self) {
        (self.order, self.survey) = Default::default();
    }

    fn schedule_rescan(&mut self, cluster: &ClusterRecord) {
        let delay =
            RESCAN_DELAY + Duration::from_micros(cluster.trash_entries * RESCAN_MICROS_PER_ENTRY);
        self.rescan_at.get_or_insert(Instant::now() + delay);
    }

    /// The replications that need space, highest first: the default, and those of waiting writers.
    fn demands(&mut self, registry: &Registry, default: u32) -> Vec<u32> {
        self.waiters.retain(|_, at| at.elapsed() < WAITER_TIMEOUT);
        let mut all = BTreeSet::from_iter(self.waiters.keys().copied());
        // A leader that has not heard enough datanodes cannot tell.
        let heard = registry.targets();
        let heard = heard.filter(|it| it.space().total().capacity_bytes > 0);
        if heard.count() >= registry.topology().member_count.min(default as usize) {
            all.insert(default);
        }
        all.into_iter().rev().collect()
    }

    fn note_purge(&mut self, cluster: &ClusterRecord, shortage_bytes: u64) {
        let ended = Instant::now();
        let first = EarlyPurge {
            ended,
            garbage_before: garbage_bytes(cluster),
            freed_bytes: 0,
            live_bytes_max: cluster.live_bytes.saturating_sub(shortage_bytes),
        };
        self.last_purge.get_or_insert(first).ended = ended;
    }

    fn recent_purge(&mut self, cluster: &ClusterRecord) -> Option<EarlyPurge> {
        let has_returned = |purge: &mut EarlyPurge| purge.ended.elapsed() > return_time(cluster);
        if self.last_purge.take_if(has_returned).is_some() {
            self.purged_for.clear();
        }
        let purge = self.last_purge.as_mut()?;
        let freed_bytes = garbage_bytes(cluster).saturating_sub(purge.garbage_before);
        purge.freed_bytes = purge.freed_bytes.max(freed_bytes);
        Some(*purge)
    }
}

/// The time in which freed space reaches the datanodes.
fn return_time(cluster: &ClusterRecord) -> Duration {
    let grace_ms = cluster
        .settings
        .as_ref()
        .map_or(0, |it| it.reclaim_grace_ms);
    Duration::from_millis(grace_ms) + RETURN_DELAY
}

/// Bytes in chunks that no file uses.
fn garbage_bytes(cluster: &ClusterRecord) -> u64 {
    cluster.chunk_bytes.saturating_sub(cluster.live_bytes)
}

/// Runs while the term lasts.
pub(crate) async fn run(chores: &Housekeeping, jobs: &Jobs) -> Result<!, StoreError> {
    loop {
        let mut has_more = false;
        if !chores.chunks.datanodes.is_halted()? {
            has_more = expire(chores).await?;
            relieve(chores, jobs).await?;
        }
        if !has_more {
            sleep(chores.term.options.interval).await;
        }
    }
}

/// Purges the oldest entries if they are due, or if the namenodes' own disks are almost full and
/// the trash's metadata is enough to end that. Returns whether more are due.
async fn expire(chores: &Housekeeping) -> Result<bool, StoreError> {
    let start = lock(&chores.trash).oldest;
    let group = &chores.term.group;
    let mut is_full = group.is_short_of_room();
    if is_full {
        let trash_bytes = chores.term.cluster()?.trash_entries * METADATA_BYTES_PER_ENTRY;
        is_full = group
            .missing_disk_bytes()
            .is_some_and(|it| it <= trash_bytes);
    }
    let (mut entries, mut oldest) = (Vec::new(), start);
    {
        let store = chores.term.store();
        let snapshot = store.snapshot();
        let cluster = snapshot.cluster_record()?;
        let retention_ns = trash_retention_ms(&cluster).saturating_mul(NS_PER_MS);
        let now_ns = chores.term.timeline(&snapshot)?.now_for(retention_ns);
        let due_ns = now_ns.saturating_sub(retention_ns);
        trash::scan(&snapshot, start, &mut |id, record| {
            let is_due = is_full || record.deleted_ns <= due_ns;
            if entries.is_empty() {
                oldest = id;
            }
            entries.extend(is_due.then_some(id));
            Ok(is_due && entries.len() < STEP_ENTRIES)
        })?;
    }
    lock(&chores.trash).oldest = oldest;
    let has_more = entries.len() == STEP_ENTRIES && !is_full;
    Ok(purge(
        chores,
        ExpireTrash {
            entries,
            is_early: false,
        },
    )
    .await
        && has_more)
}

/// Purges files for the first shortage that the trash can relieve.
async fn relieve(chores: &Housekeeping, jobs: &Jobs) -> Result<(), StoreError> {
    let cluster = chores.term.cluster()?;
    let shortages = lasting_shortages(chores, jobs, &cluster)?;
    for shortage in &shortages {
        if let Some(goal) = find_goal(chores, &cluster, shortage).await? {
            let has_purged = purge_early(chores, &cluster, goal).await?;
            if !has_purged && shortage.refuses_writers() {
                // The search has skipped the surveyed files for other datanodes, or they have changed.
                lock(&chores.trash).rewind();
            }
            return Ok(());
        }
    }
    if !shortages.is_empty() {
        // These may last for ever, and the next shortage must be confirmed like any other.
        lock(&chores.trash).short_since = None;
    }
    Ok(())
}

/// The shortages that neither the forecast nor recent purges cover, once they have lasted.
fn lasting_shortages(
    chores: &Housekeeping,
    jobs: &Jobs,
    cluster: &ClusterRecord,
) -> Result<Vec<Shortage>, StoreError> {
    let settings = cluster.settings.clone().unwrap_or_default();
    let datanodes = &chores.chunks.datanodes;
    let measure = |replication, forecast: &Forecast| {
        datanodes.with(|it| Shortage::measure(it, &settings, replication, forecast))
    };
    let (demands, recent) = {
        let mut progress = lock(&chores.trash);
        progress.rewind_if_due();
        let recent = progress.recent_purge(cluster);
        progress.short_since.take_if(|_| cluster.trash_bytes == 0);
        if cluster.trash_bytes == 0 || recent.is_some_and(|it| it.ended.elapsed() < SWEEP_DELAY) {
            return Ok(Vec::new());
        }
        let demands = datanodes.with(|it| progress.demands(it, settings.replication));
        (demands, recent)
    };
    let uncovered = Vec::from_iter(demands.into_iter().filter_map(|replication| {
        let bytes = measure(replication, &Forecast::default())?.bytes;
        let bytes = recent.map_or(bytes, |it| it.uncovered(bytes, cluster.live_bytes));
        (bytes > 0).then_some((replication, bytes))
    }));
    let forecast = match uncovered.is_empty() {
        true => Forecast::default(),
        false => jobs.forecast()?,
    };
    let mut shortages = Vec::from_iter(uncovered.into_iter().filter_map(|(replication, bytes)| {
        let mut shortage = measure(replication, &forecast)?;
        shortage.bytes = shortage.bytes.min(bytes);
        Some(shortage)
    }));
    // A single forecast can miss bytes that are between two stages of reclaim.
    let delay = match forecast.is_incomplete {
        true => return_time(cluster),
        false => chores.term.options.interval,
    };
    let mut progress = lock(&chores.trash);
    let since = progress.short_since.unwrap_or_else(Instant::now);
    progress.short_since = (!shortages.is_empty()).then_some(since);
    shortages.retain(|_| since.elapsed() >= delay);
    Ok(shortages)
}

/// Surveys the trash until it proves enough for a write, or has no more files.
async fn find_goal(
    chores: &Housekeeping,
    cluster: &ClusterRecord,
    shortage: &Shortage,
) -> Result<Option<PurgeGoal>, StoreError> {
    let (mut survey, oldest) = {
        let progress = lock(&chores.trash);
        (progress.survey.clone(), progress.oldest)
    };
    if !shortage.has_full_datanode() {
        return Ok(shortage.goal(&survey));
    }
    // An earlier survey may count files that have gone or moved, so it is no proof.
    let mut needs_proof = shortage.refuses_writers();
    loop {
        if !survey.is_complete(cluster) {
            let store = chores.term.store().clone();
            let step = move || survey.step(&store.snapshot(), oldest).map(|()| survey);
            survey = cairn_daemon::blocking(step).await?;
            let mut progress = lock(&chores.trash);
            progress.survey.clone_from(&survey);
            progress.schedule_rescan(cluster);
        }
        match shortage.goal(&survey) {
            Some(_) if needs_proof => (survey, needs_proof) = (PurgeSurvey::default(), false),
            Some(goal) => return Ok(Some(goal)),
            None if survey.is_complete(cluster) => return Ok(None),
            None => {}
        }
    }
}

/// Purges files in [`PurgeOrder`] until they reach the goal, and returns whether there were any.
/// Directories stay, because purging one would take all entries below it.
async fn purge_early(
    chores: &Housekeeping,
    cluster: &ClusterRecord,
    mut goal: PurgeGoal,
) -> Result<bool, StoreError> {
    let (oldest, mut has_purged) = (lock(&chores.trash).oldest, false);
    while !goal.is_reached() {
        let mut order = lock(&chores.trash).order.clone();
        if order.has_examined(cluster.last_trash_entry) {
            break;
        }
        let (store, before) = (chores.term.store().clone(), goal.clone());
        let choose = move || {
            let step = order.step(&store.snapshot(), oldest, &mut goal);
            (step, order, goal)
        };
        let (step, order, rest) = cairn_daemon::blocking(choose).await;
        let (entries, bytes) = step?;
        goal = rest;
        if !entries.is_empty() {
            tracing::warn!(
                files = entries.len(),
                bytes,
                "space is short, purging the oldest files in the trash"
            );
            // Before the purge is applied, so that writers keep waiting once the trash is empty.
            let mut progress = lock(&chores.trash);
            progress.note_purge(cluster, before.bytes_max);
            progress.purged_for.extend(before.by_datanode.into_keys());
            has_purged = true;
        }
        let command = ExpireTrash {
            entries,
            is_early: true,
        };
        if !purge(chores, command).await {
            break;
        }
        let mut progress = lock(&chores.trash);
        progress.order = order;
        progress.schedule_rescan(cluster);
    }
    Ok(has_purged)
}

/// Sweeps directories that a restore waits for. Returns whether that made progress.
pub(crate) async fn sweep_first(term: &Term, directories: &[u64]) -> bool {
    let mut has_progressed = false;
    for _ in 0..SWEEPS_PER_REQUEST {
        let command = CommandKind::SweepDirectories(SweepDirectories {
            limit: term.options.sweep_limit,
            directories: directories.to_vec(),
        });
        let Ok(proposed) = term.propose(command).await else {
            break;
        };
        has_progressed |= proposed.outcome.id > 0;
        if !proposed.outcome.more {
            break;
        }
    }
    has_progressed
}

/// Returns whether the entries are gone.
async fn purge(chores: &Housekeeping, command: ExpireTrash) -> bool {
    if command.entries.is_empty() {
        return true;
    }
    let command = CommandKind::ExpireTrash(command);
    match chores.term.propose(command).await {
        Ok(proposed) => proposed.outcome.code == 0,
        Err(error) => {
            tracing::debug!(%error, "cannot purge the trash now");
            false
        }
    }
}

fn replication_of(request: &AllocateChunk, cluster: &ClusterRecord) -> u32 {
    match (request.replication, &cluster.settings) {
        (0, Some(settings)) => settings.replication,
        (replication, _) => replication,
    }
}

/// Records that a writer waits for space, so that the purge covers its replication.
pub(crate) fn note_waiting_writer(chores: &Housekeeping, request: &AllocateChunk) {
    if let Ok(cluster) = chores.term.cluster() {
        let replication = replication_of(request, &cluster);
        let mut progress = lock(&chores.trash);
        progress.waiters.insert(replication, Instant::now());
    }
}

/// The most that purges may free on each datanode for a writer that has found no space.
/// It is `u64::MAX` while that is not known.
pub(crate) fn possible_gains(
    chores: &Housekeeping,
    request: &AllocateChunk,
) -> Result<BTreeMap<DatanodeId, u64>, StoreError> {
    let store = chores.term.store();
    let snapshot = store.snapshot();
    let cluster = snapshot.cluster_record()?;
    // The files of a removed tree count only once they are swept.
    let is_sweeping =
        cluster.trash_entries > 0 && !DETACHED.page(&snapshot, InodeId(0), 1)?.is_empty();
    let settings = cluster.settings.clone().unwrap_or_default();
    let replication = replication_of(request, &cluster);
    let mut progress = lock(&chores.trash);
    progress.recent_purge(&cluster);
    let mut gains = BTreeMap::new();
    chores.chunks.datanodes.with(|registry| {
        // Nothing is purged for a writer that has excluded the datanodes with space.
        let is_short = Shortage::measure(registry, &settings, replication, &Forecast::default())
            .is_some_and(|it| it.refuses_writers());
        if is_short && (is_sweeping || cluster.trash_bytes > 0) {
            let is_known = !is_sweeping && progress.survey.is_complete(&cluster);
            gains.extend(registry.targets().map(|it| match is_known {
                true => (it.id(), progress.survey.bytes_on(it.id())),
                false => (it.id(), u64::MAX),
            }));
        }
    });
    gains.extend(progress.purged_for.iter().map(|id| (*id, u64::MAX)));
    Ok(gains)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freed_space_that_was_written_again_covers_no_shortage() {
        let live = |live_bytes| ClusterRecord {
            chunk_bytes: 100,
            live_bytes,
            ..ClusterRecord::default()
        };
        let mut progress = TrashProgress::default();
        progress.note_purge(&live(100), 8);
        let purge = progress.recent_purge(&live(92)).unwrap();
        assert_eq!(purge.uncovered(8, 92), 0, "the space is on its way");
        assert_eq!(purge.uncovered(8, 100), 8, "it was written again");
        assert_eq!(purge.uncovered(20, 92), 12, "a disk failed");
        assert_eq!(purge.uncovered(0, 500), 0, "a disk was added");
    }
}
