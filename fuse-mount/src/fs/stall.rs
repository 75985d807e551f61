//! Limits the harm of a log that cannot be flushed, and reports it to the leader (ADR 56).

use std::time::Duration;

use tokio::time::sleep;

use super::MountedFs;

const TICK: Duration = Duration::from_millis(500);

/// A batch that has been in flight for this long is stalled.
const STALLED_AFTER: Duration = Duration::from_secs(3);

/// A mount that is revoked after this many ticks in contact was not merely silent.
const TICKS_IN_CONTACT: u32 = 10;

impl MountedFs {
    pub(super) fn is_stalled(&self) -> bool {
        self.write_behind.blocker().is_some() || self.waits_for_answer() >= STALLED_AFTER
    }

    /// Runs beside a return of all delegations, which waits for the log. Cancel-safe.
    pub(super) async fn watch_return(&self, session: u64) -> ! {
        let (log, mut ticks_in_contact) = (&self.write_behind, 0);
        loop {
            sleep(TICK).await;
            ticks_in_contact += u32::from(self.client.session() != 0);
            let is_revoked = self.was_silent() || !self.client.session_may_live(session);
            if is_revoked && ticks_in_contact >= TICKS_IN_CONTACT {
                log.pause_requests();
            }
            if log.strand(session, is_revoked) {
                tracing::warn!(
                    "cannot return the delegations; other clients may not see the pending changes"
                );
                self.small_files.evict_fetched(None);
                self.tracker.request_reset();
            }
            let dirty = self.inodes.files().into_iter().filter(|it| it.is_dirty());
            let dirty = std::collections::BTreeSet::from_iter(dirty.map(|it| it.inode()));
            for inode in log.release_unconcerned(|it| dirty.contains(&it)) {
                self.small_files.evict(inode);
                self.note_local_change(inode, None);
            }
            self.describe();
        }
    }

    /// Updates what the keep-alives say about this mount.
    pub(super) fn describe(&self) {
        let delegations = self.write_behind.directory_count() as u64;
        let stalled = self.is_stalled().then(|| self.waits_for_answer());
        // The message of an error may contain a path, and the status is public.
        let cause = stalled.map(|_| match self.write_behind.blocker() {
            Some(blocker) => blocker.code.text().to_owned(),
            None => "its writes get no reply from the datanodes or the leader".to_owned(),
        });
        self.client.internal().describe(|it| {
            it.delegations = delegations;
            it.stalled_ms = stalled.unwrap_or_default().as_millis() as u64;
            it.stall_cause = cause.unwrap_or_default();
        });
    }
}
