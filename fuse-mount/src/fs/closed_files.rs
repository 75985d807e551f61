//! Commits the data of files whose close was acknowledged before their data was stored.

use std::collections::BTreeSet;

use cairn_client::is_given_up;
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use futures::{StreamExt, stream};

use super::MountedFs;
use crate::errno::{Errno, Outcome, to_errno};

/// Of bytes that will not be stored: more losses than there can be.
pub(super) const LOST: Option<u64> = Some(u64::MAX);

/// Files that are committed at the same time.
pub(super) const FILES_MAX: usize = 64;

impl MountedFs {
    /// Stores the bytes of files that were closed before, or tries to. The first failure of one that still exists.
    pub(super) async fn store_closed(&self) -> Outcome<()> {
        let mut closing = BTreeSet::from_iter(self.write_behind.closing());
        closing.extend(self.inodes.left());
        self.store_all(closing).await
    }

    /// Before a rename: the bytes of files that were published by a link are there. Git links its objects into place and then renames
    /// a reference to them, which must not outlive them when this process dies. Fails if they cannot be stored, or, once, if they were lost.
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
        // A file may be removed while its bytes are on their way, and that is no failure of whoever syncs another one. If a close
        // has promised bytes that are still wanted, `store` has counted their loss, and `wait_told` tells of it.
        let stored = stored.buffer_unordered(FILES_MAX).map(|one| match one {
            Err(Errno::ENOENT) => Ok(()),
            one => one,
        });
        stored
            .fold(Ok(()), |all, one| async move { all.and(one) })
            .await
    }

    /// Stores the bytes of one, or tries to; what is written to it meanwhile is not waited for. After a failure the client goes on
    /// trying, or has given them up: then they count as lost.
    pub(super) async fn store(&self, inode: InodeId) -> Outcome<()> {
        let Some(file) = self.client.opened_file(inode) else {
            // Nothing is left to try, and what was lost is known.
            self.write_behind.closed(inode, None);
            return Ok(());
        };
        let _hurry = self.write_behind.flush_now();
        let stored = file.flush().await;
        match (&stored, file.is_dirty()) {
            // It may have been closed anew.
            (_, true) => {}
            // Whoever waited for it was ended.
            (Err(_), false) if is_given_up() => {}
            (Ok(_), false) => self.write_behind.closed(inode, Some(file.losses())),
            (Err(_), false) => self.write_behind.closed(inode, LOST),
        }
        stored.map(drop).map_err(to_errno)
    }

    /// Before a file takes the place of another one: then its bytes are there. Fails if they cannot be, or, once, if they were lost
    /// when it was closed.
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

    /// The same where the cluster moves the name: this mount may have forgotten whose it is since the file was closed.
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
            // The rename says it.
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

    /// Makes a file one like any other, with its bytes: before it gets a name where others see it.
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

    /// Looks which files are stored by now.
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

    /// Begins to store what was written to an own file that is closed; false if that is not to be done later.
    pub(super) fn store_soon(&self, inode: InodeId) -> bool {
        let Some(file) = self.inodes.file(inode) else {
            return false;
        };
        if file.losses() > 0 {
            // Whoever closes it is to hear of that.
            return false;
        }
        if !file.is_dirty() {
            return self.write_behind.is_exclusive(inode);
        }
        self.write_behind.close_soon(inode, file.losses())
    }
}
