//! Sends pending operations to the cluster in batches.

use cairn_client::{FileSystem, Subject};
use cairn_protocol::Failure;
use cairn_protocol::messages::common::Attributes;
use std::sync::Arc;
use std::time::Duration;

use cairn_client::{Custodian, Error, InCustody};
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::operation::Commit;
use futures::future::BoxFuture;
use tokio::time::{sleep, timeout};

use super::MountedFs;
use super::PAUSE;
use super::delegations::session_over;
use crate::errno::{Errno, Outcome};
use crate::write_behind::{Batch, FlushError, WriteBehind, describe, size_after};

/// How long a pending operation waits for others to join its batch, unless a caller waits for it.
pub(super) const LINGER: Duration = Duration::from_millis(20);

/// Routes the commits of one file through the log of pending operations.
#[derive(Debug)]
pub(super) struct LogCustodian {
    client: FileSystem,
    write_behind: Arc<WriteBehind>,
    inode: InodeId,
}

impl LogCustodian {
    /// Fails with a non-retryable error if the file's local appends were abandoned.
    fn check_appends(&self) -> Result<(), Error> {
        if !self.write_behind.take_abandoned(self.inode) {
            return Ok(());
        }
        let message = "appended data could not be committed before another client needed the file";
        let failure = Failure::new(ErrorCode::PreconditionFailed, message);
        Err(Error::Refused {
            subject: Subject::Inode(self.inode),
            failure,
        })
    }

    /// An exclusive inode keeps its version, and the client ignores attributes older than its own.
    fn at_known_version(&self, mut attributes: Attributes) -> Attributes {
        let known = self
            .client
            .opened_file(self.inode)
            .map_or(0, |file| file.version());
        attributes.version = attributes.version.max(known);
        attributes
    }
}

impl Custodian for LogCustodian {
    fn commit(&self, commit: Commit) -> BoxFuture<'_, Option<InCustody>> {
        Box::pin(async move {
            if let Err(error) = self.check_appends() {
                return Some(InCustody::Failed(error));
            }
            let size = size_after(&commit);
            if let Some((completion, attributes)) = self.write_behind.commit(commit) {
                return Some(match completion.await {
                    Ok(Ok(())) => InCustody::Committed(self.at_known_version(attributes)),
                    Ok(Err(FlushError::Refused(error))) => InCustody::Failed(error),
                    Ok(Err(FlushError::NotSent)) => InCustody::Failed(session_over(self.inode)),
                    Ok(Err(FlushError::Unknown { after })) => InCustody::Unknown {
                        version_before: after,
                    },
                    Err(_) => InCustody::Unknown { version_before: 0 },
                });
            }
            if let Some(attributes) = self.write_behind.commit_to_gone(self.inode, size) {
                return Some(InCustody::Committed(attributes));
            }
            // The file's create must reach the cluster before its commit.
            self.write_behind.wait_all_flushed().await;
            None
        })
    }

    fn release(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.write_behind.release_inode(self.inode).await;
            self.check_appends()
        })
    }
}

/// Clears the actor when the flusher stops, so that no further directory is delegated.
pub(super) struct FlusherGuard<'a>(&'a WriteBehind);

impl Drop for FlusherGuard<'_> {
    fn drop(&mut self) {
        self.0.set_actor(None);
    }
}

impl MountedFs {
    /// Flushes pending operations and returns delegations until the future is dropped. The mount
    /// acquires exclusive delegations only while this runs.
    pub async fn run_write_behind(&self) {
        let expires_at_ms = self.refresh_actor(0).await;
        let _working = FlusherGuard(&self.write_behind);
        tokio::join!(
            self.run_flusher(),
            self.run_returns(),
            self.follow_token(expires_at_ms)
        );
    }

