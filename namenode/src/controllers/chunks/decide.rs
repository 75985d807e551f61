//! What a chunk needs: a pure function of its record and what is known about its replicas.
//!
//! A good replica is removed only if neither the count nor the margin needs it (I9). A failed one may
//! hold bytes that are corrupt elsewhere, so it stays until the count is met without it too. If it
//! occupies the only datanode that could take a copy, it stays until a good one was read in full.

use cairn_protocol::ids::{DatanodeId, Incarnation};
use cairn_protocol::messages::admin::DatanodeAdminState;

use super::view::{ReplicaView, holdings, redundancy, staying_places};
use crate::redundancy::{Domains, Holdings, Redundancy, Standing};
use crate::store::records::{ChunkRecord, ChunkState};

/// Compaction must free at least this much of a chunk.
const GAIN_BYTES_MIN: u64 = 64 << 10;

/// The other inputs of a decision.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Circumstances {
    /// An unsealed chunk has timed out, or its writer is unresponsive.
    pub is_seal_due: bool,
    /// No datanode could take a copy now.
    pub no_target: bool,
    /// A copy failed because no replica has some of the bytes.
    pub is_uncopyable: bool,
    /// No file uses the chunk, but a backup does.
    pub held: bool,
    pub domains: Domains,
    /// The number of replicas on dead datanodes that may be restarting.
    pub awaited: usize,
    /// The datanode that balancing wants the chunk to leave.
    pub origin: Option<DatanodeId>,
}

/// The state of a chunk, as the status counts it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    /// Sealed, with the wanted number of live replicas.
    #[default]
    Well,
    /// Open or idle.
    Open,
    /// Sealed without live bytes, until its grace period ends.
    Dead,
    /// Sealed without live bytes, and kept for a backup.
    Held,
    /// Kept for a backup, but without a live replica.
    HeldUnavailable,
    /// Under-replicated, whether open or sealed.
    Under,
    /// Without a live replica.
    Unavailable,
    /// Its end is lost but still used, and the rest is readable.
    Lossy,
    /// Over-replicated.
    Over,
}

/// Why a chunk needs a copy, the most urgent reason first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    /// It is under-replicated, and one more failure would lose it.
    LastReplica,
    /// It is under-replicated, and two more datanodes, or one host or rack, would lose it.
    Degraded,
    /// It is misplaced, and one failure would lose it.
    Crowded,
    /// It is under-replicated, with a larger margin.
    Reduced,
    /// One of its datanodes is being decommissioned.
    Leaving,
    /// It is misplaced, with a larger margin.
    Spread,
}

impl Urgency {
    /// For a chunk that lacks a replica or a fragment.
    pub fn of_repair(holdings: &Holdings) -> Self {
        match holdings.margin().unwrap_or_default() {
            margin if margin.datanodes == 0 => Self::LastReplica,
            margin if margin.datanodes == 1 || margin.is_at_risk(holdings.target.margin) => {
                Self::Degraded
            }
            _ => Self::Reduced,
        }
    }

    /// For a misplaced chunk.
    pub fn of_spread(holdings: &Holdings) -> Self {
        if holdings.is_at_risk() {
            Self::Crowded
        } else {
            Self::Spread
        }
    }

    pub fn is_spread(self) -> bool {
        matches!(self, Self::Crowded | Self::Spread)
    }
}

/// What to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Propose the seal at the epoch of the record.
    Seal,
    /// Have the datanode truncate, sync and seal the replica, which verifies it.
    Confirm(DatanodeId, Incarnation),
    /// Propose the removal of the replica from the record.
    Remove(DatanodeId, Incarnation),
    /// Make one more replica.
    Copy(Urgency),
    /// Make no copy yet, because the missing replicas may return.
    Delay,
    /// Have the datanode read the whole replica.
    Verify(DatanodeId, Incarnation),
    /// Move what the damaged replicas still hold into a new chunk.
    Rewrite,
    /// Propose that the bytes beyond this length are lost: every replica is known to lack them.
    DeclareLost(u64),
}

/// What a chunk needs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Decision {
    pub health: Health,
    pub is_misplaced: bool,
    pub actions: Vec<Action>,
}

pub(super) fn decide(
    record: &ChunkRecord,
    replicas: &[ReplicaView],
    circumstances: Circumstances,
) -> Decision {
    match record.state() {
        // An open chunk without a writer belongs to a compaction that has ended.
        ChunkState::Open if record.writer == 0 => decide_open(record, replicas, true),
        ChunkState::Open | ChunkState::Idle => {
            decide_open(record, replicas, circumstances.is_seal_due)
        }
        ChunkState::Sealed if circumstances.held => decide_held(record, replicas, circumstances),
        ChunkState::Sealed if record.live_bytes == 0 => Decision {
            health: Health::Dead,
            ..Decision::default()
        },
        ChunkState::Sealed => decide_sealed(record, replicas, circumstances),
    }
}

