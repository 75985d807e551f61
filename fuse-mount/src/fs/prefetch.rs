//! Fetches a file's neighbours along with it: their contents while those get read soon, and
//! otherwise only their locations, which pay off in any order of reads.

use std::time::Duration;

use bytes::Bytes;
use cairn_client::{OpenFile, SMALL_FILE_BYTES_MAX};
use cairn_protocol::ids::InodeId;
use tokio::time::timeout;

use super::MountedFs;

/// A neighbour on a slow datanode must not hold up a read for longer.
const PREFETCH_TIMEOUT: Duration = Duration::from_secs(1);

impl MountedFs {
    /// Reads a small file from the cache, after a prefetch if that is due. After `None` the caller
    /// reads the file itself, which also reports any failure.
    pub(super) async fn read_prefetched(
        &self,
        file: &OpenFile,
        offset: u64,
        length: usize,
    ) -> Option<Bytes> {
        let inode = file.inode();
        let is_usable = || {
            !file.is_dirty()
                && self.tracker.subscription().is_some()
                && !self.write_behind.is_exclusive(inode)
        };
        let cached = || {
            is_usable().then(|| {
                self.small_files
                    .read(inode, (file.size(), Some(file.version())), offset, length)
            })?
        };
        if file.size() <= SMALL_FILE_BYTES_MAX {
            if let Some(bytes) = cached() {
                self.tracker.listings().count_prefetch_hit(inode);
                return Some(bytes);
            }
            if self.small_files.may_prefetch()
                && Box::pin(self.prefetch_contents(inode)).await.is_some()
            {
                return cached();
            }
        }
        if file.lacks_location() && is_usable() {
            let mut location = self.small_files.take_location(inode);
            if location.is_none() && self.small_files.may_locate() {
                Box::pin(self.prefetch_locations(inode)).await?;
                location = self.small_files.take_location(inode);
            }
            file.use_location(location.filter(|_| is_usable())?);
        }
        None
    }

    async fn prefetch_contents(&self, inode: InodeId) -> Option<()> {
        let neighbours =
            Some(self.tracker.listings().plan_prefetch(inode)).filter(|it| it.len() > 1)?;
        let seq = self.tracker.seq();
        let fetch = self.client.read_small_files(&neighbours);
        let files = timeout(PREFETCH_TIMEOUT, fetch).await.ok()?.ok()?;
        let guard = self.tracker.guard(seq);
        for (attributes, bytes) in files {
            let inode = InodeId(attributes.inode);
            if guard.is_current(inode) && self.inodes.is_settled(&attributes) {
                self.small_files
                    .insert_fetched(inode, attributes.version, bytes);
            }
        }
        Some(())
    }

    async fn prefetch_locations(&self, inode: InodeId) -> Option<()> {
        let neighbours =
            Some(self.tracker.listings().plan_locations(inode)).filter(|it| it.len() > 1)?;
        let seq = self.tracker.seq();
        let fetch = self.client.locate_files(&neighbours);
        let locations = timeout(PREFETCH_TIMEOUT, fetch).await.ok()?.ok()?;
        let guard = self.tracker.guard(seq);
        for location in locations {
            let inode = InodeId(location.attributes().inode);
            if guard.is_current(inode)
                && self.inodes.is_settled(location.attributes())
                && !self.write_behind.is_exclusive(inode)
            {
                self.small_files.insert_location(location);
            }
        }
        Some(())
    }
}
