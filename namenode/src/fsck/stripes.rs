//! Checks coded chunks. Files in a surviving data fragment stay readable whatever else is lost.

use std::ops::Range;

use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::admin::FsckProblem;
use cairn_protocol::messages::stripe::Stripe;

use super::{Evidence, MAY_RETURN};
use crate::redundancy::Standing;
use crate::store::records::ReplicaRecord;
use crate::store::stripe::StripeRecords;

/// What is wrong with a stripe.
pub(super) struct StripeProblem {
    pub problem: FsckProblem,
    /// It is not known yet which files are lost.
    pub is_salvaging: bool,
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
    let is_reachable =
        |it: &ReplicaRecord| evidence.alive.contains(&it.datanode.into()) && missing(it).is_none();
    let is_salvaging = live < needed
        && count(records, is_reachable) >= needed
        && evidence.rescued.contains(&records.id());
    let (kind, advice) = if live == code.width() {
        evidence.is_misplaced(&records.parent, &records.fragments).then_some(("misplaced", "too many share a datanode, host or rack, and they move when another datanode can take them"))?
    } else if live >= needed {
        ("degraded", "the missing ones will be rebuilt")
    } else if is_salvaging {
        (
            "damaged",
            "the intact data is being salvaged if two datanodes have space for it: `dfs status` shows the progress or the obstacle; run fsck again afterwards to list the lost files",
        )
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
    } else if evidence.may_return {
        ("unavailable", MAY_RETURN)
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
        is_salvaging,
        stripe,
        is_live: records
            .fragments
            .iter()
            .map(|it| evidence.redundancy(it).is_readable())
            .collect(),
    })
}
