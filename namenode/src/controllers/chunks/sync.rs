//! `sync`: committed bytes of chunks on the disks of their replicas, whoever wrote them.
//!
//! What is promised: when it returns, every replica of the committed set whose datanode is alive, and that is not known to have
//! failed, has fsynced through the length that was asked for. If that is the whole set, the chunk's
//! synced length advances and nobody has to ask again. If not, the missing replicas are already on their way out: an open chunk
//! with such a replica is sealed, and a copy, which is fsynced before it joins, takes the place of each. Where there are datanodes
//! for these copies, they are waited for: a few seconds for all of them, as long as it takes for a second replica. A datanode that
//! comes back counts only after its replica has confirmed the seal, which fsyncs, too. A replica whose disk does not answer is missing in
//! the same way until it does. So after the power fails everywhere, the
//! bytes are on as many disks as could be reached when `sync` returned. A replica whose datanode neither answers
//! nor is dead yet is replaced at once if possible, and `sync` waits for either it or its copy.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use cairn_protocol::ErrorCode;
use cairn_protocol::Failure;
use cairn_protocol::ids::{ChunkId, DatanodeId, Incarnation};
use cairn_protocol::messages::datanode::{InstructionKind, SyncReplica};
use cairn_protocol::rpc::RpcError;
use futures::future::{FusedFuture, FutureExt, join_all};
use futures::stream::{self, StreamExt, TryStreamExt};
use tokio::time::{Instant, timeout};

use super::Chunks;
use super::reconcile::is_verdict;
use super::view::{count_targets, redundancy, views};
use crate::controllers::datanodes::ReplicaId;
use crate::controllers::term::internal;
use crate::namespace::command::{AdvanceSynced, CommandKind};
use crate::store::CHUNKS;
use crate::store::records::{ChunkRecord, ChunkState};

/// Chunks of one call that are synced at once.
pub(super) const CHUNKS_AT_ONCE: usize = 16;
/// Between two attempts to reach replicas that did not answer.
pub(super) const RETRY_AFTER: Duration = Duration::from_millis(200);

/// A datanode that takes longer to answer a probe is frozen or gone, whatever its disks do.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// How long `sync` waits for the last of the copies that take the place of missing replicas, if two replicas are there.
const PATIENCE: Duration = Duration::from_secs(5);
/// One more loss must not be the loss of what was synced, where more than one replica is asked for and possible.
pub(super) const SYNCED_MIN: usize = 2;

pub(super) type Replica = (DatanodeId, Incarnation);

/// Makes concurrent syncs of one chunk share the work: one at a time, as far as any of those who wait wants.
#[derive(Debug, Default)]
pub(super) struct SyncGates {
    /// Held for a look-up only.
    gates: Mutex<BTreeMap<ChunkId, Arc<Gate>>>,
}

#[derive(Debug, Default)]
struct Gate {
    /// How far those who wait want.
    wanted: AtomicU64,
    /// How far it was done while the gate existed.
    done: tokio::sync::Mutex<u64>,
}

/// A place at a gate; the gate goes with the last one.
struct Entry<'a> {
    gates: &'a SyncGates,
    chunk: ChunkId,
    /// Taken only when it is dropped, under the lock of the map: of those who leave at the same time each sees that the other has.
    gate: Option<Arc<Gate>>,
}

impl Entry<'_> {
    fn gate(&self) -> &Gate {
        self.gate.as_ref().expect("it is there until the drop")
    }
}

impl SyncGates {
    fn enter(&self, chunk: ChunkId, through: u64) -> Entry<'_> {
        let mut gates = self.gates.lock().unwrap_or_else(PoisonError::into_inner);
        let gate = Arc::clone(gates.entry(chunk).or_default());
        // Relaxed: whoever works reads it after taking `done`, which orders the two.
        gate.wanted.fetch_max(through, Ordering::Relaxed);
        Entry {
            gates: self,
            chunk,
            gate: Some(gate),
        }
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let mut gates = self
            .gates
            .gates
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        drop(self.gate.take());
        let is_alone = |gate: &Arc<Gate>| Arc::strong_count(gate) == 1;
        if gates.get(&self.chunk).is_some_and(is_alone) {
            gates.remove(&self.chunk);
        }
    }
}

