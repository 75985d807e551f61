//! Expires trash entries, and purges files early when datanodes run short of space.
//!
//! Purged bytes take `reclaim_grace` to leave the disks. Purging therefore starts at a low-water
//! mark, and a writer that finds no space meanwhile waits. Only the shortage that compaction cannot
//! cover counts, and a file whose purge would free nothing stays.

use std::convert::Infallible;
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use cairn_protocol::level;
use cairn_protocol::messages::operation::AllocateChunk;
use tokio::time::{Instant, sleep};

use super::Housekeeping;
use crate::controllers::datanodes::registry::Registry;
use crate::controllers::datanodes::space::{low_water_mark, reserve_bytes};
use crate::controllers::jobs::Jobs;
use crate::controllers::jobs::forecast::Forecast;
use crate::controllers::term::{NS_PER_MS, Term, lock};
use crate::namespace::command::{CommandKind, ExpireTrash, SweepDirectories};
use crate::namespace::{PurgeOrder, trash_retention_ms};
use crate::store::records::ClusterRecord;
use crate::store::{DETACHED, Read, StoreError, trash};

/// Entries that one command purges.
const STEP_ENTRIES: usize = 256;
/// Sweep commands that one listing request waits for.
const SWEEPS_PER_REQUEST: usize = 8;
/// The time for the sweep to release what was purged, before the shortage is judged again.
const SWEEP_DELAY: Duration = Duration::from_secs(2);
/// Allows for sealing, compaction and heartbeats, on top of the grace.
const RETURN_DELAY: Duration = Duration::from_secs(20);
/// The pause before files that freed nothing are examined again, and its growth with each entry.
const RESCAN_DELAY: Duration = Duration::from_secs(5);
const RESCAN_MICROS_PER_ENTRY: u64 = 500;

