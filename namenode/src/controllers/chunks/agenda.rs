//! Which chunks to examine, and when.
//!
//! A chunk that must wait is filed under what it waits for, so that the end of a wait costs in
//! proportion to the chunks that waited.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::backup::BackupHold;
use roaring::RoaringTreemap;
use tokio::time::Instant;

use crate::controllers::datanodes::registry::Event;
use crate::store::records::ClusterRecord;

/// What a chunk can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trigger {
    /// The full report of a datanode, or the end of its silence.
    Report(DatanodeId),
    /// A datanode's turn to read another replica in full.
    Verification(DatanodeId),
    /// A datanode that can take a replica.
    Target,
    /// The end of a pause or a recovery.
    Resumption,
    /// A change of the backup holds.
    Holds,
}

/// The work of one step.
#[derive(Clone, Debug, Default)]
pub(super) struct Assignment {
    pub chunks: BTreeSet<ChunkId>,
    /// A datanode whose chunks are to be examined, from this one on.
    pub scan: Option<(DatanodeId, ChunkId)>,
}

/// The chunks to examine.
#[derive(Debug, Default)]
pub(crate) struct Agenda {
    /// Chunks that just changed. They do not wait behind `backlog` and `scans`.
    changed: BTreeSet<ChunkId>,
    backlog: RoaringTreemap,
    /// At most one per datanode. They take turns.
    scans: VecDeque<(DatanodeId, ChunkId)>,
    timers: BTreeSet<(Instant, ChunkId)>,
    deadlines: BTreeMap<ChunkId, Instant>,
    waiting: BTreeMap<Trigger, RoaringTreemap>,
    /// When the chunks that wait for a target were last tried.
    targets_tried: Option<Instant>,
    holds: Vec<BackupHold>,
    is_census_done: bool,
    /// The targets may have changed since the last census began.
    has_new_domains: bool,
    /// What the current step has taken and not examined yet.
    assignment: Assignment,
    signal: bool,
}

impl Agenda {
    /// Has the chunk examined soon.
    pub fn touch(&mut self, chunk: ChunkId) {
        self.changed.insert(chunk);
        self.signal = true;
    }

    /// Has the chunk examined by `deadline`. Only its earliest deadline is kept, so each
    /// examination must set the next one again.
    pub fn touch_at(&mut self, deadline: Instant, chunk: ChunkId) {
        let earliest = self.deadlines.entry(chunk).or_insert(deadline);
        self.timers.remove(&(*earliest, chunk));
        *earliest = deadline.min(*earliest);
        self.timers.insert((*earliest, chunk));
    }

    /// Has the chunk examined, but after those that just changed.
    pub(super) fn defer(&mut self, chunk: ChunkId) {
        self.backlog.insert(chunk.0);
        self.signal = true;
    }

    pub(super) fn add_backlog(&mut self, chunks: RoaringTreemap) {
        self.backlog |= chunks;
        self.signal = true;
    }

    /// Has the chunk examined when a datanode joins, and now and then in case space was freed.
    pub fn wait_for_target(&mut self, chunk: ChunkId) {
        self.wait_for(Trigger::Target, chunk);
    }

    pub(super) fn wait_for(&mut self, trigger: Trigger, chunk: ChunkId) {
        self.waiting.entry(trigger).or_default().insert(chunk.0);
    }

    pub(super) fn fire(&mut self, trigger: Trigger) {
        if let Some(chunks) = self.waiting.remove(&trigger) {
            self.add_backlog(chunks);
        }
    }

    pub(super) fn handle(&mut self, event: Event) {
        match event {
            Event::Changed(datanode) => {
                self.scans.retain(|scan| scan.0 != datanode);
                self.scans.push_back((datanode, ChunkId(0)));
            }
            Event::Reported(datanode) => self.fire(Trigger::Report(datanode)),
            Event::NewTarget => self.fire(Trigger::Target),
            Event::NewDomains => self.has_new_domains = true,
            Event::Chunk(chunk) => self.touch(chunk),
        }
    }