pub(crate) async fn sync_chunks(
    chunks: &Chunks,
    lengths: &[(ChunkId, u64)],
) -> Result<(), RpcError> {
    let patient_until = Instant::now() + PATIENCE;
    let mut wanted: BTreeMap<ChunkId, u64> = BTreeMap::new();
    for (chunk, through) in lengths {
        let furthest = wanted.entry(*chunk).or_default();
        *furthest = (*furthest).max(*through);
    }
    let work = stream::iter(wanted)
        .map(|(chunk, through)| sync_shared(chunks, patient_until, chunk, through))
        .buffer_unordered(CHUNKS_AT_ONCE)
        .try_collect::<()>();
    match timeout(chunks.term.options.sync_timeout, work).await {
        Ok(done) => done,
        Err(_) => Err(RpcError::new(
            ErrorCode::TimedOut,
            "some replicas have neither synced nor failed in time",
        )),
    }
}

async fn sync_shared(
    chunks: &Chunks,
    patient_until: Instant,
    chunk: ChunkId,
    through: u64,
) -> Result<(), RpcError> {
    let entry = chunks.gates.enter(chunk, through);
    let mut done = entry.gate().done.lock().await;
    if *done >= through {
        return Ok(());
    }
    let furthest = entry.gate().wanted.load(Ordering::Relaxed);
    *done = sync_one(chunks, patient_until, chunk, (through, furthest)).await?;
    Ok(())
}

