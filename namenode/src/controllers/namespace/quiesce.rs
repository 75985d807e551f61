//! What surrounds a snapshot: mounts flush their changes before it, and its data is fsynced after it.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::{ChunkId, InodeId, SessionId};
use cairn_protocol::messages::snapshot::FlushedRequest;
use cairn_protocol::rpc::RpcError;
use futures::stream::{self, StreamExt, TryStreamExt};
use tokio::sync::broadcast::error::RecvError;
use tokio::time::timeout;

use super::Housekeeping;
use crate::controllers::chunks::sync::sync_chunks;
use crate::controllers::term::{internal, lock};
use crate::namespace::command::{CommandKind, RequestFlush};
use crate::redundancy::Standing;
use crate::store::records::{ChunkRecord, ChunkState};
use crate::store::{CHUNKS, Read, SESSIONS, StoreError};

/// How long a snapshot waits for mounts. One that takes longer contributes a prefix of its changes.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Most confirmations that wait to be read. If more arrive at once, the snapshot waits for the timeout.
pub(super) const CONFIRMATIONS_MAX: usize = 16_384;

/// How the names of mounts' sessions begin.
pub(crate) const MOUNT: &str = "dfs mount ";

/// Chunks that are read in one step.
const TRACK_STEP: usize = 1024;

const SYNCS_AT_ONCE: usize = 16;

/// The chunks that may have committed bytes which are not on disk. Each sealed chunk is read once per term.
#[derive(Debug, Default)]
pub(super) struct UnsyncedChunks {
    /// Chunks from this one on have not been looked at.
    next: ChunkId,
    below: BTreeSet<ChunkId>,
}

impl Housekeeping {
    /// A replica that has confirmed the seal has fsynced. One that has failed or is away is replaced by a copy, which is fsynced.
    fn is_synced_for_good(&self, record: &ChunkRecord) -> bool {
        let is_unconfirmed = |it: &crate::store::records::ReplicaRecord| {
            self.chunks
                .datanodes
                .with(|registry| registry.condition(it).standing)
                == Standing::Unconfirmed
        };
        record.state() == ChunkState::Sealed
            && (record.live_bytes == 0
                || record.synced_length >= record.held_length()
                || !record.replicas.iter().any(is_unconfirmed))
    }

    /// Asks all mounts to flush, and waits for those that are not known to be silent.
    /// Returns those that have not confirmed, the silent ones included.
    pub async fn flush_mounts(&self, directory: InodeId) -> Result<BTreeSet<SessionId>, RpcError> {
        let mut awaited = BTreeSet::new();
        SESSIONS
            .scan(
                &self.term.store().snapshot(),
                SessionId(0),
                &mut |id, record| {
                    if !record.ended
                        && !record.is_retired
                        && (record.has_delegations || record.client_name.starts_with(MOUNT))
                    {
                        awaited.insert(id);
                    }
                    Ok(true)
                },
            )
            .map_err(internal)?;
        let spared = self.chunks.sessions.spared_among(awaited.iter().copied());
        awaited.retain(|id| !spared.contains(id));
        if awaited.is_empty() {
            return Ok(spared);
        }
        let mut confirmations = self.flushed.subscribe();
        let request = CommandKind::RequestFlush(RequestFlush {
            directory: directory.0,
        });
        let index = self.term.propose(request).await?.index;
        let all_confirmed = async {
            while !awaited.is_empty() {
                match confirmations.recv().await {
                    Ok(it) if it.index >= index => drop(awaited.remove(&SessionId(it.session))),
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => break,
                }
            }
        };
        if timeout(FLUSH_TIMEOUT, all_confirmed).await.is_err() {
            tracing::info!(sessions = ?awaited, "mounts did not flush in time");
        }
        Ok(&awaited | &spared)
    }

    /// A mount has flushed.
    pub fn note_flushed(&self, confirmation: FlushedRequest) {
        // An error only means that no snapshot waits.
        let _ = self.flushed.send(confirmation);
    }

    /// Looks at the next new chunks. True if more are left.
    pub(super) fn track_unsynced(&self) -> Result<bool, StoreError> {
        let mut tracked = lock(&self.unsynced);
        let (store, mut left) = (self.term.store(), TRACK_STEP);
        CHUNKS.scan(&store.snapshot(), tracked.next, &mut |id, record| {
            if !self.is_synced_for_good(&record) {
                tracked.below.insert(id);
            }
            tracked.next = ChunkId(id.0.saturating_add(1));
            left -= 1;
            Ok(left > 0)
        })?;
        Ok(left == 0)
    }

    /// The chunks that are not known to be fsynced through their committed length, with that length.
    fn unsynced(&self, read: &impl Read) -> Result<Vec<(ChunkId, u64)>, RpcError> {
        let candidates = lock(&self.unsynced).below.clone();
        let mut unsynced = Vec::new();
        for id in candidates {
            let record = CHUNKS.get(read, id).map_err(internal)?;
            let mut tracked = lock(&self.unsynced);
            match record.filter(|record| !self.is_synced_for_good(record)) {
                Some(record)
                    if record.live_bytes > 0 && record.synced_length < record.held_length() =>
                {
                    unsynced.push((id, record.held_length()));
                }
                Some(_) => {}
                // A chunk that is newer than `read` is not gone.
                None if id.0 >= read.cluster_record().map_err(internal)?.next_chunk => {}
                None => drop(tracked.below.remove(&id)),
            }
        }
        Ok(unsynced)
    }

    /// Makes all committed bytes of the cluster durable. Bytes that are lost or out of reach are for fsck to report.
    pub async fn sync_all(&self) -> Result<(), RpcError> {
        while self.track_unsynced().map_err(internal)? {
            tokio::task::yield_now().await;
        }
        let chunks = self.unsynced(&self.term.store().snapshot())?;
        let sync = |chunk| async move {
            match sync_chunks(&self.chunks, &[chunk]).await {
                Err(error)
                    if matches!(error.code(), ErrorCode::DataLost | ErrorCode::Unavailable) =>
                {
                    Ok(())
                }
                synced => synced,
            }
        };
        let syncs = stream::iter(chunks)
            .map(sync)
            .buffer_unordered(SYNCS_AT_ONCE);
        syncs.try_collect::<()>().await?;
        // A sync of a deposed leader fails in the same way as one of an unreachable chunk.
        self.term.check()
    }
}
