//! Gives a sealed chunk one more replica: for repair, for a better spread, or for balancing.
//!
//! A copy takes an incarnation (`BeginCopy`). Its target pulls, syncs and seals it, and only after
//! that confirmation does the record list it (`AddReplica`). An unfinished copy is deleted.

use std::collections::BTreeMap;

use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::common::ReplicaTarget;
use cairn_protocol::messages::datanode::{CopyReplica, InstructionKind, SealReplica};
use cairn_protocol::token::GrantKind;
use tokio::time::Instant;

use super::pass::{CHUNKS_MAX, MISSES_MAX, Pass, link_from};
use super::slots::{Link, Reservation};
use super::transfer::Transfer;
use super::{JobError, Jobs, rebuild};
use crate::controllers::chunks::decide::{Action, Urgency};
use crate::controllers::chunks::tracker::{Amount, CopyStage, Queue};
use crate::controllers::chunks::view::{
    ReplicaView, holdings, redundancy, space_for_copy, staying_places, views,
};
use crate::controllers::chunks::{Inventory, replica_pairs};
use crate::controllers::datanodes::ReplicaId;
use crate::controllers::datanodes::placement::{Refusal, Requirements, choose_next};
use crate::controllers::datanodes::registry::Registry;
use crate::namespace::command::{AddReplica, BeginCopy, CommandKind};
use crate::redundancy::Standing;
use crate::store::records::ChunkRecord;
use crate::store::{CHUNKS, StoreError, stripe};

/// A fragment that could not be decoded waits this many times as long as after other failures.
const UNDECODABLE_RETRIES: u32 = 24;

/// Plans the copies of queued chunks.
#[derive(Debug, Default)]
pub(super) struct Replicator {
    cursors: BTreeMap<Urgency, ChunkId>,
}

impl Replicator {
    pub fn plan(
        &mut self,
        pass: &mut Pass<'_>,
        urgency: Urgency,
    ) -> Result<Vec<CopyOrder>, StoreError> {
        let cursor = self.cursors.entry(urgency).or_default();
        let queued = pass.rotated(Queue::Copy(urgency), *cursor);
        let (mut orders, mut misses) = (Vec::new(), 0);
        for &id in &queued {
            *cursor = ChunkId(id.0 + 1);
            // A chunk that is gone needs nothing, like an empty one.
            let record = CHUNKS.get(pass.reader, id)?.unwrap_or_default();
            let stripe = stripe::of(pass.reader, &record)?;
            match pass.chunks.with(|inventory, registry| match &stripe {
                Some(stripe) => rebuild::plan(pass, inventory, registry, stripe, urgency),
                None => plan_one(pass, inventory, registry, (id, &record), urgency),
            }) {
                Ok(order) => {
                    orders.push(order);
                    misses = 0;
                }
                Err(Refusal::NoTarget) => {}
                Err(Refusal::Busy) => (pass.is_blocked, misses) = (true, misses + 1),
            }
            if misses == MISSES_MAX {
                return Ok(orders);
            }
        }
        pass.has_more |= queued.len() == CHUNKS_MAX;
        Ok(orders)
    }
}

/// The chunk leaves its queue unless its datanodes are busy.
fn plan_one(
    pass: &mut Pass<'_>,
    inventory: &mut Inventory,
    registry: &Registry,
    (id, record): (ChunkId, &ChunkRecord),
    urgency: Urgency,
) -> Result<CopyOrder, Refusal> {
    let views = views(registry, record);
    let decision = inventory.assess(registry, &pass.context, (id, record), &views);
    if !decision.actions.contains(&Action::Copy(urgency)) {
        inventory
            .tracker
            .update(id, |entry| entry.stage = CopyStage::Idle);
        inventory.agenda.touch(id);
        return Err(Refusal::NoTarget);
    }
    let route = route(pass, registry, record, &views, urgency);
    let is_stuck = route == Err(Refusal::NoTarget);
    let has_failed = views.iter().any(|view| view.is(Standing::Failed));
    inventory.tracker.update(id, |entry| {
        entry.blocks_decommission = is_stuck && views.iter().any(|it| it.condition.is_leaving());
        // A failed replica will make way for a copy.
        entry.is_unplaceable = is_stuck && !has_failed;
        if is_stuck {
            entry.stage = CopyStage::Idle;
        }
    });
    if is_stuck {
        inventory.agenda.wait_for_target(id);
        // If the record is stale, the examination that saw the newer one has just been undone.
        if has_failed {
            inventory
                .agenda
                .touch_at(pass.context.now + pass.context.options.retry_after, id);
        }
    }
    let (sources, target) = route?;
    Ok(CopyOrder::start(
        pass,
        inventory,
        (id, record),
        sources,
        target,
    ))
}

