//! Separates what programs had open at a crash from what they open afterwards (ADR 36).
//!
//! Old file handles are refused. That is not enough, because the kernel serves reads and maps from
//! pages that all handles of an inode share. So the mount drops those pages, and reports a new
//! generation, for which the kernel makes a new inode and fails all calls on the old one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Attributes;
use rustix::time::{ClockId, clock_gettime};

use super::MountedFs;
use crate::caller::Thread;
use crate::coherence::invalidate::Invalidation;
use crate::config::HELD_CACHE_MAX;
use crate::errno::{Errno, Outcome};
use crate::inode::open_list::OpenList;
use crate::journal::store::Journal;

/// What earlier processes of this mount have left in the kernel.
#[derive(Debug, Default)]
pub(crate) struct Lineage {
    /// Lower file and directory handles were lost in a crash.
    pub(super) first_handle: u64,
    /// Until this monotonic time the kernel may cache what the tracker does not list. 0 for never.
    pub(super) untracked_until_ns: u64,
    generations: OnceLock<BTreeMap<InodeId, u64>>,
    /// The inodes whose names this process has given to the kernel before `untracked_until_ns`.
    looked_up: Mutex<BTreeSet<InodeId>>,
    /// The inodes for which the kernel may still have pages from before the crash.
    stale_pages: Mutex<BTreeSet<InodeId>>,
    /// Notified when the kernel releases a lost file handle.
    pub(super) released: tokio::sync::Notify,
}

impl Lineage {
    pub(crate) fn is_lost(&self, handle: u64) -> bool {
        handle < self.first_handle
    }

    /// Returns the generation for a reply that names the inode.
    pub(crate) fn note_lookup(&self, inode: InodeId) -> u64 {
        if self.has_untracked_caches() {
            lock(&self.looked_up).insert(inode);
        }
        self.generation(inode)
    }

    fn generation(&self, inode: InodeId) -> u64 {
        self.generations
            .get()
            .and_then(|all| all.get(&inode).copied())
            .unwrap_or(0)
    }

    pub(super) fn has_untracked_caches(&self) -> bool {
        self.untracked_until_ns != 0 && monotonic_ns() < self.untracked_until_ns
    }
}

fn lock(inodes: &Mutex<BTreeSet<InodeId>>) -> MutexGuard<'_, BTreeSet<InodeId>> {
    inodes.lock().unwrap_or_else(PoisonError::into_inner)
}

/// All processes of a machine share this clock.
fn monotonic_ns() -> u64 {
    let now = clock_gettime(ClockId::Monotonic);
    now.tv_sec as u64 * 1_000_000_000 + now.tv_nsec as u64
}

impl MountedFs {
    /// Prepares a new file system to continue a mount whose process has died.
    pub(crate) fn recover(&mut self, mut list: OpenList, replayed: &[Journal]) {
        // No process allocates a handle per nanosecond, so the clock is ahead of all earlier ones.
        let now_ns = monotonic_ns();
        self.lineage.first_handle = now_ns;
        self.lineage.untracked_until_ns = now_ns + HELD_CACHE_MAX.as_nanos() as u64;
        self.last_handle.store(now_ns, Ordering::Relaxed);
        self.directories.import(now_ns, Vec::new());
        list.note_crash();
        let is_missing = |id| replayed.iter().all(|it| it.id() != id);
        if list.flags().has_loss || list.flags().needed_journal.is_some_and(is_missing) {
            self.record_unplaced_loss();
        }
        for inode in list.generations().into_keys() {
            lock(&self.lineage.stale_pages).insert(inode);
            self.invalidator
                .invalidate_soon(Invalidation::Pages { inode, from: 0 });
        }
    }

    /// Starts to list the open files. Call this before the first request.
    pub(crate) fn keep_open_list(&self, list: OpenList) -> std::io::Result<()> {
        self.write_behind.keep_crash_flags(list.flag_writer()?);
        self.write_behind.publish_loss(&self.ledger);
        self.lineage.generations.get_or_init(|| list.generations());
        self.inodes.set_open_list(Some(list));
        Ok(())
    }

    /// Like [`Self::before_reply`], for a reply that carries the inode's generation.
    ///
    /// No invalidation reaches the old inode once the kernel has replaced it, so its maps would
    /// accept writes that are never stored. Other replies must not wait here: a truncation blocks
    /// the write-back that the invalidation needs.
    pub(crate) async fn before_entry_reply(&self, attributes: &Attributes) {
        let (inode, stale) = (InodeId(attributes.inode), &self.lineage.stale_pages);
        if self.lineage.generation(inode) != 0 && lock(stale).contains(&inode) {
            Box::pin(self.invalidator.invalidate_pages(inode, 0)).await;
            lock(stale).remove(&inode);
        }
        self.before_reply(attributes).await;
    }

    /// Keeps an open from relying on what the kernel cached before the crash.
    pub(super) async fn revalidate_after_crash(&self, inode: InodeId) -> Outcome<()> {
        let is_suspect =
            self.lineage.generation(inode) != 0 || !lock(&self.lineage.looked_up).contains(&inode);
        if is_suspect && self.paths.refuse_file(Thread::current(), inode) {
            // The kernel repeats the lookup, and so learns of a new generation or a rename.
            return Err(Errno::ESTALE);
        }
        self.inodes.mark_size_stale(inode);
        self.invalidator
            .invalidate(vec![Invalidation::Attributes { inode }])
            .await;
        Ok(())
    }
}
