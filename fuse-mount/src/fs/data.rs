//! Files: open, read, write, and what changes or copies ranges.

use std::sync::PoisonError;
use std::time::Duration;

use bytes::Bytes;
use cairn_client::{Error, OpenFile};
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use tokio::time::{Instant, sleep_until, timeout};

use super::{ASKS_MAX, MountedFs, Outcome, Requester, number};
use crate::caches::Forgotten;
use crate::inodes::Opened;

/// How long an open waits for what others have changed before it. Longer than the feed takes when all is well.
const CHANGES_WAIT: Duration = Duration::from_secs(1);
/// No kernel has smaller pages.
const PAGE_BYTES_MIN: u64 = 4096;
/// Most bytes that one request copies.
const COPY_BYTES_MAX: u64 = 1 << 30;

/// Files without a name that are remembered because the kernel was sent back from them, and for how long: it comes back at once.
const STALE_MAX: usize = 1024;
const STALE_FOR: Duration = Duration::from_secs(5);

impl MountedFs {
    fn file(&self, inode: u64) -> Outcome<OpenFile> {
        self.inodes.file(inode).ok_or(libc::EBADF)
    }

    /// Opens a file: what others have committed by now is seen, here and wherever the kernel remembers anything. True if the pages
    /// that the kernel has of it are as they should be.
    pub async fn open(&self, inode: u64) -> Outcome<bool> {
        let asked = self.told.asked();
        self.close_if_gone(inode, false).await?;
        if self.is_ours(inode, false).await?
            && let Some(own) = self.behind.attributes(inode)
            && own.kind == InodeKind::File as i32
            && let Some(Opened { unchanged }) = self.inodes.open(&self.fs, &own)
        {
            self.take_care_of(inode);
            self.close_if_gone(inode, true).await?;
            let watched = self.told.answer(asked).pages(inode);
            return Ok(unchanged || watched);
        }
        let (unchanged, newest) = match self.open_newest(inode).await {
            Err(libc::ENOENT) => return Err(libc::ESTALE),
            opened => opened?,
        };
        self.close_if_gone(inode, true).await?;
        if newest.nlink == 0 && self.is_stale(inode) {
            self.let_close(inode).await;
            return Err(libc::ESTALE);
        }
        if !self.told.is_unchanged(asked, inode) {
            // That may have been heard before it counted as open.
            self.inodes.doubt_mode(inode);
        }
        let reached = self.hear_changes().await;
        self.forget_older(&newest, reached).await;
        self.show_size(&newest).await;
        self.sizes.expect_question(inode);
        let watched = self.told.answer(asked).pages(inode);
        Ok(unchanged || (reached && watched))
    }

    /// Whether the kernel is to look again for the name by which it opens a file that has none any more: another file may have taken its
    /// place a moment ago. If it comes back with the same one it needs no name, as with `/proc/self/fd`.
    pub(super) fn is_stale(&self, inode: u64) -> bool {
        // No name can have led to it, and overlayfs does not retry.
        if self.inodes.is_temporary(inode) {
            return false;
        }
        let mut told = self.stale.lock().unwrap_or_else(PoisonError::into_inner);
        told.retain(|_, at| at.elapsed() < STALE_FOR);
        if told.len() >= STALE_MAX {
            return false;
        }
        let is_new = !told.contains_key(&inode);
        if is_new {
            told.insert(inode, Instant::now());
        }
        is_new
    }

    /// Fails if a file lost its last name while nobody had it open: its bytes are not kept. The kernel then looks for the name again.
    /// `opened`: it was opened since, and is closed.
    async fn close_if_gone(&self, inode: u64, opened: bool) -> Outcome<()> {
        if !self.behind.is_gone(inode) {
            return Ok(());
        }
        if opened {
            self.let_close(inode).await;
        }
        Err(libc::ESTALE)
    }

    /// The kernel may have the size that the file had before a change that it was not told of, or too early: it is made to ask.
    async fn forget_older(&self, newest: &Attributes, reached: bool) {
        let inode = newest.inode;
        if reached && self.told.has_other(newest) {
            let attributes = Forgotten::Attributes { inode };
            self.caches.forget(vec![attributes]).await;
        } else if !reached && self.told.note_unheard(inode) {
            // Pages, too: behind the end that they are of there are zeros.
            let forgotten = self.caches.forget_pages(inode, 0);
            if timeout(CHANGES_WAIT, forgotten).await.is_ok() {
                self.sizes.doubt(inode);
            }
        }
    }

