//! What occupies the cluster's space, and how much is left.

use cairn_protocol::extension::Extended;
use cairn_protocol::messages::admin::{SpaceReply, SpaceRequest, StatusReply};
use cairn_protocol::messages::space::SpaceReplyExtension;
use cairn_protocol::space::SpaceBreakdown;
use cairn_protocol::{ErrorCode, Method};

use super::FileSystem;
use crate::error::Result;
use crate::health::has_quorum;

impl FileSystem {
    /// Divides the stored bytes of `status` among files, the trash, snapshots and backups.
    /// Asks the leader only if backups hold data, or files without a name exist.
    pub async fn space_breakdown(&self, status: &StatusReply) -> Result<SpaceBreakdown> {
        let mut report = None;
        if status.counts.chunks_held + status.counts.sweeping > 0 && has_quorum(status) {
            report = self.space_report().await?;
        }
        let held_bytes = report.as_ref().map(|it| it.base.held_bytes);
        let open_bytes = report.map_or(0, |it| it.extension.open_bytes);
        Ok(SpaceBreakdown::new(&status.counts, held_bytes).with_open_bytes(open_bytes))
    }

    /// How many bytes of files can still be written with the default replication. `None` if the
    /// leader's software is too old to report it.
    pub async fn writable_bytes(&self) -> Result<Option<u64>> {
        Ok(self
            .space_report()
            .await?
            .map(|report| report.base.writable_bytes))
    }

    pub(super) async fn space_report(
        &self,
    ) -> Result<Option<Extended<SpaceReply, SpaceReplyExtension>>> {
        match self.ask(Method::Space, &SpaceRequest {}).await {
            Err(error) if error.code() == ErrorCode::NotSupported => Ok(None),
            reply => reply.map(Some),
        }
    }
}