/// Whether at most half of the chunk is live, and the rest is worth reclaiming.
pub(super) fn is_mostly_unused(record: &ChunkRecord) -> bool {
    record.live_bytes <= record.length / 2 && record.length - record.live_bytes >= GAIN_BYTES_MIN
}

/// Whether compaction should empty the chunk. That also retires one whose lost end is unused.
pub(crate) fn is_sparse(record: &ChunkRecord) -> bool {
    record.state() == ChunkState::Sealed
        && record.live_bytes > 0
        && (is_mostly_unused(record) || record.lost_bytes > 0)
}

/// An unsealed chunk is sealed as soon as one of its replicas cannot take new bytes.
fn decide_open(record: &ChunkRecord, replicas: &[ReplicaView], is_due: bool) -> Decision {
    let mut conditions = replicas.iter().map(|view| view.condition);
    let is_broken = conditions.any(|it| !it.is_live() || it.admin != DatanodeAdminState::InService);
    let redundancy = redundancy(record, replicas);
    let health = match redundancy.is_readable() {
        false if record.length > 0 => Health::Unavailable,
        // Even while it is empty, because a commit does not have it examined again.
        true if redundancy.deficit() > 0 => Health::Under,
        _ => Health::Open,
    };
    let actions = Vec::from_iter((is_due || is_broken).then_some(Action::Seal));
    Decision {
        health,
        is_misplaced: false,
        actions,
    }
}

/// A held chunk is repaired like a live one, but not rewritten: the backup refers to its id.
fn decide_held(
    record: &ChunkRecord,
    replicas: &[ReplicaView],
    circumstances: Circumstances,
) -> Decision {
    let mut decision = decide_sealed(record, replicas, circumstances);
    decision.actions.retain(|action| *action != Action::Rewrite);
    decision.health = match decision.health {
        Health::Unavailable => Health::HeldUnavailable,
        _ => Health::Held,
    };
    decision
}

fn decide_sealed(
    record: &ChunkRecord,
    replicas: &[ReplicaView],
    circumstances: Circumstances,
) -> Decision {
    let may_lose_all = record.synced_length == 0 && record.lost_bytes == 0;
    let held = longest_of_all_short(replicas).or_else(|| {
        replicas.iter().any(is_written_off).then_some(())?;
        let awaited = Vec::from_iter(replicas.iter().copied().filter(|it| !is_written_off(it)));
        longest_of_all_short(&awaited).filter(|&held| held >= record.synced_length)
    });
    if let Some(held) = held.filter(|&held| held > 0 || may_lose_all) {
        return Decision {
            health: Health::Unavailable,
            is_misplaced: false,
            actions: vec![Action::DeclareLost(held)],
        };
    }
    let redundancy = redundancy(record, replicas);
    let holdings = holdings(circumstances.domains.target(record), replicas);
    let is_misplaced = redundancy.missing() == 0 && !holdings.is_spread();
    let unconfirmed = replicas
        .iter()
        .filter(|it| it.is(Standing::Unconfirmed) && it.askable);
    let mut actions =
        Vec::from_iter(unconfirmed.map(|it| Action::Confirm(it.datanode, it.incarnation)));
    if redundancy.is_repairable() {
        actions.extend(retire_failed(
            replicas,
            &redundancy,
            circumstances.no_target,
        ));
        actions.extend(replicate(&redundancy, &holdings, circumstances));
        match surplus(replicas, &redundancy, &holdings, circumstances.origin) {
            Some(surplus) => actions.push(remove(surplus, replicas, circumstances.origin)),
            None if is_misplaced => actions.push(Action::Copy(Urgency::of_spread(&holdings))),
            None => {}
        }
    } else if !redundancy.is_readable() {
        actions.extend(salvage(replicas, circumstances));
    }
    let health = if !redundancy.is_readable() {
        Health::Unavailable
    } else if record.lost_bytes > 0 {
        Health::Lossy
    } else {
        health_of_readable(&redundancy)
    };
    Decision {
        health,
        is_misplaced,
        actions,
    }
}

/// The operator ends the wait for an absent replica of an unsynced tail by decommissioning its datanode.
fn is_written_off(replica: &ReplicaView) -> bool {
    replica.condition.admin == DatanodeAdminState::Decommissioning
        && replica.short_length.is_none()
        && (replica.is(Standing::Away) || replica.empty)
}

pub(super) fn health_of_readable(redundancy: &Redundancy) -> Health {
    if redundancy.deficit() > 0 {
        Health::Under
    } else if redundancy.lists_too_many() {
        Health::Over
    } else {
        Health::Well
    }
}

