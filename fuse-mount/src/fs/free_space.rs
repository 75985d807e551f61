//! Refreshes and consults the estimate of the cluster's free space.

use std::time::Duration;

use cairn_protocol::ids::InodeId;
use tokio::time::{sleep, timeout};

use super::MountedFs;

/// After this timeout the previous report is used. An unreachable cluster is not a full one, and
/// write-behind outlasts the outage.
pub(super) const REFRESH_TIMEOUT: Duration = Duration::from_millis(500);

impl MountedFs {
    pub(super) async fn refresh_free_space(&self) {
        if self.free_space.begin_refresh()
            && let Ok(Ok(report)) = Box::pin(timeout(REFRESH_TIMEOUT, self.client.statfs())).await
        {
            self.free_space.set_report(report);
        }
    }

    /// Returns after a while if a commit may be waiting for space. Cancel-safe.
    pub(super) async fn wait_nearly_full(&self, replication: u32) {
        loop {
            sleep(REFRESH_TIMEOUT).await;
            self.refresh_free_space().await;
            if self.free_space.is_nearly_full(replication) {
                return;
            }
        }
    }

    /// Whether a create may be acknowledged before it is committed.
    pub(super) async fn expects_names_to_fit(&self) -> bool {
        if self.write_behind.accepts_delegations() {
            self.refresh_free_space().await;
        }
        self.free_space.accepts_names()
    }

    /// Whether there is enough space to acknowledge a close of this file before its data is
    /// committed.
    pub(super) async fn expects_data_to_fit(&self, inode: InodeId) -> bool {
        !self.client.is_dirty(inode) || self.expects_room_for(inode).await
    }

    /// Whether a little more data for an exclusive file may be acknowledged before it is committed.
    pub(super) async fn expects_room_for(&self, inode: InodeId) -> bool {
        let (Some(file), Some(attributes)) =
            (self.inodes.file(inode), self.write_behind.attributes(inode))
        else {
            return false;
        };
        self.refresh_free_space().await;
        self.free_space
            .accepts_data(attributes.replication, file.dirty_bytes())
    }
}
