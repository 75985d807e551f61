//! One entry for each chunk that needs attention. A sealed, healthy chunk has none.
//!
//! The queues and totals derive from the entries, and [`Tracker::update`] alone changes them.

use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::ids::ChunkId;

use super::decide::{Health, Urgency};

/// What the leader remembers about a chunk. It is small, because a lost rack makes millions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    pub health: Health,
    pub length: u32,
    /// The bytes that rewriting it would write, on all replicas together.
    pub rewrite_bytes: u32,
    /// The bytes that it still takes on all disks, although it has been converted.
    pub original_bytes: u32,
    /// The bytes that its deletion will free on all disks, once its grace period ends.
    pub dead_bytes: u32,
    /// Why it needs another replica.
    pub copy: Option<Urgency>,
    pub stage: CopyStage,
    /// No datanode can take the replica that it lacks.
    pub is_unplaceable: bool,
    /// For lack of a target, it keeps a datanode from leaving.
    pub blocks_decommission: bool,
    pub is_misplaced: bool,
    /// It does not survive one loss of a kind that its target survives.
    pub is_at_risk: bool,
    /// It can be read, and lacks a replica or fragment that will not return from maintenance.
    pub is_short: bool,
    /// It is coded, and this entry stands for its fragments too.
    pub is_coded: bool,
    /// Its repair waits for a dead datanode.
    pub is_delayed: bool,
    pub has_unconfirmed: bool,
    pub is_sparse: bool,
    /// A copy failed because no replica has some of the bytes.
    pub is_uncopyable: bool,
    /// Every replica is damaged and no copy can help, so its intact bytes must be rewritten.
    pub needs_salvage: bool,
    /// Nothing readable is left to move.
    pub is_salvaged: bool,
}

/// How far the next copy of a chunk has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CopyStage {
    /// None starts before the next examination.
    #[default]
    Idle,
    Queued,
    Running,
}

impl CopyStage {
    /// The stage after an examination that found this need for a copy.
    pub fn next(self, copy: Option<Urgency>) -> Self {
        match (self, copy) {
            (Self::Running, _) => Self::Running,
            (_, Some(_)) => Self::Queued,
            (_, None) => Self::Idle,
        }
    }
}

/// A set of chunks that jobs or fsck iterate over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Queue {
    Copy(Urgency),
    Salvage,
    /// The unused chunks that no backup holds.
    Dead,
    /// The unavailable chunks whose intact bytes are still being moved.
    Rescue,
    /// The unavailable and the lossy chunks that are not coded.
    Lost,
}

/// A set of chunks that is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tally {
    Health(Health),
    StripeHealth(Health),
    MisplacedStripes,
    Repair,
    Salvage,
    Misplaced,
    Sparse,
    Delayed,
    Unplaceable,
    BlocksDecommission,
    AtRisk,
    /// The repairs that a refilled datanode waits for.
    Refill,
    StuckRepair,
    StuckSpread,
    Originals,
    DeadBytes,
}

/// A number of chunks, and their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    pub chunks: u64,
    pub bytes: u64,
}

impl Entry {
    /// Whether balancing may move the chunk: it is healthy, and no copy of it is under way.
    pub fn is_movable(&self) -> bool {
        self.health == Health::Well && self.stage == CopyStage::Idle
    }

    fn queues(&self) -> impl Iterator<Item = Queue> + use<> {
        let is_rescued = self.needs_salvage || self.is_uncopyable;
        let is_copied = self.stage == CopyStage::Running && self.health == Health::Unavailable;
        let queues = [
            self.copy
                .filter(|_| self.stage == CopyStage::Queued)
                .map(Queue::Copy),
            self.needs_salvage.then_some(Queue::Salvage),
            (self.health == Health::Dead).then_some(Queue::Dead),
            ((is_rescued || is_copied) && !self.is_salvaged).then_some(Queue::Rescue),
            (matches!(self.health, Health::Unavailable | Health::Lossy) && !self.is_coded)
                .then_some(Queue::Lost),
        ];
        queues.into_iter().flatten()
    }

