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

use super::Controllers;
use super::instruct::internal;
use super::registry::Standing;
use super::soft::Soft;
use crate::namespace::command::{CommandKind, RequestFlush};
use crate::store::records::{ChunkRecord, ChunkState};
use crate::store::{Read, StoreError, chunk, session};

/// How long a snapshot waits for mounts. One that takes longer contributes a prefix of its changes.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Most confirmations that wait to be read. If more arrive at once, the snapshot waits for the timeout.
pub(super) const CONFIRMATIONS_MAX: usize = 4096;

/// How the names of mounts' sessions begin.
const MOUNT: &str = "dfs mount ";

/// Chunks that are read under one hold of the soft state's lock.
const TRACK_STEP: usize = 1024;

const SYNCS_AT_ONCE: usize = 16;

/// The chunks that may have committed bytes which are not on disk. Each sealed chunk is read once per term.
#[derive(Debug, Default)]
pub(super) struct UnsyncedChunks {
    /// Chunks from this one on have not been looked at.
    next: ChunkId,
    below: BTreeSet<ChunkId>,
}

impl Soft {
    /// A replica that has confirmed the seal has fsynced. One that has failed or is away is replaced by a copy, which is fsynced.
    fn is_synced_for_good(&self, record: &ChunkRecord) -> bool {
        let is_unconfirmed = |it: &crate::store::records::ReplicaRecord| {
            self.datanodes
                .standing(it.datanode.into(), it.incarnation.into())
                == Standing::Unconfirmed
        };
        record.state() == ChunkState::Sealed
            && (record.live_bytes == 0
                || record.synced_length >= record.held_length()
                || !record.replicas.iter().any(is_unconfirmed))
    }
}

impl Controllers {
    /// Asks all mounts to flush, and waits for those that are not known to be silent.
    pub async fn flush_mounts(&self, directory: InodeId) -> Result<(), RpcError> {
        let mut awaited = BTreeSet::new();
        session::scan(&self.store().snapshot(), SessionId(0), &mut |id, record| {
            if !record.ended && (record.has_delegations || record.client_name.starts_with(MOUNT)) {
                awaited.insert(id);
            }
            Ok(true)
        })
        .map_err(internal)?;
        if let Some(soft) = self.soft() {
            awaited.retain(|id| !soft.sessions.is_spared(*id));
        }
        if awaited.is_empty() {
            return Ok(());
        }
        let mut confirmations = self.flushed.subscribe();
        let request = CommandKind::RequestFlush(RequestFlush {
            directory: directory.0,
        });
        let index = self.group.propose(request).await?.index;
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
        Ok(())
    }

    /// A mount has flushed.
    pub fn note_flushed(&self, confirmation: FlushedRequest) {
        // An error only means that no snapshot waits.
        let _ = self.flushed.send(confirmation);
    }

    /// Looks at the next new chunks. True if more are left.
    pub(super) fn track_unsynced(&self) -> Result<bool, StoreError> {
        let Some(mut soft) = self.soft() else {
            return Ok(false);
        };
        let (store, mut left) = (self.store(), TRACK_STEP);
        chunk::scan(&store.snapshot(), soft.unsynced.next, &mut |id, record| {
            if !soft.is_synced_for_good(&record) {
                soft.unsynced.below.insert(id);
            }
            soft.unsynced.next = ChunkId(id.0.saturating_add(1));
            left -= 1;
            Ok(left > 0)
        })?;
        Ok(left == 0)
    }

    /// The chunks that are not known to be fsynced through their committed length, with that length.
    fn unsynced(&self, term: u64, read: &impl Read) -> Result<Vec<(ChunkId, u64)>, RpcError> {
        let soft = || {
            self.soft_of(term)
                .ok_or_else(|| RpcError::not_leader(self.group.leader_hint()))
        };
        let candidates = soft()?.unsynced.below.clone();
        let mut unsynced = Vec::new();
        for id in candidates {
            let record = chunk::get(read, id).map_err(internal)?;
            let mut soft = soft()?;
            match record.filter(|record| !soft.is_synced_for_good(record)) {
                Some(record)
                    if record.live_bytes > 0 && record.synced_length < record.held_length() =>
                {
                    unsynced.push((id, record.held_length()));
                }
                Some(_) => {}
                // A chunk that is newer than `read` is not gone.
                None if id.0 >= read.cluster_record().map_err(internal)?.next_chunk => {}
                None => drop(soft.unsynced.below.remove(&id)),
            }
        }
        Ok(unsynced)
    }

    /// Makes all committed bytes of the cluster durable. Bytes that are lost or out of reach are for fsck to report.
    pub async fn sync_all(&self) -> Result<(), RpcError> {
        let term = self.group.require_leader()?;
        while self.track_unsynced().map_err(internal)? {
            tokio::task::yield_now().await;
        }
        let chunks = self.unsynced(term, &self.store().snapshot())?;
        let sync = |chunk| async move {
            match self.sync_chunks(&[chunk]).await {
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
        match self.group.require_leader()? == term {
            true => Ok(()),
            false => Err(RpcError::not_leader(self.group.leader_hint())),
        }
    }
}
