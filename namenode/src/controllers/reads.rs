//! What the leader knows, for those who ask: order of replicas, status, counts, space.

use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::{ChunkId, DatanodeId, Incarnation, InodeId, MapId};
use cairn_protocol::messages::admin::{ClusterCounts, DatanodeStatus};
use cairn_protocol::messages::datanode::VolumeSpace;
use cairn_protocol::rpc::RpcError;
use rand::Rng;
use tokio::time::Instant;

use super::Controllers;
use super::balance::extremes;
use super::decide::Health;
use super::registry::{Datanode, Standing, address};
use super::soft::{Soft, datanode_records, settings};
use super::space::usable_bytes;
use super::trash_overcount::trash_overcount;
use crate::store::records::{ClusterRecord, DatanodeRecord, ReplicaRecord};
use crate::store::{Read, StoreError, chunk, dead_map, detached, orphan};

/// The rank of replicas that are known bad, after all others.
const BAD: u8 = 3;

/// What waits to be swept is counted up to this; a display needs no more.
const SWEEPING_MAX: u64 = 10_000;

/// The replicas of a chunk in the order in which readers should try them.
#[derive(Debug)]
pub struct ReplicaOrder {
    /// Best first, and shuffled among equals for clients that do not choose by themselves.
    pub datanodes: Vec<DatanodeId>,
    /// So many at the start are equally good.
    pub preferred_count: usize,
    /// All after so many are known to be bad.
    pub usable_count: usize,
}

pub(super) fn order_replicas(
    controllers: &Controllers,
    reader: &impl Read,
    id: ChunkId,
) -> Result<Option<ReplicaOrder>, StoreError> {
    if controllers.leading_term().is_none() {
        return Ok(None);
    }
    // What is known bad is one life of a replica, which the record names.
    let record = chunk::get(reader, id)?.unwrap_or_default();
    let soft = controllers.soft();
    Ok(soft.map(|mut soft| soft.order_replicas(&record.replicas)))
}

impl Soft {
    fn order_replicas(&mut self, replicas: &[ReplicaRecord]) -> ReplicaOrder {
        let mut ranked: Vec<((u8, u32), DatanodeId)> = Vec::with_capacity(replicas.len());
        for replica in replicas {
            let id = DatanodeId(replica.datanode);
            let known = self.datanodes.get(id);
            let doubt = match self
                .datanodes
                .standing(id, Incarnation(replica.incarnation))
            {
                Standing::Failed => BAD,
                Standing::Away => 2,
                Standing::Unconfirmed | Standing::Good => {
                    u8::from(!known.is_some_and(Datanode::is_alive))
                }
            };
            ranked.push(((doubt, self.rng.random()), id));
        }
        ranked.sort_unstable();
        let least = ranked.first().map(|((doubt, _), _)| *doubt);
        ReplicaOrder {
            preferred_count: ranked.partition_point(|((doubt, _), _)| Some(*doubt) == least),
            usable_count: ranked.partition_point(|((doubt, _), _)| *doubt != BAD),
            datanodes: ranked.into_iter().map(|(_, id)| id).collect(),
        }
    }
}

pub(super) fn alive_datanodes(controllers: &Controllers) -> BTreeSet<DatanodeId> {
    let Some(soft) = controllers.soft() else {
        return BTreeSet::new();
    };
    let alive = soft.datanodes.iter().filter(|(_, known)| known.is_alive());
    alive.map(|(id, _)| id).collect()
}

pub(super) fn failed_replicas(controllers: &Controllers) -> BTreeSet<Incarnation> {
    let Some(soft) = controllers.soft() else {
        return BTreeSet::new();
    };
    let failed = soft
        .datanodes
        .iter()
        .flat_map(|(_, known)| known.failed.keys());
    failed.copied().collect()
}

pub(super) fn missing_replicas(controllers: &Controllers) -> BTreeMap<Incarnation, bool> {
    let Some(soft) = controllers.soft() else {
        return BTreeMap::new();
    };
    let mut missing = BTreeMap::new();
    for (_, known) in soft.datanodes.iter() {
        let lacks_volume = known.volumes().any(|(_, volume)| volume.failed);
        for (incarnation, fault) in &known.failed {
            if matches!(fault.code, ErrorCode::NoReplica | ErrorCode::DiskFailed) {
                missing.insert(*incarnation, lacks_volume);
            }
        }
    }
    missing
}

pub(super) fn rescued_chunks(controllers: &Controllers) -> BTreeSet<ChunkId> {
    let Some(soft) = controllers.soft() else {
        return BTreeSet::new();
    };
    let damaged = soft.damaged_everywhere.union(&soft.copied_in_vain);
    let waiting = damaged.filter(|id| !soft.salvaged.contains(id));
    waiting.chain(soft.copies.keys()).copied().collect()
}

/// The committed records say which datanodes there are and what each is to be, so that whoever changed that sees it; the rest is what
/// this leader heard, and a member that does not lead has heard nothing.
pub(super) fn datanode_statuses(
    controllers: &Controllers,
) -> Result<Vec<DatanodeStatus>, StoreError> {
    let now = Instant::now();
    let store = controllers.store();
    let snapshot = store.snapshot();
    let (records, settings) = (datanode_records(&snapshot)?, settings(&snapshot)?);
    let soft = controllers.soft();
    let known = |id| soft.as_ref()?.datanodes.get(id);
    let statuses = records.iter().map(|(id, record)| DatanodeStatus {
        full: known(*id).is_some_and(|known| is_full(known, settings.chunk_size)),
        late: known(*id).is_some_and(|known| known.is_late(now)),
        ..status(*id, record, known(*id), now)
    });
    Ok(statuses.collect())
}

