//! Flushes and syncs files and directories.

use cairn_client::Error;
use cairn_protocol::ids::InodeId;

use super::MountedFs;
use crate::errno::{Errno, Outcome, to_errno};

impl MountedFs {
    /// Commits buffered data, so that other clients see it when they open the file.
    pub async fn flush(&self, inode: InodeId) -> Outcome<()> {
        let _hurry = self.write_behind.flush_now();
        let file = self.file(inode)?;
        let flushed = self.while_answered(inode, file.flush()).await?;
        self.invalidate_if_lost(inode, &flushed).await;
        flushed.map(drop).map_err(to_errno)
    }

    /// Invalidates the kernel's pages after a write-back error, so that discarded data cannot be
    /// read from them.
    pub(super) async fn invalidate_if_lost<T>(&self, inode: InodeId, flushed: &Result<T, Error>) {
        if flushed.is_err() {
            self.small_files.evict(inode);
        }
        if flushed.is_err() && self.inodes.loses(inode) {
            self.invalidator.invalidate_pages(inode, 0).await;
        }
    }

    /// Commits buffered data and waits until it is on disk.
    pub async fn sync(&self, inode: InodeId) -> Outcome<()> {
        self.sync_names().await?;
        let _hurry = self.write_behind.flush_now();
        let file = self.file(inode)?;
        let synced = self.while_answered(inode, file.sync()).await?;
        self.invalidate_if_lost(inode, &synced).await;
        synced.map_err(to_errno)?;
        self.sync_names().await
    }

    /// Commits buffered data, and reports write-back errors to this handle.
    pub(super) async fn flush_as(&self, inode: InodeId, handle: u64) -> Outcome<()> {
        let file = self.inodes.file_of(inode, handle).ok_or(Errno::EBADF)?;
        let _flush = file.is_dirty().then(|| self.write_behind.flush_now());
        let flushed = self.while_answered(inode, file.flush()).await?;
        self.invalidate_if_lost(inode, &flushed).await;
        flushed.map(drop).map_err(to_errno)
    }

    /// Commits buffered data, waits until it is on disk, and reports write-back errors to this
    /// handle.
    pub async fn sync_for(&self, inode: InodeId, handle: u64) -> Outcome<()> {
        let synced = self.sync_as(inode, handle).await;
        let synced = synced.and(self.check_inherited_error(inode, handle));
        let closed = self
            .write_behind
            .take_close_error(inode)
            .map_or(Ok(()), Err);
        synced.and(closed).and(self.check_write_back_error(inode))
    }

    /// If a close failed because data was discarded, the file's next fsync fails too. Shells ignore
    /// the result of `close`, and the kernel ignores that of a release.
    pub(super) fn keep_close_error(&self, inode: InodeId, closed: Outcome<()>) {
        self.inodes.note_close(inode, closed.is_err());
        if let Err(errno) = closed
            && errno != Errno::EINTR
            && self
                .inodes
                .file(inode)
                .is_some_and(|file| file.losses() > 0)
        {
            self.write_behind.record_close_error(inode, errno);
        }
    }

    /// Syncs a writable file before it is closed, if the cluster has `sync_on_close` set.
    pub async fn sync_before_close(&self, inode: InodeId, handle: u64) -> Outcome<()> {
        if !self.client.settings().sync_on_close {
            return Ok(());
        }
        let synced = Box::pin(self.sync_as(inode, handle)).await;
        self.keep_close_error(inode, synced);
        synced.and(self.check_write_back_error(inode))
    }

    /// Implements fsync(2) of a directory. A flushed operation is on the disks of a majority of
    /// namenodes.
    pub async fn sync_directory(&self, inode: InodeId) -> Outcome<()> {
        let synced = self.sync_names().await;
        synced.and(self.check_write_back_error(inode))
    }

    /// Fails once if a change to this inode was lost, even if another program's fsync has already
    /// reported the write-back error.
    pub(super) fn check_write_back_error(&self, inode: InodeId) -> Outcome<()> {
        match self.write_behind.take_error(inode) {
            true => Err(Errno::EIO),
            false => Ok(()),
        }
    }

    pub(super) async fn sync_as(&self, inode: InodeId, handle: u64) -> Outcome<()> {
        let file = self.inodes.file_of(inode, handle).ok_or(Errno::EBADF)?;
        if !file.is_dirty() {
            // The file may not exist in the cluster yet.
            self.sync_names().await?;
        }
        let _hurry = self.write_behind.flush_now();
        let synced = self.while_answered(inode, file.sync()).await?;
        self.invalidate_if_lost(inode, &synced).await;
        synced.map_err(to_errno)?;
        self.sync_names().await
    }
}
