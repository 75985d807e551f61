//! One sequential pass over all chunk records, under no lock (ADR 27).
//!
//! It finds the chunks that would need attention even if all their replicas were good, and in a
//! new term it computes their margins and ranks, and the digests that let datanodes skip most of their
//! reports. It runs again only when the targets may have changed.

use std::collections::BTreeMap;

use cairn_daemon::blocking;
use cairn_protocol::digest::sealed_replica;
use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::datanode::RangeDigest;
use roaring::RoaringTreemap;

use super::Chunks;
use super::decide::is_sparse;
use super::garbage::{Rank, rank_percent};
use super::margins::MarginSets;
use crate::controllers::datanodes::registry::Registry;
use crate::controllers::datanodes::report::ExpectedRange;
use crate::redundancy::{Condition, Domains, Margin, Redundancy, Site, Standing};
use crate::store::records::{ChunkRecord, ChunkState, ClusterRecord};
use crate::store::{CHUNKS, Read, StoreError};

/// The records that are read from one snapshot.
const STEP_CHUNKS: usize = 32_768;
/// The digests per datanode. One replica that differs costs a report of its whole range.
const RANGE_COUNT: u64 = 256;

pub(crate) async fn run(chunks: &Chunks) -> Result<!, StoreError> {
    let term = &chunks.term;
    let mut is_first = true;
    loop {
        let cluster = term.cluster()?;
        let mut census = chunks.with(|inventory, registry| {
            inventory.agenda.begin_census();
            // A recovery changes records to match replicas, so it needs full reports.
            Census::new(registry, &cluster, is_first && !cluster.is_recovering())
        });
        while !census.is_done() {
            let store = term.store();
            let step = move || census.step(&store.snapshot()).map(|it| (census, it));
            let (advanced, suspects) = blocking(step).await?;
            census = advanced;
            let margins = std::mem::take(&mut census.margins);
            let garbage = std::mem::take(&mut census.garbage);
            chunks.with(|inventory, _| {
                inventory.agenda.add_backlog(suspects);
                if is_first {
                    inventory.margins.extend(margins);
                    inventory.garbage.extend(garbage);
                }
            });
        }
        let expected = census.into_expected();
        chunks.with(|inventory, registry| {
            inventory.agenda.end_census();
            inventory.margins.end_census();
            if std::mem::take(&mut is_first) {
                registry.expect(expected);
            }
        });
        while !chunks.with(|inventory, _| inventory.agenda.is_census_due()) {
            tokio::time::sleep(term.options.interval).await;
        }
    }
}

/// What the census has found for one datanode.
struct Holder {
    /// The condition of its replicas if they are good.
    condition: Condition,
    ranges: Vec<ExpectedRange>,
    /// The other fields describe the current range.
    digest: u64,
    incarnations: Vec<u64>,
    has_unsealed: bool,
}

/// A pass in progress.
pub(super) struct Census {
    holders: BTreeMap<DatanodeId, Holder>,
    domains: Domains,
    /// The last chunk that is no fragment, and its replicas so far with the indexes of their pieces.
    current: ChunkRecord,
    replicas: Vec<(usize, Site)>,
    /// The margins that the last step found, if all replicas are good.
    margins: MarginSets,
    /// The chunks with unused bytes that the last step found.
    garbage: Vec<Rank>,
    next: u64,
    /// Later chunks are examined when they are created.
    end: u64,
    /// The chunks per range; `None` if no digests are wanted.
    range_len: Option<u64>,
    range_start: u64,
    count: u64,
}

impl Census {
    pub fn new(registry: &Registry, cluster: &ClusterRecord, with_digests: bool) -> Self {
        let holders = registry.iter().map(|datanode| {
            let condition = Condition {
                standing: Standing::Good,
                admin: datanode.admin_state(),
                place: datanode.place(),
                is_silent: false,
            };
            (
                datanode.id(),
                Holder {
                    condition,
                    ranges: Vec::new(),
                    digest: 0,
                    incarnations: Vec::new(),
                    has_unsealed: false,
                },
            )
        });
        Self {
            holders: holders.collect(),
            next: 0,
            domains: registry.topology().domains,
            current: ChunkRecord::default(),
            replicas: Vec::new(),
            margins: MarginSets::new(),
            garbage: Vec::new(),
            end: cluster.next_chunk,
            range_len: with_digests.then_some(cluster.chunk_count / RANGE_COUNT + 1),
            range_start: 0,
            count: 0,
        }
    }

    pub fn is_done(&self) -> bool {
        self.next >= self.end
    }

