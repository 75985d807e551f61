//! Moves replicas from full datanodes to empty ones, continuously.
//!
//! A move is a copy that gives its chunk a surplus replica. The examination then removes the one at
//! the origin, once all others are verified (I9), so a chunk never has fewer replicas than before.
//! Heartbeats lag behind moves, so the planner projects each datanode's usage until they catch up.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cairn_protocol::ids::{ChunkId, DatanodeId};
use tokio::time::Instant;

use super::pass::{CHUNKS_MAX, MISSES_MAX, Pass};
use super::replicate::CopyOrder;
use super::slots::Link;
use crate::controllers::chunks::Inventory;
use crate::controllers::chunks::stripe::StripeView;
use crate::controllers::chunks::tracker::Amount;
use crate::controllers::chunks::view::{redundancy, space_for_copy, views};
use crate::controllers::datanodes::datanode::Datanode;
use crate::controllers::datanodes::placement::Refusal;
use crate::controllers::datanodes::registry::Registry;
use crate::store::records::{ChunkRecord, ChunkState};
use crate::store::stripe::{self, StripeRecords};
use crate::store::{CHUNKS, REPLICAS, StoreError};

/// A datanode is skipped for a while after this many chunks that cannot move.
const IMMOVABLE_MAX: usize = 128;

/// The usage that a datanode will report once its moves are complete.
#[derive(Debug)]
struct Projection {
    used_bytes: u64,
    running: usize,
    last_end: Instant,
}

/// A move that has its slots.
#[derive(Debug)]
pub(super) struct Move {
    pub copy: CopyOrder,
    origin: DatanodeId,
}

/// The datanodes that take part in one pass.
#[derive(Default)]
struct Ranking {
    /// The fullest first.
    origins: Vec<DatanodeId>,
    /// The emptiest first.
    targets: Vec<DatanodeId>,
}

/// Plans moves. It starts above the threshold, and continues down to half of it.
#[derive(Debug, Default)]
pub(super) struct Balancer {
    is_active: bool,
    /// The difference in thousandths that is left alone.
    tolerance: u64,
    projections: BTreeMap<DatanodeId, Projection>,
    cursors: BTreeMap<DatanodeId, ChunkId>,
    skipped_until: BTreeMap<DatanodeId, Instant>,
    backlog: Amount,
}

impl Balancer {
    /// An estimate. It is zero if no replica could be moved lately.
    pub fn backlog(&self) -> Amount {
        self.backlog
    }

    pub fn plan(&mut self, pass: &mut Pass<'_>) -> Result<Vec<Move>, StoreError> {
        let (now, options) = (pass.context.now, pass.context.options);
        self.projections
            .retain(|_, it| it.running > 0 || now < it.last_end + options.balance_rest);
        self.skipped_until.retain(|_, until| now < *until);
        let Ranking { origins, targets } = pass
            .chunks
            .datanodes
            .with(|registry| self.rank(pass, registry));
        // Long enough for every other origin to have its turn.
        let pause = options.interval * (4 + origins.len() * IMMOVABLE_MAX / CHUNKS_MAX) as u32;
        let (mut moves, mut immovable_in_pass, mut misses) = (Vec::new(), 0, 0);
        for origin in origins {
            if immovable_in_pass >= CHUNKS_MAX || misses >= MISSES_MAX {
                break;
            }
            if moves.len() >= CHUNKS_MAX {
                pass.has_more = true;
                break;
            }
            if self.skipped_until.contains_key(&origin) {
                continue;
            }
            let before = moves.len();
            let refusal =
                self.plan_from(pass, origin, &targets, &mut moves, &mut immovable_in_pass)?;
            pass.is_blocked |= refusal == Refusal::Busy;
            if moves.len() > before {
                misses = 0;
            } else if refusal == Refusal::NoTarget {
                self.skipped_until.insert(origin, now + pause);
            } else if !pass.is_busy(Link::From(origin)) {
                misses += 1;
            }
        }
        Ok(moves)
    }

    /// The projected and the reported usage: the lower one, then the higher one. Origins go by the
    /// lower and targets by the higher, so an error can only delay a move, never reverse one.
    fn used_bytes(&self, datanode: &Datanode) -> (u64, u64) {
        let reported = datanode.space().total().used_bytes;
        let projected = self
            .projections
            .get(&datanode.id())
            .map_or(reported, |it| it.used_bytes);
        (reported.min(projected), reported.max(projected))
    }