    /// To be waited for before the kernel is told attributes. It fills the last page of a file with zeros, and when it learns a larger size it
    /// first takes that over and then drops its pages: a program that reads in between, as `tail -f` does, gets the zeros. So if the
    /// feed has not had them dropped yet, that is done here. The kernel then disregards the answer that it waits for, and is told the size
    /// apart; which is why an answer that changes who may open the file goes as it is.
    pub async fn before_telling(&self, attributes: &Attributes) {
        if attributes.kind == InodeKind::File as i32
            && !self.inodes.tells_other_access(attributes)
            && self
                .inodes
                .is_padded_before(attributes.inode, attributes.size)
        {
            Box::pin(self.show_size(attributes)).await;
        }
    }

    /// The kernel has made a file so long itself, and seen to its pages.
    pub(crate) fn note_resized(&self, inode: u64, size: u64) {
        self.inodes.reaches(inode, size);
    }

    /// Has the kernel drop the pages of a file if it may end in them before `size`: all, for more than its end may have changed.
    async fn drop_old_end(&self, inode: u64, size: u64) {
        let Some((end, ends)) = self.inodes.padding(inode).filter(|(end, _)| *end < size) else {
            return;
        };
        self.sizes.doubt(inode);
        let dropped = async {
            // The kernel goes from front to back, and waits at each page that is being read.
            if end >= PAGE_BYTES_MIN {
                self.caches.write_back(inode, end, size).await;
            }
            self.caches.write_back(inode, 0, size).await;
        };
        // If it is the last page that is being read, that one reaches as far: nobody else need wait for it.
        let _ = timeout(CHANGES_WAIT, dropped).await;
        self.inodes.has_dropped(inode, ends);
    }

    /// Returns when the kernel has no smaller size of a file than this one, and takes none over any more that is older. What holds it up for
    /// long is a page that cannot be read: then nobody can go on at that end anyhow.
    pub(super) async fn show_size(&self, newest: &Attributes) {
        let (inode, size) = (newest.inode, newest.size);
        self.drop_old_end(inode, size).await;
        // Another program may cut it here at the same time.
        let is_cut = || {
            self.inodes
                .file(inode)
                .is_none_or(|file| file.size() < size)
        };
        let Some(doubt) = self.sizes.doubted(inode, size).filter(|_| size > 0) else {
            return;
        };
        if is_cut() {
            return;
        }
        let smaller = vec![Forgotten::SmallerSize { inode, size }];
        let shown = timeout(CHANGES_WAIT, self.caches.forget(smaller)).await;
        if is_cut() {
            self.caches.forget_soon(Forgotten::Pages { inode, from: 0 });
        } else if shown.is_ok() {
            self.sizes.settle(inode, doubt, size);
        }
    }

    /// Waits until the kernel has dropped what others had changed before the last answer; false if that is not heard.
    pub(super) async fn hear_changes(&self) -> bool {
        let index = self.fs.changed_index();
        self.told.wait_reached(index, CHANGES_WAIT).await
    }

    async fn open_newest(&self, inode: u64) -> Outcome<(bool, Attributes)> {
        self.let_common(inode).await?;
        for _ in 0..ASKS_MAX {
            let attributes = self.fs.stat_link(InodeId(inode)).await.map_err(number)?;
            if attributes.kind != InodeKind::File as i32 {
                return Err(libc::EINVAL);
            }
            if let Some(Opened { unchanged }) = self.inodes.open(&self.fs, &attributes) {
                return Ok((unchanged, attributes));
            }
        }
        // An answer to a question that was asked later than the last close is never older.
        Err(libc::EIO)
    }

    /// Bytes, fewer only at the end.
    pub async fn read(&self, inode: u64, offset: u64, length: usize) -> Outcome<Bytes> {
        self.check_locks(inode).await?;
        if self.behind.is_committed(inode) {
            if let Some(recent) = self.read_recent(inode, offset, length) {
                self.note_read(inode);
                return Ok(recent);
            }
            self.let_common(inode).await?;
        }
        let read = self.file(inode)?.read(offset, length).await;
        let read = read.map_err(number)?;
        // It may have taken long, and who has the lock by now may have written this.
        self.check_locks(inode).await?;
        self.note_read(inode);
        Ok(read)
    }

