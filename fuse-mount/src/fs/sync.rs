//! Flushes and syncs files and directories.

use std::collections::BTreeSet;

use cairn_client::Error;
use cairn_protocol::ids::InodeId;
use futures::{StreamExt, stream};

use super::{FILES_MAX, MountedFs};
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
        // No handle has the number 0, so the mount's own gets the errors.
        let synced = self.sync_as(inode, 0).await;
        synced.and(self.check_write_back_error(inode))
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

    /// Syncs a writable file before it is closed. Write-back syncs by itself, so only appends need
    /// this, unless the cluster has `sync_on_close` set.
    pub async fn sync_before_close(&self, inode: InodeId, handle: u64) -> Outcome<()> {
        let client = self.client.internal();
        let synced = if self.client.settings().sync_on_close {
            Box::pin(self.sync_as(inode, handle)).await
        } else if let Some(file) = self.inodes.file_of(inode, handle)
            && client.has_unsynced_appends(&file)
        {
            let synced = Box::pin(self.while_answered(inode, client.sync_appends(&file))).await?;
            self.invalidate_if_lost(inode, &synced).await;
            synced.map_err(to_errno)
        } else {
            return Ok(());
        };
        self.keep_close_error(inode, synced);
        synced.and(self.check_write_back_error(inode))
    }

    /// Implements fsync(2) of a directory. A flushed operation is on the disks of a majority of
    /// namenodes.
    pub async fn sync_directory(&self, inode: InodeId) -> Outcome<()> {
        let stored = self.store_closed(inode).await;
        self.flush_log().await?;
        match self.write_behind.take_error(inode, true) {
            true => Err(Errno::EIO),
            false => stored,
        }
    }

    /// Syncs the root, which reports the write-back errors of the whole mount.
    pub async fn sync_names(&self) -> Outcome<()> {
        self.sync_directory(InodeId::ROOT).await
    }

    /// Tries to commit the files below a directory whose close failed, or that were written through
    /// a memory map after it.
    pub(super) async fn store_closed(&self, directory: InodeId) -> Outcome<()> {
        let mut left = self.inodes.left();
        left.retain(|&file| {
            let path = Vec::from_iter(self.known_ancestors(file));
            path.contains(&directory) || !path.contains(&InodeId::ROOT)
        });
        let stored = stream::iter(left)
            .map(|inode| self.store(inode))
            .buffer_unordered(FILES_MAX);
        let results: Vec<_> = self.with_timeout(stored.collect()).await?;
        // A file may be removed while its data is in flight.
        results
            .into_iter()
            .filter(|it| *it != Err(Errno::ENOENT))
            .collect()
    }

    /// Commits a file's buffered data. The handles of programs still get any write-back error.
    pub(super) async fn store(&self, inode: InodeId) -> Outcome<()> {
        let Some(file) = self.client.opened_file(inode) else {
            return Ok(());
        };
        let _hurry = file.is_dirty().then(|| self.write_behind.flush_now());
        Box::pin(self.await_log(file.flush()))
            .await?
            .map(drop)
            .map_err(to_errno)
    }

    /// Records a write-back error for these inodes and all directories above them.
    pub(crate) async fn record_loss(&self, mut inodes: BTreeSet<InodeId>) {
        let mut unvisited = Vec::from_iter(inodes.iter().copied());
        while let Some(inode) = unvisited.pop() {
            self.write_behind.record_errors([inode]);
            let parent = match self.inodes.parent(inode) {
                None if inode != InodeId::ROOT => self
                    .client
                    .stat_link(inode)
                    .await
                    .ok()
                    .map(|it| InodeId(it.parent)),
                known => known,
            };
            unvisited.extend(parent.filter(|&it| it.0 != 0 && inodes.insert(it)));
        }
    }

    /// Fails once if a change to this file was lost.
    pub(super) fn check_write_back_error(&self, inode: InodeId) -> Outcome<()> {
        match self.write_behind.take_error(inode, false) {
            true => Err(Errno::EIO),
            false => Ok(()),
        }
    }

    pub(super) async fn sync_as(&self, inode: InodeId, handle: u64) -> Outcome<()> {
        let file = self.inodes.file_of(inode, handle).ok_or(Errno::EBADF)?;
        self.write_behind.end_hold(inode);
        if !file.is_dirty() || self.write_behind.is_committed(inode) {
            // The file, or its content, may not be in the cluster yet.
            self.flush_inode(inode).await?;
        }
        let _hurry = self.write_behind.flush_now();
        let synced = self.while_answered(inode, file.sync()).await?;
        self.invalidate_if_lost(inode, &synced).await;
        self.acknowledge_deferred(inode, synced.map(drop).map_err(to_errno))
            .await?;
        self.flush_log().await
    }
}
