//! Works through the agenda, and acts on what [`decide`] says about each chunk.
//!
//! This loop alone removes replicas from records and decides deletions. It awaits its proposals
//! before it reads again, so it never counts a replica that it has removed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_daemon::blocking;
use cairn_protocol::ids::{ChunkId, DatanodeId, Epoch, SessionId};
use cairn_protocol::messages::datanode::{InstructionKind, SealReplica, VerifyReplica};
use futures::future::join_all;
use tokio::time::Instant;

use super::agenda::{Assignment, Trigger};
use super::decide::{
    Action, Circumstances, Decision, Health, decide, health_of_readable, is_sparse,
};
use super::garbage::rank_percent;
use super::margins::is_present;
use super::proposal::{Proposal, replica_pairs};
use super::tracker::{CopyStage, Entry};
use super::unsealed::IDLE_SHORT_MAX;
use super::view::{ReplicaView, count_targets, holdings, redundancy, views};
use super::{Chunks, Inventory};
use crate::controllers::datanodes::ReplicaId;
use crate::controllers::datanodes::registry::Registry;
use crate::controllers::datanodes::space::usable_bytes;
use crate::controllers::options::ControllerOptions;
use crate::controllers::term::Term;
use crate::namespace::command::DeclareLost;
use crate::redundancy::{Holdings, Standing};
use crate::store::records::{ChunkRecord, ChunkState, ClusterRecord};
use crate::store::stripe::{self, StripeRecords};
use crate::store::{CHUNKS, REPLICAS, Read, StoreError, chunk_use};

/// Scans pause while this many instructions wait. Deletions pause at half of it.
const OUTBOX_MAX: usize = 50_000;

/// The full reads that wait for one datanode. A returned rack needs millions, which take turns.
const VERIFICATIONS_MAX: usize = 16;

/// The inputs that all decisions of one step share.
pub(crate) struct Context<'a> {
    pub cluster: &'a ClusterRecord,
    pub options: &'a ControllerOptions,
    pub now: Instant,
    /// The cluster's time.
    pub now_ns: u64,
}

impl<'a> Context<'a> {
    pub fn new(term: &'a Term, cluster: &'a ClusterRecord) -> Self {
        Self {
            cluster,
            options: &term.options,
            now: Instant::now(),
            now_ns: term.now_ns(cluster),
        }
    }

    /// The time since the chunk was sealed, or lost its last live byte.
    pub fn age(&self, record: &ChunkRecord) -> Duration {
        Duration::from_nanos(self.now_ns.saturating_sub(record.settled_ns))
    }
}

/// The records of one step, from one snapshot.
pub(super) struct Records {
    pub cluster: ClusterRecord,
    chunks: Vec<(ChunkId, Option<ChunkRecord>)>,
    deletions: Vec<(ReplicaId, Option<ChunkRecord>)>,
    /// The stripes that any of these belong to.
    stripes: BTreeMap<u64, StripeRecords>,
    rest_of_scan: Option<(DatanodeId, ChunkId)>,
    /// The chunks whose lost end is still used.
    lossy: BTreeSet<ChunkId>,
}

impl Records {
    /// Blocks.
    pub fn read(
        reader: &impl Read,
        mut work: Assignment,
        deletions: Vec<ReplicaId>,
        limit: usize,
    ) -> Result<Self, StoreError> {
        let (mut rest_of_scan, mut count) = (None, 0);
        if let Some((datanode, start)) = work.scan {
            REPLICAS.scan(reader, datanode, start, &mut |id| {
                if count == limit {
                    rest_of_scan = Some((datanode, id));
                    return Ok(false);
                }
                count += 1;
                work.chunks.insert(id);
                Ok(true)
            })?;
        }
        let chunks = work
            .chunks
            .into_iter()
            .map(|id| Ok((id, CHUNKS.get(reader, id)?)));
        let deletions = deletions
            .into_iter()
            .map(|it| Ok((it, CHUNKS.get(reader, it.chunk)?)));
        let mut chunks: Vec<_> = chunks.collect::<Result<_, StoreError>>()?;
        let deletions: Vec<_> = deletions.collect::<Result<_, StoreError>>()?;
        let mut stripes = BTreeMap::new();
        for record in chunks
            .iter()
            .flat_map(|it| &it.1)
            .chain(deletions.iter().flat_map(|it| &it.1))
        {
            if record.parent.is_none_or(|id| !stripes.contains_key(&id)) {
                stripes.extend(stripe::of(reader, record)?.map(|it| (it.stripe.chunk, it)));
            }
        }
        chunks.retain(|it| {
            it.1.as_ref()
                .is_none_or(|it| it.stripe.is_none() && !it.is_fragment())
        });
        let mut lossy = BTreeSet::new();
        for (id, record) in &chunks {
            if let Some(record) = record.as_ref().filter(|it| it.lost_bytes > 0) {
                let held = record.held_length();
                chunk_use::scan(
                    reader,
                    *id,
                    held.saturating_sub(record.longest_use),
                    &mut |it| {
                        lossy.extend((it.end() > held).then_some(*id));
                        Ok(it.end() <= held)
                    },
                )?;
            }
        }
        Ok(Self {
            lossy,
            cluster: reader.cluster_record()?,
            chunks,
            deletions,
            stripes,
            rest_of_scan,
        })
    }
}