    pub(super) async fn run_flusher(&self) {
        loop {
            self.write_behind.work.notified().await;
            self.linger().await;
            let closed = self.write_behind.take_closed();
            for &inode in &closed {
                if let Some(file) = self.client.opened_file(inode) {
                    file.commit_soon();
                }
            }
            // Their commits then leave together with their creates.
            if !closed.is_empty() {
                self.linger().await;
            }
            if let Some(batch) = self.write_behind.take_batch() {
                self.send_batch(batch).await;
                self.write_behind.set_in_flight(false);
                // There may be more by now.
                self.write_behind.work.notify_one();
            }
        }
    }

    /// Waits for more operations, so that many share one Raft log entry and many files share one
    /// packet. An entry costs the namenodes as much as dozens of operations.
    pub(super) async fn linger(&self) {
        if !self.write_behind.is_flush_due() {
            let _ = timeout(LINGER, self.write_behind.hurry.notified()).await;
        }
    }

    pub(super) async fn send_batch(&self, mut batch: Batch) {
        // Restart the timeout for each part: a cluster that replies part by part is still
        // responsive.
        self.write_behind.set_in_flight(true);
        loop {
            let steps = batch.steps.clone();
            let sent_after = self.client.applied_index();
            let flushed = self
                .client
                .write_behind_from(batch.session, steps, batch.origins())
                .await;
            let error = match flushed {
                Ok(()) => return self.write_behind.flushed(batch),
                Err(error) => error,
            };
            let code = error.code();
            let unknown = code == ErrorCode::OutcomeUnknown;
            if unknown || !self.client.session_may_live(batch.session) {
                let names = describe::of_all(batch.steps.iter());
                tracing::error!(%error, names, "the session ended: the outcome of these changes is unknown");
                self.lose(batch.session, &error);
                return self.write_behind.lost(batch, unknown.then_some(sent_after));
            }
            if code.is_retryable() || code == ErrorCode::SessionExpired {
                tracing::debug!(%error, "changes not flushed yet");
                sleep(PAUSE).await;
                continue;
            }
            if batch.steps.len() == 1 {
                let change = describe::of_all(batch.steps.iter());
                if batch.has_waiter() {
                    tracing::debug!(%error, change, "refused");
                } else {
                    tracing::error!(%error, change, "the cluster refused a pending change, which is lost");
                }
                self.tracker.request_reset();
                // A name that the operation should have removed still exists, and no later
                // operation may assume that it is gone. The local state of its directory is wrong.
                self.write_behind.request_return();
                let sources = batch.sources(code).into_iter().collect();
                self.return_early(batch.session, sources).await;
                self.write_behind.failed(batch, &error);
                return;
            }
            // A batch is atomic: either one operation is at fault, or the batch is too large. Split
            // it in halves, because each refusal may cost the namenodes as much as the largest
            // command.
            let rest = batch.split_off_rest();
            Box::pin(self.send_batch(batch)).await;
            return Box::pin(self.send_batch(rest)).await;
        }
    }

    /// Orders the commits of this file with all other pending operations.
    pub(super) fn attach_custodian(&self, inode: InodeId) {
        if let Some(file) = self.inodes.file(inode) {
            let write_behind = self.write_behind.clone();
            file.entrust(Arc::new(LogCustodian {
                client: self.client.clone(),
                write_behind,
                inode,
            }));
        }
    }

    /// Waits until all pending operations are flushed. Call this before changing anything but file
    /// data in the cluster, so that the cluster never has a later change without an earlier one.
    /// Returns at once if nothing is pending.
    pub(super) async fn flush_log(&self) -> Outcome<()> {
        self.with_timeout(self.write_behind.wait_all_flushed())
            .await
    }

    /// Commits closed files and flushes all pending operations, for a caller that needs durability.
    /// Fails with `EIO` on a write-back error that has not been reported yet.
    pub async fn sync_names(&self) -> Outcome<()> {
        let flushed = async {
            let stored = self.store_closed().await;
            (stored, self.write_behind.wait_flushed().await)
        };
        match self.with_timeout(flushed).await? {
            (stored, true) => stored,
            (_, false) => Err(Errno::EIO),
        }
    }
}