/// Chooses the sources and the target. Without a good replica, the damaged ones are the sources.
fn route(
    pass: &Pass<'_>,
    registry: &Registry,
    record: &ChunkRecord,
    views: &[ReplicaView],
    urgency: Urgency,
) -> Result<(Vec<ReplicaTarget>, DatanodeId), Refusal> {
    let is_damaged = !redundancy(record, views).is_readable();
    let readable = views
        .iter()
        .filter(|it| it.is(Standing::Good) || (is_damaged && it.is_salvageable()));
    let sources = pass.sources(registry, readable)?;
    let places = staying_places(views);
    let holdings = holdings(registry.topology().domains.target(record), views);
    let spreads = holdings.spread_test();
    let requirements = Requirements {
        class: registry.class_for(record),
        free_bytes: &|it| {
            let helps = !urgency.is_spread() || spreads(it.place());
            space_for_copy(it, record).filter(|_| helps)
        },
        is_busy: &|it| {
            pass.is_target_busy(it.id(), record.held_length(), it.space().free_for_copy())
        },
    };
    let rng = &mut pass.chunks.term.rng();
    let target = match choose_next(registry, &places, &requirements, rng) {
        // A second replica in any rack is better than a wait. A later job restores the spread.
        Err(Refusal::Busy) if urgency == Urgency::LastReplica => {
            let idle = Requirements {
                free_bytes: &|it| {
                    space_for_copy(it, record).filter(|_| !(requirements.is_busy)(it))
                },
                ..requirements
            };
            choose_next(registry, &places, &idle, rng).or(Err(Refusal::Busy))?
        }
        chosen => chosen?,
    };
    Ok((sources, target.id()))
}

/// A copy that has its slots.
#[derive(Debug)]
pub(super) struct CopyOrder {
    pub chunk: ChunkId,
    pub target: DatanodeId,
    pub length: u64,
    epoch: u64,
    sources: Vec<ReplicaTarget>,
    /// The coded chunk, if this is a fragment.
    parent: Option<ChunkId>,
    reservation: Reservation,
}

impl CopyOrder {
    pub fn start(
        pass: &mut Pass<'_>,
        inventory: &mut Inventory,
        chunk: (ChunkId, &ChunkRecord),
        sources: Vec<ReplicaTarget>,
        target: DatanodeId,
    ) -> Self {
        let links = [link_from(&sources[0]), Link::To(target)];
        let reservation = Reservation::from(links.map(|link| (link, chunk.1.held_length())));
        Self::start_with(pass, inventory, chunk, sources, target, reservation)
    }

    pub fn start_with(
        pass: &mut Pass<'_>,
        inventory: &mut Inventory,
        (chunk, record): (ChunkId, &ChunkRecord),
        sources: Vec<ReplicaTarget>,
        target: DatanodeId,
        reservation: Reservation,
    ) -> Self {
        pass.reserve(&reservation);
        let order = Self {
            chunk,
            target,
            length: record.held_length(),
            epoch: record.epoch,
            sources,
            parent: record.parent.map(ChunkId),
            reservation,
        };
        inventory
            .tracker
            .update(order.tracked(), |entry| entry.stage = CopyStage::Running);
        order
    }

    fn tracked(&self) -> ChunkId {
        self.parent.unwrap_or(self.chunk)
    }

    pub fn reservation(&self) -> Reservation {
        self.reservation.clone()
    }

