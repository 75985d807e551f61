//! What occupies the cluster's space, and how much is left.

use cairn_protocol::messages::admin::{SpaceReply, SpaceRequest, StatusReply};
use cairn_protocol::space::SpaceBreakdown;
use cairn_protocol::{ErrorCode, Method};

use super::FileSystem;
use crate::error::Result;
use crate::health::has_quorum;

impl FileSystem {
    /// Divides the stored bytes of `status` among files, the trash, snapshots and backups.
    /// Asks the leader only if backups hold data.
    pub async fn space_breakdown(&self, status: &StatusReply) -> Result<SpaceBreakdown> {
        let mut held_bytes = None;
        if status.counts.chunks_held > 0 && has_quorum(status) {
            held_bytes = self.space_report().await?.map(|report| report.held_bytes);
        }
        Ok(SpaceBreakdown::new(&status.counts, held_bytes))
    }

    /// How many bytes of files can still be written with the default replication. `None` if the
    /// leader's software is too old to report it.
    pub async fn writable_bytes(&self) -> Result<Option<u64>> {
        Ok(self
            .space_report()
            .await?
            .map(|report| report.writable_bytes))
    }

    async fn space_report(&self) -> Result<Option<SpaceReply>> {
        match self.ask(Method::Space, &SpaceRequest {}).await {
            Err(error) if error.code() == ErrorCode::NotSupported => Ok(None),
            reply => reply.map(Some),
        }
    }
}
