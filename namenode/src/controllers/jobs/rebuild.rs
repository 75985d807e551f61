//! Plans the next copy of a stripe's fragment.
//!
//! A fragment with a good replica moves only where the spread is no worse. A lost one is decoded
//! by its destination, even against the spread, and moves again when a better datanode exists.

use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::common::ReplicaTarget;

use super::pass::Pass;
use super::replicate::CopyOrder;
use super::slots::{Link, Reservation};
use crate::controllers::chunks::Inventory;
use crate::controllers::chunks::decide::Urgency;
use crate::controllers::chunks::stripe::StripeView;
use crate::controllers::chunks::tracker::CopyStage;
use crate::controllers::chunks::view::space_for_copy;
use crate::controllers::datanodes::datanode::{Datanode, address};
use crate::controllers::datanodes::layouts::choose_site;
use crate::controllers::datanodes::placement::{Refusal, Requirements};
use crate::controllers::datanodes::registry::Registry;
use crate::redundancy::{Excess, Place, Standing};
use crate::store::stripe::StripeRecords;

/// The stripe leaves its queue unless its datanodes are busy.
pub(super) fn plan(
    pass: &mut Pass<'_>,
    inventory: &mut Inventory,
    registry: &Registry,
    records: &StripeRecords,
    urgency: Urgency,
) -> Result<CopyOrder, Refusal> {
    let (id, view) = (records.id(), StripeView::new(registry, records));
    let copies = inventory.assess_stripe(&pass.context, &view).copies();
    if copies.first().is_none_or(|it| it.0 != urgency) {
        inventory
            .tracker
            .update(id, |entry| entry.stage = CopyStage::Idle);
        inventory.agenda.touch(id);
        return Err(Refusal::NoTarget);
    }
    let (mut is_unplaceable, mut blocks_decommission) = (false, false);
    for (urgency, index) in copies {
        if let Some(retry) = inventory
            .transfers
            .postponed_until(records.stripe.fragment(index), pass.context.now)
        {
            inventory.agenda.touch_at(retry, id);
            continue;
        }
        match start(pass, inventory, registry, &view, index, urgency) {
            Err(Refusal::NoTarget) => {
                (is_unplaceable, blocks_decommission) = (true, view.has_leaving());
            }
            result => {
                inventory.tracker.update(id, |it| {
                    (it.is_unplaceable, it.blocks_decommission) = (false, false)
                });
                return result;
            }
        }
    }
    inventory.tracker.update(id, |it| {
        (it.stage, it.is_unplaceable, it.blocks_decommission) =
            (CopyStage::Idle, is_unplaceable, blocks_decommission)
    });
    inventory.agenda.wait_for_target(id);
    Err(Refusal::NoTarget)
}

fn start(
    pass: &mut Pass<'_>,
    inventory: &mut Inventory,
    registry: &Registry,
    view: &StripeView<'_>,
    index: usize,
    urgency: Urgency,
) -> Result<CopyOrder, Refusal> {
    let stripe = view.records.stripe;
    let fragment = (stripe.fragment(index), &view.records.fragments[index]);
    let good = view.replicas[index]
        .iter()
        .filter(|it| it.is(Standing::Good));
    let good = good.min_by_key(|it| (it.condition.is_leaving(), view.excess(index, it.site())));
    let current = good.map(|it| view.excess(index, it.site()));
    let is_allowed = |excess: Excess| match current {
        None => true,
        Some(current) if urgency.is_spread() => excess < current && excess.is_within(current),
        Some(current) => excess.is_within(current),
    };
    let target = choose_target(pass, registry, view, index, is_allowed)?;
    if good.is_some() {
        let sources = pass.sources(registry, good.into_iter())?;
        return Ok(CopyOrder::start(
            pass,
            inventory,
            fragment,
            sources,
            target.id(),
        ));
    }
    // The destination reads the first K fragments that it can.
    let mut reservation = Reservation::from([(Link::To(target.id()), stripe.length)]);
    let live = view
        .replicas
        .iter()
        .filter_map(|it| it.iter().find(|it| it.condition.is_live()));
    for source in live.take(stripe.code.data as usize) {
        *reservation.entry(Link::From(source.datanode)).or_default() += stripe.fragment_len();
    }
    // K sources are rarely free at once, so an urgent rebuild would wait behind all other copies.
    if urgency != Urgency::LastReplica && reservation.keys().any(|link| pass.is_busy(*link)) {
        return Err(Refusal::Busy);
    }
    let decoder = ReplicaTarget {
        datanode: address(target.id(), target.record()),
        incarnation: 0,
    };
    Ok(CopyOrder::start_with(
        pass,
        inventory,
        fragment,
        vec![decoder],
        target.id(),
        reservation,
    ))
}

/// A datanode with the least excess that is allowed.
fn choose_target<'a>(
    pass: &Pass<'_>,
    registry: &'a Registry,
    view: &StripeView<'_>,
    index: usize,
    is_allowed: impl Fn(Excess) -> bool,
) -> Result<&'a Datanode, Refusal> {
    let (record, target) = (&view.records.fragments[index], view.holdings.target);
    let others = view.sites_beside(index);
    // After the loss of a rack, this spares a look at every datanode for every stripe.
    let ideal = |&rack: &usize| {
        (
            DatanodeId(0),
            Place {
                rack,
                host: usize::MAX,
            },
        )
    };
    let topology = registry.topology();
    if !topology
        .target_racks
        .iter()
        .any(|it| is_allowed(target.excess(ideal(it), &others)))
    {
        return Err(Refusal::NoTarget);
    }
    let eligible = || {
        registry
            .targets()
            .filter(|it| space_for_copy(it, record).is_some())
    };
    let excesses = || eligible().map(|it| target.excess(it.site(), &others));
    let least = excesses()
        .find(|it| it.is_zero())
        .or_else(|| excesses().filter(|it| is_allowed(*it)).min())
        .ok_or(Refusal::NoTarget)?;
    let requirements = Requirements {
        class: registry.class_for(record),
        free_bytes: &|it| space_for_copy(it, record),
        is_busy: &|it| pass.is_target_busy(it.id(), record.length, it.space().free_for_copy()),
    };
    let (id, _) = choose_site(
        registry,
        (target, &others),
        |it| it == least,
        &requirements,
        &mut pass.chunks.term.rng(),
    )?;
    registry.get(id).ok_or(Refusal::NoTarget)
}