    fn origin_fill(&self, datanode: &Datanode, removed_bytes: u64) -> u64 {
        datanode
            .space()
            .permille_at(self.used_bytes(datanode).0.saturating_sub(removed_bytes))
    }

    fn target_fill(&self, datanode: &Datanode, added_bytes: u64) -> u64 {
        datanode
            .space()
            .permille_at(self.used_bytes(datanode).1.saturating_add(added_bytes))
    }

    fn rank(&mut self, pass: &Pass<'_>, registry: &Registry) -> Ranking {
        let all = Vec::from_iter(
            registry
                .targets()
                .filter(|it| it.space().permille().is_some()),
        );
        let mut origins = Vec::from_iter(all.iter().map(|it| (self.origin_fill(it, 0), it.id())));
        let mut targets = Vec::from_iter(all.iter().map(|it| (self.target_fill(it, 0), it.id())));
        let max = origins.iter().map(|it| it.0).max().unwrap_or(0);
        let min = targets.iter().map(|it| it.0).min().unwrap_or(0);
        let threshold = u64::from(pass.context.options.balance_threshold) * 10;
        self.tolerance = threshold / 2;
        self.is_active = max
            > min
                + if self.is_active {
                    self.tolerance
                } else {
                    threshold
                };
        self.backlog = Amount::default();
        if !self.is_active {
            return Ranking::default();
        }
        if !self.projections.is_empty() {
            let cluster = pass.context.cluster;
            let chunk_bytes = cluster.chunk_bytes / cluster.chunk_count.max(1);
            let bytes = self.unbalanced_bytes(&all);
            self.backlog = Amount {
                chunks: bytes.div_ceil(chunk_bytes.max(1)),
                bytes,
            };
        }
        origins.retain(|it| it.0 > min + self.tolerance);
        targets.retain(|it| it.0 + self.tolerance < max);
        origins.sort_unstable_by_key(|it| Reverse(*it));
        targets.sort_unstable();
        Ranking {
            origins: origins.iter().map(|it| it.1).collect(),
            targets: targets.iter().map(|it| it.1).collect(),
        }
    }

    /// The bytes that must move for every datanode to be within half the tolerance of the mean.
    fn unbalanced_bytes(&self, datanodes: &[&Datanode]) -> u64 {
        let spaces = datanodes.iter().map(|it| it.space().total());
        let sizes = spaces.map(|it| {
            (
                it.used_bytes as f64,
                it.used_bytes as f64 + it.available_bytes as f64,
            )
        });
        let mean =
            sizes.clone().map(|it| it.0).sum::<f64>() / sizes.clone().map(|it| it.1).sum::<f64>();
        let margin = self.tolerance as f64 / 2000.0;
        let excess = sizes
            .clone()
            .map(|(used, all)| (used - all * (mean + margin)).max(0.0));
        let deficit = sizes.map(|(used, all)| (all * (mean - margin) - used).max(0.0));
        excess.sum::<f64>().max(deficit.sum()) as u64
    }

    /// Starts moves from one datanode, and returns why it can start no more.
    fn plan_from(
        &mut self,
        pass: &mut Pass<'_>,
        origin: DatanodeId,
        targets: &[DatanodeId],
        moves: &mut Vec<Move>,
        immovable: &mut usize,
    ) -> Result<Refusal, StoreError> {
        if pass.is_busy(Link::From(origin)) {
            return Ok(Refusal::Busy);
        }
        let start = self.cursors.remove(&origin).unwrap_or_default();
        let (mut refusal, limit) = (Refusal::NoTarget, *immovable + IMMOVABLE_MAX);
        REPLICAS.scan(pass.reader, origin, start, &mut |id| {
            let record = CHUNKS.get(pass.reader, id)?.unwrap_or_default();
            let stripe = stripe::of(pass.reader, &record)?;
            match pass.chunks.with(|inventory, registry| {
                self.plan_one(
                    pass,
                    (inventory, registry),
                    (id, &record),
                    stripe.as_ref(),
                    origin,
                    targets,
                )
            }) {
                Ok(copy) => moves.push(Move { copy, origin }),
                Err(Refusal::NoTarget) => *immovable += 1,
                Err(Refusal::Busy) => refusal = Refusal::Busy,
            }
            let is_done = refusal == Refusal::Busy || *immovable == limit;
            self.cursors.extend(is_done.then_some((origin, id)));
            Ok(!is_done)
        })?;
        Ok(refusal)
    }