fn status(
    id: DatanodeId,
    record: &DatanodeRecord,
    known: Option<&Datanode>,
    now: Instant,
) -> DatanodeStatus {
    let silent = known.map_or(0, |known| {
        now.saturating_duration_since(known.heard).as_millis()
    });
    let silent_ms = u64::try_from(silent).unwrap_or(u64::MAX);
    let process = known.and_then(|known| known.process.as_ref());
    let (volumes, write_streams) = match process {
        Some(process) => (process.volumes.clone(), process.write_streams),
        None => (Vec::new(), 0),
    };
    DatanodeStatus {
        address: address(id, record),
        alive: known.is_some_and(Datanode::is_alive),
        state: record.state,
        heartbeat_age_ms: match process {
            Some(_) => silent_ms,
            None => u64::MAX,
        },
        silent_ms,
        volumes,
        replica_count: record.replica_count,
        version: record.version.clone(),
        write_streams,
        copies: known.map_or(0, |known| {
            u32::try_from(known.copies_in).unwrap_or(u32::MAX)
        }),
        full: false,
        late: false,
        level: process.map_or(0, |process| process.level),
        certificates: process.and_then(|process| process.certificates),
        traffic: process.and_then(|process| process.traffic),
        is_ahead: process.is_some_and(|process| process.is_ahead),
        hdfs_data_address: process
            .map(|process| process.hdfs_data_address.clone())
            .unwrap_or_default(),
    }
}

/// Disks that do not answer are another trouble.
fn is_full(known: &Datanode, chunk_size: u64) -> bool {
    let answering = known.volumes().filter(|(_, volume)| !volume.hanging);
    let space = VolumeSpace::of(answering);
    // A leader that has just been elected has not heard of its disks yet.
    let is_known = known.is_alive() && space.capacity_bytes > 0;
    is_known && usable_bytes(&space, chunk_size) == 0
}

pub(super) fn counts(controllers: &Controllers) -> ClusterCounts {
    let store = controllers.store();
    let snapshot = store.snapshot();
    let (mut counts, overcount) = match committed_counts(&snapshot) {
        Ok(counts) => counts,
        Err(error) => {
            tracing::error!(%error, "cannot count what is stored");
            (ClusterCounts::default(), 0)
        }
    };
    let Some(mut soft) = controllers.soft() else {
        return counts;
    };
    soft.space.trash_overcount = overcount;
    counts.copies_running = soft.copies.len() as u64;
    counts.moves_running = soft.balance.running.len() as u64;
    counts.chunks_staying = soft.staying.len() as u64;
    if let Some((min, max)) = extremes(&soft.fills()) {
        counts.fill_min_permille = u32::try_from(min).unwrap_or(1000);
        counts.fill_max_permille = u32::try_from(max).unwrap_or(1000);
    }
    for (id, health) in &soft.health {
        if *health == Health::Under && soft.unplaceable.contains(id) {
            counts.chunks_unplaceable += 1;
        }
        counts.chunks_held_unavailable += u64::from(*health == Health::HeldUnavailable);
        let count = match health {
            Health::Held | Health::HeldUnavailable => &mut counts.chunks_held,
            Health::Open => &mut counts.chunks_open,
            Health::Dead => &mut counts.chunks_dead,
            Health::Under => &mut counts.chunks_under_replicated,
            Health::Unavailable => &mut counts.chunks_unavailable,
            Health::Lossy => &mut counts.chunks_lossy,
            Health::Over => &mut counts.chunks_over_replicated,
            Health::Well => continue,
        };
        *count += 1;
    }
    counts
}

/// Also returns the trash's overcount, which the counts leave out.
fn committed_counts(reader: &impl Read) -> Result<(ClusterCounts, u64), StoreError> {
    let cluster = reader.cluster_record()?;
    let overcount = trash_overcount(reader, &cluster)?;
    let mut counts = stored_counts(&cluster, overcount);
    counts.sweeping = sweeping(reader)?;
    Ok((counts, overcount))
}

/// The counts that the cluster record keeps.
pub(super) fn stored_counts(cluster: &ClusterRecord, trash_overcount: u64) -> ClusterCounts {
    let snapshots = cluster.snapshots.unwrap_or_default();
    ClusterCounts {
        files: cluster.file_count,
        directories: cluster.directory_count,
        inodes: cluster.inode_count,
        chunks: cluster.chunk_count,
        live_bytes: cluster.live_bytes,
        chunk_bytes: cluster.chunk_bytes,
        trash_entries: cluster.trash_entries,
        trash_bytes: cluster.trash_bytes.saturating_sub(trash_overcount),
        snapshots: snapshots.count.into(),
        snapshot_bytes: snapshots.bytes,
        ..ClusterCounts::default()
    }
}

fn sweeping(reader: &impl Read) -> Result<u64, StoreError> {
    let mut count = 0;
    let mut one_more = || {
        count += 1;
        Ok(count < SWEEPING_MAX)
    };
    orphan::scan(reader, InodeId(0), &mut |_, _| one_more())?;
    detached::scan(reader, InodeId(0), &mut |_| one_more())?;
    dead_map::scan(reader, MapId(0), &mut |_, _| one_more())?;
    Ok(count)
}

/// Space over datanodes that are alive, once they have had time to introduce themselves.
pub(super) fn space(controllers: &Controllers) -> Result<VolumeSpace, RpcError> {
    let soft = controllers.leading()?;
    let alive = || soft.datanodes.iter().filter(|(_, known)| known.is_alive());
    soft.hear_all(&BTreeSet::new(), alive().next().is_some())?;
    Ok(VolumeSpace::of(
        alive().flat_map(|(_, known)| known.volumes()),
    ))
}
