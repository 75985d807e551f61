//! Checks coded chunks. Files in a surviving data fragment stay readable whatever else is lost.

use std::ops::Range;

use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::admin::{DatanodeAdminState, FsckProblem};
use cairn_protocol::messages::stripe::Stripe;

use super::Evidence;
use crate::redundancy::Standing;
use crate::store::records::ReplicaRecord;
use crate::store::stripe::{self, StripeRecords};
use crate::store::{Read, StoreError, chunk, replica};

/// What is wrong with a stripe.
pub(super) struct StripeProblem {
    pub problem: FsckProblem,
    stripe: Stripe,
    is_live: Vec<bool>,
}

impl StripeProblem {
    /// Whether the problem concerns these bytes of the coded chunk.
    pub fn affects(&self, range: Range<u64>) -> bool {
        !self.problem.severe
            || self
                .stripe
                .split(range)
                .any(|(index, _)| self.is_live.get(index) != Some(&true))
    }

    /// The problem of a file that is readable although others in the stripe are not.
    pub fn for_survivor(&self) -> FsckProblem {
        let message = format!(
            "chunk {}: the fragments with this data are healthy, but too few others are left to protect it",
            ChunkId(self.stripe.chunk)
        );
        FsckProblem {
            kind: "degraded".to_owned(),
            message,
            path: Vec::new(),
            severe: false,
        }
    }
}

/// How many fragments have such a replica.
fn count(records: &StripeRecords, counts: impl Fn(&ReplicaRecord) -> bool) -> usize {
    records
        .fragments
        .iter()
        .filter(|it| it.replicas.iter().any(&counts))
        .count()
}

pub(super) fn check(records: &StripeRecords, evidence: &Evidence) -> Option<StripeProblem> {
    let (stripe, code) = (records.stripe, records.stripe.code);
    let live = count(records, |it| evidence.condition(it).is_live());
    let missing = |it: &ReplicaRecord| evidence.missing.get(&it.incarnation.into());
    let may_return = |it: &ReplicaRecord| {
        evidence.condition(it).standing != Standing::Failed || missing(it) == Some(&true)
    };
    let needed = code.data as usize;
    let (kind, advice) = if live == code.width() {
        is_misplaced(records, evidence).then_some(("misplaced", "too many share a datanode, host or rack, and they move when another datanode can take them"))?
    } else if live >= needed {
        ("degraded", "the missing ones will be rebuilt")
    } else if count(records, may_return) >= needed {
        (
            "unavailable",
            "start the dead datanodes, and restore the volumes that are out of service",
        )
    } else if count(records, |it| missing(it) != Some(&false)) >= needed {
        (
            "damaged",
            "the others are corrupt or absent, and the cluster repairs what it can; if this lasts with all datanodes alive, restore or delete the file",
        )
    } else {
        ("lost", "too few are left")
    };
    let message = format!(
        "chunk {} ({code}): healthy fragments {live} of {}, {} bytes used: {advice}",
        records.id(),
        code.width(),
        records.parent.live_bytes
    );
    Some(StripeProblem {
        problem: FsckProblem {
            kind: kind.to_owned(),
            message,
            path: Vec::new(),
            severe: live < needed,
        },
        stripe,
        is_live: records
            .fragments
            .iter()
            .map(|it| evidence.redundancy(it).is_readable())
            .collect(),
    })
}

fn is_misplaced(records: &StripeRecords, evidence: &Evidence) -> bool {
    let newest = records.fragments.iter().filter_map(|it| it.replicas.last());
    let sites = newest.map(|it| (it.datanode.into(), evidence.condition(it).place));
    evidence.domains.capacity(records.stripe.code, sites) < records.stripe.code.width()
}

/// A stripe in use that has fewer than K fragments without the datanode and those in maintenance.
/// Reads all stripes of the datanode. Blocks.
pub(crate) fn stripe_that_needs(
    read: &impl Read,
    datanode: DatanodeId,
    evidence: &Evidence,
) -> Result<Option<Stripe>, StoreError> {
    let is_serving = |it: &ReplicaRecord| {
        let condition = evidence.condition(it);
        condition.is_live() && condition.admin != DatanodeAdminState::Maintenance
    };
    let mut found = None;
    replica::scan(read, datanode, ChunkId(0), &mut |id| {
        if let Some(records) = stripe::of(read, &chunk::get(read, id)?.unwrap_or_default())? {
            let left = count(&records, |it| is_serving(it) && it.datanode != datanode.0);
            let is_needed =
                left < count(&records, is_serving).min(records.stripe.code.data as usize);
            found = (is_needed && records.parent.live_bytes > 0).then_some(records.stripe);
        }
        Ok(found.is_none())
    })?;
    Ok(found)
}
