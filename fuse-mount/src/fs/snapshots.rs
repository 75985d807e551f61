//! Flushes the mount's buffered changes when the cluster is about to take a snapshot.

use cairn_protocol::messages::feed::{Change, ChangeSet};
use futures::{StreamExt, stream};
use tokio::time::timeout;

use super::FILES_MAX;
use super::MountedFs;

impl MountedFs {
    pub(super) fn note_flush_requests(&self, sets: &[ChangeSet]) {
        let is_request = |set: &&ChangeSet| set.changes.iter().any(Change::is_flush_request);
        if let Some(last) = sets.iter().rfind(is_request) {
            self.flush_requests.send_replace(last.index);
        }
    }

    /// Serves the requests until the future is dropped. Write-back errors stay for the programs' next `fsync`.
    pub(super) async fn flush_for_snapshots(&self) {
        let mut requests = self.flush_requests.subscribe();
        while requests.changed().await.is_ok() {
            let index = *requests.borrow_and_update();
            let flushed = async {
                let _hurry = self.write_behind.flush_now();
                let dirty = self
                    .inodes
                    .files()
                    .into_iter()
                    .filter(|file| file.is_dirty());
                stream::iter(dirty)
                    .for_each_concurrent(FILES_MAX, |file| async move { file.try_commit().await })
                    .await;
                let is_stored = self.store_closed(self.root()).await.is_ok()
                    && !self.inodes.files().iter().any(|file| file.is_retrying());
                self.write_behind.wait_all_flushed().await;
                // The demotion of a mirror relies on the confirmation.
                is_stored && self.client.confirm_flush(index).await.is_ok()
            };
            if timeout(self.client.patience(), flushed).await != Ok(true) {
                tracing::debug!(index, "flush for a snapshot not confirmed");
            }
        }
    }
}