    /// The same for the kernel's cache, which fills the rest of the last page with zeros. It may have been told a larger size meanwhile, so
    /// what the file has grown by is read, too. Whoever tells it one later finds the end noted: see [`MountedFs::before_telling`].
    pub async fn read_pages(&self, inode: u64, offset: u64, length: usize) -> Outcome<Bytes> {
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
        Ok(all)
    }

    /// Bytes without a message to anybody, if that can be. Blocks for the disk.
    pub fn read_here(&self, inode: u64, offset: u64, length: usize) -> Option<Bytes> {
        if !self.fs.has_certain_locks(InodeId(inode)) {
            return None;
        }
        let read = self.file(inode).ok()?.read_here(offset, length)?;
        self.note_read(inode);
        Some(read)
    }

    /// Bytes of an own file that are still in memory.
    fn read_recent(&self, inode: u64, offset: u64, length: usize) -> Option<Bytes> {
        let size = self.own_attributes(inode)?.size;
        if self.file(inode).ok()?.losses() > 0 {
            return None;
        }
        self.recent.read(inode, size, offset, length)
    }

    /// Takes bytes over.
    pub async fn write(&self, inode: u64, offset: u64, bytes: Bytes) -> Outcome<()> {
        let taken = self.take_over(inode, offset, bytes).await;
        if taken.is_err() {
            self.inodes.note_refused(inode);
        }
        taken
    }

    /// The same through a handle that bypasses the kernel's cache, whose `O_APPEND` was cleared: other handles may have the old bytes there.
    pub(crate) async fn write_uncached(
        &self,
        inode: u64,
        offset: u64,
        bytes: Bytes,
    ) -> Outcome<()> {
        self.write(inode, offset, bytes).await?;
        self.caches.forget_pages(inode, offset).await;
        Ok(())
    }

    async fn take_over(&self, inode: u64, offset: u64, bytes: Bytes) -> Outcome<()> {
        self.check_locks(inode).await?;
        let written = self.file(inode)?.write(offset, bytes.clone()).await;
        if written.is_err() {
            self.recent.forget(inode);
        }
        written.map_err(number)?;
        let end = offset.saturating_add(bytes.len() as u64);
        self.free_space.count_written(bytes.len());
        self.sizes.written(inode, end);
        self.inodes.reaches(inode, end);
        self.inodes.changes(inode);
        self.recent.write(inode, offset, &bytes);
        self.behind.written(inode);
        Ok(())
    }

    /// Puts bytes at the end, wherever that is by now, in one piece. The kernel took them to be at `expected`, and forgets
    /// what other handles of the file have cached from there on. Returns where they are.
    pub async fn append(&self, inode: u64, expected: u64, bytes: Bytes) -> Outcome<u64> {
        let end = expected.saturating_add(bytes.len() as u64);
        let appended = self.put_at_end(inode, bytes).await?;
        self.caches
            .forget_pages(inode, expected.min(appended))
            .await;
        self.sizes.written(inode, end);
        self.inodes.reaches(inode, end);
        Ok(appended)
    }

    /// The same through a handle that the kernel caches: `O_APPEND` was set after it was opened. The kernel has put the bytes into its pages
    /// at `expected`, and holds these until this is answered: nobody here may wait until it has forgotten them.
    pub async fn append_cached(&self, inode: u64, expected: u64, bytes: Bytes) -> Outcome<()> {
        let end = expected.saturating_add(bytes.len() as u64);
        let appended = self.put_at_end(inode, bytes).await?;
        if appended == expected {
            self.inodes.reaches(inode, end);
        } else {
            let from = expected.min(appended);
            self.caches.forget_soon(Forgotten::Pages { inode, from });
        }
        Ok(())
    }

    async fn put_at_end(&self, inode: u64, bytes: Bytes) -> Outcome<u64> {
        self.check_locks(inode).await?;
        self.let_common(inode).await?;
        let appended = self.file(inode)?.append(bytes).await.map_err(number);
        self.doubt_if_unknown(&appended);
        let appended = appended?;
        self.inodes.changes(inode);
        Ok(appended)
    }