pub(crate) async fn run(chunks: &Chunks) -> Result<!, StoreError> {
    loop {
        if step(chunks).await? {
            tokio::task::yield_now().await;
            continue;
        }
        tokio::select! {
            biased;
            () = chunks.examinations.notified() => {}
            () = chunks.datanodes.wait_events() => {}
            () = chunks.term.group.state().wait_touched() => {}
            () = tokio::time::sleep(chunks.term.options.interval) => {}
        }
    }
}

/// Returns whether there was anything to do.
async fn step(chunks: &Chunks) -> Result<bool, StoreError> {
    let term = &chunks.term;
    let mut touched = term.group.state().take_touched();
    touched.extend(chunks.sessions.take_abandoned_chunks());
    let cluster = term.cluster()?;
    let context = Context::new(term, &cluster);
    let (work, deletions) = chunks.with(|inventory, registry| {
        touched
            .into_iter()
            .for_each(|id| inventory.agenda.touch(id));
        inventory.begin_step(registry, &context)
    });
    if work.chunks.is_empty() && work.scan.is_none() && deletions.is_empty() {
        return Ok(false);
    }
    let (store, limit) = (term.store(), term.options.examine_step);
    let records =
        blocking(move || Records::read(&store.snapshot(), work, deletions, limit)).await?;
    let writers = records
        .chunks
        .iter()
        .filter_map(|it| Some(SessionId(it.1.as_ref()?.writer)));
    let unresponsive = chunks.sessions.spared_among(writers);
    let context = Context::new(term, &records.cluster);
    let proposals = chunks.with(|inventory, registry| {
        inventory.finish_step(registry, &context, &records, &unresponsive)
    });
    join_all(proposals.into_iter().map(|it| it.commit(chunks))).await;
    Ok(true)
}

/// The bytes that rewriting the chunk would write, on all replicas together.
pub(crate) fn rewrite_bytes(record: &ChunkRecord) -> u32 {
    record
        .stored_bytes(record.live_bytes)
        .try_into()
        .unwrap_or(u32::MAX)
}

impl Inventory {
    /// Takes the chunks and the deletions that are due.
    pub(super) fn begin_step(
        &mut self,
        registry: &mut Registry,
        context: &Context<'_>,
    ) -> (Assignment, Vec<ReplicaId>) {
        let Context {
            cluster,
            options,
            now,
            ..
        } = *context;
        for event in registry.take_events() {
            self.agenda.handle(event);
        }
        let is_halted = registry.is_halted(cluster);
        let has_recovered = !cluster.is_recovering() && self.adoption.end(&mut self.agenda);
        if has_recovered || !is_halted {
            self.agenda.fire(Trigger::Resumption);
        }
        self.agenda.set_cluster(cluster);
        self.agenda.retry_targets(now, options.no_target_after);
        let waiting = registry.outbox().count();
        self.agenda.resume_verifications(|id| {
            VERIFICATIONS_MAX.saturating_sub(registry.outbox().slow_count(id))
        });
        let limit = if waiting < OUTBOX_MAX / 2 {
            options.examine_step
        } else {
            0
        };
        let mut deletions = self.deletions.take_returned(now, limit);
        if !is_halted {
            deletions.extend(self.deletions.take(now, limit));
        }
        (
            self.agenda
                .take(now, options.examine_step, waiting < OUTBOX_MAX),
            deletions,
        )
    }

