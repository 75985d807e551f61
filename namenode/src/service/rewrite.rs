//! What the leader does before it proposes a commit that rewrites extents.

use std::collections::BTreeSet;

use cairn_daemon::blocking;
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::operation::Commit;
use cairn_protocol::rpc::RpcError;

use super::{NamenodeService, internal};
use crate::namespace::{fragments, tail};
use crate::store::CHUNKS;

impl NamenodeService {
    /// Refuses a rewrite that merges little or costs space. Mounts before version 0.5.0 rewrite every
    /// fragmented file that they have read, and stop at the first refusal.
    pub(super) async fn check_rewrite(
        &self,
        caller: &Caller,
        commit: &Commit,
    ) -> Result<(), RpcError> {
        let starts = commit.extents.iter().map(|it| it.offset_in_file);
        let ends = commit
            .extents
            .iter()
            .map(|it| it.offset_in_file.saturating_add(it.length));
        let range = starts.min().unwrap_or(0)..ends.max().unwrap_or(0);
        let (store, caller, location) = (
            self.group.state().store(),
            caller.clone(),
            commit.location.clone(),
        );
        let check = move || match tail::locate(&store.snapshot(), &caller, &location)? {
            Some((_, file)) => fragments::is_rewritable(&store.snapshot(), &file, &range),
            None => Ok(true),
        };
        if !self.controllers.is_space_short()? && blocking(check).await.map_err(internal)? {
            return Ok(());
        }
        let message = "the rewrite is not needed, or would cost space";
        Err(RpcError::new(ErrorCode::PreconditionFailed, message))
    }

    /// Apply believes that the copy is synced only if the bytes of earlier writers in its chunk
    /// are (ADR 8), so the leader syncs those. It trusts no length that the client sent.
    pub(super) async fn prepare_rewrite(
        &self,
        session: u64,
        commit: &Commit,
    ) -> Result<(), RpcError> {
        let mut unsynced = Vec::new();
        {
            let store = self.group.state().store();
            let snapshot = store.snapshot();
            let chunks: BTreeSet<_> = commit.extents.iter().map(|it| ChunkId(it.chunk)).collect();
            for id in chunks {
                let record = CHUNKS.get(&snapshot, id).map_err(internal)?;
                let Some(record) = record.filter(|record| record.writer == session) else {
                    continue;
                };
                let earlier = record.length.min(record.epoch_start);
                if record.synced_length < earlier {
                    unsynced.push((id, earlier));
                }
            }
        }
        // Apply decides: it refuses an unsynced copy, and answers a retry from memory.
        if let Err(error) = self.controllers.sync_chunks(&unsynced).await {
            tracing::debug!(error = %error.failure, "chunks of a rewrite not synced");
        }
        Ok(())
    }
}