    fn plan_one(
        &mut self,
        pass: &mut Pass<'_>,
        (inventory, registry): (&mut Inventory, &Registry),
        (id, record): (ChunkId, &ChunkRecord),
        stripe: Option<&StripeRecords>,
        origin: DatanodeId,
        targets: &[DatanodeId],
    ) -> Result<CopyOrder, Refusal> {
        if pass.is_busy(Link::From(origin)) {
            return Err(Refusal::Busy);
        }
        let views = views(registry, record);
        let tracked = stripe.map_or(id, StripeRecords::id);
        let stripe = stripe.map(|it| StripeView::new(registry, it));
        let is_plain = record.state() == ChunkState::Sealed
            && inventory.tracker.get(tracked).is_movable()
            && stripe.as_ref().is_none_or(StripeView::is_exact);
        if !is_plain || !redundancy(record, &views).is_exact() {
            return Err(Refusal::NoTarget);
        }
        let origin = registry.get(origin).ok_or(Refusal::NoTarget)?;
        let length = record.held_length();
        let (before, after) = (
            self.origin_fill(origin, 0),
            self.origin_fill(origin, length),
        );
        let others = match &stripe {
            Some(it) => it.sites_beside(it.records.stripe.index_of(id).ok_or(Refusal::NoTarget)?),
            None => views
                .iter()
                .map(|it| it.site())
                .filter(|it| it.0 != origin.id())
                .collect(),
        };
        let places = Vec::from_iter(others.iter().map(|it| it.1));
        let current = origin.place().crowding(&places);
        let keeps_spread = |it: &Datanode| {
            let (in_rack, on_host) = it.place().crowding(&places);
            in_rack <= current.0
                && on_host <= current.1
                && others.iter().all(|other| other.0 != it.id())
        };
        let is_suitable = |it: &&Datanode| {
            it.class() == origin.class()
                && keeps_spread(it)
                && it.takes_replicas()
                && space_for_copy(it, record).is_some()
                && self.target_fill(it, 0) + self.tolerance < before
                && self.target_fill(it, length) <= after
                && !origin.shares_disk(it)
        };
        let suitable = |id: &DatanodeId| registry.get(*id).filter(is_suitable);
        let mut free = targets.iter().filter(|id| !pass.is_busy(Link::To(**id)));
        let Some(target) = free.find_map(suitable) else {
            return Err(targets
                .iter()
                .find_map(suitable)
                .map_or(Refusal::NoTarget, |_| Refusal::Busy));
        };
        // Reading from the origin limits its share of a pass, so that the others get theirs.
        let mut sources = pass.sources(registry, views.iter())?;
        sources.sort_by_key(|it| it.datanode.datanode != origin.id().0);
        self.project(
            origin,
            self.used_bytes(origin).0.saturating_sub(length),
            pass.context.now,
        );
        self.project(
            target,
            self.used_bytes(target).1.saturating_add(length),
            pass.context.now,
        );
        inventory.transfers.set_origin(tracked, origin.id());
        Ok(CopyOrder::start(
            pass,
            inventory,
            (id, record),
            sources,
            target.id(),
        ))
    }

    fn project(&mut self, datanode: &Datanode, used_bytes: u64, now: Instant) {
        let running = self
            .projections
            .get(&datanode.id())
            .map_or(0, |it| it.running)
            + 1;
        self.projections.insert(
            datanode.id(),
            Projection {
                used_bytes,
                running,
                last_end: now,
            },
        );
    }

    /// A move that failed stays in the projection, which slows down further moves like it.
    pub fn finish(&mut self, finished: &Move, now: Instant) {
        for id in [finished.origin, finished.copy.target] {
            if let Some(projection) = self.projections.get_mut(&id) {
                (projection.running, projection.last_end) = (projection.running - 1, now);
            }
        }
    }
}
