//! Commits the data of files whose close was acknowledged before their data was stored.

use std::collections::BTreeSet;

use cairn_client::is_given_up;
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use futures::{StreamExt, stream};

use super::MountedFs;
use crate::errno::{Errno, Outcome, to_errno};

/// The loss count of a file whose data will never be stored: higher than any real count.
pub(super) const LOST: Option<u64> = Some(u64::MAX);

/// Most files that are committed concurrently.
pub(super) const FILES_MAX: usize = 64;

impl MountedFs {
    /// Tries to commit the data of all closed files. Returns the first failure of a file that still
    /// exists.
    pub(super) async fn store_closed(&self) -> Outcome<()> {
        let mut closing = BTreeSet::from_iter(self.write_behind.closing());
        closing.extend(self.inodes.left());
        self.store_all(closing).await
    }

    /// Commits the data of files that were published by a link. Call this before a rename: Git
    /// links its objects into place and then renames a reference to them, which must not outlive
    /// them if the mount crashes.
    ///
    /// Fails if the data cannot be stored, and fails once if it was lost.
    pub(super) async fn store_linked(&self) -> Outcome<()> {
        let linked = self.write_behind.linked();
        let stored = match linked.is_empty() {
            true => Ok(()),
            false => self.with_timeout(Box::pin(self.store_all(linked))).await?,
        };
        match self.write_behind.take_linked_lost() {
            true => stored.and(Err(Errno::EIO)),
            false => stored,
        }
    }

    pub(super) async fn store_all(&self, closed: BTreeSet<InodeId>) -> Outcome<()> {
        let stored = stream::iter(closed).map(|inode| self.store(inode));
        // A file may be removed while its data is in flight, which must not fail the fsync of
        // another file. If a close acknowledged data that is still needed, `store` has recorded a
        // write-back error, and `WriteBehind::wait_flushed` reports it.
        let stored = stored.buffer_unordered(FILES_MAX).map(|one| match one {
            Err(Errno::ENOENT) => Ok(()),
            one => one,
        });
        stored
            .fold(Ok(()), |all, one| async move { all.and(one) })
            .await
    }

    /// Tries to commit the data of one file, without waiting for concurrent writes. After a failure
    /// the client either keeps retrying or has discarded the data, which then counts as lost.
    pub(super) async fn store(&self, inode: InodeId) -> Outcome<()> {
        let Some(file) = self.client.opened_file(inode) else {
            // Nothing is left to commit, and any loss is already recorded.
            self.write_behind.closed(inode, None);
            return Ok(());
        };
        let _hurry = self.write_behind.flush_now();
        let stored = file.flush().await;
        match (&stored, file.is_dirty()) {
            // The file may have been written and closed again.
            (_, true) => {}
            // The request that waited for the commit was cancelled.
            (Err(_), false) if is_given_up() => {}
            (Ok(_), false) => self.write_behind.closed(inode, Some(file.losses())),
            (Err(_), false) => self.write_behind.closed(inode, LOST),
        }
        stored.map(drop).map_err(to_errno)
    }

    /// Commits the data of a file before it replaces another file. Fails if the data cannot be
    /// stored, and fails once if it was lost after the close.
    pub(super) async fn store_before_rename(
        &self,
        from: (InodeId, &[u8]),
        to: (InodeId, &[u8]),
    ) -> Outcome<()> {
        let found = |(parent, name)| self.write_behind.find(parent, name).flatten();
        match (found(from), found(to)) {
            (Some(source), Some(_)) => self.store_completely(source.inode).await,
            _ => Ok(()),
        }
    }

    /// Like [`Self::store_before_rename`], for a rename in the cluster. It looks the names up
    /// there, because the mount may have dropped them since the file was closed.
    pub(super) async fn store_before_cluster_rename(
        &self,
        from: (InodeId, &[u8]),
        to: (InodeId, &[u8]),
    ) -> Outcome<()> {
        if !self.write_behind.is_anything_left() && !self.inodes.is_anything_dirty() {
            return Ok(());
        }
        let found =
            async |(parent, name)| match self.client.stat_link(super::entry(parent, name)).await {
                Ok(attributes) => Ok(Some(attributes.inode)),
                Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
                Err(error) => Err(to_errno(error)),
            };
        let Some(source) = found(from).await? else {
            // The rename itself reports the missing source.
            return Ok(());
        };
        let left = self.write_behind.is_closing(InodeId(source))
            || self.write_behind.is_lost(InodeId(source));
        let left = left || self.client.is_dirty(InodeId(source));
        if left && found(to).await?.is_some() {
            self.store_completely(InodeId(source)).await?;
        }
        Ok(())
    }

    pub(super) async fn store_completely(&self, inode: InodeId) -> Outcome<()> {
        if self.write_behind.take_lost(inode) {
            return Err(Errno::EIO);
        }
        self.with_timeout(self.store(inode)).await?
    }

    /// Commits a file's data and downgrades it. Call this before the file gets a name that other
    /// clients can see.
    pub(super) async fn store_and_downgrade(&self, inode: InodeId) -> Outcome<()> {
        self.write_behind.uncover(inode);
        self.publish_locks(inode).await?;
        // An append in progress has passed its check of the coverage.
        drop(self.with_timeout(self.appends.write()).await?);
        let is_appended = self.write_behind.has_appends(inode) && self.client.is_dirty(inode);
        if is_appended || self.write_behind.is_closing(inode) || self.write_behind.is_lost(inode) {
            self.store_completely(inode).await?;
        }
        self.downgrade(inode).await
    }

    /// Records which closed files have been committed by now, and which are `lost`.
    pub(super) fn look_after_closed(&self, lost: &[InodeId]) {
        for &inode in lost {
            self.small_files.evict(inode);
            self.write_behind.closed(inode, LOST);
        }
        for inode in self.write_behind.closing() {
            if self.client.is_dirty(inode) {
                continue;
            }
            match self.client.opened_file(inode) {
                Some(file) => self.write_behind.closed(inode, Some(file.losses())),
                None => self.write_behind.closed(inode, None),
            }
        }
    }

    /// Schedules a background commit for an exclusive file that is being closed. Returns false if
    /// the close must commit the data itself.
    pub(super) fn store_soon(&self, inode: InodeId) -> bool {
        let Some(file) = self.inodes.file(inode) else {
            return false;
        };
        if file.losses() > 0 {
            // The close must report the write-back error.
            return false;
        }
        if !file.is_dirty() {
            return self.write_behind.is_exclusive(inode);
        }
        self.write_behind.close_soon(inode, file.losses())
    }
}
