//! Examines a coded chunk together with its fragments. They share one entry of the tracker, so
//! only one fragment of a stripe is copied at a time.

use super::Inventory;
use super::agenda::Trigger;
use super::decide::{Action, Health, is_sparse};
use super::examine::{Context, rewrite_bytes};
use super::proposal::Proposal;
use super::stripe::{StripeDecision, StripeView};
use super::tracker::{CopyStage, Entry};
use crate::controllers::datanodes::registry::Registry;
use crate::redundancy::Standing;
use crate::store::stripe::StripeRecords;

impl Inventory {
    pub fn assess_stripe(&self, context: &Context<'_>, view: &StripeView<'_>) -> StripeDecision {
        let id = view.records.id();
        view.decide(
            view.records.parent.is_held(id, context.cluster),
            self.transfers.origin(id),
        )
    }

    pub(super) fn examine_stripe(
        &mut self,
        registry: &mut Registry,
        context: &Context<'_>,
        records: &StripeRecords,
    ) -> Vec<Proposal> {
        let adoptions = records
            .iter()
            .filter_map(|(id, record)| self.next_adoption(registry, id, record, context.cluster));
        let adoptions = Vec::from_iter(adoptions.map(Proposal::Adopt));
        if !adoptions.is_empty() {
            return adoptions;
        }
        let (id, view) = (records.id(), StripeView::new(registry, records));
        let mut decision = self.assess_stripe(context, &view);
        if registry.is_halted(context.cluster) && !decision.actions.is_empty() {
            decision.actions.retain(|&(index, action)| {
                self.is_allowed_while_halted(registry, records.stripe.fragment(index), action)
            });
            self.agenda.wait_for(Trigger::Resumption, id);
        }
        if matches!(decision.health, Health::Held | Health::HeldUnavailable) {
            self.agenda.wait_for(Trigger::Holds, id);
        }
        for replicas in &view.replicas {
            self.watch_replicas(registry, id, replicas, replicas.len() > 1);
        }
        self.track_stripe(&view, &decision);
        self.track_margin(registry, context, (id, &records.parent), &view.holdings);
        let fragment = |index| (records.stripe.fragment(index), &records.fragments[index]);
        decision
            .actions
            .iter()
            .filter_map(|&(index, action)| self.perform(registry, fragment(index), action))
            .collect()
    }

    fn track_stripe(&mut self, view: &StripeView<'_>, decision: &StripeDecision) {
        let (id, StripeRecords { stripe, parent, .. }) = (view.records.id(), view.records);
        let (before, copies) = (self.tracker.get(id), decision.copies());
        if decision.health == Health::Unavailable && before.health != Health::Unavailable {
            tracing::warn!(chunk = %id, "stripe has too few live fragments");
        }
        if before.stage != CopyStage::Running && view.replicas.iter().all(|it| it.len() <= 1) {
            self.transfers.clear_origin(id);
        }
        let copy = copies.first().map(|it| it.0);
        // The held bytes count the data, and the backlogs count what must be written.
        let length = match parent.live_bytes {
            0 => parent.length,
            _ => {
                stripe.fragment_len() * copies.iter().filter(|it| Some(it.0) == copy).count() as u64
            }
        };
        let is_unavailable = decision.health == Health::Unavailable;
        let is_uncopyable = before.is_uncopyable && is_unavailable;
        // Its files may all be in the fragments that are left.
        let missing_bytes = || {
            view.missing_ranges()
                .map(|it| it.end - it.start)
                .sum::<u64>()
        };
        let needs_salvage = is_uncopyable
            || is_unavailable
                && !view.may_be_decodable()
                && (view.is_beyond_repair()
                    || parent.live_bytes + missing_bytes() <= parent.length);
        let has_duplicate = view.replicas.iter().any(|it| it.len() > 1);
        let is_retaining =
            has_duplicate && decision.actions.is_empty() && decision.health != Health::Dead;
        if is_retaining || (decision.is_misplaced && copy.is_none()) {
            self.agenda.wait_for_target(id);
        }
        let after = Entry {
            is_short: (0..view.replicas.len())
                .map(|it| view.redundancy(it))
                .any(|it| it.missing().min(it.deficit()) > 0),
            health: decision.health,
            length: length as u32,
            rewrite_bytes: rewrite_bytes(parent),
            copy,
            stage: before.stage.next(copy),
            is_unplaceable: before.is_unplaceable && copy.is_some(),
            blocks_decommission: (before.blocks_decommission && copy.is_some())
                || (is_retaining && view.has_leaving()),
            is_misplaced: decision.is_misplaced,
            is_coded: true,
            is_delayed: decision.actions.iter().any(|it| it.1 == Action::Delay),
            has_unconfirmed: view
                .replicas
                .iter()
                .flatten()
                .any(|it| it.is(Standing::Unconfirmed)),
            is_sparse: is_sparse(parent),
            is_uncopyable,
            needs_salvage,
            is_salvaged: before.is_salvaged && needs_salvage,
            ..before
        };
        self.tracker.update(id, |entry| *entry = after);
    }
}
