//! Takes back what nobody uses: sweeps of detached trees, orphans and dead maps while there are any, sealed chunks without
//! live bytes whose grace is over, bytes that were counted as live in doubt, and replicas that no file asks for any more. The replicas of a chunk are deleted after it is gone from the
//! committed state.

use std::time::Duration;

use cairn_daemon::blocking;
use cairn_protocol::ids::{ChunkId, InodeId, MapId};
use futures::future::join_all;
use tokio::time::Instant;

use crate::controllers::chunks::Chunks;
use crate::controllers::chunks::tracker::Queue;
use crate::controllers::datanodes::ReplicaId;
use crate::controllers::term::NS_PER_MS;
use crate::namespace;
use crate::namespace::command::{CommandKind, DropChunk, Recount, SettleReplication, Sweep};
use crate::store::records::{ChunkRecord, ChunkState};
use crate::store::{
    CHUNKS, DEAD_CHUNKS, DEAD_MAPS, DETACHED, GENEROUS_CHUNKS, ORPHANS, OVERCOUNTED_CHUNKS, Read,
    StoreError,
};

/// Orphans and dead chunks that one look goes through: the next look goes on behind them.
const LOOK_MAX: usize = 1000;

/// So long nobody has changed the files of a generous or an overcounted chunk: after the next one all would have to be looked at again.
const QUIET_NS: u64 = 2_000 * NS_PER_MS;

/// A chunk that is never quiet is counted this often.
const RECOUNT_PERIOD: Duration = Duration::from_secs(30);

/// Sweeps between two looks.
const SWEEPS_IN_A_ROW: usize = 16;

/// Where the walks are.
#[derive(Debug, Default)]
struct Walks {
    orphan: InodeId,
    chunk: ChunkId,
    overcounted: ChunkId,
    /// From then on, the walk over the overcounted chunks includes those that are not quiet.
    recount_all_at: Option<Instant>,
}

/// Reclaims while the term lasts.
pub(crate) async fn run(chunks: &Chunks) -> Result<!, StoreError> {
    let mut walks = Walks::default();
    loop {
        if !step(chunks, &mut walks).await? {
            tokio::time::sleep(chunks.term.options.interval).await;
        }
    }
}

/// One bounded step. True if there is more to do at once.
async fn step(chunks: &Chunks, walks: &mut Walks) -> Result<bool, StoreError> {
    if chunks.datanodes.is_halted()? {
        return Ok(false);
    }
    let store = chunks.term.store();
    let (sweeps, dead, generous) = {
        let snapshot = store.snapshot();
        let timeline = chunks.term.timeline(&snapshot)?;
        let now_ns = timeline.now_for(snapshot.cluster_record()?.grace_ns());
        let sweeps = needs_sweep(&snapshot, now_ns, &mut walks.orphan)?;
        let limit = chunks.term.options.drop_limit;
        // The table of dead chunks also lists the held ones, of which a conversion makes millions.
        let unheld = chunks.with(|it, _| {
            Vec::from_iter(it.tracker.queued(Queue::Dead, walks.chunk).take(LOOK_MAX))
        });
        let dead = settled(&snapshot, &unheld, now_ns, limit, &mut walks.chunk)?;
        (sweeps, dead, generous(&snapshot, timeline.now_ns)?)
    };
    let is_full = dead.len() == chunks.term.options.drop_limit;
    let drops = dead
        .into_iter()
        .map(|(id, record, replicas)| drop_chunk(chunks, id, record, replicas));
    // If every proposal fails, as when Raft has stopped, the next step must not follow at once.
    let dropped_any = join_all(drops).await.contains(&true);
    if let Some(chunk) = generous {
        // One at a time: it takes as long as hundreds of other changes.
        let command = CommandKind::SettleReplication(SettleReplication { chunk: chunk.0 });
        if let Err(error) = chunks.term.propose(command).await {
            tracing::debug!(%chunk, %error, "cannot settle a chunk's replication now");
        }
    }
    let more = sweeps && sweep(chunks).await;
    let recounted = recount(chunks, walks).await?;
    Ok(more || (is_full && dropped_any) || recounted)
}