    /// Decides on the records. Changes of soft state happen at once, and the others are returned.
    pub(super) fn finish_step(
        &mut self,
        registry: &mut Registry,
        context: &Context<'_>,
        records: &Records,
        unresponsive: &BTreeSet<SessionId>,
    ) -> Vec<Proposal> {
        self.agenda.set_cluster(context.cluster);
        let mut proposals = Vec::new();
        for &(id, ref record) in &records.chunks {
            if let Some(withdrawal) = self.next_withdrawal(registry, context, id, record.as_ref()) {
                proposals.push(Proposal::WithdrawLoss(withdrawal));
                continue;
            }
            let Some(record) = record else {
                self.tracker.update(id, |entry| *entry = Entry::default());
                self.unsealed.remove(id);
                self.margins.remove(id);
                self.garbage.set(id, 0);
                self.transfers.clear_origin(id);
                continue;
            };
            if let Some(adopt) = self.next_adoption(registry, id, record, context.cluster) {
                proposals.push(Proposal::Adopt(adopt));
            } else if record.state() == ChunkState::Open
                && self.transfers.may_be_filling(id, record)
            {
                self.agenda
                    .touch_at(context.now + context.options.retry_after, id);
            } else {
                let is_abandoned = unresponsive.contains(&SessionId(record.writer));
                proposals.extend(self.examine(
                    registry,
                    context,
                    (id, record),
                    is_abandoned,
                    records.lossy.contains(&id),
                ));
            }
        }
        for stripe in records.stripes.values() {
            proposals.extend(self.examine_stripe(registry, context, stripe));
        }
        for (replica, record) in &records.deletions {
            let stripe = record
                .as_ref()
                .and_then(|it| records.stripes.get(&it.parent?));
            proposals.extend(self.consider_deletion(
                registry,
                context,
                *replica,
                record.as_ref(),
                stripe,
            ));
        }
        self.agenda.complete(records.rest_of_scan);
        proposals
    }

    /// What the chunk needs, unless it is due to be sealed.
    pub fn assess(
        &self,
        registry: &Registry,
        context: &Context<'_>,
        (id, record): (ChunkId, &ChunkRecord),
        views: &[ReplicaView],
    ) -> Decision {
        // A datanode that went silent before the seal may return with a short replica.
        let away = views.iter().filter(|view| view.is(Standing::Away));
        let awaited = away
            .filter_map(|view| registry.get(view.datanode))
            .filter(|it| it.is_awaited() && it.silence(context.now) < context.age(record));
        let has_failed = views.iter().any(|view| view.is(Standing::Failed));
        let circumstances = Circumstances {
            is_seal_due: false,
            no_target: has_failed && count_targets(registry, record, 1) == 0,
            is_uncopyable: self.tracker.get(id).is_uncopyable,
            held: record.is_held(id, context.cluster),
            domains: registry.topology().domains,
            awaited: awaited.count(),
            origin: self.transfers.origin(id),
        };
        decide(record, views, circumstances)
    }

    fn examine(
        &mut self,
        registry: &mut Registry,
        context: &Context<'_>,
        chunk: (ChunkId, &ChunkRecord),
        is_abandoned: bool,
        is_lossy: bool,
    ) -> Vec<Proposal> {
        let (id, record) = chunk;
        let views = views(registry, record);
        let mut decision = if record.state() == ChunkState::Sealed {
            self.unsealed.remove(id);
            let mut decision = self.assess(registry, context, chunk, &views);
            if decision.health == Health::Lossy && !is_lossy {
                decision.health = health_of_readable(&redundancy(record, &views));
            }
            decision
                .actions
                .extend(confirm_early(registry, context, record, &views));
            decision
        } else {
            self.assess_unsealed(registry, context, chunk, &views, is_abandoned)
        };
        if registry.is_halted(context.cluster) && !decision.actions.is_empty() {
            decision
                .actions
                .retain(|it| self.is_allowed_while_halted(registry, id, *it));
            self.agenda.wait_for(Trigger::Resumption, id);
        }
        if matches!(decision.health, Health::Held | Health::HeldUnavailable) {
            self.agenda.wait_for(Trigger::Holds, id);
        }
        let has_failed = views.iter().any(|view| view.is(Standing::Failed));
        if decision.is_misplaced || (has_failed && decision.health == Health::Unavailable) {
            self.agenda.wait_for_target(id);
        }
        self.watch_replicas(
            registry,
            id,
            &views,
            has_failed || redundancy(record, &views).lists_too_many(),
        );
        self.track(chunk, &views, &decision);
        let holdings = holdings(registry.topology().domains.target(record), &views);
        self.track_margin(registry, context, chunk, &holdings);
        let actions = decision.actions.iter();
        actions
            .filter_map(|it| self.perform(registry, chunk, *it))
            .collect()
    }

