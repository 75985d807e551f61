//! What a coded chunk needs: a pure function of its records and what is known about its replicas.
//!
//! Fragments are counted, not replicas, so a duplicate never hides a missing fragment. A replica
//! that may hold intact cells stays until its fragment has a dependable one (I9).

use std::ops::Range;

use cairn_protocol::ids::DatanodeId;

use super::decide::{Action, Health, Urgency};
use super::view::{ReplicaView, redundancy, views};
use crate::controllers::datanodes::registry::Registry;
use crate::redundancy::{Redundancy, Standing};
use crate::spread::{Domains, Excess, Site};
use crate::store::stripe::StripeRecords;

/// A stripe's records, joined with what the registry knows.
pub(crate) struct StripeView<'a> {
    pub records: &'a StripeRecords,
    /// The replicas of each fragment.
    pub replicas: Vec<Vec<ReplicaView>>,
    domains: Domains,
    /// Its dead datanodes that may be restarting.
    awaited: Vec<DatanodeId>,
}

/// What a stripe needs.
#[derive(Debug, Default)]
pub(crate) struct StripeDecision {
    pub health: Health,
    pub is_misplaced: bool,
    /// Each with the index of its fragment.
    pub actions: Vec<(usize, Action)>,
}

impl StripeDecision {
    /// The fragments that need a new replica, the most urgent first.
    pub fn copies(&self) -> Vec<(Urgency, usize)> {
        let mut copies = Vec::from_iter(self.actions.iter().filter_map(|it| match *it {
            (index, Action::Copy(urgency)) => Some((urgency, index)),
            _ => None,
        }));
        copies.sort_unstable();
        copies
    }
}

impl<'a> StripeView<'a> {
    pub fn new(registry: &Registry, records: &'a StripeRecords) -> Self {
        let replicas = Vec::from_iter(records.fragments.iter().map(|it| views(registry, it)));
        let away = replicas
            .iter()
            .flatten()
            .filter(|it| it.is(Standing::Away))
            .map(|it| it.datanode);
        let awaited = away
            .filter(|id| registry.get(*id).is_some_and(|it| it.is_awaited()))
            .collect();
        Self {
            records,
            replicas,
            domains: registry.topology().domains,
            awaited,
        }
    }

    pub fn redundancy(&self, index: usize) -> Redundancy {
        redundancy(&self.records.fragments[index], &self.replicas[index])
    }

    /// How many more fragments than K have such a replica; `None` if fewer do.
    fn spare(&self, counts: impl Fn(&ReplicaView) -> bool) -> Option<usize> {
        let count = self
            .replicas
            .iter()
            .filter(|it| it.iter().any(&counts))
            .count();
        count.checked_sub(self.records.stripe.code.data as usize)
    }

    /// Whether K fragments are verified.
    pub fn is_repairable(&self) -> bool {
        self.spare(|it| it.is(Standing::Good)).is_some()
    }

    /// The ranges of the coded chunk whose data fragments have no good replica.
    pub fn missing_ranges(&self) -> impl Iterator<Item = Range<u64>> {
        let stripe = self.records.stripe;
        let missing = (0..u64::from(stripe.code.data))
            .filter(|it| !self.redundancy(*it as usize).is_repairable());
        missing.map(move |it| {
            stripe.length.min(it * stripe.body_len())
                ..stripe.length.min((it + 1) * stripe.body_len())
        })
    }

    /// Whether each fragment has exactly one replica, which is dependable.
    pub fn is_exact(&self) -> bool {
        (0..self.replicas.len()).all(|it| self.redundancy(it).is_exact())
    }

    /// Where the other fragments stay, or are expected to return.
    pub fn sites_beside(&self, index: usize) -> Vec<Site> {
        let others = self.replicas.iter().enumerate().filter(|it| it.0 != index);
        let stays =
            |it: &&ReplicaView| it.condition.is_staying() || self.awaited.contains(&it.datanode);
        others
            .filter_map(|it| it.1.iter().rfind(stays))
            .map(ReplicaView::site)
            .collect()
    }

    /// The excess of a fragment if it were at `site`.
    pub fn excess(&self, index: usize, site: Site) -> Excess {
        self.domains
            .excess(self.records.stripe.code, site, &self.sites_beside(index))
    }

