//! Keeps a file that is replaced or deleted during a download until that download ends.
//!
//! A file without a name lasts for `reclaim_grace`, unless a session claims it. Only an unnamed file
//! can be claimed, so a task looks at the file a few times in each grace period.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use cairn_client::{Attributes, FileSystem, InodeId};
use cairn_daemon::Tasks;
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};

const PERIOD_MIN: Duration = Duration::from_millis(100);

/// By inode. A session has one claim on a file, so all downloads of the file share one task.
#[derive(Clone, Default)]
pub(super) struct Claims(Arc<Mutex<BTreeMap<u64, Weak<DropGuard>>>>);

impl Claims {
    /// Keeps the file until the result is dropped.
    pub(super) fn hold(&self, tasks: &Tasks, fs: &FileSystem, file: &Attributes) -> Arc<DropGuard> {
        let mut held = self.lock();
        if let Some(guard) = held.get(&file.inode).and_then(Weak::upgrade) {
            return guard;
        }
        let ended = CancellationToken::new();
        let guard = Arc::new(ended.clone().drop_guard());
        held.insert(file.inode, Arc::downgrade(&guard));
        // The task owns the attributes, whose handle lets the user name the file without a path.
        let (claims, fs, file) = (self.clone(), fs.clone(), file.clone());
        tasks.request("s3 claim", async move {
            claims.keep(&fs, &file, &ended).await;
            Ok::<(), !>(())
        });
        guard
    }

    async fn keep(&self, fs: &FileSystem, file: &Attributes, ended: &CancellationToken) {
        let inode = InodeId(file.inode);
        let period = Duration::from_millis(fs.settings().reclaim_grace_ms / 3).max(PERIOD_MIN);
        let mut is_claimed = false;
        while ended.run_until_cancelled(sleep(period)).await.is_some() {
            if !is_claimed && fs.stat(inode).await.is_ok_and(|now| now.nlink == 0) {
                is_claimed = fs.claim(inode).await.is_ok();
            }
        }
        self.lock().retain(|_, guard| guard.strong_count() > 0);
        if is_claimed && let Err(error) = fs.release(inode).await {
            tracing::debug!(%inode, %error, "the claim ends with the session");
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Weak<DropGuard>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
