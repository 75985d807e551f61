//! When open and idle chunks are due to be sealed, and which idle ones were offered to a writer.
//!
//! Only a sealed chunk can gain or lose replicas, or be compacted.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_protocol::ids::ChunkId;
use tokio::time::Instant;

use super::decide::is_mostly_unused;
use crate::redundancy::Redundancy;
use crate::store::records::{ChunkRecord, ChunkState};

/// An idle chunk with less free space than this is of no use to another writer.
const IDLE_SPACE_MIN: u64 = 64 << 10;
/// The timeout of an idle chunk that lacks replicas or is mostly unused.
pub(super) const IDLE_SHORT_MAX: Duration = Duration::from_secs(5);
/// The timeout of an open chunk that could have more replicas or racks. Its writer may have had a
/// reason to avoid a datanode.
pub(super) const OPEN_SHORT_MAX: Duration = Duration::from_secs(10);
/// The timeout after a change of the replication factor. It keeps a program that changes the factor
/// of each new file from using a chunk per file.
pub(super) const RESIZE_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
struct Timers {
    /// The epoch at which the chunk waits to be sealed, and since when.
    waiting: Option<(u64, Instant)>,
    /// The deadline after a change of the replication factor. It outlasts a change of writers.
    resize: Option<Instant>,
    /// No seal is due before this time, because a commit waits for a slow sync.
    not_before: Option<Instant>,
    had_enough_replicas: bool,
    offered_epoch: Option<u64>,
}

/// The timers of all unsealed chunks.
#[derive(Debug, Default)]
pub(super) struct UnsealedChunks(BTreeMap<ChunkId, Timers>);

impl UnsealedChunks {
    pub fn remove(&mut self, id: ChunkId) {
        self.0.remove(&id);
    }

    /// Claims an idle chunk at its epoch, so that two writers do not compete for it.
    pub fn offer(&mut self, id: ChunkId, record: &ChunkRecord) -> bool {
        record.state() == ChunkState::Idle
            && has_space(record)
            && self
                .0
                .entry(id)
                .or_default()
                .offered_epoch
                .replace(record.epoch)
                != Some(record.epoch)
    }

    /// Postpones the seal, but only once.
    pub fn postpone(&mut self, id: ChunkId, until: Instant) {
        if let Some(timers) = self.0.get_mut(&id) {
            timers.not_before.get_or_insert(until);
        }
    }

    /// When the chunk must be sealed. `can_improve`: a datanode could take a replica that it lacks,
    /// or one on a host or in a rack that it lacks.
    pub fn deadline(
        &mut self,
        (id, record): (ChunkId, &ChunkRecord),
        redundancy: &Redundancy,
        can_improve: bool,
        idle_max: Duration,
        now: Instant,
    ) -> Option<Instant> {
        let timers = self.0.entry(id).or_default();
        let is_short = redundancy.lists_too_few();
        let is_resized =
            redundancy.lists_too_many() || (is_short && can_improve && timers.had_enough_replicas);
        timers.resize = is_resized.then(|| timers.resize.unwrap_or(now + RESIZE_DELAY));
        timers.had_enough_replicas = !is_short || is_resized;
        let timeout = if record.state() != ChunkState::Idle {
            can_improve.then_some(OPEN_SHORT_MAX)
        } else if !has_space(record) {
            Some(Duration::ZERO)
        } else if is_short || can_improve || is_mostly_unused(record) {
            Some(idle_max.min(IDLE_SHORT_MAX))
        } else {
            Some(idle_max)
        };
        timers
            .waiting
            .take_if(|(epoch, _)| *epoch != record.epoch || timeout.is_none());
        let expiry =
            timeout.map(|timeout| timers.waiting.get_or_insert((record.epoch, now)).1 + timeout);
        let deadline = expiry.into_iter().chain(timers.resize).min()?;
        Some(deadline).max(timers.not_before)
    }
}

fn has_space(record: &ChunkRecord) -> bool {
    record.capacity.saturating_sub(record.length) >= IDLE_SPACE_MIN
}