    /// Has the chunk examined again when a doubtful datanode is heard. A proof ages, so it lasts only
    /// while a removal `is_pending`.
    pub(super) fn watch_replicas(
        &mut self,
        registry: &mut Registry,
        id: ChunkId,
        views: &[ReplicaView],
        is_pending: bool,
    ) {
        for view in views {
            if (!view.askable || view.condition.is_silent) && !view.is(Standing::Away) {
                self.agenda.wait_for(Trigger::Report(view.datanode), id);
            }
            if view.proven && !is_pending {
                registry.update_evidence(view.datanode, |it| it.clear_proof(view.incarnation));
            }
        }
    }

    /// Completes the entry of a replicated or coded chunk.
    pub(super) fn track_margin(
        &mut self,
        registry: &Registry,
        context: &Context<'_>,
        (id, record): (ChunkId, &ChunkRecord),
        holdings: &Holdings,
    ) {
        let margin = holdings.margin_of(|it| is_present(registry, context, record, it));
        self.margins.update((id, record), margin);
        self.garbage.set(id, rank_percent(record));
        let is_used = record.live_bytes > 0;
        self.tracker.update(id, |entry| {
            entry.is_at_risk =
                is_used && margin.is_some_and(|it| it.is_at_risk(holdings.target.margin));
            entry.is_short &= matches!(entry.health, Health::Under | Health::Held | Health::Lossy);
            let stored_bytes = record
                .stored_bytes(record.length)
                .try_into()
                .unwrap_or(u32::MAX);
            let unused_bytes = |counts| if counts && !is_used { stored_bytes } else { 0 };
            entry.original_bytes = unused_bytes(record.is_converted);
            entry.dead_bytes = unused_bytes(entry.health == Health::Dead);
        });
    }

    fn assess_unsealed(
        &mut self,
        registry: &Registry,
        context: &Context<'_>,
        (id, record): (ChunkId, &ChunkRecord),
        views: &[ReplicaView],
        is_abandoned: bool,
    ) -> Decision {
        let Context { options, now, .. } = *context;
        let redundancy = redundancy(record, views);
        let is_short = redundancy.lists_too_few();
        let holdings = holdings(registry.topology().domains.target(record), views);
        let is_misplaced = redundancy.missing() == 0 && !holdings.is_spread();
        let can_improve = match is_short {
            true => count_targets(registry, record, 1) > 0,
            false => is_misplaced && has_better_place(registry, record, &holdings),
        };
        self.tracker.update(id, |entry| {
            entry.is_unplaceable = (is_short || is_misplaced) && !can_improve
        });
        if is_short && !can_improve {
            self.agenda.wait_for_target(id);
        }
        let unused_percent = Some(record.unused_percent(record.live_bytes));
        let idle_max = match self.garbage.urgent_percent {
            percent @ Some(_) if percent <= unused_percent => IDLE_SHORT_MAX,
            _ => Duration::MAX,
        };
        let deadline = self.unsealed.deadline(
            (id, record),
            &redundancy,
            can_improve,
            options.idle_chunk_max.min(idle_max),
            now,
        );
        if let Some(deadline) = deadline.filter(|it| *it > now) {
            // Apply does not report that an idle chunk lost live bytes, so it is polled.
            self.agenda
                .touch_at(deadline.min(now + options.compaction_interval), id);
        }
        let circumstances = Circumstances {
            is_seal_due: is_abandoned || deadline.is_some_and(|it| it <= now),
            ..Circumstances::default()
        };
        Decision {
            is_misplaced,
            ..decide(record, views, circumstances)
        }
    }

    /// Sealing continues during a pause, because writers depend on it. It truncates replicas, so it
    /// waits if the metadata may be older than they are. A copy only joins a queue.
    pub(super) fn is_allowed_while_halted(
        &self,
        registry: &Registry,
        id: ChunkId,
        action: Action,
    ) -> bool {
        let is_stale = registry.topology().ahead.is_some();
        match action {
            Action::Seal => !is_stale,
            Action::Confirm(datanode, _) => {
                !is_stale && !self.adoption.would_truncate(id, datanode)
            }
            Action::Verify(..) | Action::Copy(_) | Action::Delay => true,
            Action::Remove(..) | Action::Rewrite | Action::DeclareLost(_) => false,
        }
    }

