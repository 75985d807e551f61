//! Limits how long a request waits for the cluster.

use std::future::Future;
use std::time::Duration;

use cairn_client::given_up;
use cairn_protocol::ids::InodeId;
use tokio::time::{Instant, sleep, timeout};

use super::MountedFs;
use super::PAUSE;
use super::flusher::RETRY_PAUSE_MAX;
use crate::errno::{Errno, Outcome};

impl MountedFs {
    /// Runs `work` under the client's timeout. Fails with `EIO` on timeout and with `EINTR` if the
    /// request is cancelled.
    pub(super) async fn with_timeout<T>(&self, work: impl Future<Output = T>) -> Outcome<T> {
        tokio::select! {
            biased;
            done = timeout(self.client.patience(), work) => done.map_err(|_| Errno::EIO),
            () = given_up() => Err(Errno::EINTR),
        }
    }

    /// Like [`Self::with_timeout`], for work that needs the log to be flushed. It also fails if
    /// the cluster keeps refusing that.
    pub(super) async fn await_log<T>(&self, work: impl Future<Output = T>) -> Outcome<T> {
        let blocked = async {
            loop {
                // Long enough for an attempt that began after this call.
                sleep(2 * RETRY_PAUSE_MAX).await;
                if let Some(blocker) = self.write_behind.blocker() {
                    return blocker.errno;
                }
                // The kernel holds up a directory's readers for as long as a change in it waits.
                if self.write_behind.is_stranded() && self.is_unanswered() {
                    return Errno::EIO;
                }
            }
        };
        tokio::select! {
            biased;
            done = self.with_timeout(work) => done,
            errno = blocked => Err(errno),
        }
    }

    /// Runs `work` for as long as the cluster replies to flushes. The client's own attempts time
    /// out by themselves, but the data of a locally created file waits for its create, which the
    /// flusher retries until it gets a reply.
    pub(super) async fn while_answered<T>(
        &self,
        inode: InodeId,
        work: impl Future<Output = T>,
    ) -> Outcome<T> {
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = self.unanswered(inode) => Err(Errno::EIO),
            () = given_up() => Err(Errno::EINTR),
        }
    }

    /// Returns once a flush has had no reply for the client's timeout. Work on an inode that is not
    /// exclusive may not depend on that flush, so it always gets the full timeout.
    pub(super) async fn unanswered(&self, inode: InodeId) {
        let patience = self.client.patience();
        let begun = Instant::now();
        loop {
            let own = self.write_behind.attributes(inode).is_some();
            let had = if own { patience } else { begun.elapsed() };
            let waited = self.waits_for_answer().min(had);
            if waited >= patience {
                return;
            }
            sleep((patience - waited).max(PAUSE)).await;
        }
    }

    /// How long the batch in flight has waited for a reply.
    pub(super) fn waits_for_answer(&self) -> Duration {
        let since = self.write_behind.in_flight_since();
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Whether the batch in flight has had no reply for the client's timeout.
    pub(super) fn is_unanswered(&self) -> bool {
        self.waits_for_answer() >= self.client.patience()
    }
}