/// Counts the live bytes of the next overcounted chunk that is due. False at the end of their list.
async fn recount(chunks: &Chunks, walks: &mut Walks) -> Result<bool, StoreError> {
    let (store, cluster, now) = (chunks.term.store(), chunks.term.cluster()?, Instant::now());
    let includes_all = *walks.recount_all_at.get_or_insert(now + RECOUNT_PERIOD) <= now;
    let (mut found, mut looks, walk) = (None, 0, &mut walks.overcounted);
    let now_ns = chunks.term.now_ns(&cluster);
    OVERCOUNTED_CHUNKS.scan(&store.snapshot(), *walk, &mut |id, doubt| {
        looks += 1;
        *walk = ChunkId(id.0.saturating_add(1));
        found = (includes_all || doubt.time_ns.saturating_add(QUIET_NS) <= now_ns).then_some(id);
        Ok(found.is_none() && looks < LOOK_MAX)
    })?;
    let Some(chunk) = found else {
        if looks < LOOK_MAX {
            *walk = ChunkId(0);
            walks.recount_all_at.take_if(|_| includes_all);
        }
        return Ok(false);
    };
    // This is read before the count's snapshot, so the chunk gains no bytes after that.
    let record = CHUNKS.get(&store.snapshot(), chunk)?.unwrap_or_default();
    let is_upper_bound = record.state() == ChunkState::Sealed
        && !chunks.with(|inventory, _| inventory.transfers.may_be_filling(chunk, &record));
    let counted = blocking(move || namespace::recount(&store.snapshot(), chunk)).await?;
    let counted = counted.map(|it| Recount {
        is_upper_bound,
        ..it
    });
    // Refused if it has changed meanwhile: the next walk counts again.
    if let Some(command) = counted.map(CommandKind::Recount)
        && let Err(error) = chunks.term.propose(command).await
    {
        tracing::debug!(%chunk, %error, "cannot correct a chunk's live bytes now");
    }
    Ok(true)
}

/// A chunk that may do with fewer replicas, if nobody changes that just now.
fn generous(reader: &impl Read, now_ns: u64) -> Result<Option<ChunkId>, StoreError> {
    let (mut found, mut looks) = (None, 0);
    GENEROUS_CHUNKS.scan(reader, ChunkId(0), &mut |id, since_ns| {
        looks += 1;
        found = (since_ns.saturating_add(QUIET_NS) <= now_ns).then_some(id);
        Ok(found.is_none() && looks < LOOK_MAX)
    })?;
    Ok(found)
}

/// True if more is left to sweep. A few sweeps in a row, because looking whether one is needed steps over what the last ones
/// deleted.
async fn sweep(chunks: &Chunks) -> bool {
    let limit = chunks.term.options.sweep_limit;
    for _ in 0..SWEEPS_IN_A_ROW {
        let command = CommandKind::Sweep(Sweep { limit });
        match chunks.term.propose(command).await {
            Ok(proposed) if proposed.outcome.code == 0 && proposed.outcome.more => {}
            Ok(_) => return false,
            Err(error) => {
                tracing::debug!(%error, "cannot sweep now");
                return false;
            }
        }
    }
    true
}

/// Whether a sweep would find anything.
fn needs_sweep(reader: &impl Read, now_ns: u64, walk: &mut InodeId) -> Result<bool, StoreError> {
    let mut found = false;
    let cluster = reader.cluster_record()?;
    // Where the sweeps go on there is something, if there is anything; a scan from the first id steps over what they have deleted.
    for start in [cluster.sweep_detached_cursor, 0] {
        if !found {
            DETACHED.scan(reader, InodeId(start), &mut |_, _| {
                found = true;
                Ok(false)
            })?;
        }
    }
    for start in [cluster.sweep_dead_map_cursor, 0] {
        if !found {
            DEAD_MAPS.scan(reader, MapId(start), &mut |_, _| {
                found = true;
                Ok(false)
            })?;
        }
    }
    let mut looks = 0;
    let mut next = InodeId(0);
    ORPHANS.scan(reader, *walk, &mut |id, record| {
        looks += 1;
        next = InodeId(id.0.saturating_add(1));
        found |= record.claims.is_empty() && record.keep_until_ns <= now_ns;
        Ok(looks < LOOK_MAX)
    })?;
    *walk = if looks < LOOK_MAX { InodeId(0) } else { next };
    Ok(found)
}

/// Dead chunks whose grace is over, and that no backup holds.
fn settled(
    reader: &impl Read,
    candidates: &[ChunkId],
    now_ns: u64,
    limit: usize,
    walk: &mut ChunkId,
) -> Result<Vec<(ChunkId, ChunkRecord, Vec<ReplicaId>)>, StoreError> {
    let cluster = reader.cluster_record()?;
    let grace_ns = cluster.grace_ns();
    let mut settled = Vec::new();
    let mut looks = 0;
    let mut next = ChunkId(0);
    for &id in candidates {
        looks += 1;
        next = ChunkId(id.0.saturating_add(1));
        if let Some(record) = CHUNKS.get(reader, id)?
            && record.settled_ns.saturating_add(grace_ns) <= now_ns
            && DEAD_CHUNKS.contains(reader, id)?
            && !record.is_held(id, &cluster)
        {
            let stripe = crate::store::stripe::of(reader, &record)?;
            let records = stripe
                .iter()
                .flat_map(|it| it.iter())
                .chain([(id, &record)]);
            let replicas = records
                .flat_map(|(id, it)| it.replicas.iter().map(move |it| ReplicaId::listed(id, it)))
                .collect();
            settled.push((id, record, replicas));
        }
        if settled.len() == limit {
            break;
        }
    }
    let ended = looks < LOOK_MAX && settled.len() < limit;
    *walk = if ended { ChunkId(0) } else { next };
    Ok(settled)
}