/// Syncs as far as the last of those who wait wants, and tells how far it was; fails if the bytes up to `own` cannot be.
async fn sync_one(
    chunks: &Chunks,
    patient_until: Instant,
    id: ChunkId,
    (own, furthest): (u64, u64),
) -> Result<u64, RpcError> {
    let mut confirmed: BTreeSet<Replica> = BTreeSet::new();
    loop {
        let record = CHUNKS
            .get(&chunks.term.store().snapshot(), id)
            .map_err(internal)?;
        let Some(record) = record else {
            // Nothing uses it any more.
            return Ok(furthest);
        };
        if record.state() == ChunkState::Sealed && record.live_bytes == 0 {
            // Nor this one: it has copies no more.
            return Ok(furthest);
        }
        if own.min(record.length) > record.held_length() {
            let message = format!("chunk {id}: its last {} bytes are lost", record.lost_bytes);
            return Err(RpcError::new(ErrorCode::DataLost, message));
        }
        // What others have lost is their error.
        let through = furthest.min(record.held_length());
        let synced_through = if record.lost_bytes > 0 {
            through
        } else {
            furthest
        };
        if record.synced_length >= through {
            return Ok(synced_through);
        }
        let ask = awaited(chunks, &record, &confirmed)?;
        let any_synced = AtomicBool::new(!confirmed.is_empty());
        let answers = ask
            .iter()
            .map(|replica| sync_or_replace(chunks, (id, &record), *replica, through, &any_synced));
        let synced = join_all(answers).await;
        confirmed.extend(
            ask.iter()
                .zip(synced)
                .filter(|(_, ok)| *ok)
                .map(|(r, _)| *r),
        );
        let set = replicas(&record);
        let synced = set
            .iter()
            .filter(|replica| confirmed.contains(replica))
            .count();
        let is_whole = synced == set.len();
        let nobody_awaited = awaited(chunks, &record, &confirmed)?.is_empty();
        // An open chunk that began with fewer replicas gets the others when it is sealed.
        let enough = (is_whole && record.state() != ChunkState::Sealed) || {
            let patient = Instant::now() < patient_until || has_unresponsive(chunks, &record);
            is_enough(synced, possible(chunks, id, &record, patient)?, patient)
        };
        // A heartbeat may just have brought back a replica that was set aside.
        let nobody_awaited = nobody_awaited && awaited(chunks, &record, &confirmed)?.is_empty();
        if is_whole && enough {
            if advance(chunks, id, through, &set).await? {
                return Ok(synced_through);
            }
            // The set has changed: who joined is asked in the next round.
        } else if nobody_awaited && enough {
            return Ok(synced_through);
        } else if nobody_awaited && synced == 0 {
            let message = format!("chunk {id}: none of its replicas can be reached");
            return Err(RpcError::new(ErrorCode::Unavailable, message));
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

pub(super) fn replicas(record: &ChunkRecord) -> Vec<Replica> {
    let set = record.replicas.iter();
    set.map(|replica| {
        (
            DatanodeId(replica.datanode),
            Incarnation(replica.incarnation),
        )
    })
    .collect()
}

/// Replicas that have not confirmed and are neither known to have failed nor on a dead datanode or a disk that hangs.
pub(super) fn awaited(
    chunks: &Chunks,
    record: &ChunkRecord,
    confirmed: &BTreeSet<Replica>,
) -> Result<Vec<Replica>, RpcError> {
    chunks.term.check()?;
    let views = chunks.datanodes.with(|registry| views(registry, record));
    let live = views.iter().filter(|view| view.condition.is_live());
    Ok(live
        .map(|view| (view.datanode, view.incarnation))
        .filter(|it| !confirmed.contains(it))
        .collect())
}

/// How many replicas the chunk can have now: live ones, and copies for which there is a datanode; at most what is asked for. `patient`: a disk
/// that hangs may answer in a moment, so its replica counts still.
fn possible(
    chunks: &Chunks,
    id: ChunkId,
    record: &ChunkRecord,
    patient: bool,
) -> Result<usize, RpcError> {
    let cluster = chunks.term.cluster().map_err(internal)?;
    Ok(chunks.with(|inventory, registry| {
        let views = views(registry, record);
        let hanging = views.iter().filter(|view| {
            let datanode = registry
                .get(view.datanode)
                .filter(|it| patient && !it.is_dead());
            datanode.is_some_and(|it| it.evidence().is_hanging(view.incarnation))
        });
        let deficit = redundancy(record, &views)
            .deficit()
            .saturating_sub(hanging.count());
        // A copy that will not start now is not waited for.
        let copies = match registry.is_halted(&cluster) || inventory.tracker.get(id).is_delayed {
            true => 0,
            false => count_targets(registry, record, deficit),
        };
        record.replication as usize - deficit + copies
    }))
}

/// Whether as many replicas are durable as `sync` promises.
fn is_enough(synced: usize, possible: usize, patient: bool) -> bool {
    let enough = if patient {
        possible
    } else {
        possible.min(SYNCED_MIN)
    };
    synced >= enough.max(1)
}

/// Whether a replica was set aside although its datanode is not dead and reports no hanging disk.
fn has_unresponsive(chunks: &Chunks, record: &ChunkRecord) -> bool {
    chunks.datanodes.with(|registry| {
        replicas(record).into_iter().any(|(datanode, incarnation)| {
            registry.get(datanode).is_some_and(|it| {
                it.evidence().is_hanging(incarnation)
                    && !it.is_dead()
                    && it.volumes().all(|(_, volume)| !volume.hanging)
            })
        })
    })
}

/// Like [`sync_replica`], but sets the replica aside until the next heartbeat if its datanode is
/// unresponsive and another can take a copy. Repair then replaces it.
async fn sync_or_replace(
    chunks: &Chunks,
    (chunk, record): (ChunkId, &ChunkRecord),
    (datanode, incarnation): Replica,
    through: u64,
    any_synced: &AtomicBool,
) -> bool {
    let sync =
        sync_replica(chunks, chunk, (datanode, incarnation), through, true).map(|it| it.is_ok());
    let mut sync = pin!(
        sync.inspect(|&ok| {
            any_synced.fetch_or(ok, Ordering::Relaxed);
        })
        .fuse()
    );
    loop {
        if timeout(RETRY_AFTER, &mut sync).await == Ok(true) {
            return true;
        }
        let is_unresponsive = tokio::select! {
            biased;
            true = &mut sync => return true,
            result = chunks.datanodes.is_unresponsive(datanode, PROBE_TIMEOUT) => result,
        };
        // If no replica answers, the fault is more likely the leader's own.
        if is_unresponsive
            && any_synced.load(Ordering::Relaxed)
            && chunks
                .datanodes
                .with(|registry| count_targets(registry, record, 1) > 0)
        {
            tracing::warn!(%chunk, %datanode, "replacing a replica to be synced: its datanode does not respond");
            let replica = ReplicaId {
                chunk,
                datanode,
                incarnation,
            };
            chunks.with(|inventory, registry| inventory.mark_hanging(registry, replica));
            return false;
        }
        if sync.is_terminated() {
            return false;
        }
    }
}

/// Succeeds if the replica is durable through there. A refusal that is a verdict, or that comes of a disk that hangs, is remembered, so that
/// the chunk is repaired. An uncommitted length is only a client's claim, and condemns no replica.
pub(super) async fn sync_replica(
    chunks: &Chunks,
    chunk: ChunkId,
    (datanode, incarnation): Replica,
    through: u64,
    is_committed: bool,
) -> Result<(), ErrorCode> {
    let sync = InstructionKind::Sync(SyncReplica { through });
    let replica = ReplicaId {
        chunk,
        datanode,
        incarnation,
    };
    let Some(result) = chunks.datanodes.instruct_one(replica, sync).await else {
        return Err(ErrorCode::Unavailable);
    };
    let Some(failure) = result.failure.clone().map(Failure::from) else {
        return Ok(());
    };
    let found = result.state.as_ref();
    let found = found.filter(|state| state.chunk == chunk.0);
    if result.hanging {
        tracing::warn!(%chunk, %datanode, %incarnation, error = %failure, "disk of a replica to be synced does not answer");
        chunks.with(|inventory, registry| inventory.mark_hanging(registry, replica));
        return Err(ErrorCode::DiskFailed);
    } else if is_committed && is_verdict(failure.code) {
        tracing::warn!(%chunk, %datanode, %incarnation, error = %failure, "replica cannot sync");
        chunks.with(|inventory, registry| {
            inventory.mark_failed(registry, replica, failure.code, found)
        });
    }
    Err(failure.code)
}

/// Records that the whole set confirmed. False if the set is another one by now.
pub(super) async fn advance(
    chunks: &Chunks,
    chunk: ChunkId,
    synced_length: u64,
    set: &[Replica],
) -> Result<bool, RpcError> {
    let confirmed = set
        .iter()
        .flat_map(|(datanode, incarnation)| [datanode.0, incarnation.0]);
    let command = CommandKind::AdvanceSynced(AdvanceSynced {
        chunk: chunk.0,
        synced_length,
        confirmed_incarnations: confirmed.collect(),
    });
    let proposed = chunks.term.propose(command).await?;
    Ok(proposed.outcome.code == 0)
}

#[cfg(test)]
mod tests {
    use super::{ChunkId, Ordering, SyncGates, is_enough};

    #[test]
    fn all_that_can_be_are_waited_for_and_after_a_while_two() {
        assert!(is_enough(3, 3, true) && !is_enough(2, 3, true));
        assert!(is_enough(1, 1, true), "there is no other datanode");
        assert!(!is_enough(0, 0, true), "never without any");
        assert!(is_enough(2, 3, false) && !is_enough(1, 3, false));
        assert!(is_enough(1, 1, false) && !is_enough(0, 1, false));
    }

    #[test]
    fn callers_of_one_chunk_share_a_gate_which_goes_with_the_last() {
        let gates = SyncGates::default();
        let first = gates.enter(ChunkId(1), 10);
        let second = gates.enter(ChunkId(1), 30);
        let other = gates.enter(ChunkId(2), 5);
        assert_eq!(first.gate().wanted.load(Ordering::Relaxed), 30);
        assert_eq!(gates.gates.lock().unwrap().len(), 2);
        drop(second);
        drop(other);
        assert_eq!(gates.gates.lock().unwrap().len(), 1);
        drop(first);
        assert!(gates.gates.lock().unwrap().is_empty());
    }
}
