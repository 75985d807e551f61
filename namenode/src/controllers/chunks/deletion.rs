//! The only place that orders the deletion of a replica's files.
//!
//! Anything may nominate a replica. The decision uses a record that was read after the nomination,
//! and the replica stops counting as verified in the same critical section (I9).

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_protocol::messages::datanode::{DeleteReplica, InstructionKind, ReplicaState};
use cairn_protocol::{ErrorCode, Failure};
use tokio::time::Instant;

use super::Inventory;
use super::examine::Context;
use super::proposal::{Proposal, replica_pairs};
use super::stripe::StripeView;
use super::view::{redundancy, views};
use crate::controllers::datanodes::registry::Registry;
use crate::controllers::datanodes::{ReplicaId, TOKEN_LIFE};
use crate::namespace::command::AddReplica;
use crate::store::records::{ChunkRecord, ChunkState};
use crate::store::stripe::StripeRecords;

/// Limits the reconsideration of postponed deletions to about 10,000 a second.
const DELAY_MICROS_PER_REPLICA: u64 = 100;

/// The replicas that are nominated for deletion.
#[derive(Debug, Default)]
pub(crate) struct Deletions {
    due: BTreeSet<ReplicaId>,
    postponed: BTreeSet<(Instant, ReplicaId)>,
    signal: bool,
}

impl Deletions {
    /// Nominates a replica that its chunk's record does not list.
    pub fn push(&mut self, replica: ReplicaId) {
        self.due.insert(replica);
        self.signal = true;
    }

    fn postpone(&mut self, replica: ReplicaId, until: Instant) {
        let delay = Duration::from_micros(self.postponed.len() as u64 * DELAY_MICROS_PER_REPLICA);
        self.postponed.insert((until + delay, replica));
    }

    pub(super) fn take(&mut self, now: Instant, limit: usize) -> Vec<ReplicaId> {
        while let Some(&(until, replica)) = self.postponed.first()
            && until <= now
        {
            self.postponed.pop_first();
            self.due.insert(replica);
        }
        (0..limit).map_while(|_| self.due.pop_first()).collect()
    }

    /// Whether a replica was nominated since the last call.
    pub(super) fn take_signal(&mut self) -> bool {
        std::mem::take(&mut self.signal)
    }
}

enum Outcome {
    /// The nomination is dropped.
    Keep,
    Postpone,
    Delete,
    Readopt(AddReplica),
}

impl Inventory {
    /// Orders the deletion of a nominated replica if that is safe.
    pub(super) fn consider_deletion(
        &mut self,
        registry: &mut Registry,
        context: &Context<'_>,
        replica: ReplicaId,
        record: Option<&ChunkRecord>,
        stripe: Option<&StripeRecords>,
    ) -> Option<Proposal> {
        if self.transfers.contains(replica) {
            return None;
        }
        match judge(registry, context, replica, record, stripe) {
            Outcome::Keep => {}
            Outcome::Postpone => self
                .deletions
                .postpone(replica, context.now + context.options.interval),
            // If the proposal fails, the datanode's next report nominates the replica again.
            Outcome::Readopt(add) => return Some(Proposal::Readopt(add)),
            Outcome::Delete => {
                registry.update_evidence(replica.datanode, |it| {
                    it.begin_deletion(replica.incarnation)
                });
                registry
                    .outbox()
                    .push(replica, InstructionKind::Delete(DeleteReplica {}));
            }
        }
        None
    }

    /// The request failed. The deletion is decided afresh, because it may no longer be safe.
    pub(super) fn doubt_deletion(
        &mut self,
        registry: &mut Registry,
        replica: ReplicaId,
        retry: Instant,
    ) {
        registry.update_evidence(replica.datanode, |it| {
            it.doubt_deletion(replica.incarnation, retry + TOKEN_LIFE)
        });
        self.deletions.push(replica);
    }

    /// The datanode replied. A `refusal` comes with what the datanode holds of the chunk.
    pub(super) fn complete_deletion(
        &mut self,
        registry: &mut Registry,
        replica: ReplicaId,
        refusal: Option<(Failure, Option<&ReplicaState>)>,
        retry: Instant,
    ) {
        let ReplicaId {
            chunk,
            datanode,
            incarnation,
        } = replica;
        registry.update_evidence(datanode, |evidence| match refusal {
            None => {
                evidence.end_deletion(incarnation);
                evidence.clear_fault(incarnation);
                if evidence.unverify(incarnation) {
                    // It was listed again while the instruction was in flight.
                    self.agenda.touch(chunk);
                }
            }
            // Another incarnation is there, so this one is gone.
            Some((failure, _)) if failure.code == ErrorCode::PreconditionFailed => evidence.end_deletion(incarnation),
            Some((failure, found)) => {
                tracing::warn!(%chunk, %datanode, %incarnation, error = %failure, "replica was not deleted");
                let is_intact = found.is_some_and(|it| it.incarnation == incarnation.0 && !it.gone && !it.bad);
                evidence.cancel_deletion(incarnation, is_intact);
                self.deletions.postpone(replica, retry);
            }
        });
    }
}

/// A verified replica goes only while the policy is met without it (I9). Any other goes only while
/// a verified one is left, because it might still be salvaged.
fn judge(
    registry: &Registry,
    context: &Context<'_>,
    replica: ReplicaId,
    record: Option<&ChunkRecord>,
    stripe: Option<&StripeRecords>,
) -> Outcome {
    // A dead datanode reports the replica again when it returns.
    let Some(datanode) = registry.get(replica.datanode).filter(|it| !it.is_dead()) else {
        return Outcome::Keep;
    };
    if registry.is_halted(context.cluster) || datanode.report().accepts_digests() {
        return Outcome::Postpone;
    }
    let Some(record) = record else {
        return Outcome::Delete;
    };
    let listed = record
        .replicas
        .iter()
        .find(|it| it.datanode == replica.datanode.0);
    if listed.is_some_and(|it| it.incarnation == replica.incarnation.0) {
        return Outcome::Keep;
    }
    if record.state() != ChunkState::Sealed {
        return Outcome::Postpone;
    }
    let redundancy = redundancy(record, &views(registry, record));
    let is_safe = match datanode.evidence().was_verified(replica.incarnation) {
        true => redundancy.surplus().is_some(),
        false => {
            redundancy.is_repairable()
                || stripe.is_some_and(|it| StripeView::new(registry, it).is_repairable())
        }
    };
    let (id, used) = stripe.map_or((replica.chunk, record), |it| (it.id(), &it.parent));
    let is_unused = used.live_bytes == 0 && !used.is_held(id, context.cluster);
    if is_unused || is_safe {
        return Outcome::Delete;
    }
    // It occupies a datanode where a copy may be wanted, and is as good as a copy.
    if datanode
        .evidence()
        .can_rejoin(replica.incarnation, context.now)
        && datanode.takes_replicas()
        && listed.is_none()
    {
        return Outcome::Readopt(AddReplica {
            chunk: replica.chunk.0,
            datanode: replica.datanode.0,
            incarnation: replica.incarnation.0,
            epoch: record.epoch,
            length: record.held_length(),
            decided_on: replica_pairs(record),
        });
    }
    Outcome::Postpone
}