    pub async fn perform(&self, jobs: &Jobs) -> Result<Amount, JobError> {
        let result = self.copy(jobs).await;
        match &result {
            Ok(()) => tracing::debug!(chunk = %self.chunk, datanode = %self.target, "copied"),
            Err(error) => {
                tracing::warn!(chunk = %self.chunk, datanode = %self.target, reason = %error, "copy failed")
            }
        }
        jobs.chunks.with(|inventory, _| {
            let is_unreadable = matches!(result, Err(JobError::Unreadable(_)));
            inventory.tracker.update(self.tracked(), |entry| {
                entry.stage = CopyStage::Idle;
                // A decoder asks dead datanodes too, so it cannot tell damage from their absence.
                entry.is_uncopyable |= is_unreadable
                    || (self.parent.is_some() && matches!(result, Err(JobError::SourceAbsent(_))));
            });
            let (now, delay) = (Instant::now(), jobs.chunks.term.options.retry_after);
            match (&result, self.parent) {
                (Ok(()), _) => inventory.agenda.touch(self.tracked()),
                (Err(_), None) => inventory.agenda.touch_at(now + delay, self.chunk),
                (Err(_), Some(parent)) => {
                    let delay = if is_unreadable {
                        delay * UNDECODABLE_RETRIES
                    } else {
                        delay
                    };
                    inventory.transfers.postpone(self.chunk, now + delay);
                    inventory.agenda.touch(parent);
                }
            }
        });
        result.map(|()| Amount {
            chunks: 1,
            bytes: self.length,
        })
    }

    async fn copy(&self, jobs: &Jobs) -> Result<(), JobError> {
        let Self {
            chunk,
            target: datanode,
            epoch,
            length,
            ..
        } = *self;
        let begin = CommandKind::BeginCopy(BeginCopy {
            chunk: chunk.0,
            datanode: datanode.0,
        });
        let incarnation = jobs.commit(begin).await?.id.into();
        let replica = ReplicaId {
            chunk,
            datanode,
            incarnation,
        };
        let mut transfer = Transfer::begin(&jobs.chunks, replica, SealReplica { epoch, length });
        let result = self.fill_and_list(jobs, &mut transfer, replica).await;
        jobs.chunks.with(|inventory, registry| {
            inventory.transfers.end(replica);
            match &result {
                Ok(()) if transfer.is_confirmed() => {
                    registry.update_evidence(datanode, |it| it.verify(incarnation));
                }
                // It went bad meanwhile, which the next examination finds out.
                Ok(()) => {}
                // The record may list it after all, so only a report may nominate it for deletion.
                Err(JobError::Rpc(_)) => registry.require_report(datanode),
                Err(_) => inventory.deletions.push(replica),
            }
        });
        result
    }

    async fn fill_and_list(
        &self,
        jobs: &Jobs,
        transfer: &mut Transfer<'_>,
        replica: ReplicaId,
    ) -> Result<(), JobError> {
        let term = &jobs.chunks.term;
        let instruction = || {
            let (offset, len) = (0, self.length);
            let grant = match self.parent {
                Some(_) => GrantKind::Decode { offset, len },
                None => GrantKind::Read { offset, len },
            };
            Ok(InstructionKind::Copy(CopyReplica {
                epoch: self.epoch,
                length: self.length,
                sources: self.sources.clone(),
                token: term.mint(self.chunk, grant, term.options.copy_timeout)?,
                ..CopyReplica::default()
            }))
        };
        transfer.run(term.options.copy_poll, instruction).await?;
        let record = CHUNKS.get(&term.store().snapshot(), self.chunk)?;
        let record = record.ok_or_else(|| JobError::Other("the chunk is gone".to_owned()))?;
        let add = CommandKind::AddReplica(AddReplica {
            chunk: self.chunk.0,
            datanode: self.target.0,
            incarnation: replica.incarnation.0,
            epoch: self.epoch,
            length: self.length,
            decided_on: replica_pairs(&record),
        });
        jobs.commit(add).await.map(drop)
    }
}
