//! Keeps the locks of a crashed process until the kernel releases their files (ADR 36).
//!
//! The programs that hold them may never notice the crash. So the dead process's session, an
//! *orphan*, stays alive without its delegations, and its locks conflict like another client's.
//! If it ends all the same, those programs have lost their locks, and change nothing (ADR 63).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_client::LockBinding;
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use tokio::time::{Instant, sleep, timeout};

use super::MountedFs;
use crate::caller::{Thread, open_inodes};
use crate::errno::{Errno, Outcome};
use crate::inode::open_list::Locker;
use crate::locks::holders::RELEASE_DELAY;

impl MountedFs {
    /// Records that the kernel has released a file that was opened before a crash.
    pub(crate) fn release_lost(&self, handle: u64) {
        self.inodes
            .with_open_list(|list| match list.orphans().is_empty() {
                true => list.remove_locker(handle),
                false => list.release_locker(handle),
            });
        self.lineage.released.notify_one();
    }

    pub(super) fn has_inherited_locks(&self) -> bool {
        self.lineage.first_handle != 0 && !self.inherited_locks().is_empty()
    }

    /// Fails with `EIO` if the thread's program has lost a lock from before a crash. While it holds
    /// one, its changes are bound to this process's session, which is renewed along with the orphans.
    pub(super) async fn inherited_binding(&self, thread: Thread) -> Outcome<Option<LockBinding>> {
        if !self.has_inherited_locks() {
            return Ok(None);
        }
        let chain = self.ancestry.of(thread);
        let is_caller = |id: u32| {
            chain
                .as_ref()
                .is_none_or(|it| it.iter().any(|it| it.id == id))
        };
        let own_lockers = || {
            let mut lockers = self.inodes.with_open_list(|list| list.inherited_lockers());
            lockers.retain(|it| it.is_open && it.processes.into_iter().flatten().any(is_caller));
            lockers
        };
        let began = Instant::now();
        loop {
            let lockers = own_lockers();
            if lockers.is_empty() {
                return Ok(None);
            }
            let mut is_held = lockers.iter().all(|it| !it.is_lost);
            for session in self.orphans() {
                is_held = is_held && self.client.internal().renew_orphan(session).await.is_ok();
            }
            if is_held {
                return Ok(Some(LockBinding::new(self.client.session())));
            } else if began.elapsed() >= RELEASE_DELAY {
                return Err(Errno::EIO);
            }
            // The program may have closed the file, whose release follows in the background.
            sleep(RELEASE_DELAY / 10).await;
        }
    }

    fn orphans(&self) -> Vec<u64> {
        self.inodes.with_open_list(|list| list.orphans())
    }

    /// Runs until all orphans have ended.
    pub(crate) async fn keep_orphan_locks(&self) {
        let interval = || Duration::from_millis(self.client.settings().session_ttl_ms / 4);
        let renew = async {
            let mut retired = BTreeSet::new();
            while !self.orphans().is_empty() {
                self.unless_paused(self.renew_orphans(&mut retired)).await;
                sleep(interval()).await;
            }
        };
        let release = async {
            while !self.orphans().is_empty() {
                self.unless_paused(self.release_orphan_locks()).await;
                let _ = timeout(interval(), self.lineage.released.notified()).await;
            }
        };
        tokio::join!(renew, release);
    }

    async fn renew_orphans(&self, retired: &mut BTreeSet<u64>) {
        let internal = self.client.internal();
        for session in self.orphans() {
            if !retired.contains(&session) && internal.retire_orphan(session).await.is_ok() {
                retired.insert(session);
            }
            if let Err(error) = internal.renew_orphan(session).await
                && !error.code().is_retryable()
                && error.code() != ErrorCode::Unauthenticated
            {
                if !self.inherited_locks().is_empty() {
                    tracing::error!(%error, "the locks of the crashed process have ended");
                }
                self.inodes
                    .with_open_list(|list| list.remove_orphan(session));
            }
        }
    }

    /// The handles from before a crash through which each file may be locked.
    fn inherited_locks(&self) -> BTreeMap<InodeId, Vec<Locker>> {
        let mut files = BTreeMap::<_, Vec<_>>::new();
        for locker in self.inodes.with_open_list(|list| list.inherited_lockers()) {
            files.entry(locker.inode).or_default().push(locker);
        }
        files
    }

    async fn release_orphan_locks(&self) {
        let (internal, orphans, mut files) = (
            self.client.internal(),
            self.orphans(),
            self.inherited_locks(),
        );
        // The dead process may have read a release without recording it.
        let open = match files
            .values()
            .flatten()
            .any(|it| it.is_open && it.is_visible)
        {
            true => cairn_daemon::blocking(open_inodes).await,
            false => None,
        };
        let count = files.len();
        files.retain(|inode, lockers| {
            let is_closed = open.as_ref().is_some_and(|it| !it.contains(&inode.0));
            lockers
                .iter()
                .all(|it| !it.is_open || (it.is_visible && is_closed))
        });
        if files.len() == count {
            // Those whose release was lost in the crash still count as open.
            self.inodes.with_open_list(|list| {
                files
                    .values()
                    .flatten()
                    .for_each(|it| list.release_locker(it.handle))
            });
            for session in orphans {
                let closed = internal.close_orphan(session).await;
                if closed
                    .err()
                    .is_none_or(|it| it.code() == ErrorCode::SessionExpired)
                {
                    self.inodes
                        .with_open_list(|list| list.remove_orphan(session));
                }
            }
            return;
        }
        for (inode, lockers) in files {
            if internal.unlock_orphans(&orphans, inode).await.is_ok() {
                self.inodes.with_open_list(|list| {
                    lockers.iter().for_each(|it| list.remove_locker(it.handle))
                });
            }
        }
    }
}