    pub(super) fn set_cluster(&mut self, cluster: &ClusterRecord) {
        self.has_new_domains &= cluster.next_chunk > 1;
        let holds = Vec::from_iter(
            cluster
                .holds
                .iter()
                .copied()
                .chain(cluster.storage().newest_backup),
        );
        if self.holds != holds {
            self.holds = holds;
            self.fire(Trigger::Holds);
        }
    }

    pub(super) fn is_census_due(&self) -> bool {
        self.has_new_domains
    }

    pub(super) fn begin_census(&mut self) {
        (self.is_census_done, self.has_new_domains) = (false, false);
    }

    pub(super) fn end_census(&mut self) {
        self.is_census_done = true;
    }

    /// Retries the chunks without a target every `period`, but on average at most 1,000 a second.
    pub(super) fn retry_targets(&mut self, now: Instant, period: Duration) {
        let elapsed = now.saturating_duration_since(*self.targets_tried.get_or_insert(now));
        let count = || {
            self.waiting
                .get(&Trigger::Target)
                .map_or(0, RoaringTreemap::len)
        };
        if elapsed >= period && elapsed >= Duration::from_millis(count()) {
            self.targets_tried = Some(now);
            self.fire(Trigger::Target);
        }
    }

    /// Releases as many chunks as each datanode has `free_slots` to verify, once the backlog is empty.
    pub(super) fn resume_verifications(&mut self, mut free_slots: impl FnMut(DatanodeId) -> usize) {
        if !self.backlog.is_empty() {
            return;
        }
        self.waiting.retain(|trigger, chunks| {
            if let Trigger::Verification(datanode) = *trigger {
                let released = RoaringTreemap::from_iter(chunks.iter().take(free_slots(datanode)));
                *chunks -= &released;
                self.backlog |= released;
            }
            !chunks.is_empty()
        });
    }

    /// Takes up to `limit` changed chunks. `with_bulk` adds as many of the backlog, and a scan.
    pub(super) fn take(&mut self, now: Instant, limit: usize, with_bulk: bool) -> Assignment {
        while let Some(&(deadline, chunk)) = self.timers.first()
            && deadline <= now
        {
            self.timers.pop_first();
            self.deadlines.remove(&chunk);
            self.changed.insert(chunk);
        }
        let mut work = Assignment::default();
        work.chunks
            .extend((0..limit).map_while(|_| self.changed.pop_first()));
        if with_bulk {
            let bulk = Vec::from_iter(self.backlog.iter().take(limit));
            if let Some(last) = bulk.last() {
                self.backlog.remove_range(..=*last);
            }
            work.chunks.extend(bulk.into_iter().map(ChunkId));
            work.scan = self.scans.pop_front();
        }
        self.assignment = work.clone();
        work
    }

    /// Ends the step that [`Self::take`] began. `rest` is what is left of its scan.
    pub(super) fn complete(&mut self, rest: Option<(DatanodeId, ChunkId)>) {
        self.scans.extend(rest);
        self.assignment = Assignment::default();
    }

    /// The chunks that are due to be examined, apart from those of scans.
    pub(super) fn pending(&self) -> RoaringTreemap {
        let changed = self.changed.iter().chain(&self.assignment.chunks);
        RoaringTreemap::from_iter(changed.map(|it| it.0)) | &self.backlog
    }

    /// The chunks that have just changed.
    pub fn recent(&self) -> impl Iterator<Item = ChunkId> {
        self.changed.iter().chain(&self.assignment.chunks).copied()
    }

    pub(super) fn has_scan(&self, datanode: DatanodeId) -> bool {
        self.scans
            .iter()
            .chain(&self.assignment.scan)
            .any(|it| it.0 == datanode)
    }

    /// Whether chunks may be in a state that the tracker does not show yet.
    pub fn is_scanning(&self) -> bool {
        !self.is_census_done
            || self.is_census_due()
            || self.assignment.scan.is_some()
            || !self.scans.is_empty()
            || !self.backlog.is_empty()
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.is_scanning() && self.assignment.chunks.is_empty() && self.changed.is_empty()
    }

    /// Whether work was added since the last call.
    pub(super) fn take_signal(&mut self) -> bool {
        std::mem::take(&mut self.signal)
    }
}
