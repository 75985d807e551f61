//! What occupies the cluster's space, and how much is left.

use cairn_protocol::Method;
use cairn_protocol::messages::admin::{SpaceReply, SpaceRequest, StatusReply};
use cairn_protocol::space::SpaceBreakdown;

use super::FileSystem;
use crate::error::Result;
use crate::health::has_quorum;

impl FileSystem {
    /// Divides the stored bytes of `status` among files, the trash, snapshots and backups.
    /// Asks the leader only if backups hold data, or files without a name exist.
    pub async fn space_breakdown(&self, status: &StatusReply) -> Result<SpaceBreakdown> {
        let mut report = None;
        if status.counts.chunks_held + status.counts.sweeping > 0 && has_quorum(status) {
            report = Some(self.space_report().await?);
        }
        let held_bytes = report.as_ref().map(|it| it.held_bytes);
        let open_bytes = report.map_or(0, |it| it.open_bytes);
        Ok(SpaceBreakdown::new(&status.counts, held_bytes).with_open_bytes(open_bytes))
    }

    /// How many bytes of files can still be written with the default replication. It is never
    /// `None`.
    pub async fn writable_bytes(&self) -> Result<Option<u64>> {
        Ok(Some(self.space_report().await?.writable_bytes))
    }

    /// What the leader knows about the space beyond the status.
    pub async fn space_report(&self) -> Result<SpaceReply> {
        self.ask(Method::Space, &SpaceRequest {}).await
    }
}
