//! What one process of a datanode has shown about its replicas (ADR 2). A restart discards it.

use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::{ChunkId, Incarnation};
use cairn_protocol::messages::datanode::ReplicaState;
use roaring::RoaringTreemap;
use tokio::time::Instant;

use crate::redundancy::Standing;

/// Why a replica does not match its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    pub code: ErrorCode,
    /// Its length, if its only fault is that it is unsealed and ends too early.
    pub short_length: Option<u64>,
    /// Some blocks beyond `short_length` can be read.
    has_stranded_blocks: bool,
    /// Its files exist but cannot be read. After a restart of the datanode they might.
    pub unreadable: bool,
}

impl Fault {
    /// The fault of a replica that failed with `code`, while its datanode has the chunk in `state`.
    pub fn new(code: ErrorCode, incarnation: Incarnation, state: Option<&ReplicaState>) -> Self {
        let is_short = |state: &&ReplicaState| {
            let is_same = state.incarnation == incarnation.0 && code == ErrorCode::WrongLength;
            // A power loss took all of it, including the header that holds its incarnation.
            let is_void = state.incarnation == 0 && state.length == 0;
            (is_same || is_void) && !state.sealed && !state.bad && !state.gone
        };
        Self {
            code,
            short_length: state.filter(is_short).map(|state| state.length),
            has_stranded_blocks: state.is_some_and(|state| state.has_stranded_blocks),
            unreadable: state.is_some_and(|state| state.bad && !state.gone && state.length == 0),
        }
    }

    /// The fault in a chunk with this synced length. A gap below that length is damage, not a torn
    /// append, so the replica is more than short: its stranded blocks may be the last copies.
    pub fn given_synced_length(mut self, synced_length: u64) -> Self {
        if self.has_stranded_blocks {
            self.short_length.take_if(|length| *length < synced_length);
        }
        self
    }

    /// Whether the replica holds nothing that could be read.
    pub fn is_empty(&self) -> bool {
        self.code == ErrorCode::NoReplica || self.short_length == Some(0)
    }
}

/// The instructions to delete one replica.
#[derive(Clone, Copy, Debug, Default)]
struct PendingDeletion {
    /// The datanode has not replied to the latest one.
    is_ordered: bool,
    /// A request failed. The datanode may still execute it until this time.
    in_doubt_until: Option<Instant>,
}

/// The evidence about one datanode's replicas, by incarnation.
#[derive(Debug, Default)]
pub(crate) struct ReplicaEvidence {
    /// They confirmed the epoch and length of the seal. Only this set has most of the replicas.
    verified: RoaringTreemap,
    /// They are unlisted, but have all bytes of their chunk.
    spare: RoaringTreemap,
    /// The spare ones that a full report showed, as after an outage.
    returned: RoaringTreemap,
    /// They were listed again, and have not been read in full since.
    unread: RoaringTreemap,
    /// Their deletion was ordered, so they may vanish at any moment.
    leaving: BTreeMap<Incarnation, PendingDeletion>,
    failed: BTreeMap<Incarnation, Fault>,
    /// They were read in full, so that another replica of their chunk may go.
    proven: BTreeSet<Incarnation>,
    /// They could not be synced because their disk hangs.
    hanging: BTreeMap<Incarnation, ChunkId>,
}

impl ReplicaEvidence {
    pub(super) fn standing(&self, replica: Incarnation, is_dead: bool) -> Standing {
        if self.failed.contains_key(&replica) {
            Standing::Failed
        } else if is_dead || self.is_hanging(replica) {
            Standing::Away
        } else if self.verified.contains(replica.0) {
            Standing::Good
        } else {
            Standing::Unconfirmed
        }
    }

    /// Returns whether its standing changed. A failed replica becomes only unconfirmed, and is asked
    /// again: the confirmation may be older than the failure.
    pub fn verify(&mut self, replica: Incarnation) -> bool {
        self.failed.remove(&replica).is_some() || self.verified.insert(replica.0)
    }

