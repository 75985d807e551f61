//! The chunks that files use, by margin. The first census fills it, and examinations update it.
//!
//! Each margin has a compressed bitmap, so a chunk costs about two bytes at most.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::margin::{MarginCount, MarginStatus};
use roaring::RoaringTreemap;
use tokio::time::Instant;

use super::Inventory;
use super::examine::Context;
use super::tracker::Tally;
use crate::controllers::datanodes::datanode::Datanode;
use crate::controllers::datanodes::registry::Registry;
use crate::redundancy::{Holding, Margin, Site, Standing};
use crate::store::records::{ChunkRecord, ChunkState};

/// Replicas have this long to confirm a new seal.
const CONFIRMATION_GRACE: Duration = Duration::from_secs(60);

/// Several, because some may have become readable since their examination.
const UNREADABLE_SAMPLES: usize = 1000;

/// `None` has the chunks that cannot be read.
pub(super) type MarginSets = BTreeMap<Option<Margin>, RoaringTreemap>;

#[derive(Debug, Default)]
pub(crate) struct Margins {
    sets: MarginSets,
    /// The chunks that were examined during the first census, whose view of them may be older.
    examined: RoaringTreemap,
    is_complete: bool,
}

impl Margins {
    pub(super) fn remove(&mut self, id: ChunkId) {
        self.examined.extend((!self.is_complete).then_some(id.0));
        self.sets
            .retain(|_, chunks| !(chunks.remove(id.0) && chunks.is_empty()));
    }

    /// An open chunk counts even while it is empty, because a commit does not have it examined.
    pub(super) fn update(&mut self, (id, record): (ChunkId, &ChunkRecord), margin: Option<Margin>) {
        self.remove(id);
        if record.live_bytes > 0 || (record.state() == ChunkState::Open && margin.is_some()) {
            self.sets.entry(margin).or_default().insert(id.0);
        }
    }

    /// Adds one step of the first census.
    pub(super) fn extend(&mut self, sets: MarginSets) {
        for (margin, mut chunks) in sets {
            chunks -= &self.examined;
            if !chunks.is_empty() {
                *self.sets.entry(margin).or_default() |= chunks;
            }
        }
    }

    pub(super) fn end_census(&mut self) {
        (self.is_complete, self.examined) = (true, RoaringTreemap::new());
    }

    /// Whether the first census has ended.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Some of the chunks that cannot be read.
    pub(super) fn unreadable(&self) -> RoaringTreemap {
        self.sets
            .get(&None)
            .into_iter()
            .flatten()
            .take(UNREADABLE_SAMPLES)
            .collect()
    }

    /// The chunks whose margin does not prove that they survive the loss of these datanodes.
    pub(super) fn vulnerable_to(&self, lost: &[Site]) -> impl Iterator<Item = &RoaringTreemap> {
        let sets = self.sets.iter();
        sets.filter(|(margin, _)| margin.and_then(|it| it.without(lost)).is_none())
            .map(|it| it.1)
    }
}

/// Whether a replica counts for a reported margin. One that its datanode's report did not confirm
/// is probably missing.
pub(super) fn is_present(
    registry: &Registry,
    context: &Context<'_>,
    record: &ChunkRecord,
    replica: &Holding,
) -> bool {
    let is_suspect = replica.condition.standing == Standing::Unconfirmed
        && record.state() == ChunkState::Sealed
        && context.age(record) > CONFIRMATION_GRACE
        && registry
            .get(replica.datanode)
            .is_some_and(|it| it.report().is_complete());
    replica.condition.is_live() && !is_suspect
}

impl Inventory {
    /// Whether the stored margins may count on a datanode that `is_down`, or on its former place.
    pub(super) fn overrates(
        &self,
        registry: &Registry,
        datanode: &Datanode,
        is_down: bool,
    ) -> bool {
        let awaits_scan =
            || registry.has_changed(datanode.id()) || self.agenda.has_scan(datanode.id());
        (is_down && !datanode.is_dead()) || ((is_down || datanode.has_moved()) && awaits_scan())
    }

    /// Doubtful datanodes are subtracted from every margin, because a scan of their chunks at each
    /// late heartbeat would overload the leader. Without data, the margin is that of a new file.
    pub fn margin_status(
        &self,
        registry: &Registry,
        replication: u32,
        failing_probes: &BTreeSet<DatanodeId>,
    ) -> MarginStatus {
        let (mut status, now) = (MarginStatus::default(), Instant::now());
        let holders = registry.iter().filter(|it| it.record().replica_count > 0);
        let is_down = |it: &Datanode| !it.is_confirmed(now) || failing_probes.contains(&it.id());
        let doubtful = holders.filter(|it| self.overrates(registry, it, is_down(it)));
        let doubtful = Vec::from_iter(doubtful.map(Datanode::site));
        let bounds = self.margins.sets.keys().map(|it| (*it)?.without(&doubtful));
        let least = bounds.reduce(|one, other| Some(one?.least(other?)));
        let least = least.unwrap_or_else(|| {
            let in_service = registry.iter().filter(|it| it.is_in_service());
            let replicas = in_service.take(replication as usize).count() as u32;
            Some(registry.topology().domains.replicated(replicas).margin)
        });
        status.least = least.filter(|_| self.margins.is_complete).map(Into::into);
        status.chunks_at_risk = self.tracker.total(Tally::AtRisk).chunks;
        status.counts = Vec::from_iter(self.margins.sets.iter().filter_map(|(margin, chunks)| {
            let mut count = MarginCount::default();
            (count.margin, count.chunks) = ((*margin)?.into(), chunks.len());
            Some(count)
        }));
        status
    }
}
