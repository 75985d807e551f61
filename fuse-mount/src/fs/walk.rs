//! Fetches listings and delegations ahead of a walk, many directories per round trip.
//!
//! Each batch first requests shared delegations, which skip the directories that another client
//! holds exclusively. An exclusive batch also yields to shared holders, so a guess recalls nothing.

use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use cairn_client::Tenure;
use cairn_protocol::ids::InodeId;
use futures::future::join_all;
use tokio::time::timeout;

use super::MountedFs;
use crate::coherence::walk::{ENTRIES_MAX, Walk};

/// The request that triggers a batch can do without it.
const BATCH_TIMEOUT: Duration = Duration::from_millis(500);

impl MountedFs {
    /// Taken before the locks of the listing cache and of the delegations.
    pub(super) fn walk(&self) -> MutexGuard<'_, Walk> {
        self.walk.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a lookup in a directory, or its listing, and fetches the next batch if that is due.
    pub(super) async fn visit(&self, directory: InodeId, is_listed: bool) {
        let is_first = self.walk().visit(directory, is_listed);
        let is_repeated = !is_listed && self.walk().repeats_lookup(directory);
        if (is_first || is_repeated)
            && self.tracker.is_subscribed()
            && self.lacks_listing(directory)
        {
            let _ = timeout(
                BATCH_TIMEOUT,
                Box::pin(self.list_ahead(directory, is_repeated)),
            )
            .await;
        }
    }

    fn lacks_listing(&self, directory: InodeId) -> bool {
        !self.write_behind.may_change_unseen(directory)
            && (self.shared.held(directory).is_none()
                || !self.tracker.listings().is_complete(directory))
    }

    async fn list_ahead(&self, from: InodeId, is_alone: bool) {
        let _turn = self.listing_ahead.lock().await;
        if !self.lacks_listing(from) {
            return;
        }
        let planned = match is_alone {
            true => vec![from],
            false => self.walk().plan_listings(from, |it| self.lacks_listing(it)),
        };
        let granted = self.shared.acquire(planned).await;
        // The walk meets any failure itself.
        join_all(
            granted
                .into_iter()
                .map(|it| self.load_page(it, Vec::new(), ENTRIES_MAX)),
        )
        .await;
    }

    /// Requests the directories that follow one that was just delegated. The caller holds `grants`.
    pub(super) async fn delegate_ahead(&self, tenure: Tenure, from: InodeId) {
        let Some(actor) = self.write_behind.actor() else {
            return;
        };
        let changes = self.write_behind.change_count();
        let planned = self
            .walk()
            .plan_exclusive(from, actor.caller.uid, changes, |it| {
                self.write_behind.may_request(it)
            });
        let granted = timeout(BATCH_TIMEOUT, self.shared.acquire(planned))
            .await
            .unwrap_or_default();
        if !granted.is_empty() {
            let is_taken = self
                .client
                .try_delegate(tenure.session, &granted)
                .await
                .is_ok();
            if !is_taken {
                self.walk().note_refusal();
            }
            join_all(
                granted
                    .into_iter()
                    .map(|it| self.adopt_or_return(tenure, it, is_taken)),
            )
            .await;
        }
    }
}