    /// Reads the next records, and returns the chunks among them that must be examined. Blocks.
    pub fn step(&mut self, reader: &impl Read) -> Result<RoaringTreemap, StoreError> {
        let (mut suspects, mut conditions) = (RoaringTreemap::new(), Vec::new());
        let (start, mut left) = (std::mem::replace(&mut self.next, self.end), STEP_CHUNKS);
        CHUNKS.scan(reader, ChunkId(start), &mut |id, record| {
            if left == 0 || id.0 >= self.end {
                self.next = id.0;
                return Ok(false);
            }
            left -= 1;
            conditions.clear();
            self.add(id, &record, &mut conditions);
            if let percent @ 1.. = rank_percent(&record) {
                self.garbage.push(Rank { percent, chunk: id });
            }
            let (tracked, is_sound) = (
                record.parent.unwrap_or(id.0),
                is_sound(&record, &conditions),
            );
            if !(self.measure(id, record) && is_sound) {
                suspects.insert(tracked);
            }
            Ok(true)
        })?;
        Ok(suspects)
    }

    /// Records the margin of a chunk at its last record. Returns false if that is below the target.
    fn measure(&mut self, id: ChunkId, record: ChunkRecord) -> bool {
        let tracked = record.parent.unwrap_or(id.0);
        let piece = (id.0 - tracked).saturating_sub(1) as usize;
        if !record.is_fragment() {
            self.replicas.clear();
        }
        let holders = record
            .replicas
            .iter()
            .filter_map(|it| self.holders.get_key_value(&it.datanode.into()));
        self.replicas
            .extend(holders.map(|(id, it)| (piece, (*id, it.condition.place))));
        if !record.is_fragment() {
            self.current = record;
        }
        let is_last = self
            .current
            .stripe
            .is_none_or(|it| piece + 1 == it.code.width());
        if !is_last || self.current.live_bytes == 0 {
            return true;
        }
        let target = self.domains.target(&self.current);
        let margin = Margin::of(target.needed, self.replicas.iter().copied());
        self.margins.entry(margin).or_default().insert(tracked);
        margin.is_some_and(|it| it.reaches(target.margin))
    }

    /// Adds a chunk to the digests, and collects the conditions of its replicas.
    fn add(&mut self, id: ChunkId, record: &ChunkRecord, conditions: &mut Vec<Condition>) {
        for replica in &record.replicas {
            let Some(holder) = self.holders.get_mut(&DatanodeId(replica.datanode)) else {
                continue;
            };
            conditions.push(holder.condition);
            if self.range_len.is_some() {
                let digest = sealed_replica(
                    id.0,
                    replica.incarnation,
                    record.epoch,
                    record.held_length(),
                );
                holder.digest = holder.digest.wrapping_add(digest);
                holder.incarnations.push(replica.incarnation);
                holder.has_unsealed |= record.state() != ChunkState::Sealed;
            }
        }
        if record.is_fragment() {
            return;
        }
        self.count += 1;
        if self
            .range_len
            .is_some_and(|len| self.count.is_multiple_of(len))
        {
            self.close_range(id.0);
        }
    }

    fn close_range(&mut self, last_chunk: u64) {
        let first_chunk = std::mem::replace(&mut self.range_start, last_chunk + 1);
        for holder in self.holders.values_mut() {
            if !holder.has_unsealed && !holder.incarnations.is_empty() {
                holder.incarnations.sort_unstable();
                holder.ranges.push(ExpectedRange {
                    digest: RangeDigest {
                        first_chunk,
                        last_chunk,
                        digest: holder.digest,
                    },
                    incarnations: holder.incarnations.iter().collect(),
                });
            }
            holder.incarnations.clear();
            (holder.digest, holder.has_unsealed) = (0, false);
        }
    }

    pub fn into_expected(mut self) -> BTreeMap<DatanodeId, Vec<ExpectedRange>> {
        self.close_range(self.end.saturating_sub(1));
        self.holders
            .into_iter()
            .map(|(id, holder)| (id, holder.ranges))
            .collect()
    }
}

/// Whether a record needs no work, wherever its replicas are.
fn is_sound(record: &ChunkRecord, conditions: &[Condition]) -> bool {
    let is_exact = conditions.len() == record.replicas.len()
        && Redundancy::of(record, conditions.iter().copied()).is_exact();
    let is_settled =
        record.state() == ChunkState::Sealed && record.live_bytes > 0 && !is_sparse(record);
    (is_exact || record.stripe.is_some()) && (is_settled || record.is_fragment())
}
