//! Limits how long a request waits for the cluster.

use std::future::Future;
use std::time::Duration;

use cairn_client::given_up;
use cairn_protocol::ids::InodeId;
use tokio::time::{Instant, sleep, timeout};

use super::MountedFs;
use super::PAUSE;
use crate::errno::{Errno, Outcome};

impl MountedFs {
    /// As long as operations wait for the cluster, and whoever asked waits for them.
    pub(super) async fn with_timeout<T>(&self, work: impl Future<Output = T>) -> Outcome<T> {
        tokio::select! {
            biased;
            done = timeout(self.client.patience(), work) => done.map_err(|_| Errno::EIO),
            () = given_up() => Err(Errno::EINTR),
        }
    }

    /// For as long as the cluster answers to what it is told. The client's own attempts end by themselves, but the bytes of a file that
    /// the cluster does not know yet wait until it does, and that is told until it is answered.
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

    /// Until the cluster has not answered to what it is told for as long as operations wait for it. An inode that is not an own one
    /// may not need that answer: whoever works on it has that time in any case.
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

    /// How long the cluster has not answered to what it is told.
    pub(super) fn waits_for_answer(&self) -> Duration {
        let since = self.write_behind.in_flight_since();
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// True if the cluster did not answer for as long as operations wait for it.
    pub(super) fn is_unanswered(&self) -> bool {
        self.waits_for_answer() >= self.client.patience()
    }
}