    /// `origin` is the datanode that a move wants a fragment to leave.
    pub fn decide(&self, is_held: bool, origin: Option<DatanodeId>) -> StripeDecision {
        let mut decision = StripeDecision {
            health: Health::Dead,
            ..StripeDecision::default()
        };
        if self.records.parent.live_bytes == 0 && !is_held {
            return decision;
        }
        let spare = self.spare(|it| it.condition.is_live());
        for (index, replicas) in self.replicas.iter().enumerate() {
            let is_misplaced = matches!(replicas[..], [only] if only.condition.is_staying() && !self.excess(index, only.site()).is_zero());
            decision.is_misplaced |= is_misplaced;
            let unconfirmed = replicas
                .iter()
                .filter(|it| it.is(Standing::Unconfirmed) && it.askable);
            let actions = unconfirmed
                .map(|it| Action::Confirm(it.datanode, it.incarnation))
                .chain(
                    self.surplus(index, origin)
                        .map(|it| Action::Remove(it.datanode, it.incarnation)),
                )
                .chain(self.copy(index, spare, is_misplaced));
            decision
                .actions
                .extend(actions.map(|action| (index, action)));
        }
        decision.health = match spare {
            None if is_held => Health::HeldUnavailable,
            None => Health::Unavailable,
            Some(_) if is_held => Health::Held,
            Some(spare) if spare < self.records.stripe.code.parity as usize => Health::Under,
            Some(_) if self.replicas.iter().any(|it| it.len() > 1) => Health::Over,
            Some(_) => Health::Well,
        };
        decision
    }

    fn copy(&self, index: usize, spare: Option<usize>, is_misplaced: bool) -> Option<Action> {
        let own = self.redundancy(index);
        if own.missing() == 0 {
            return (is_misplaced && own.is_exact()).then_some(Action::Copy(Urgency::Spread));
        }
        if own.is_readable() {
            return own
                .is_repairable()
                .then_some(Action::Copy(Urgency::Leaving));
        }
        // Damaged replicas count as sources, because each cell may have other intact ones.
        self.spare(|it| it.askable && (it.condition.is_live() || it.is_salvageable()))?;
        Some(match spare {
            None | Some(0) => Action::Copy(Urgency::LastReplica),
            Some(_)
                if self.replicas[index]
                    .iter()
                    .any(|it| self.awaited.contains(&it.datanode)) =>
            {
                Action::Delay
            }
            Some(_) => Action::Copy(Urgency::Degraded),
        })
    }

    /// One replica that the fragment does not need.
    fn surplus(&self, index: usize, origin: Option<DatanodeId>) -> Option<&ReplicaView> {
        let replicas = self.replicas[index].iter();
        let Some(surplus) = self.redundancy(index).surplus() else {
            // Its datanode is usually the best place for the rebuilt fragment.
            return replicas.clone().find(|it| it.empty && self.is_repairable());
        };
        let replaced = replicas
            .clone()
            .find(|it| !it.condition.is_staying() && !it.is(Standing::Unconfirmed));
        let dependable = replicas.filter(|it| surplus > 0 && it.condition.is_dependable());
        replaced.or_else(|| {
            dependable.max_by_key(|it| {
                (
                    self.excess(index, it.site()),
                    Some(it.datanode) == origin,
                    it.fullness,
                    it.incarnation,
                )
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::stripe::Stripe;

    use super::*;
    use crate::store::records::{ChunkRecord, ReplicaRecord};

    /// Trap 6, after HDFS-14699.
    #[test]
    fn a_duplicate_does_not_hide_a_missing_fragment() {
        let fragment = |holders: &[u64]| ChunkRecord {
            replication: 1,
            replicas: holders
                .iter()
                .map(|&it| ReplicaRecord {
                    datanode: it,
                    incarnation: it,
                })
                .collect(),
            ..ChunkRecord::default()
        };
        let records = StripeRecords {
            stripe: Stripe {
                code: "rs-2-1".parse().unwrap(),
                ..Stripe::default()
            },
            parent: ChunkRecord {
                live_bytes: 1,
                ..ChunkRecord::default()
            },
            fragments: vec![fragment(&[1, 2]), fragment(&[2]), fragment(&[3])],
        };
        let mut view = StripeView::new(&Registry::default(), &records);
        for replica in view.replicas[..2].iter_mut().flatten() {
            (replica.condition.standing, replica.askable) = (Standing::Good, true);
        }
        let decision = view.decide(false, None);
        assert_eq!(decision.health, Health::Under);
        assert_eq!(decision.copies()[0], (Urgency::LastReplica, 2));
        assert_eq!(decision.actions[0], (0, Action::Remove(2.into(), 2.into())));
    }
}