    fn tallies(&self) -> impl Iterator<Item = (Tally, u64)> + use<> {
        let needs_repair = self.copy.is_some_and(|it| !it.is_spread());
        let needs_salvage = self.needs_salvage && !self.is_salvaged;
        let is_unplaceable = self.is_unplaceable && self.health == Health::Under && self.is_short;
        // A fragment may first be rebuilt beside another, and then moved to its place.
        let is_uncrowding = self.is_at_risk && (self.copy.is_some() || self.health == Health::Over);
        let holds_refill = match self.is_unplaceable {
            true => self.is_short && self.copy == Some(Urgency::LastReplica),
            false => self.is_short || is_uncrowding,
        };
        // A misplaced fragment may be away for maintenance.
        let lacks_source = self.copy.is_none()
            && !self.is_delayed
            && !self.has_unconfirmed
            && self.health != Health::Over;
        let tallies = [
            (self.is_at_risk, Tally::AtRisk, 0),
            (self.dead_bytes > 0, Tally::DeadBytes, self.dead_bytes),
            (holds_refill, Tally::Refill, 0),
            (needs_repair && self.is_unplaceable, Tally::StuckRepair, 0),
            (
                self.is_misplaced && (self.is_unplaceable || lacks_source),
                Tally::StuckSpread,
                0,
            ),
            (
                self.original_bytes > 0,
                Tally::Originals,
                self.original_bytes,
            ),
            (
                self.health != Health::Well,
                Tally::Health(self.health),
                self.length,
            ),
            (needs_repair, Tally::Repair, self.length),
            (needs_salvage, Tally::Salvage, self.rewrite_bytes),
            (self.is_misplaced, Tally::Misplaced, self.length),
            (self.is_sparse, Tally::Sparse, self.rewrite_bytes),
            (self.is_delayed, Tally::Delayed, 0),
            (
                self.is_coded && self.health != Health::Well,
                Tally::StripeHealth(self.health),
                0,
            ),
            (
                self.is_coded && self.is_misplaced,
                Tally::MisplacedStripes,
                0,
            ),
            (is_unplaceable, Tally::Unplaceable, 0),
            (self.blocks_decommission, Tally::BlocksDecommission, 0),
        ];
        tallies
            .into_iter()
            .filter(|it| it.0)
            .map(|(_, tally, bytes)| (tally, bytes.into()))
    }

    fn needs_attention(&self) -> bool {
        Self {
            length: 0,
            is_coded: false,
            rewrite_bytes: 0,
            ..*self
        } != Self::default()
    }
}

/// The chunks that need attention.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    entries: BTreeMap<ChunkId, Entry>,
    queues: BTreeMap<Queue, BTreeSet<ChunkId>>,
    totals: BTreeMap<Tally, Amount>,
    signal: bool,
}

impl Tracker {
    pub fn get(&self, chunk: ChunkId) -> Entry {
        self.entries.get(&chunk).copied().unwrap_or_default()
    }

    pub fn contains(&self, chunk: ChunkId) -> bool {
        self.entries.contains_key(&chunk)
    }

    pub fn total(&self, tally: Tally) -> Amount {
        self.totals.get(&tally).copied().unwrap_or_default()
    }

    /// The chunks in a queue, from `start` on.
    pub fn queued(&self, queue: Queue, start: ChunkId) -> impl Iterator<Item = ChunkId> {
        let queue = self.queues.get(&queue).into_iter();
        queue.flat_map(move |it| it.range(start..)).copied()
    }

    pub fn update(&mut self, chunk: ChunkId, change: impl FnOnce(&mut Entry)) {
        let before = self.get(chunk);
        let mut after = before;
        change(&mut after);
        if after == before {
            return;
        }
        for queue in before.queues() {
            self.queues.entry(queue).or_default().remove(&chunk);
        }
        for queue in after.queues() {
            self.queues.entry(queue).or_default().insert(chunk);
        }
        for (tally, bytes) in before.tallies() {
            let total = self.totals.entry(tally).or_default();
            (total.chunks, total.bytes) = (total.chunks - 1, total.bytes - bytes);
        }
        for (tally, bytes) in after.tallies() {
            let total = self.totals.entry(tally).or_default();
            (total.chunks, total.bytes) = (total.chunks + 1, total.bytes + bytes);
        }
        self.signal |= after.stage == CopyStage::Queued && before.stage != CopyStage::Queued;
        match after.needs_attention() {
            true => self.entries.insert(chunk, after),
            false => self.entries.remove(&chunk),
        };
    }

    /// Whether a chunk was queued for a copy since the last call.
    pub(super) fn take_signal(&mut self) -> bool {
        std::mem::take(&mut self.signal)
    }
}
