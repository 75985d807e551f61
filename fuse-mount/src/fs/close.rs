//! Closes files. A successful close has committed the file's data, or written it to the journal.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::lock::LockSpace;

use super::MountedFs;
use crate::errno::{Errno, Outcome};

/// The files whose close failed, and whose data may still be retried. The lock is held briefly.
#[derive(Debug, Default)]
pub(super) struct FailedCloses(Mutex<BTreeMap<InodeId, Errno>>);

impl FailedCloses {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<InodeId, Errno>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl MountedFs {
    /// Commits the files below a directory whose close failed. Call this before adding a name there:
    /// a shell ignores that failure, and goes on to create a marker or to rename the file.
    pub(super) async fn store_failed_closes(&self, directory: InodeId) -> Outcome<()> {
        let failed = self.failed_closes.lock().clone();
        for (inode, errno) in failed {
            // A lack of space can last for days, so it affects only the file's own directory.
            let depth = if errno == Errno::EIO { usize::MAX } else { 1 };
            if !self.client.is_dirty(inode) || self.write_behind.is_gone(inode) {
                self.failed_closes.lock().remove(&inode);
            } else if self
                .known_ancestors(inode)
                .skip(1)
                .take(depth)
                .any(|it| it == directory)
            {
                match Box::pin(self.store(inode)).await {
                    Ok(()) | Err(Errno::ENOENT) => self.failed_closes.lock().remove(&inode),
                    Err(errno) => return Err(errno),
                };
            }
        }
        Ok(())
    }

    /// Closes one handle. Commits what was written through memory maps.
    pub async fn release(&self, inode: InodeId) -> Outcome<()> {
        let flushed = self.flush(inode).await;
        self.close_handle(inode).await;
        flushed
    }

    pub(super) async fn close_handle(&self, inode: InodeId) {
        self.write_budgets.revoke(inode);
        let was_claimed = self.inodes.close(inode);
        if !self.inodes.is_open(inode) {
            self.write_behind.end_hold(inode);
            self.new_files.remove(inode);
        }
        if was_claimed {
            Box::pin(self.release_claim(inode)).await;
        }
    }

    /// A process closes a descriptor: its data is stored, and its `fcntl` locks on the file end.
    pub async fn flush_for(&self, inode: InodeId, handle: u64, owner: u64) -> Outcome<()> {
        let flushed = match self.expects_data_to_fit(inode).await && self.close_early(inode) {
            true => Ok(()),
            false => Box::pin(self.flush_as(inode, handle)).await,
        };
        let flushed = self.acknowledge_deferred(inode, flushed).await;
        if let Err(errno) = flushed
            && errno != Errno::EINTR
            && self.client.is_dirty(inode)
        {
            self.failed_closes.lock().insert(inode, errno);
        }
        self.keep_close_error(inode, flushed);
        self.end_locks(inode, |it, _| it == (LockSpace::Posix, owner))
            .await;
        flushed.and(self.check_inherited_error(inode, handle))
    }

    /// Handles the last close of an open file, and releases the locks that were taken through it.
    pub async fn release_for(&self, inode: InodeId, handle: u64) -> Outcome<()> {
        self.inodes
            .with_open_list(|list| list.release_locker(handle));
        self.openers.forget(inode, handle);
        self.end_locks(inode, |_, through| through == handle).await;
        if self
            .inodes
            .file(inode)
            .is_some_and(|file| file.is_fragmented())
        {
            self.fragmented.push(inode);
        }
        let was_dirty = self.client.is_dirty(inode);
        let flushed = match self.close_early(inode) {
            true => Ok(()),
            false => Box::pin(self.flush_as(inode, handle)).await,
        };
        self.keep_close_error(inode, flushed);
        if was_dirty && flushed.is_err_and(|it| it != Errno::ENOENT) && !self.client.is_dirty(inode)
        {
            // No program gets the result of a release.
            Box::pin(self.record_loss([inode].into())).await;
        }
        self.inodes.close_as(handle);
        self.close_handle(inode).await;
        if self.local_locks.has_file(inode) && !self.inodes.is_open(inode) {
            // The keeper retries after a failure.
            let _ = Box::pin(self.publish_locks(inode)).await;
        }
        self.inodes
            .with_open_list(|list| list.remove_locker(handle));
        flushed
    }

    /// Moves the data of a new file to the journal. Returns false if the close must commit it.
    fn close_early(&self, inode: InodeId) -> bool {
        // The close must report a write-back error.
        let Some(file) = self.inodes.file(inode).filter(|it| it.losses() == 0) else {
            return false;
        };
        let log = &self.write_behind;
        if !file.is_dirty() {
            return log.is_exclusive(inode);
        }
        if !log.is_journaling() || !log.is_bare(inode) {
            return false;
        }
        let journal = |bytes, size| log.add_content(inode, bytes, size);
        let is_journaled =
            !log.has_appends(inode) && self.client.internal().hand_over(&file, journal);
        log.end_hold(inode);
        is_journaled
    }
}
