//! Files that lose their last name while they are open here. The cluster keeps them for a while, in which this mount claims
//! them: at once if it took the name away itself, else when the keeper looks.

use std::time::Duration;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use futures::StreamExt;
use futures::stream;

use super::MountedFs;
use crate::coherence::invalidate::Invalidation;
use crate::inode::{OpenSummary, Sweep};

/// Looks of the keeper in the time for which the cluster keeps what nobody names.
const LOOKS: u32 = 4;
/// Bounds of the pause between two looks.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Files that are asked about at the same time.
const QUESTIONS_MAX: usize = 16;

impl MountedFs {
    /// Time between two calls of [`MountedFs::look_after_open_files`].
    pub fn keeper_pause(&self) -> Duration {
        let grace = Duration::from_millis(self.client.settings().reclaim_grace_ms);
        (grace / LOOKS).clamp(PAUSE_MIN, PAUSE_MAX)
    }

    /// Claims open files whose last name somebody else has taken away, and claims again what it has: a claim ends with the
    /// session, and a mount that was cut off for long has a new one. Also learns what others have written, and has the kernel
    /// forget what was written and is lost.
    pub async fn look_after_open_files(&self) {
        self.return_idle();
        self.write_behind
            .retain_abandoned(|inode| self.client.is_dirty(inode));
        let Sweep {
            kept,
            claimed,
            lost,
        } = self.inodes.look();
        self.look_after_closed(&lost);
        for inode in lost {
            // Nobody waits for it: what holds up the kernel must not hold up the keeper.
            self.invalidator
                .invalidate_soon(Invalidation::Pages { inode, from: 0 });
        }
        let claimed = stream::iter(claimed)
            .for_each_concurrent(QUESTIONS_MAX, |inode| self.release_claim(inode));
        claimed.await;
        let kept =
            stream::iter(kept).for_each_concurrent(QUESTIONS_MAX, |kept| self.look_after(kept));
        kept.await;
    }

    async fn look_after(&self, kept: OpenSummary) {
        let OpenSummary {
            inode,
            claimed,
            closed,
        } = kept;
        if self.write_behind.attributes(inode).is_some() {
            // Nobody else knows it, and it may not exist yet elsewhere.
            return;
        }
        let unlinked = match self.client.stat_link(inode).await {
            Ok(attributes) => {
                let unlinked = attributes.nlink == 0;
                self.inodes.see(attributes);
                unlinked
            }
            Err(error) if error.code() == ErrorCode::NotFound => true,
            // Another look follows.
            Err(_) => return,
        };
        if claimed && !unlinked {
            // It was given a name.
            self.inodes.disclaim(inode);
        }
        if unlinked && closed {
            self.keep_unlinked(inode).await;
        } else if unlinked {
            // It may have been given a name and closed since: nothing of it is discarded before the next look.
            self.claim_unlinked(inode).await;
        }
    }

    /// Claims an inode that can have no name any more, if it is open here, and forgets it otherwise.
    pub(super) async fn keep_unlinked(&self, inode: InodeId) {
        // Of one that nobody has open nothing needs to arrive any more, and the space that it takes is wanted back.
        if let Some(claimed) = self.inodes.drop_closed(inode) {
            self.write_behind.closed(inode, None);
            if claimed {
                self.release_claim(inode).await;
            }
            return;
        }
        self.claim_unlinked(inode).await;
    }

    /// Whoever has it open hears of a failure when it is gone.
    async fn claim_unlinked(&self, inode: InodeId) {
        if !self.inodes.claim(inode) {
            return;
        }
        match self.client.claim(inode).await {
            // Closed meanwhile, and its release may have overtaken this.
            Ok(()) if self.inodes.file(inode).is_none() => self.release_claim(inode).await,
            Ok(()) => {}
            // It may have been closed and removed here since the look.
            Err(_) if !self.inodes.is_open(inode) => {}
            Err(error) if error.code() == ErrorCode::NotFound => {
                tracing::warn!(
                    %inode,
                    "a file that is open was removed elsewhere, and is gone"
                );
            }
            Err(error) => tracing::warn!(%inode, %error, "an unlinked file is not claimed yet"),
        }
    }

    /// Nobody here has it open any more.
    pub(super) async fn release_claim(&self, inode: InodeId) {
        if let Err(error) = self.client.release(inode).await {
            // It goes with the session.
            tracing::debug!(%inode, %error, "claim not released");
        }
    }
}
