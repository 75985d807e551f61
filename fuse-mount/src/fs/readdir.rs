//! Lists directories.

use std::sync::Arc;

use cairn_client::Error;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::query::{Listing, ListingEntry};

use super::MountedFs;
use crate::errno::{Errno, Outcome, to_errno};
use crate::inode::listing::OpenDirectory;

/// The inode number of an entry that was removed after it was listed. The entry keeps its position
/// in the listing, but is left out of the reply.
pub(crate) const GONE: u64 = 0;

impl MountedFs {
    /// Opens a directory.
    pub fn open_directory(&self, inode: InodeId) -> u64 {
        self.directories.open(inode)
    }

    /// Returns the entries of an open directory from this index on, or none at the end. Even with
    /// `attributes`, two kinds of entry have none: those that were returned before, and those that
    /// have been removed since (their inode is 0).
    pub async fn read_directory(
        &self,
        handle: u64,
        index: usize,
        attributes: bool,
    ) -> Outcome<Vec<ListingEntry>> {
        let directory = self.directories.get(handle).ok_or(Errno::EBADF)?;
        let inode = directory.inode.0;
        if index == 0 {
            self.visit(InodeId(inode), true).await;
            let ours = self.is_local(InodeId(inode), false).await?;
            let known = ours
                .then(|| self.write_behind.list(InodeId(inode)))
                .flatten();
            // If some entries are not exclusive, one listing fetches all their attributes.
            let known = known.filter(|entries| {
                !attributes
                    || self.write_behind.is_overdue()
                    || entries.iter().all(|entry| entry.attributes.is_some())
            });
            directory.begin(known).await;
        }
        directory.seek(index).await;
        if !self.write_behind.is_delegated(InodeId(inode)) {
            directory.forget_known().await;
        }
        let known = directory.is_known().await;
        if !known && self.write_behind.is_delegated(InodeId(inode)) {
            self.flush_log().await?;
        }
        let list = |after, limit, attributes| {
            self.list_with_pending(InodeId(inode), after, limit, attributes)
        };
        let page = directory.page(list, index, attributes).await;
        let mut page = page.map_err(to_errno)?;
        for entry in &mut page {
            match self.write_behind.find(InodeId(inode), &entry.name) {
                // The entry was removed after it was listed.
                Some(None) if attributes => {
                    (entry.inode, entry.attributes) = (GONE, None);
                    continue;
                }
                // Another inode has replaced it.
                Some(Some(now)) if now.inode != InodeId(entry.inode) => {
                    (entry.inode, entry.kind) = (now.inode.0, now.kind);
                    entry.attributes = None;
                }
                _ => {}
            }
            // The attributes of inodes that were exclusive when the listing began may be stale.
            let listed = entry.attributes.take().filter(|_| !known);
            let own = self.own_attributes(InodeId(entry.inode));
            entry.attributes = match own {
                Some(own) => attributes.then_some(own),
                None => listed.and_then(|listed| self.inodes.see(listed)),
            };
        }
        Ok(page)
    }

    /// A page from the cluster, with the changes that a stranded mount has yet to flush.
    async fn list_with_pending(
        &self,
        directory: InodeId,
        mut after: Vec<u8>,
        limit: u32,
        attributes: bool,
    ) -> Result<Listing, Error> {
        let overlay = self.write_behind.overlay(directory);
        loop {
            let mut page = self
                .list_page(directory, after.clone(), limit, attributes)
                .await?;
            let last = page.entries.last().map(|it| it.name.clone());
            overlay.apply(&after, &mut page);
            match last {
                // An empty page would end the listing.
                Some(last) if page.more && page.entries.is_empty() => after = last,
                _ => return Ok(page),
            }
        }
    }

    /// Records that the kernel took the entries up to this index. `full` says that its buffer had
    /// no room for another one.
    pub async fn advance_directory(&self, handle: u64, to: usize, full: bool) {
        if let Some(directory) = self.directories.get(handle) {
            directory.cursor().await.advance(to, full);
        }
    }

    pub(crate) fn directory(&self, handle: u64) -> Option<Arc<OpenDirectory>> {
        self.directories.get(handle)
    }

    /// Closes a directory.
    pub fn close_directory(&self, handle: u64) {
        self.directories.close(handle);
    }
}
