//! Reads, writes and appends.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use cairn_protocol::ids::InodeId;
use tokio::time::timeout;

use super::MountedFs;
use super::admission::Admission;
use super::file::PAGE_BYTES_MIN;
use crate::caller::Thread;
use crate::coherence::invalidate::Invalidation;
use crate::errno::{Errno, Outcome, to_errno};
use crate::ledger::Publication;

/// Most uncommitted bytes with which an append is still local. More would start a stream, whose
/// commits do not go through the log.
const LOCAL_APPEND_BYTES_MAX: u64 = 1 << 20;

/// An invalidation that takes longer waits for a page that the kernel has locked for the write.
const LOCKED_PAGE_WAIT: Duration = Duration::from_millis(100);

impl MountedFs {
    /// Reads `length` bytes, or fewer at the end of the file.
    pub async fn read(&self, inode: InodeId, offset: u64, length: usize) -> Outcome<Bytes> {
        self.check_locks(inode).await?;
        let read = loop {
            if self.write_behind.is_committed(inode) {
                if let Some(recent) = self.read_recent(inode, offset, length) {
                    self.note_read(inode);
                    return Ok(recent);
                }
                self.downgrade(inode).await?;
            }
            let file = self.file(inode)?;
            let read = match self.read_prefetched(&file, offset, length).await {
                Some(read) => Ok(read),
                None => file.read(offset, length).await.map_err(to_errno),
            };
            // A concurrent close has moved the data to the log, so the cluster's answer is outdated.
            if self.write_behind.is_committed(inode) {
                continue;
            }
            match read {
                // That data may have been committed by now.
                Err(Errno::ENOENT) => {
                    self.flush_inode(inode).await?;
                    let again = Box::pin(file.read(offset, length)).await;
                    break again.map_err(to_errno)?;
                }
                read => break read?,
            }
        };
        // The read may have been slow, and a new holder of the lock may have written these bytes.
        self.check_locks(inode).await?;
        self.note_read(inode);
        Ok(read)
    }

    /// Reads for the page cache, which pads the last page with zeros.
    ///
    /// The kernel may have learned a larger size in the meantime, so this also reads what the file
    /// has grown by. It records the end of file for replies that report a larger size later: see
    /// [`MountedFs::before_reply`].
    pub async fn read_pages(&self, inode: InodeId, offset: u64, length: usize) -> Outcome<Bytes> {
        let mut all = self.read(inode, offset, length).await?;
        while all.len() < length {
            let end = offset.saturating_add(all.len() as u64);
            self.inodes.ends_at(inode, end);
            if self.file(inode)?.size() <= end {
                break;
            }
            let more = Box::pin(self.read(inode, end, length - all.len())).await?;
            if more.is_empty() {
                break;
            }
            all = [all, more].concat().into();
        }
        if all.len() < length {
            Box::pin(self.truncations.wait(inode, Thread::current())).await;
        }
        Ok(all)
    }

    /// Reads without a network request, if that is possible. Blocks on disk I/O.
    pub fn read_here(&self, inode: InodeId, offset: u64, length: usize) -> Option<Bytes> {
        if !self.client.has_certain_locks(inode) || self.write_behind.is_committed(inode) {
            return None;
        }
        let read = self.file(inode).ok()?.read_here(offset, length)?;
        self.note_read(inode);
        Some(read)
    }

    /// Reads data of an exclusive file that is still in memory.
    pub(super) fn read_recent(&self, inode: InodeId, offset: u64, length: usize) -> Option<Bytes> {
        let size = self.own_attributes(inode)?.size;
        if self.file(inode).ok()?.losses() > 0 {
            return None;
        }
        self.small_files.read(inode, (size, None), offset, length)
    }

    /// Buffers a write.
    pub async fn write(&self, inode: InodeId, offset: u64, bytes: Bytes) -> Outcome<()> {
        self.truncations.forget(inode);
        let taken = self.admit_and_buffer(inode, offset, bytes).await;
        if taken.is_err() {
            self.inodes.note_refused(inode);
        }
        taken
    }

    async fn admit_and_buffer(&self, inode: InodeId, offset: u64, bytes: Bytes) -> Outcome<()> {
        let file = self.file(inode)?;
        let admission = self.admit_write(&file, offset, bytes.len() as u64).await?;
        self.buffer(inode, offset, bytes).await?;
        if admission == Admission::WriteThrough {
            // The kernel holds the pages until the reply, so this must not invalidate them.
            let _no_linger = self.write_behind.flush_now();
            let flushed = Box::pin(self.while_answered(inode, file.flush())).await?;
            flushed
                .inspect_err(|_| self.small_files.evict(inode))
                .map_err(to_errno)?;
        }
        Ok(())
    }

    /// Writes through a handle that bypasses the page cache and whose `O_APPEND` was cleared. Then
    /// invalidates the pages, in which other handles may have the old bytes.
    pub(crate) async fn write_uncached(
        &self,
        inode: InodeId,
        offset: u64,
        bytes: Bytes,
    ) -> Outcome<()> {
        self.write(inode, offset, bytes).await?;
        self.invalidator.invalidate_pages(inode, offset).await;
        Ok(())
    }

