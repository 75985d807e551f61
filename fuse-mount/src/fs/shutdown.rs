//! Flushes everything when the mount ends.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::{Error, Subject};
use cairn_protocol::{ErrorCode, Failure};
use futures::StreamExt;
use tokio::time::timeout;

use super::MountedFs;
use crate::errno::{Errno, Outcome};

/// For what is nice to have told at the end.
pub(super) const RETURN_TIMEOUT: Duration = Duration::from_secs(5);

impl MountedFs {
    /// Tells what was done last, and gives everything back.
    pub(super) async fn flush_the_rest(&self) -> Outcome<()> {
        if self.is_unanswered() {
            return Err(Errno::EIO);
        }
        let told = self.sync_names().await;
        if told.is_ok() {
            // Nothing is lost if the cluster is away: times of access, and directories that it takes back with the session.
            let exit_socket = async {
                self.flush_access_times().await;
                self.return_all().await
            };
            let _ = timeout(RETURN_TIMEOUT, exit_socket).await;
        }
        told
    }

    /// Commits everything and ends the session. The kernel must have let go of the mount.
    ///
    /// # Errors
    /// The first failure; everything else is tried nevertheless.
    pub async fn shut_down(self: Arc<Self>) -> Result<(), Error> {
        let _hurry = self.write_behind.flush_now();
        let mut first = Ok(());
        let mut told = Ok(());
        for file in self.inodes.files() {
            match self.while_answered(file.inode(), file.flush()).await {
                Ok(flushed) => first = first.and(flushed.map(drop)),
                Err(errno) => told = Err(errno),
            }
        }
        told = told.and(self.flush_the_rest().await);
        if told.is_err() {
            let message = "what was done last could not be told to the cluster";
            let failure = Failure::new(ErrorCode::OutcomeUnknown, message);
            let subject = Subject::Cluster;
            first = first.and(Err(Error::Refused { subject, failure }));
        }
        first.and(self.client.clone().close().await)
    }
}
