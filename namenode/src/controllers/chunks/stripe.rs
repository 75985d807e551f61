//! What a coded chunk needs: a pure function of its records and what is known about its replicas.
//!
//! Fragments are counted, not replicas, so a duplicate never hides a missing fragment. A replica
//! that may hold intact cells stays until its fragment has a dependable one (I9).

use std::ops::Range;

use cairn_protocol::ids::DatanodeId;

use super::decide::{Action, Health, Urgency, remove};
use super::view::{ReplicaView, redundancy, views};
use crate::controllers::datanodes::registry::Registry;
use crate::redundancy::{Excess, Holdings, Redundancy, Site, Standing};
use crate::store::stripe::StripeRecords;

/// A stripe's records, joined with what the registry knows.
pub(crate) struct StripeView<'a> {
    pub records: &'a StripeRecords,
    /// The replicas of each fragment.
    pub replicas: Vec<Vec<ReplicaView>>,
    pub holdings: Holdings,
    /// Where each fragment stays or is expected to return. Of several replicas, the best placed.
    sites: Vec<Option<Site>>,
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
        let awaited =
            Vec::from_iter(away.filter(|id| registry.get(*id).is_some_and(|it| it.is_awaited())));
        let stays = |it: &&ReplicaView| it.condition.is_staying() || awaited.contains(&it.datanode);
        let target = registry.topology().domains.coded(records.stripe.code);
        let mut view = Self {
            records,
            holdings: Holdings::of(target, &records.fragments, |it| registry.condition(it)),
            sites: replicas
                .iter()
                .map(|it| it.iter().rfind(stays).map(ReplicaView::site))
                .collect(),
            replicas,
            awaited,
        };
        // Each choice can change the best one of another fragment.
        for _ in 0..records.fragments.len() {
            if !view.improve_sites() {
                break;
            }
        }
        view
    }

    /// Chooses the best placed replica of each duplicated fragment. Returns whether any changed.
    fn improve_sites(&mut self) -> bool {
        let mut has_changed = false;
        for (index, replicas) in self.replicas.iter().enumerate().filter(|it| it.1.len() > 1) {
            let staying = replicas.iter().filter(|it| it.condition.is_staying());
            let best = staying
                .map(ReplicaView::site)
                .min_by_key(|it| (self.rank(index, *it), Some(*it) != self.sites[index]));
            if best.is_some() && best != self.sites[index] {
                (self.sites[index], has_changed) = (best, true);
            }
        }
        has_changed
    }

    /// Whether it reaches its target without duplicates.
    fn is_spread(&self) -> bool {
        let margin = self
            .holdings
            .margin_of(|it| self.sites[it.piece].is_some_and(|site| site.0 == it.datanode));
        margin.is_some_and(|it| it.reaches(self.holdings.target.margin))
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

    /// The ranges of the coded chunk whose data fragments have no replica to read from.
    pub fn missing_ranges(&self) -> impl Iterator<Item = Range<u64>> {
        let stripe = self.records.stripe;
        let missing = (0..u64::from(stripe.code.data)).filter(|it| {
            !self.replicas[*it as usize]
                .iter()
                .any(|it| it.is(Standing::Good) || it.is_salvageable())
        });
        missing.map(move |it| {
            stripe.length.min(it * stripe.body_len())
                ..stripe.length.min((it + 1) * stripe.body_len())
        })
    }

    /// Whether one of its datanodes is being decommissioned.
    pub fn has_leaving(&self) -> bool {
        self.replicas
            .iter()
            .flatten()
            .any(|it| it.condition.is_leaving())
    }

    /// Whether each fragment has exactly one replica, which is dependable.
    pub fn is_exact(&self) -> bool {
        (0..self.replicas.len()).all(|it| self.redundancy(it).is_exact())
    }

    /// Where the other fragments stay, or are expected to return.
    pub fn sites_beside(&self, index: usize) -> Vec<Site> {
        let others = self.sites.iter().enumerate().filter(|it| it.0 != index);
        others.filter_map(|it| *it.1).collect()
    }

    /// The excess of a fragment if it were at `site`.
    pub fn excess(&self, index: usize, site: Site) -> Excess {
        self.holdings.target.excess(site, &self.sites_beside(index))
    }

    /// How badly a fragment would be placed at `site`.
    fn rank(&self, index: usize, site: Site) -> (Excess, (usize, usize)) {
        let places = Vec::from_iter(self.sites_beside(index).iter().map(|it| it.1));
        (self.excess(index, site), site.1.crowding(&places))
    }

    /// Whether K fragments can be asked for. Damaged ones count, because each cell may have K intact.
    pub fn may_be_decodable(&self) -> bool {
        self.spare(|it| it.askable && (it.condition.is_live() || it.is_salvageable()))
            .is_some()
    }

    /// Whether too few fragments are left even if every datanode that is not leaving returns.
    pub fn is_beyond_repair(&self) -> bool {
        self.spare(|it| !(it.empty || it.is(Standing::Away) && it.condition.is_leaving()))
            .is_none()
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
        // Two removals that are each harmless may lower the margin together.
        let surplus = (0..self.replicas.len()).find_map(|it| Some((it, self.surplus(it, origin)?)));
        decision
            .actions
            .extend(surplus.map(|(index, it)| (index, remove(it, &self.replicas[index], origin))));
        let is_spread = self.is_spread();
        for (index, replicas) in self.replicas.iter().enumerate() {
            let is_misplaced = !is_spread
                && self.redundancy(index).missing() == 0
                && self.sites[index].is_some_and(|it| !self.excess(index, it).is_zero());
            decision.is_misplaced |= is_misplaced;
            let unconfirmed = replicas
                .iter()
                .filter(|it| it.is(Standing::Unconfirmed) && it.askable);
            let actions = unconfirmed
                .map(|it| Action::Confirm(it.datanode, it.incarnation))
                .chain(self.copy(index, is_misplaced && surplus.is_none()));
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

    fn copy(&self, index: usize, should_move: bool) -> Option<Action> {
        let own = self.redundancy(index);
        if own.missing() == 0 {
            return (should_move && own.is_repairable())
                .then(|| Action::Copy(Urgency::of_spread(&self.holdings)));
        }
        if own.is_readable() {
            return own
                .is_repairable()
                .then_some(Action::Copy(Urgency::Leaving));
        }
        let is_awaited = self.replicas[index]
            .iter()
            .any(|it| self.awaited.contains(&it.datanode));
        self.may_be_decodable()
            .then(|| match Urgency::of_repair(&self.holdings) {
                urgency if is_awaited && urgency != Urgency::LastReplica => Action::Delay,
                urgency => Action::Copy(urgency),
            })
    }

    /// One replica that neither the fragment nor the margin needs.
    fn surplus(&self, index: usize, origin: Option<DatanodeId>) -> Option<&ReplicaView> {
        let replicas = self.replicas[index].iter();
        let Some(surplus) = self.redundancy(index).surplus() else {
            // Its datanode is usually the best place for the rebuilt fragment.
            return replicas.clone().find(|it| it.empty && self.is_repairable());
        };
        let is_spare = |it: &&ReplicaView| {
            !(it.condition.is_live() && self.holdings.needs((index, it.site())))
        };
        let replaced = replicas
            .clone()
            .find(|it| !it.condition.is_staying() && !it.is(Standing::Unconfirmed) && is_spare(it));
        let dependable = replicas.filter(|it| surplus > 0 && it.condition.is_dependable());
        let worst = dependable.clone().max_by_key(|it| {
            (
                self.rank(index, it.site()),
                Some(it.datanode) == origin,
                it.fullness,
                it.incarnation,
            )
        });
        let duplicates = dependable.filter(|it| Some(it.site()) != self.sites[index]);
        replaced.or_else(|| worst.into_iter().chain(duplicates).find(is_spare))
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
            replica.proven = true;
        }
        for replica in &mut view.holdings.replicas[..3] {
            replica.condition.standing = Standing::Good;
        }
        let decision = view.decide(false, None);
        assert_eq!(decision.health, Health::Under);
        assert_eq!(decision.copies()[0], (Urgency::LastReplica, 2));
        assert_eq!(decision.actions[0], (0, Action::Remove(2.into(), 2.into())));
    }
}
