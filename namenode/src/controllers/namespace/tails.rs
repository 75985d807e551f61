//! Syncs the tails of files, regularly and on demand, and shortens the files that have lost theirs (ADR 53).

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_daemon::blocking;
use cairn_protocol::ids::{ChunkId, InodeId};
use cairn_protocol::rpc::RpcError;
use futures::stream::{self, StreamExt, TryStreamExt};
use tokio::time::{Instant, sleep};

use super::Housekeeping;
use crate::controllers::chunks::barrier::{Durability, sync_committed};
use crate::controllers::term::{internal, lock, settings};
use crate::fsck;
use crate::namespace::command::{CommandKind, SettleTail, ShortenFile};
use crate::namespace::tail::{self, TailState};
use crate::store::{self, StoreError};

const FILES_AT_ONCE: usize = 64;

/// Each change of a file reads its tail, so a longer one is settled at once.
const LONG_TAIL_EXTENTS: usize = 64;

/// How long an unreachable tail delays the snapshots above it. They could not be shortened later.
const SNAPSHOT_DELAY_MAX: Duration = Duration::from_secs(30 * 60);

/// Syncs all tails at the start of the term and then once per `datanode_sync_interval`, so that old
/// data is never taken for a tail.
pub(crate) async fn settle(chores: &Housekeeping) -> Result<!, StoreError> {
    loop {
        let began = Instant::now();
        let files = stream::iter(chores.files_with_tails().await?);
        files
            .for_each_concurrent(FILES_AT_ONCE, |file| async move {
                if let Err(error) = chores.settle_tail(file).await {
                    tracing::debug!(inode = %file, %error, "cannot sync the tail of a file");
                }
            })
            .await;
        loop {
            sleep(chores.term.options.interval).await;
            let interval_ms = settings(&chores.term.store().snapshot())?.datanode_sync_interval_ms;
            if began.elapsed() >= Duration::from_millis(interval_ms) {
                break;
            }
        }
    }
}

/// Shortens files as soon as their chunks are declared lost. [`settle`] retries after a failure.
pub(crate) async fn shorten(chores: &Housekeeping) -> Result<!, StoreError> {
    loop {
        chores.chunks.losses.notified().await;
        let files = stream::iter(chores.files_with_tails().await?);
        files
            .for_each_concurrent(FILES_AT_ONCE, |file| async move {
                if let Err(error) = chores.surviving_tail(file).await {
                    tracing::debug!(inode = %file, %error, "cannot shorten a file");
                }
            })
            .await;
    }
}

impl Housekeeping {
    async fn files_with_tails(&self) -> Result<Vec<InodeId>, StoreError> {
        let store = self.term.store();
        blocking(move || store::tail::files(&store.snapshot())).await
    }

    /// Syncs what is left of a file's tail, except what its writer has just synced in the pipeline.
    pub async fn sync_tail(
        &self,
        file: InodeId,
        synced: &BTreeMap<ChunkId, u64>,
    ) -> Result<Durability, RpcError> {
        let mut state = self.surviving_tail(file).await?;
        if state.extent_count > LONG_TAIL_EXTENTS {
            return self.settle_tail(file).await;
        }
        state
            .unsynced
            .retain(|id, through| synced.get(id) < Some(through));
        self.sync_state(file, state).await
    }

    async fn sync_state(&self, file: InodeId, state: TailState) -> Result<Durability, RpcError> {
        let durability = match sync_committed(&self.chunks, state.unsynced).await? {
            // The next attempt shortens the file.
            Durability::Lost => Durability::Pending,
            Durability::Synced if state.has_loss => Durability::Lost,
            durability => durability,
        };
        let mut stalled = lock(&self.stalled_tails);
        if durability.is_final() {
            stalled.remove(&file);
        } else {
            stalled.entry(file).or_insert_with(Instant::now);
        }
        Ok(durability)
    }

    /// Whether the last sync of this file's tail failed, or without a file, that of any tail.
    pub fn is_stalled(&self, file: Option<InodeId>) -> bool {
        let stalled = lock(&self.stalled_tails);
        file.map_or(!stalled.is_empty(), |it| stalled.contains_key(&it))
    }

    /// Syncs the tails that a snapshot of the directory would contain.
    pub async fn sync_tails_below(&self, directory: InodeId) -> Result<(), RpcError> {
        let sync = |file| async move {
            if !tail::may_be_below(&self.term.store().snapshot(), file, directory)
                .map_err(internal)?
            {
                return Ok(());
            }
            let durability = self.sync_tail(file, &BTreeMap::new()).await?;
            match lock(&self.stalled_tails).get(&file) {
                Some(since) if since.elapsed() < SNAPSHOT_DELAY_MAX => durability.require(file),
                _ => Ok(()),
            }
        };
        let files = stream::iter(self.files_with_tails().await.map_err(internal)?);
        files
            .map(sync)
            .buffer_unordered(FILES_AT_ONCE)
            .try_collect()
            .await
    }

    /// Syncs a tail, and deletes its rows.
    async fn settle_tail(&self, file: InodeId) -> Result<Durability, RpcError> {
        let state = self.surviving_tail(file).await?;
        // A deleted file has no version.
        let version = if state.version == 0 {
            u64::MAX
        } else {
            state.version
        };
        let command = CommandKind::SettleTail(SettleTail {
            inode: file.0,
            version,
        });
        let durability = self.sync_state(file, state).await?;
        while durability.is_final() && self.term.propose(command.clone()).await?.outcome.more {}
        Ok(durability)
    }

    /// Shortens the file if it has lost a part of its tail, and returns the state of the rest.
    async fn surviving_tail(&self, file: InodeId) -> Result<TailState, RpcError> {
        loop {
            let store = self.term.store();
            let state = {
                let snapshot = store.snapshot();
                let record = store::inode::get(&snapshot, file).map_err(internal)?;
                tail::state(&snapshot, file, &record.unwrap_or_default()).map_err(internal)?
            };
            let Some(size) = state.shorten_to else {
                return Ok(state);
            };
            let path = blocking(move || fsck::path_of(&store.snapshot(), file))
                .await
                .map_err(internal)?;
            let shown = String::from_utf8_lossy(&path).into_owned();
            let command = CommandKind::ShortenFile(ShortenFile {
                inode: file.0,
                path,
            });
            let outcome = self.term.propose(command).await?.outcome;
            if outcome.code == 0 {
                let lost_bytes = outcome.id;
                tracing::warn!(path = ?shown, inode = %file, size, lost_bytes, "shortened a file whose unsynced tail a power loss destroyed");
            } else {
                // Another request has shortened it first.
                sleep(self.term.options.interval / 10).await;
            }
        }
    }
}
