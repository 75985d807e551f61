//! Serves `dfs admin compact`. An order lasts only while the command repeats its request.

use std::time::Duration;

use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::space::{CompactReply, CompactRequest};
use roaring::RoaringTreemap;
use tokio::time::Instant;

use crate::controllers::chunks::tracker::Queue;
use crate::controllers::jobs::forecast::{deleted_files, idle_with_garbage, is_sweeping};
use crate::controllers::jobs::pressure::first_unheld;
use crate::controllers::jobs::{Jobs, NO_SOURCE};
use crate::controllers::term::lock;
use crate::store::{CHUNKS, Read, StoreError};

const LIFETIME: Duration = Duration::from_secs(10);
/// An order takes in further chunks for one grace period and this long, so it ends on a busy cluster.
const COLLECTION_TIME: Duration = Duration::from_secs(20);
/// The records that stand for all chunks of one kind.
const SAMPLE_MAX: u64 = 4096;

/// The chunks that an operator wants compacted.
#[derive(Clone, Debug)]
pub(in crate::controllers::jobs) struct Order {
    pub percent: u8,
    /// Those that are neither deleted nor have become too full.
    pub chunks: RoaringTreemap,
    collects_until: Instant,
    pub expires: Instant,
}

impl Jobs {
    /// Begins or continues an order, and reports what is left of it. Blocks.
    pub fn order_compaction(&self, request: &CompactRequest) -> Result<CompactReply, StoreError> {
        let (store, now, mut reply) = (
            self.chunks.term.store(),
            Instant::now(),
            CompactReply::default(),
        );
        let read = &store.snapshot();
        let cluster = read.cluster_record()?;
        let grace_ms = cluster
            .settings
            .as_ref()
            .map_or(0, |it| it.reclaim_grace_ms);
        let known = lock(&self.order)
            .clone()
            .filter(|it| now < it.expires && !request.is_dry_run);
        let is_repeated = request.is_repeated && known.is_some();
        let mut order = known.unwrap_or_else(|| Order {
            percent: u8::MAX,
            chunks: RoaringTreemap::new(),
            collects_until: now,
            expires: now,
        });
        let percent = request.unused_percent as u8;
        if !is_repeated {
            order.percent = order.percent.min(percent);
            order.collects_until = now + Duration::from_millis(grace_ms) + COLLECTION_TIME;
        }
        let is_open = now < order.collects_until;
        let idle = idle_with_garbage(read, &cluster, percent)?;
        reply.is_collecting =
            is_open && (!idle.is_empty() || is_sweeping(read)? || !deleted_files(read)?.is_empty());
        // One rank at a time, to hold the locks briefly. A chunk can only rise, or die.
        let (mut ranked, mut movable) = (RoaringTreemap::new(), RoaringTreemap::new());
        for rank in order.percent..=100 {
            let set = if rank < percent {
                &mut ranked
            } else {
                &mut movable
            };
            *set |= self.chunks.with(|inventory, _| inventory.garbage.at(rank));
        }
        let (mut dead, blocked, is_halted) = self.chunks.with(|inventory, registry| {
            // A new leader has to read all chunks first.
            if !inventory.margins.is_complete() {
                reply.is_collecting = true;
                order.collects_until = order.collects_until.max(now + COLLECTION_TIME);
            }
            reply.is_collecting |= is_open && inventory.agenda.recent().next().is_some();
            idle.iter().for_each(|id| inventory.agenda.touch(*id));
            // The first request gives blocked chunks another try.
            if !is_repeated && !request.is_dry_run {
                inventory.garbage.blocked.clear();
            }
            let dead = inventory.tracker.queued(Queue::Dead, ChunkId(0));
            let dead = RoaringTreemap::from_iter(dead.map(|it| it.0));
            (
                dead,
                inventory.garbage.blocked.clone(),
                registry.is_halted(&cluster),
            )
        });
        let all = ranked | &movable | &dead;
        order.chunks = if is_open { all } else { all & order.chunks };
        (movable, dead) = (movable & &order.chunks, dead & &order.chunks);
        let count = movable.len();
        if movable.remove_range(..first_unheld(&cluster).0) > 0 {
            reply.obstacle = "backups hold their data (dfs admin holds)".to_owned();
        }
        movable -= blocked;
        reply.blocked_chunks = count - movable.len();
        if request.is_dry_run {
            movable.extend(idle.iter().map(|it| it.0));
        } else {
            order.expires = now + LIFETIME;
            *lock(&self.order) = Some(order);
        }
        if is_halted && !request.is_dry_run {
            (reply.blocked_chunks, reply.is_collecting) = (movable.len() + dead.len(), false);
            reply.obstacle = "background work is paused (dfs status)".to_owned();
            return Ok(reply);
        }
        if reply.blocked_chunks > 0 && reply.obstacle.is_empty() {
            reply.obstacle = NO_SOURCE.to_owned();
        }
        reply.chunks = movable.len();
        (reply.rewrite_bytes, reply.gain_bytes) = estimate(read, &movable)?;
        reply.dead_bytes = estimate(read, &dead)?.1;
        Ok(reply)
    }
}

/// The live and the unused bytes of these chunks, on all disks.
fn estimate(read: &impl Read, chunks: &RoaringTreemap) -> Result<(u64, u64), StoreError> {
    let (stride, mut sums) = (chunks.len().div_ceil(SAMPLE_MAX).max(1), (0, 0));
    for id in chunks.iter().step_by(stride as usize) {
        let record = CHUNKS.get(read, ChunkId(id))?.unwrap_or_default();
        let unused = record.length.saturating_sub(record.live_bytes);
        sums.0 += record.stored_bytes(record.live_bytes) * stride;
        sums.1 += record.stored_bytes(unused) * stride;
    }
    Ok(sums)
}