/// The soft state of this controller.
#[derive(Debug, Default)]
pub(super) struct TrashProgress {
    /// No entry has a lower id. A scan from 0 would step over all that were deleted.
    oldest: u64,
    /// Where the search for files to purge early continues.
    order: PurgeOrder,
    /// When that search starts again from the oldest entry.
    rescan_at: Option<Instant>,
    /// The highest replication that was refused for lack of space since the last early purge.
    refused_replication: u32,
    last_purge: Option<EarlyPurge>,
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
            self.order = PurgeOrder::default();
        }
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
        self.refused_replication = 0;
    }

    fn recent_purge(&mut self, cluster: &ClusterRecord) -> Option<EarlyPurge> {
        self.last_purge
            .take_if(|purge| purge.ended.elapsed() > return_time(cluster));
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
pub(crate) async fn run(chores: &Housekeeping, jobs: &Jobs) -> Result<Infallible, StoreError> {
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

/// Purges the oldest entries if they are due, or if the namenodes' own disks are almost full.
/// Returns whether more are due.
async fn expire(chores: &Housekeeping) -> Result<bool, StoreError> {
    let start = lock(&chores.trash).oldest;
    let is_full = chores.term.group.is_short_of_room();
    let (mut entries, mut oldest) = (Vec::new(), start);
    {
        let store = chores.term.store();
        let snapshot = store.snapshot();
        let cluster = snapshot.cluster_record()?;
        let retention_ns = trash_retention_ms(&cluster).saturating_mul(NS_PER_MS);
        let due_ns = chores.term.now_ns(&cluster).saturating_sub(retention_ns);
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

/// Purges files in [`PurgeOrder`] until they cover the shortage. Directories stay, because purging
/// one would take all entries below it.
async fn relieve(chores: &Housekeeping, jobs: &Jobs) -> Result<(), StoreError> {
    let store = chores.term.store();
    let cluster = store.snapshot().cluster_record()?;
    let (mut needed, oldest) = {
        let mut progress = lock(&chores.trash);
        progress.rewind_if_due();
        let recent = progress.recent_purge(&cluster);
        progress.short_since.take_if(|_| cluster.trash_bytes == 0);
        if cluster.trash_bytes == 0 || recent.is_some_and(|it| it.ended.elapsed() < SWEEP_DELAY) {
            return Ok(());
        }
        let shortage = chores
            .chunks
            .datanodes
            .with(|it| progress.shortage_bytes(it, &cluster, &Forecast::default()));
        let needed = recent.map_or(shortage, |it| it.uncovered(shortage, cluster.live_bytes));
        (needed, progress.oldest)
    };
    let forecast = match needed {
        0 => Forecast::default(),
        _ => jobs.forecast()?,
    };
    needed = {
        let (mut progress, options) = (lock(&chores.trash), &chores.term.options);
        let datanodes = &chores.chunks.datanodes;
        let needed =
            needed.min(datanodes.with(|it| progress.shortage_bytes(it, &cluster, &forecast)));
        // A single forecast can miss bytes that are between two stages of reclaim.
        let delay = if forecast.is_incomplete {
            return_time(&cluster)
        } else {
            options.interval
        };
        let since = progress.short_since.unwrap_or_else(Instant::now);
        progress.short_since = (needed > 0).then_some(since);
        if since.elapsed() >= delay { needed } else { 0 }
    };
    while needed > 0 {
        let (store, mut order) = (store.clone(), lock(&chores.trash).order.clone());
        if order.has_examined(cluster.last_trash_entry) {
            break;
        }
        let choose = move || (order.step(&store.snapshot(), oldest, needed), order);
        let (step, order) = cairn_daemon::blocking(choose).await;
        let (entries, bytes) = step?;
        if !entries.is_empty() {
            tracing::warn!(
                files = entries.len(),
                bytes,
                "space is short, purging the oldest files in the trash"
            );
            // Before the purge is applied, so that writers keep waiting once the trash is empty.
            lock(&chores.trash).note_purge(&cluster, needed);
        }
        needed = needed.saturating_sub(bytes);
        let command = ExpireTrash {
            entries,
            is_early: cluster.feature_level >= level::RESTORES,
        };
        if !purge(chores, command).await {
            break;
        }
        let mut progress = lock(&chores.trash);
        progress.order = order;
        let delay =
            RESCAN_DELAY + Duration::from_micros(cluster.trash_entries * RESCAN_MICROS_PER_ENTRY);
        progress.rescan_at.get_or_insert(Instant::now() + delay);
    }
    Ok(())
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

impl TrashProgress {
    /// The bytes to free, before replication, so that enough datanodes for a new chunk are above
    /// their low-water mark once the forecast space has returned.
    fn shortage_bytes(
        &self,
        registry: &Registry,
        cluster: &ClusterRecord,
        forecast: &Forecast,
    ) -> u64 {
        let settings = cluster.settings.clone().unwrap_or_default();
        let spaces = registry.targets().map(|it| (it.id(), it.space().total()));
        let mut shortages: Vec<u64> = spaces
            .filter(|(_, space)| space.capacity_bytes > 0)
            .map(|(id, space)| {
                let reserve = reserve_bytes(space.capacity_bytes, settings.chunk_size);
                let expected = space.available_bytes + forecast.bytes_on(id);
                (reserve + low_water_mark(&space)).saturating_sub(expected)
            })
            .collect();
        shortages.sort_unstable();
        let replication = settings.replication.max(self.refused_replication) as usize;
        let count = shortages.len();
        // A leader that has not heard enough datanodes cannot tell.
        if count < replication.min(registry.topology().member_count)
            && self.refused_replication == 0
        {
            return 0;
        }
        let replicas = replication.min(count);
        match replicas.checked_sub(1) {
            Some(last) => shortages[last].saturating_mul(count as u64) / replicas as u64,
            None => 0,
        }
    }
}

/// Records that a writer has found no space, so that the purge covers its replication.
pub(crate) fn note_refusal(chores: &Housekeeping, request: &AllocateChunk) {
    let mut progress = lock(&chores.trash);
    // The shortage is that of the default replication at least.
    progress.refused_replication = progress.refused_replication.max(request.replication).max(1);
}

/// Whether a purge may give space to a writer that has found none.
pub(crate) fn will_free_space(chores: &Housekeeping) -> Result<bool, StoreError> {
    let store = chores.term.store();
    let snapshot = store.snapshot();
    let cluster = snapshot.cluster_record()?;
    // The files of a removed tree count only once they are swept.
    let mut is_sweeping = false;
    if cluster.trash_entries > 0 {
        DETACHED.scan(&snapshot, InodeId(0), &mut |_, _| {
            is_sweeping = true;
            Ok(false)
        })?;
    }
    if chores.chunks.datanodes.is_halted()? {
        return Ok(false);
    }
    let mut progress = lock(&chores.trash);
    let has_unexamined =
        cluster.trash_bytes > 0 && !progress.order.has_examined(cluster.last_trash_entry);
    // Without a shortage, nothing would be purged: the writer has excluded the datanodes with space.
    let will_purge = (has_unexamined || is_sweeping)
        && chores
            .chunks
            .datanodes
            .with(|it| progress.shortage_bytes(it, &cluster, &Forecast::default()))
            > 0;
    Ok(will_purge || progress.recent_purge(&cluster).is_some())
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