    /// Verifies those that have not failed: a failure may be newer than the digest that matched.
    pub fn verify_all<'a>(&mut self, sets: impl Iterator<Item = &'a RoaringTreemap>) {
        sets.for_each(|replicas| self.verified |= replicas);
        for failed in self.failed.keys() {
            self.verified.remove(failed.0);
        }
    }

    /// Returns whether the replica was verified.
    pub fn unverify(&mut self, replica: Incarnation) -> bool {
        self.verified.remove(replica.0)
    }

    pub fn fail(&mut self, replica: Incarnation, fault: Fault) {
        self.unverify(replica);
        self.clear_proof(replica);
        self.failed.insert(replica, fault);
    }

    pub fn fault(&self, replica: Incarnation) -> Option<Fault> {
        self.failed.get(&replica).copied()
    }

    pub fn faults(&self) -> &BTreeMap<Incarnation, Fault> {
        &self.failed
    }

    pub fn clear_fault(&mut self, replica: Incarnation) {
        self.failed.remove(&replica);
    }

    /// Records that all bytes were read and are right. Returns false unless the replica is verified.
    pub fn prove(&mut self, replica: Incarnation) -> bool {
        let is_verified = self.verified.contains(replica.0);
        self.unread.remove(replica.0);
        self.proven.extend(is_verified.then_some(replica));
        is_verified
    }

    pub fn is_proven(&self, replica: Incarnation) -> bool {
        self.proven.contains(&replica)
    }

    pub fn clear_proof(&mut self, replica: Incarnation) {
        self.proven.remove(&replica);
    }

    pub fn mark_hanging(&mut self, replica: Incarnation, chunk: ChunkId) {
        self.hanging.insert(replica, chunk);
    }

    pub fn is_hanging(&self, replica: Incarnation) -> bool {
        self.hanging.contains_key(&replica)
    }

    /// All disks respond again. Returns the chunks that were affected.
    pub(super) fn clear_hanging(&mut self) -> impl Iterator<Item = ChunkId> + use<> {
        std::mem::take(&mut self.hanging).into_values()
    }

    /// Records that an unlisted replica has all bytes of its chunk.
    pub fn add_spare(&mut self, replica: Incarnation, has_returned: bool) {
        self.spare.insert(replica.0);
        self.returned.extend(has_returned.then_some(replica.0));
    }

    /// The replica is listed again, damaged or gone.
    pub fn remove_spare(&mut self, replica: Incarnation) {
        self.spare.remove(replica.0);
        self.returned.remove(replica.0);
    }

    pub fn has_returned(&self, replica: Incarnation) -> bool {
        self.returned.contains(replica.0)
    }

    /// Whether an unlisted replica is known to have all bytes of its chunk.
    pub fn is_intact(&self, replica: Incarnation) -> bool {
        (self.verified.contains(replica.0) || self.spare.contains(replica.0))
            && !self.failed.contains_key(&replica)
    }

    /// Whether the replica is intact, and no instruction to delete it can still take effect.
    pub fn can_rejoin(&self, replica: Incarnation, now: Instant) -> bool {
        let deletion = self.leaving.get(&replica).copied().unwrap_or_default();
        self.is_intact(replica) && !deletion.is_ordered && deletion.in_doubt_until <= Some(now)
    }

    pub fn begin_deletion(&mut self, replica: Incarnation) {
        if self.unverify(replica) {
            self.spare.insert(replica.0);
        }
        self.clear_proof(replica);
        self.leaving.entry(replica).or_default().is_ordered = true;
    }

    pub fn doubt_deletion(&mut self, replica: Incarnation, until: Instant) {
        let deletion = self.leaving.entry(replica).or_default();
        (deletion.is_ordered, deletion.in_doubt_until) = (false, Some(until));
    }

    pub fn end_deletion(&mut self, replica: Incarnation) {
        self.leaving.remove(&replica);
        self.remove_spare(replica);
        self.unread.remove(replica.0);
    }

    pub fn readopt(&mut self, replica: Incarnation) {
        self.end_deletion(replica);
        self.clear_proof(replica);
        self.unread.insert(replica.0);
    }

    pub fn is_unread(&self, replica: Incarnation) -> bool {
        self.unread.contains(replica.0)
    }

    /// The latest instruction was refused, or never sent.
    pub fn cancel_deletion(&mut self, replica: Incarnation) {
        if let Some(until) = self
            .leaving
            .remove(&replica)
            .and_then(|it| it.in_doubt_until)
        {
            self.doubt_deletion(replica, until);
        }
    }
}
