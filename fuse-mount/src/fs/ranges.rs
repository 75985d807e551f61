//! Allocates, seeks in and clones ranges of files.

use cairn_client::SMALL_FILE_BYTES_MAX;
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use tokio::time::sleep_until;

use super::MountedFs;
use crate::caller::Requester;
use crate::errno::{Errno, Outcome, to_errno};
use crate::ledger::Publication;

/// Most bytes that one request copies.
pub(super) const COPY_BYTES_MAX: u64 = 1 << 30;

impl MountedFs {
    /// Implements fallocate(2). Sizes and holes behave as specified, but no space is reserved.
    pub async fn allocate(
        &self,
        who: Requester,
        inode: InodeId,
        range: (u64, u64),
        mode: i32,
    ) -> Outcome<()> {
        let file = self.file(inode)?;
        let (offset, length) = range;
        let end = offset.checked_add(length).ok_or(Errno::EFBIG)?;
        if end > i64::MAX as u64 {
            return Err(Errno::EFBIG);
        }
        let keep_size = mode & libc::FALLOC_FL_KEEP_SIZE != 0;
        // Clear the set-ID bits first: the caller can be killed in the middle of the operation.
        if who.uid != 0 {
            self.drop_set_ids(who, inode).await?;
        }
        if mode == libc::FALLOC_FL_KEEP_SIZE {
            // Nothing changes, so an exclusive file stays exclusive.
            return Ok(());
        }
        if mode == 0
            && self.is_local(inode, true).await?
            && self
                .grow_locally(inode, end.max(file.size()))
                .await?
                .is_some()
        {
            self.inodes.changes(inode);
            self.inodes.reaches(inode, end);
            return Ok(());
        }
        let clearance = self.barrier(Publication::NOTHING, &[inode]).await?;
        let change = async {
            let changed = match mode & !libc::FALLOC_FL_KEEP_SIZE {
                0 => file.grow(end).await,
                libc::FALLOC_FL_PUNCH_HOLE if keep_size => {
                    file.punch_hole(offset, length, false).await
                }
                libc::FALLOC_FL_ZERO_RANGE => file.punch_hole(offset, length, !keep_size).await,
                _ => return Err(Errno::EOPNOTSUPP),
            };
            changed.map_err(to_errno)
        };
        self.inodes
            .see(self.change_inode(clearance, inode, change).await?);
        if !keep_size {
            self.inodes.reaches(inode, end);
        }
        Ok(())
    }

    /// Returns the start of the next data (or else the next hole) at or after `offset`.
    pub async fn seek(&self, inode: InodeId, offset: u64, data: bool) -> Outcome<u64> {
        let file = self.file(inode)?;
        self.downgrade(inode).await?;
        let mut done_to = 0;
        loop {
            let begin = if data {
                offset
            } else {
                let hole = file.seek_hole(offset).await.map_err(to_errno)?;
                hole.ok_or(Errno::ENXIO)?
            };
            let end = file.seek_data(begin).await.map_err(to_errno)?;
            let hole = begin..end.unwrap_or_else(|| file.size());
            // The kernel may have dirty mapped pages in the hole. Invalidating the range makes it
            // write them back.
            if hole.is_empty() || hole.end <= done_to {
                return if data {
                    end.ok_or(Errno::ENXIO)
                } else {
                    Ok(begin)
                };
            }
            self.write_back(inode, hole.start, hole.end).await?;
            done_to = hole.end;
        }
    }

    /// Makes the kernel write back dirty mapped pages in this range, and drop its pages there.
    pub(super) async fn write_back(&self, inode: InodeId, from: u64, to: u64) -> Outcome<()> {
        if let Some(free_at) = self.inodes.invalidation_time([inode].into_iter()) {
            sleep_until(free_at).await;
        }
        self.inodes.mark_size_stale(inode);
        let refused = self.inodes.refused(inode);
        self.invalidator.write_back(inode, from, to).await;
        if self.inodes.refused(inode) != refused {
            // The kernel has discarded the pages that it could not write back.
            return Err(Errno::EIO);
        }
        Ok(())
    }

    /// Copies a range by sharing extents between the files, so that no data moves. A small file is
    /// copied byte by byte if the target is exclusive.
    #[expect(clippy::disallowed_methods, reason = "sent with a Clearance")]
    pub async fn copy_range(
        &self,
        who: Requester,
        (source, source_offset): (InodeId, u64),
        (target, target_offset): (InodeId, u64),
        length: u64,
    ) -> Outcome<u64> {
        let target_file = self.file(target)?;
        // Sharing extents takes a log entry, which costs more than copying a small file.
        if self.file(source)?.size() <= SMALL_FILE_BYTES_MAX && self.is_local(target, true).await? {
            let length = length.min(SMALL_FILE_BYTES_MAX) as usize;
            let bytes = self.read(source, source_offset, length).await?;
            let copied = bytes.len() as u64;
            if copied > 0 {
                if who.uid != 0 {
                    self.drop_set_ids(who, target).await?;
                }
                self.write(target, target_offset, bytes).await?;
            }
            return Ok(copied);
        }
        let clearance = self
            .barrier(Publication::NOTHING, &[source, target])
            .await?;
        self.flush(source).await?;
        target_file.flush().await.map_err(to_errno)?;
        let length = length.min(COPY_BYTES_MAX);
        // Clear the set-ID bits first: the caller can be killed in the middle of the operation.
        if who.uid != 0 {
            self.drop_set_ids(who, target).await?;
        }
        self.note_read(source);
        let (from, to) = (source, target);
        let shared = self
            .client
            .clone_range(from, source_offset, length, to, target_offset);
        let share = async {
            let shared = shared.await;
            target_file.invalidate();
            shared.map_err(|error| match error.code() {
                // The kernel then copies by itself.
                ErrorCode::InvalidArgument => Errno::EOPNOTSUPP,
                _ => to_errno(error),
            })
        };
        let shared = self.change_inode(clearance, target, share).await;
        if let Ok(length @ 1..) = shared {
            self.inodes
                .reaches(target, target_offset.saturating_add(length));
        }
        shared
    }
}