    /// Commits what was written: others that open the file see it.
    pub async fn flush(&self, inode: u64) -> Outcome<()> {
        let _hurry = self.behind.in_a_hurry();
        let file = self.file(inode)?;
        let flushed = self.while_answered(inode, file.flush()).await?;
        self.forget_if_lost(inode, &flushed).await;
        flushed.map(drop).map_err(number)
    }

    /// What could not be committed and was given up must not be read in the kernel's pages either.
    async fn forget_if_lost<T>(&self, inode: u64, flushed: &Result<T, Error>) {
        if flushed.is_err() {
            self.recent.forget(inode);
        }
        if flushed.is_err() && self.inodes.loses(inode) {
            self.caches.forget_pages(inode, 0).await;
        }
    }

    /// Commits, and waits until it is on disks.
    pub async fn sync(&self, inode: u64) -> Outcome<()> {
        self.sync_names().await?;
        let _hurry = self.behind.in_a_hurry();
        let file = self.file(inode)?;
        let synced = self.while_answered(inode, file.sync()).await?;
        self.forget_if_lost(inode, &synced).await;
        synced.map_err(number)?;
        self.sync_names().await
    }

    /// The file that was opened or made last is the one that the kernel will call `handle`: what goes wrong with its bytes is
    /// told to it, once, whatever other programs were told.
    pub fn opened_as(&self, inode: u64, handle: u64) {
        self.inodes.open_as(inode, handle);
    }

    /// Commits what was written, for one open file.
    pub(super) async fn flush_as(&self, inode: u64, handle: u64) -> Outcome<()> {
        let file = self.inodes.file_of(inode, handle).ok_or(libc::EBADF)?;
        let _hurry = self.behind.in_a_hurry();
        let flushed = self.while_answered(inode, file.flush()).await?;
        self.forget_if_lost(inode, &flushed).await;
        flushed.map(drop).map_err(number)
    }

    /// Commits, and waits until it is on disks, for one open file.
    pub async fn sync_for(&self, inode: u64, handle: u64) -> Outcome<()> {
        let synced = self.sync_as(inode, handle).await;
        synced.and(self.check_unharmed(inode))
    }

    /// The same before a file is closed that is open for writing, if the cluster's `sync_on_close` wants it.
    pub async fn sync_before_close(&self, inode: u64, handle: u64) -> Outcome<()> {
        match self.fs.settings().sync_on_close {
            true => Box::pin(self.sync_for(inode, handle)).await,
            false => Ok(()),
        }
    }

    /// As fsync(2) of a directory. What the cluster has been told is on the disks of a majority.
    pub async fn sync_directory(&self, inode: u64) -> Outcome<()> {
        let synced = self.sync_names().await;
        synced.and(self.check_unharmed(inode))
    }

    /// Fails once if a change of this inode was lost, though another program's fsync may have heard of it first.
    fn check_unharmed(&self, inode: u64) -> Outcome<()> {
        match self.behind.take_harmed(inode) {
            true => Err(libc::EIO),
            false => Ok(()),
        }
    }

    async fn sync_as(&self, inode: u64, handle: u64) -> Outcome<()> {
        let file = self.inodes.file_of(inode, handle).ok_or(libc::EBADF)?;
        if !file.is_dirty() {
            // It may not exist yet elsewhere.
            self.sync_names().await?;
        }
        let _hurry = self.behind.in_a_hurry();
        let synced = self.while_answered(inode, file.sync()).await?;
        self.forget_if_lost(inode, &synced).await;
        synced.map_err(number)?;
        self.sync_names().await
    }

    /// One handle fewer. What was written through memory maps is committed here.
    pub async fn release(&self, inode: u64) -> Outcome<()> {
        let flushed = self.flush(inode).await;
        self.let_close(inode).await;
        flushed
    }

    pub(super) async fn let_close(&self, inode: u64) {
        if self.inodes.close(inode) {
            Box::pin(self.let_go(inode)).await;
        }
    }

