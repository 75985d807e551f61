//! The soft state that the walk and the scheduler share.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::datanode::CopyPiece;
use roaring::RoaringTreemap;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::survey::Target;
use crate::controllers::chunks::tracker::Amount;
use crate::controllers::jobs::NO_SPACE;
use crate::controllers::jobs::headroom::NO_HEADROOM;
use crate::controllers::jobs::rewrite::Claims;
use crate::controllers::term::lock;
use crate::namespace::command::MergeExtents;

/// Why the last look at a chunk did not convert it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Deferral {
    Shared,
    TooSmall,
    NoSpace,
    NoHeadroom,
    NoDatanodes,
    Unreadable,
    Failed,
}

impl Deferral {
    pub fn reason(self) -> &'static str {
        match self {
            Self::Shared => {
                "files with another policy share these bytes, or fill most of their chunk"
            }
            Self::TooSmall => "too little data for a stripe",
            Self::NoSpace => NO_SPACE,
            Self::NoHeadroom => NO_HEADROOM,
            Self::NoDatanodes => "too few datanodes, hosts or racks are in service for its policy",
            Self::Unreadable => "its chunk cannot be read (dfs fsck)",
            Self::Failed => "the last attempt failed, and will be repeated",
        }
    }

    fn obstacle(self) -> Option<&'static str> {
        (!matches!(self, Self::Shared | Self::TooSmall | Self::Failed)).then(|| self.reason())
    }
}

/// The content of one new chunk.
#[derive(Debug, Default)]
pub(in crate::controllers::jobs) struct Batch {
    pub target: Target,
    /// Each with the bytes that it contributes. They are claimed.
    pub sources: Vec<(ChunkId, u64)>,
    pub pieces: Vec<CopyPiece>,
    /// The chunks and fragments that its instruction names.
    pub input_count: usize,
    /// It is converted however small it is.
    pub must_move: bool,
    /// The cluster's count when its first source was surveyed.
    pub policy_changes: u64,
    /// One of its sources is a stripe that keeps its layout.
    pub has_compaction: bool,
    pub merge: Option<Merge>,
}

/// Makes a batch the defragmentation of a file.
#[derive(Debug)]
pub(in crate::controllers::jobs) struct Merge {
    /// Without its chunk.
    pub command: MergeExtents,
    /// The batch is dropped if it has not started by then, because its claims hold up compaction.
    pub deadline: Instant,
    /// The defragmenter waits until this is dropped.
    pub _ended: oneshot::Sender<!>,
}

impl Batch {
    pub fn bytes(&self) -> u64 {
        self.sources.iter().map(|it| it.1).sum()
    }
}

/// The chunks that wait for a conversion.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// All chunks that had bytes to move at their last survey.
    pub(super) wanted: RoaringTreemap,
    /// The sum over those surveys, which gives an average.
    pub(super) surveyed: Amount,
    /// Chunks to survey before their turn.
    pub(super) nominated: BTreeSet<ChunkId>,
    /// The nominated stripes that move even if they have the right layout.
    pub(super) compacted: BTreeSet<ChunkId>,
    pub(super) ready: VecDeque<Batch>,
    pub(super) claims: Claims,
    /// The cluster's count of policy changes when the last complete count of the backlog began.
    pub(super) counted_changes: u64,
    pub(super) succeeded_at: Option<Instant>,
    pub(super) deferred: BTreeMap<Deferral, RoaringTreemap>,
}

impl Queue {
    /// The bytes are an estimate.
    pub fn backlog(&self) -> Amount {
        let chunks = self.wanted.len();
        Amount {
            chunks,
            bytes: chunks * (self.surveyed.bytes / self.surveyed.chunks.max(1)),
        }
    }