    fn track(
        &mut self,
        (id, record): (ChunkId, &ChunkRecord),
        views: &[ReplicaView],
        decision: &Decision,
    ) {
        let (before, redundancy) = (self.tracker.get(id), redundancy(record, views));
        match (before.health, decision.health) {
            (Health::Unavailable, Health::Unavailable) => {}
            (_, Health::Unavailable) => tracing::warn!(chunk = %id, "chunk has no live replica"),
            (Health::Unavailable, _) => {
                tracing::info!(chunk = %id, "chunk has a live replica again")
            }
            _ => {}
        }
        if before.stage != CopyStage::Running && !redundancy.lists_too_many() {
            self.transfers.clear_origin(id);
        }
        let copy = decision.actions.iter().find_map(|action| match action {
            Action::Copy(urgency) => Some(*urgency),
            _ => None,
        });
        let after = Entry {
            health: decision.health,
            length: record.length.try_into().unwrap_or(u32::MAX),
            rewrite_bytes: rewrite_bytes(record),
            copy,
            stage: before.stage.next(copy),
            is_coded: false,
            is_unplaceable: before.is_unplaceable
                && (copy.is_some() || record.state() != ChunkState::Sealed),
            blocks_decommission: before.blocks_decommission && copy.is_some(),
            is_misplaced: decision.is_misplaced,
            is_delayed: decision.actions.contains(&Action::Delay),
            has_unconfirmed: views.iter().any(|view| view.is(Standing::Unconfirmed)),
            is_sparse: is_sparse(record),
            is_uncopyable: before.is_uncopyable && !redundancy.is_readable(),
            needs_salvage: decision.actions.contains(&Action::Rewrite),
            is_salvaged: before.is_salvaged && !redundancy.is_readable(),
            is_short: redundancy.missing().min(redundancy.deficit()) > 0,
            ..before
        };
        self.tracker.update(id, |entry| *entry = after);
    }
}

/// The repair of a last replica does not wait for the census and its datanode's report. In a
/// recovery it does, because only the report shows whether a seal would truncate the replica.
fn confirm_early(
    registry: &Registry,
    context: &Context<'_>,
    record: &ChunkRecord,
    views: &[ReplicaView],
) -> Option<Action> {
    let last = views
        .iter()
        .find(|it| it.is(Standing::Unconfirmed) && !it.askable)?;
    let redundancy = redundancy(record, views);
    let is_urgent = record.live_bytes > 0 && redundancy.live() == 1 && redundancy.deficit() > 0;
    (is_urgent && !context.cluster.is_recovering() && registry.get(last.datanode)?.is_alive())
        .then_some(Action::Confirm(last.datanode, last.incarnation))
}

/// Whether a writer's next chunk could use a host or rack that this one lacks.
fn has_better_place(registry: &Registry, record: &ChunkRecord, holdings: &Holdings) -> bool {
    let spreads = holdings.spread_test();
    registry
        .targets()
        .any(|it| usable_bytes(&it.space().total(), record.capacity) > 0 && spreads(it.place()))
}

impl Inventory {
    /// Queues the instruction for an action, or returns its proposal. Jobs find theirs in the tracker.
    pub(super) fn perform(
        &mut self,
        registry: &mut Registry,
        (chunk, record): (ChunkId, &ChunkRecord),
        action: Action,
    ) -> Option<Proposal> {
        let replica = |datanode, incarnation| ReplicaId {
            chunk,
            datanode,
            incarnation,
        };
        match action {
            Action::Confirm(datanode, it) | Action::Remove(datanode, it)
                if self.recoverable.contains(registry, replica(datanode, it)) =>
            {
                None
            }
            Action::Seal => Some(Proposal::Seal(chunk, Epoch(record.epoch))),
            Action::Remove(datanode, incarnation) => Some(Proposal::Remove(
                replica(datanode, incarnation),
                replica_pairs(record),
            )),
            Action::DeclareLost(held_length) => Some(Proposal::DeclareLost(DeclareLost {
                chunk: chunk.0,
                epoch: record.epoch,
                held_length,
                decided_on: replica_pairs(record),
            })),
            Action::Verify(datanode, _)
                if registry.outbox().slow_count(datanode) >= VERIFICATIONS_MAX =>
            {
                self.agenda.wait_for(Trigger::Verification(datanode), chunk);
                None
            }
            Action::Verify(datanode, incarnation) => {
                let verify = InstructionKind::Verify(VerifyReplica {});
                registry
                    .outbox()
                    .push(replica(datanode, incarnation), verify);
                None
            }
            Action::Confirm(datanode, incarnation) => {
                let seal = InstructionKind::Seal(SealReplica {
                    epoch: record.epoch,
                    length: record.held_length(),
                });
                registry.outbox().push(replica(datanode, incarnation), seal);
                None
            }
            Action::Copy(_) | Action::Delay | Action::Rewrite => None,
        }
    }
}