/// The length of the longest replica, if all failed only because they are too short. A replica that
/// is away or failed in another way may have what the others lack.
fn longest_of_all_short(replicas: &[ReplicaView]) -> Option<u64> {
    let lengths: Option<Vec<u64>> = replicas.iter().map(|view| view.short_length).collect();
    lengths?.into_iter().max()
}

fn replicate(
    redundancy: &Redundancy,
    holdings: &Holdings,
    circumstances: Circumstances,
) -> Option<Action> {
    if redundancy.missing() == 0 {
        return None;
    }
    Some(if redundancy.deficit() == 0 {
        Action::Copy(Urgency::Leaving)
    } else if !redundancy.survives_loss() {
        Action::Copy(Urgency::LastReplica)
    } else if redundancy.missing() <= circumstances.awaited {
        Action::Delay
    } else {
        Action::Copy(Urgency::of_repair(holdings))
    })
}

/// Without a live replica, a copy is assembled from the damaged ones, unless all end too early.
fn salvage(replicas: &[ReplicaView], circumstances: Circumstances) -> Option<Action> {
    let has_end = |it: &ReplicaView| it.is_salvageable() && it.askable && it.short_length.is_none();
    if !replicas.iter().any(has_end) {
        return None;
    }
    // A rewrite abandons the old replicas, so none may be one that could return intact.
    let is_final = replicas
        .iter()
        .all(|it| it.is(Standing::Failed) && !it.unreadable);
    if is_final && (circumstances.no_target || circumstances.is_uncopyable) {
        return Some(Action::Rewrite);
    }
    (!circumstances.no_target).then_some(Action::Copy(Urgency::LastReplica))
}

/// What to do about failed replicas while there is a good one.
fn retire_failed(
    replicas: &[ReplicaView],
    redundancy: &Redundancy,
    no_target: bool,
) -> Vec<Action> {
    let good = || replicas.iter().filter(|view| view.is(Standing::Good));
    let is_safe = redundancy.surplus().is_some() || (no_target && good().any(|view| view.proven));
    let failed = replicas.iter().filter(|view| view.is(Standing::Failed));
    let (may_go, must_stay): (Vec<&ReplicaView>, Vec<_>) =
        failed.partition(|it| it.empty || is_safe);
    let mut actions = Vec::from_iter(may_go.iter().map(|it| remove(it, replicas, None)));
    if !must_stay.is_empty()
        && no_target
        && let Some(view) = good().find(|view| view.askable)
    {
        actions.push(Action::Verify(view.datanode, view.incarnation));
    }
    actions
}

/// Removes a replica, once those that take its place have been read in full: it may be the only one
/// without silent corruption. Readopted ones are read before any removal, which may erase their sign.
pub(super) fn remove(
    replica: &ReplicaView,
    replicas: &[ReplicaView],
    origin: Option<DatanodeId>,
) -> Action {
    let others = || {
        replicas
            .iter()
            .filter(|it| it.datanode != replica.datanode && it.condition.is_dependable())
    };
    // A move has just checked every byte of its copy.
    let may_be_best = replica.is(Standing::Good) && origin != Some(replica.datanode);
    // A decommission trades one replica for one.
    let newest = others().map(|it| it.incarnation).max();
    let takes_over =
        |it: &ReplicaView| !replica.condition.is_leaving() || Some(it.incarnation) == newest;
    match others().find(|it| !it.proven && (it.is_readopted || (may_be_best && takes_over(it)))) {
        Some(unread) => Action::Verify(unread.datanode, unread.incarnation),
        None => Action::Remove(replica.datanode, replica.incarnation),
    }
}

/// The worst placed replica that is not needed (I9). The next examination looks for another.
fn surplus<'a>(
    replicas: &'a [ReplicaView],
    redundancy: &Redundancy,
    holdings: &Holdings,
    origin: Option<DatanodeId>,
) -> Option<&'a ReplicaView> {
    let surplus = redundancy.surplus()?;
    let is_spare = |it: &ReplicaView| it.is(Standing::Good) && !holdings.needs((0, it.site()));
    let replaced = replicas
        .iter()
        .find(|it| !it.condition.is_staying() && (it.is(Standing::Away) || is_spare(it)));
    if replaced.is_some() || surplus == 0 {
        return replaced;
    }
    let places = staying_places(replicas);
    let dependable = replicas
        .iter()
        .filter(|it| it.condition.is_dependable() && is_spare(it));
    dependable.max_by_key(|it| {
        let crowding = it.condition.place.crowding(&places);
        (
            crowding,
            Some(it.datanode) == origin,
            it.fullness,
            it.incarnation,
        )
    })
}

#[cfg(test)]
mod tests;