    /// As fallocate(2): space is not reserved, sizes and holes are as it says.
    pub async fn allocate(
        &self,
        who: Requester,
        inode: u64,
        range: (u64, u64),
        mode: i32,
    ) -> Outcome<()> {
        let file = self.file(inode)?;
        let (offset, length) = range;
        let end = offset.checked_add(length).ok_or(libc::EFBIG)?;
        if end > i64::MAX as u64 {
            return Err(libc::EFBIG);
        }
        let keep_size = mode & libc::FALLOC_FL_KEEP_SIZE != 0;
        // First: whoever does this can be ended in the midst of it.
        if who.uid != 0 {
            self.drop_set_ids(who, inode).await?;
        }
        if mode == libc::FALLOC_FL_KEEP_SIZE {
            // Nothing changes, so an own file stays one.
            return Ok(());
        }
        if mode == 0
            && self.is_ours(inode, true).await?
            && self.grow_here(inode, end.max(file.size())).await?.is_some()
        {
            self.inodes.changes(inode);
            self.inodes.reaches(inode, end);
            return Ok(());
        }
        self.let_common(inode).await?;
        let changed = match mode & !libc::FALLOC_FL_KEEP_SIZE {
            0 => file.grow(end).await,
            libc::FALLOC_FL_PUNCH_HOLE if keep_size => file.punch_hole(offset, length, false).await,
            libc::FALLOC_FL_ZERO_RANGE => file.punch_hole(offset, length, !keep_size).await,
            _ => return Err(libc::EOPNOTSUPP),
        };
        let changed = changed.map_err(number);
        self.doubt_if_unknown(&changed);
        self.inodes.see(changed?);
        if !keep_size {
            self.inodes.reaches(inode, end);
        }
        Ok(())
    }

    /// Where data (or else a hole) begins, at or after `offset`.
    pub async fn seek(&self, inode: u64, offset: u64, data: bool) -> Outcome<u64> {
        let file = self.file(inode)?;
        self.let_common(inode).await?;
        let mut told_to = 0;
        loop {
            let begin = if data {
                offset
            } else {
                let hole = file.seek_hole(offset).await.map_err(number)?;
                hole.ok_or(libc::ENXIO)?
            };
            let end = file.seek_data(begin).await.map_err(number)?;
            let hole = begin..end.unwrap_or_else(|| file.size());
            // The kernel may have bytes there that a program has written to a map, and tells them when it is asked to forget them.
            if hole.is_empty() || hole.end <= told_to {
                return if data {
                    end.ok_or(libc::ENXIO)
                } else {
                    Ok(begin)
                };
            }
            self.write_back(inode, hole.start, hole.end).await?;
            told_to = hole.end;
        }
    }

    /// Has the kernel tell what programs have written to maps between these bytes, and drop its pages there.
    pub(super) async fn write_back(&self, inode: u64, from: u64, to: u64) -> Outcome<()> {
        if let Some(free_at) = self.sizes.is_free_at([inode].into_iter()) {
            sleep_until(free_at).await;
        }
        self.sizes.doubt(inode);
        let refused = self.inodes.refused(inode);
        self.caches.write_back(inode, from, to).await;
        if self.inodes.refused(inode) != refused {
            // The kernel has let go of what it could not tell.
            return Err(libc::EIO);
        }
        Ok(())
    }

    /// Shares a range of one file with another; no data moves.
    pub async fn copy_range(
        &self,
        who: Requester,
        (source, source_offset): (u64, u64),
        (target, target_offset): (u64, u64),
        length: u64,
    ) -> Outcome<u64> {
        let target_file = self.file(target)?;
        self.let_common(source).await?;
        self.let_common(target).await?;
        self.flush(source).await?;
        target_file.flush().await.map_err(number)?;
        let length = length.min(COPY_BYTES_MAX);
        // First: whoever does this can be ended in the midst of it.
        if who.uid != 0 {
            self.drop_set_ids(who, target).await?;
        }
        self.note_read(source);
        let (from, to) = (InodeId(source), InodeId(target));
        let shared = self
            .fs
            .clone_range(from, source_offset, length, to, target_offset);
        let shared = shared.await;
        target_file.invalidate();
        let shared = shared.map_err(|error| match error.code() {
            // The kernel then copies by itself.
            ErrorCode::InvalidArgument => libc::EOPNOTSUPP,
            _ => number(error),
        });
        self.doubt_if_unknown(&shared);
        if let Ok(length @ 1..) = shared {
            self.inodes
                .reaches(target, target_offset.saturating_add(length));
        }
        shared
    }
}
