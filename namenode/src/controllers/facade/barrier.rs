//! The syncs that the service needs to order data before metadata.

use std::collections::BTreeMap;

use cairn_protocol::ids::{ChunkId, InodeId};
use cairn_protocol::rpc::RpcError;

use super::Controllers;
use crate::controllers::chunks::barrier::{self, Durability};

impl Controllers {
    pub(crate) async fn sync_committed(
        &self,
        lengths: BTreeMap<ChunkId, u64>,
    ) -> Result<Durability, RpcError> {
        barrier::sync_committed(&self.leader()?.chunks, lengths).await
    }

    pub(crate) async fn sync_uncommitted(
        &self,
        session: u64,
        lengths: BTreeMap<(u64, u64), u64>,
    ) -> Result<(), RpcError> {
        barrier::sync_uncommitted(&self.leader()?.chunks, session, lengths).await
    }

    pub(crate) async fn sync_tail(
        &self,
        file: InodeId,
        synced: &BTreeMap<ChunkId, u64>,
    ) -> Result<Durability, RpcError> {
        self.leader()?.housekeeping.sync_tail(file, synced).await
    }

    pub(crate) async fn sync_tails_below(&self, directory: InodeId) -> Result<(), RpcError> {
        self.leader()?
            .housekeeping
            .sync_tails_below(directory)
            .await
    }

    pub(crate) fn is_tail_stalled(&self, file: Option<InodeId>) -> bool {
        self.leader()
            .is_ok_and(|it| it.housekeeping.is_stalled(file))
    }
}
