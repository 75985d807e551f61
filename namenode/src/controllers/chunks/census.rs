//! One sequential pass over all chunk records, under no lock (ADR 27).
//!
//! It finds the chunks that would need attention even if all their replicas were good, and in a
//! new term it computes the digests that let datanodes skip most of their reports. It runs again
//! only when a new rack could improve the spread of some chunks.

use std::collections::BTreeMap;
use std::convert::Infallible;

use cairn_daemon::blocking;
use cairn_protocol::digest::sealed_replica;
use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::datanode::RangeDigest;
use cairn_protocol::messages::storage::Code;
use roaring::RoaringTreemap;

use super::Chunks;
use super::decide::is_sparse;
use crate::controllers::datanodes::registry::Registry;
use crate::controllers::datanodes::report::ExpectedRange;
use crate::redundancy::{Condition, Redundancy, Standing};
use crate::spread::{Domains, Site};
use crate::store::records::{ChunkRecord, ChunkState, ClusterRecord};
use crate::store::{Read, StoreError, chunk};

/// The records that are read from one snapshot.
const STEP_CHUNKS: usize = 32_768;
/// The digests per datanode. One replica that differs costs a report of its whole range.
const RANGE_COUNT: u64 = 256;

pub(crate) async fn run(chunks: &Chunks) -> Result<Infallible, StoreError> {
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
            chunks.with(|inventory, _| inventory.agenda.add_backlog(suspects));
        }
        let replication_max = census.replication_max;
        let expected = census.into_expected();
        chunks.with(|inventory, registry| {
            inventory.agenda.end_census();
            inventory.agenda.note_replication(replication_max);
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
    rack_count: usize,
    domains: Domains,
    /// The code of the last coded chunk, and the sites of its fragments so far.
    stripe: (Code, Vec<Site>),
    next: u64,
    /// Later chunks are examined when they are created.
    end: u64,
    /// The chunks per range; `None` if no digests are wanted.
    range_len: Option<u64>,
    range_start: u64,
    count: u64,
    replication_max: u32,
}

impl Census {
    pub fn new(registry: &Registry, cluster: &ClusterRecord, with_digests: bool) -> Self {
        let holders = registry.iter().map(|datanode| {
            let condition = Condition {
                standing: Standing::Good,
                admin: datanode.admin_state(),
                place: datanode.place(),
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
            rack_count: registry.topology().rack_count,
            next: 0,
            domains: registry.topology().domains,
            stripe: Default::default(),
            end: cluster.next_chunk,
            range_len: with_digests.then_some(cluster.chunk_count / RANGE_COUNT + 1),
            range_start: 0,
            count: 0,
            replication_max: 0,
        }
    }

    pub fn is_done(&self) -> bool {
        self.next >= self.end
    }

    /// Reads the next records, and returns the chunks among them that must be examined. Blocks.
    pub fn step(&mut self, reader: &impl Read) -> Result<RoaringTreemap, StoreError> {
        let (mut suspects, mut conditions) = (RoaringTreemap::new(), Vec::new());
        let (start, mut left) = (std::mem::replace(&mut self.next, self.end), STEP_CHUNKS);
        chunk::scan(reader, ChunkId(start), &mut |id, record| {
            if left == 0 || id.0 >= self.end {
                self.next = id.0;
                return Ok(false);
            }
            left -= 1;
            conditions.clear();
            self.add(id, &record, &mut conditions);
            if !self.is_sound(&record, &conditions) {
                suspects.insert(record.parent.unwrap_or(id.0));
            }
            Ok(true)
        })?;
        Ok(suspects)
    }

    fn is_sound(&mut self, record: &ChunkRecord, conditions: &[Condition]) -> bool {
        let (code, sites) = &mut self.stripe;
        if let Some(stripe) = record.stripe {
            *code = stripe.code;
            sites.clear();
            return record.live_bytes > 0 && !is_sparse(record);
        }
        let redundancy = Redundancy::of(record, conditions.iter().copied());
        if record.is_fragment() && redundancy.is_exact() {
            let site = (record.replicas[0].datanode.into(), conditions[0].place);
            let is_spread = self.domains.excess(*code, site, sites).is_zero();
            sites.push(site);
            return is_spread;
        }
        record.state() == ChunkState::Sealed
            && record.live_bytes > 0
            && !is_sparse(record)
            && conditions.len() == record.replicas.len()
            && redundancy.is_exact()
            && !redundancy.is_misplaced(self.rack_count)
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
        self.replication_max = self.replication_max.max(record.replication);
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