/// True if the chunk was dropped.
async fn drop_chunk(
    chunks: &Chunks,
    id: ChunkId,
    record: ChunkRecord,
    replicas: Vec<ReplicaId>,
) -> bool {
    // A rewrite seals its chunk before it moves the first use there, which can outlast a short grace.
    if chunks.with(|inventory, _| inventory.transfers.may_be_filling(id, &record)) {
        return false;
    }
    let command = CommandKind::DropChunk(DropChunk { chunk: id.0 });
    let answer = chunks.term.propose(command).await;
    let dropped = matches!(&answer, Ok(proposed) if proposed.outcome.code == 0);
    if !dropped {
        // Used again, gone already, or not now: the next walk sees.
        return false;
    }
    let bytes = record.stripe.map_or(record.length, |it| it.fragment_len());
    chunks.with(|inventory, _| {
        for replica in replicas {
            inventory
                .returning
                .add(replica.datanode, bytes, Instant::now());
            inventory.deletions.push(replica);
        }
    });
    true
}

#[cfg(test)]
mod tests {
    use cairn_protocol::ids::{ChunkId, InodeId};
    use cairn_protocol::messages::common::ClusterSettings;

    use super::{needs_sweep, settled};
    use crate::store::records::{ChunkRecord, ChunkState, OrphanRecord};
    use crate::store::{AppliedState, CHUNKS, DEAD_CHUNKS, DETACHED, ORPHANS, Store, StoreOptions};

    fn store(dir: &std::path::Path) -> Store {
        Store::open(&dir.join("state"), StoreOptions::default()).unwrap()
    }

    #[test]
    fn dead_chunks_are_dropped_when_their_grace_is_over() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let mut txn = store.begin();
        txn.cluster_mut().settings = Some(ClusterSettings {
            reclaim_grace_ms: 1,
            ..ClusterSettings::default()
        });
        for (id, settled_ns) in [(1, 0), (2, 5_000_000), (3, 0)] {
            let record = ChunkRecord {
                state: ChunkState::Sealed.into(),
                settled_ns,
                ..ChunkRecord::default()
            };
            CHUNKS.put(&mut txn, ChunkId(id), &record);
            DEAD_CHUNKS.put(&mut txn, ChunkId(id), &());
        }
        txn.commit(AppliedState::default()).unwrap();
        let at = |now_ns, limit, walk: &mut ChunkId| -> Vec<u64> {
            let found = settled(
                &store.snapshot(),
                &Vec::from_iter((walk.0..100).map(ChunkId)),
                now_ns,
                limit,
                walk,
            )
            .unwrap();
            found.iter().map(|(id, ..)| id.0).collect()
        };
        let mut walk = ChunkId(0);
        assert!(at(999_999, 9, &mut walk).is_empty());
        assert_eq!(at(1_000_000, 9, &mut walk), [1, 3]);
        assert_eq!(at(6_000_000, 2, &mut walk), [1, 2]);
        assert_eq!(at(6_000_000, 2, &mut walk), [3], "goes on behind them");
        assert_eq!(walk, ChunkId(0));
    }

    #[test]
    fn a_sweep_is_proposed_only_if_it_finds_something() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let mut walk = InodeId(0);
        let mut needs = |now_ns| needs_sweep(&store.snapshot(), now_ns, &mut walk).unwrap();
        assert!(!needs(0));
        let mut txn = store.begin();
        let waiting = OrphanRecord {
            keep_until_ns: 10,
            claims: vec![],
        };
        let claimed = OrphanRecord {
            keep_until_ns: 1,
            claims: vec![7],
        };
        ORPHANS.put(&mut txn, InodeId(5), &waiting);
        ORPHANS.put(&mut txn, InodeId(6), &claimed);
        txn.commit(AppliedState::default()).unwrap();
        assert!(!needs(9));
        assert!(needs(10));
        let mut txn = store.begin();
        DETACHED.put(&mut txn, InodeId(9), &Vec::new());
        txn.commit(AppliedState::default()).unwrap();
        assert!(needs(0));
    }
}