    pub(super) async fn buffer(&self, inode: InodeId, offset: u64, bytes: Bytes) -> Outcome<()> {
        self.check_locks(inode).await?;
        if !self.write_behind.is_exclusive(inode) && self.write_behind.has_unflushed() {
            // Its commit must not overtake the pending operations.
            self.attach_custodian(inode);
        }
        let file = self.file(inode)?;
        // Pinned here, so that the futures below hold only a reference to it.
        let write = pin!(file.write(offset, bytes.clone()));
        let written = self.write_bound(&file, write).await;
        if written.is_err() {
            self.small_files.evict(inode);
        }
        self.tracker.listings().evict_attributes(inode);
        written?;
        let end = offset.saturating_add(bytes.len() as u64);
        self.free_space.count_written(bytes.len());
        self.inodes.note_written_to(inode, end);
        self.inodes.reaches(inode, end);
        self.inodes.changes(inode);
        self.small_files.write(inode, offset, &bytes);
        self.write_behind.written(inode);
        Ok(())
    }

    /// Appends atomically at the current end of the file and returns the offset. The kernel assumed
    /// the offset `expected`, so this invalidates the pages that other handles have cached from
    /// there on.
    pub async fn append(&self, inode: InodeId, expected: u64, bytes: Bytes) -> Outcome<u64> {
        let end = expected.saturating_add(bytes.len() as u64);
        let appended = match self.append_locally(inode, &bytes).await? {
            Some(offset) => offset,
            None => self.put_at_end(inode, bytes).await?,
        };
        // Only another handle can have cached pages, and the kernel's size is right.
        let is_alone = self.inodes.is_opened_once(inode) && self.write_behind.is_exclusive(inode);
        if !is_alone || appended != expected {
            self.invalidator
                .invalidate_pages(inode, expected.min(appended))
                .await;
        }
        self.inodes.note_written_to(inode, end);
        self.inodes.reaches(inode, end);
        Ok(appended)
    }

    /// Appends through a handle that uses the page cache, because `O_APPEND` was set after the
    /// open. The kernel has copied the bytes into its pages at `expected`, and shows them to
    /// readers after the reply.
    pub async fn append_cached(&self, inode: InodeId, expected: u64, bytes: Bytes) -> Outcome<()> {
        let end = expected.saturating_add(bytes.len() as u64);
        // Never local: that can wait for a return, which can wait for the pages that the kernel holds.
        let appended = self.put_at_end(inode, bytes).await?;
        if appended != expected {
            self.drop_misplaced(inode, expected, end).await;
            let from = expected.min(appended);
            self.invalidator
                .invalidate_soon(Invalidation::Pages { inode, from });
        }
        self.inodes.reaches(inode, end);
        Ok(())
    }

    /// Invalidates the valid pages into which the kernel has copied a write. A partly written page
    /// that it had not read is not valid, and stays locked until the reply.
    async fn drop_misplaced(&self, inode: InodeId, start: u64, end: u64) {
        let has_read = self.inodes.replace_read_pages(inode, false);
        let is_in_one_page = start / PAGE_BYTES_MIN == end.saturating_sub(1) / PAGE_BYTES_MIN;
        let to = match is_in_one_page && end - start < PAGE_BYTES_MIN {
            true if has_read => end,
            true => return,
            false => end - end % PAGE_BYTES_MIN,
        };
        let dropped = self.invalidator.write_back(inode, start, to);
        let _ = timeout(LOCKED_PAGE_WAIT, dropped).await;
    }

    pub(super) async fn put_at_end(&self, inode: InodeId, bytes: Bytes) -> Outcome<u64> {
        self.check_locks(inode).await?;

        let clearance = self.barrier(Publication::NOTHING, &[inode]).await?;
        let asked = self.tracker.seq();
        let append = async {
            let file = self.file(inode)?;
            file.append_with_attributes(bytes).await.map_err(to_errno)
        };
        let (offset, attributes) = self.change_inode(clearance, inode, append).await?;
        self.inodes.changes(inode);
        // The kernel requests them before the next open. It holds the inode's lock during a write,
        // so no other change by this mount has come in between.
        if let Some(attributes) = attributes {
            self.tracker.change_guard(asked).remember(&attributes);
        }
        Ok(offset)
    }

    /// Appends to an exclusive file, whose size only this mount changes. Returns the offset, or
    /// `None` if the cluster has to choose it. The kernel serializes the writes of a file.
    async fn append_locally(&self, inode: InodeId, bytes: &Bytes) -> Outcome<Option<u64>> {
        self.check_locks(inode).await?;
        let file = self.file(inode)?;
        let is_small = file.dirty_bytes() + bytes.len() as u64 <= LOCAL_APPEND_BYTES_MAX;
        if !is_small || !self.can_change_file(inode).await? || !self.expects_room_for(inode).await {
            return Ok(None);
        }
        let _append = self.appends.read().await;
        let is_held = self.write_behind.tenure() == self.client.tenure();
        let Some(size) = is_held
            .then(|| self.write_behind.begin_append(inode))
            .flatten()
        else {
            return Ok(None);
        };
        let offset = size.max(file.size());
        self.buffer(inode, offset, bytes.clone()).await?;
        self.write_behind.commit_soon(inode);
        Ok(Some(offset))
    }
}