    /// Why some of the backlog cannot proceed.
    pub fn obstacle(&self) -> Option<&'static str> {
        let mut deferred = self.deferred.iter();
        deferred.find_map(|(deferral, chunks)| {
            deferral
                .obstacle()
                .filter(|_| !chunks.is_disjoint(&self.wanted))
        })
    }

    /// Whether some conversions wait for nothing but their turn. Those that lack space do too, if
    /// another has succeeded within `recently`: its originals will make room.
    pub fn can_proceed(&self, policy_changes: u64, recently: Duration) -> bool {
        let is_freeing = self.succeeded_at.is_some_and(|it| it.elapsed() < recently);
        let stuck = self
            .deferred
            .iter()
            .filter(|it| !(is_freeing && *it.0 == Deferral::NoSpace));
        let stuck = stuck.map(|it| it.1.intersection_len(&self.wanted));
        self.counted_changes != policy_changes || stuck.sum::<u64>() < self.wanted.len()
    }

    /// The compactions of stripes that have not started.
    pub fn queued_count(&self) -> usize {
        self.ready.iter().filter(|it| it.has_compaction).count() + self.compacted.len()
    }

    pub fn obstacle_of(&self, chunk: ChunkId) -> Option<&'static str> {
        self.deferral(chunk)?.obstacle()
    }

    pub(super) fn deferral(&self, chunk: ChunkId) -> Option<Deferral> {
        self.deferred
            .iter()
            .find(|it| it.1.contains(chunk.0))
            .map(|it| *it.0)
    }

    pub(super) fn defer(&mut self, chunk: ChunkId, reason: Option<Deferral>) {
        for chunks in self.deferred.values_mut() {
            chunks.remove(chunk.0);
        }
        if let Some(reason) = reason {
            self.deferred.entry(reason).or_default().insert(chunk.0);
        }
    }

    /// Ends a batch, and has its sources surveyed again for what is left in them.
    pub(super) fn release(&mut self, batch: &Batch) {
        for &(chunk, _) in &batch.sources {
            self.claims.release(chunk, None);
            self.nominated.insert(chunk);
        }
    }

    /// Leaves the sources of a batch to a later round.
    pub(super) fn abandon(&mut self, batch: &Batch, reason: Deferral, not_before: Option<Instant>) {
        if batch.merge.is_some() {
            return self.release(batch);
        }
        for &(chunk, _) in &batch.sources {
            self.claims.release(chunk, not_before);
            self.defer(chunk, Some(reason));
            if reason == Deferral::TooSmall {
                self.wanted.remove(chunk.0);
            }
        }
    }
}

/// The owner of the [`Queue`]. No other lock is taken while its lock is held.
#[derive(Default)]
pub(crate) struct Conversions {
    queue: Mutex<Queue>,
    /// Wakes the scheduler.
    pub(super) filled: Notify,
    /// Wakes the walk.
    pub(super) drained: Notify,
}

impl Conversions {
    pub fn with<T>(&self, work: impl FnOnce(&mut Queue) -> T) -> T {
        work(&mut lock(&self.queue))
    }

    /// Whether the chunk is claimed, and whether that is because its last job failed.
    pub fn claim_state(&self, chunk: ChunkId) -> (bool, bool) {
        self.with(|queue| (queue.claims.contains(chunk), queue.claims.has_failed(chunk)))
    }

    /// Claims all of the chunks, or none. Compaction claims its sources here too: if both jobs copied
    /// the same bytes, one copy would stay unused.
    pub fn claim(&self, chunks: impl Iterator<Item = ChunkId> + Clone) -> bool {
        self.with(|queue| {
            let is_free = !chunks.clone().any(|it| queue.claims.contains(it));
            chunks
                .filter(|_| is_free)
                .for_each(|it| queue.claims.claim(it));
            is_free
        })
    }

    pub fn release(&self, chunk: ChunkId, not_before: Option<Instant>) {
        self.with(|queue| queue.claims.release(chunk, not_before));
        self.resurvey(chunk);
    }

    /// The walk skips a chunk while a job reads or fills it. Without another survey, the chunk
    /// would stay in the backlog until the next round.
    pub fn resurvey(&self, chunk: ChunkId) {
        self.with(|queue| {
            if queue.wanted.contains(chunk.0) {
                queue.nominated.insert(chunk);
            }
        });
    }

    /// Has the chunk surveyed soon.
    pub fn nominate(&self, chunk: ChunkId) {
        self.with(|queue| queue.nominated.insert(chunk));
    }

    /// Has a stripe emptied soon.
    pub fn nominate_for_compaction(&self, chunk: ChunkId) {
        self.with(|queue| {
            queue.compacted.insert(chunk);
            queue.nominated.insert(chunk);
        });
        self.drained.notify_one();
    }

    /// Queues a batch whose sources are claimed.
    pub(in crate::controllers::jobs) fn submit(&self, batch: Batch) {
        self.with(|queue| {
            for &(chunk, _) in &batch.sources {
                if matches!(
                    queue.deferral(chunk),
                    Some(Deferral::TooSmall | Deferral::NoDatanodes)
                ) {
                    queue.defer(chunk, None);
                }
            }
            queue.ready.push_back(batch);
        });
        self.filled.notify_one();
    }

    /// Waits until a batch may be ready. Cancel-safe.
    pub async fn wait_ready(&self) {
        self.filled.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_compaction_nominates_only_its_sources_in_the_backlog() {
        let (conversions, sources) = (Conversions::default(), [ChunkId(1), ChunkId(2)]);
        conversions.with(|queue| queue.wanted.insert(2));
        assert!(conversions.claim(sources.into_iter()));
        sources
            .into_iter()
            .for_each(|it| conversions.release(it, None));
        conversions.with(|queue| assert_eq!(queue.nominated, [ChunkId(2)].into()));
    }
}
