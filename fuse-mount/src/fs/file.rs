//! Opens and closes files, with close-to-open consistency.

use std::time::Duration;

use cairn_client::OpenFile;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::lock::LockSpace;
use futures::StreamExt;
use tokio::time::timeout;

use super::ASKS_MAX;
use super::MountedFs;
use crate::coherence::invalidate::Invalidation;
use crate::errno::{Errno, Outcome, to_errno};
use crate::inode::OpenResult;

/// How long an open waits for what others have changed before it. Longer than the feed takes when all is well.
pub(super) const CHANGES_WAIT: Duration = Duration::from_secs(1);

/// No kernel has smaller pages.
pub(super) const PAGE_BYTES_MIN: u64 = 4096;

impl MountedFs {
    pub(super) fn file(&self, inode: InodeId) -> Outcome<OpenFile> {
        self.inodes.file(inode).ok_or(Errno::EBADF)
    }

    /// Opens a file: what others have committed by now is seen, here and wherever the kernel remembers anything. True if the pages
    /// that the kernel has of it are as they should be.
    pub async fn open(&self, inode: InodeId) -> Outcome<bool> {
        let asked = self.tracker.seq();
        self.close_if_gone(inode, false).await?;
        if self.is_local(inode, false).await?
            && let Some(own) = self.write_behind.attributes(inode)
            && own.kind == InodeKind::File as i32
            && let Some(OpenResult { unchanged }) = self.inodes.open(&self.client, &own)
        {
            self.attach_custodian(inode);
            self.close_if_gone(inode, true).await?;
            if !self.write_behind.is_bare(inode) {
                // The kernel may still cache what another client wrote before the delegation.
                let reached = self.catch_up().await;
                self.prepare_kernel(&self.own_attributes(inode).unwrap_or(own), reached)
                    .await;
                let watched = self.tracker.guard(asked).pages(inode);
                return Ok(unchanged || (reached && watched));
            }
            let watched = self.tracker.guard(asked).pages(inode);
            return Ok(unchanged || watched);
        }
        if let Some(shared) = self
            .shared_attributes(inode)
            .filter(|it| it.kind() == InodeKind::File)
            && let Some(OpenResult { unchanged }) = self.inodes.open(&self.client, &shared)
        {
            self.attach_custodian_if_adopted(inode);
            self.close_if_gone(inode, true).await?;
            self.prepare_kernel(&shared, true).await;
            let watched = self.tracker.guard(asked).pages(inode);
            return Ok(unchanged || watched);
        }
        self.count_open_miss(inode).await;
        let (unchanged, newest) = match self.open_newest(inode).await {
            Err(Errno::ENOENT) => return Err(Errno::ESTALE),
            opened => opened?,
        };
        self.attach_custodian_if_adopted(inode);
        self.close_if_gone(inode, true).await?;
        if newest.nlink == 0 && self.is_stale(inode) {
            self.close_handle(inode).await;
            return Err(Errno::ESTALE);
        }
        if !self.tracker.is_unchanged(asked, inode) {
            // That may have been heard before it counted as open.
            self.inodes.mark_mode_stale(inode);
        }
        let reached = self.catch_up().await;
        self.prepare_kernel(&newest, reached).await;
        let watched = self.tracker.guard(asked).pages(inode);
        Ok(unchanged || (reached && watched))
    }

    /// Whether the kernel is to look again for the name by which it opens a file that has none any more: another file may have taken its
    /// place a moment ago. If it comes back with the same one it needs no name, as with `/proc/self/fd`.
    pub(super) fn is_stale(&self, inode: InodeId) -> bool {
        // No name can have led to it, and overlayfs does not retry.
        !self.inodes.is_temporary(inode) && self.inodes.is_first_stale_open(inode)
    }

    /// Fails if a file lost its last name while nobody had it open: its bytes are not kept. The kernel then looks for the name again.
    /// `opened`: it was opened since, and is closed.
    pub(super) async fn close_if_gone(&self, inode: InodeId, opened: bool) -> Outcome<()> {
        if !self.write_behind.is_gone(inode) {
            return Ok(());
        }
        if opened {
            self.close_handle(inode).await;
        }
        Err(Errno::ESTALE)
    }

    /// The kernel may have the size that the file had before a change that it was not told of, or too early: it is made to ask.
    pub(super) async fn invalidate_older(&self, newest: &Attributes, reached: bool) {
        let inode = newest.inode;
        if reached && self.tracker.has_other_version(newest) {
            let attributes = Invalidation::Attributes {
                inode: InodeId(inode),
            };
            self.invalidator.invalidate(vec![attributes]).await;
        } else if !reached && self.tracker.note_unreported(InodeId(inode)) {
            // Pages, too: behind the end that they are of there are zeros.
            let forgotten = self.invalidator.invalidate_pages(InodeId(inode), 0);
            if timeout(CHANGES_WAIT, forgotten).await.is_ok() {
                self.inodes.mark_size_stale(InodeId(inode));
            }
        }
    }

    /// To be waited for before the kernel is told attributes. It fills the last page of a file with zeros, and when it learns a larger size it
    /// first takes that over and then drops its pages: a program that reads in between, as `tail -f` does, gets the zeros. So if the
    /// feed has not had them dropped yet, that is done here. The kernel then disregards the answer that it waits for, and is told the size
    /// apart; which is why an answer that changes who may open the file goes as it is.
    pub async fn before_reply(&self, attributes: &Attributes) {
        if attributes.kind == InodeKind::File as i32
            && !self.inodes.changes_access(attributes)
            && self
                .inodes
                .is_padded_before(InodeId(attributes.inode), attributes.size)
        {
            Box::pin(self.show_size(attributes)).await;
        }
    }

    /// The kernel has made a file so long itself, and seen to its pages.
    pub(crate) fn note_resized(&self, inode: InodeId, size: u64) {
        self.inodes.reaches(inode, size);
    }

    /// Has the kernel drop the pages of a file if it may end in them before `size`: all, for more than its end may have changed.
    pub(super) async fn drop_old_end(&self, inode: InodeId, size: u64) {
        let Some((end, ends)) = self.inodes.padding(inode).filter(|(end, _)| *end < size) else {
            return;
        };
        self.inodes.mark_size_stale(inode);
        let dropped = async {
            // The kernel goes from front to back, and waits at each page that is being read.
            if end >= PAGE_BYTES_MIN {
                self.invalidator.write_back(inode, end, size).await;
            }
            self.invalidator.write_back(inode, 0, size).await;
        };
        // If it is the last page that is being read, that one reaches as far: nobody else need wait for it.
        let _ = timeout(CHANGES_WAIT, dropped).await;
        self.inodes.has_dropped(inode, ends);
    }

    /// Returns when the kernel has no smaller size of a file than this one, and takes none over any more that is older. What holds it up for
    /// long is a page that cannot be read: then nobody can go on at that end anyhow.
    pub(super) async fn show_size(&self, newest: &Attributes) {
        let (inode, size) = (newest.inode, newest.size);
        self.drop_old_end(InodeId(inode), size).await;
        // Another program may cut it here at the same time.
        let is_cut = || {
            self.inodes
                .file(InodeId(inode))
                .is_none_or(|file| file.size() < size)
        };
        let Some(doubt) = self
            .inodes
            .stale_size(InodeId(inode), size)
            .filter(|_| size > 0)
        else {
            return;
        };
        if is_cut() {
            return;
        }
        let smaller = vec![Invalidation::SmallerSize {
            inode: InodeId(inode),
            size,
        }];
        let shown = timeout(CHANGES_WAIT, self.invalidator.invalidate(smaller)).await;
        if is_cut() {
            self.invalidator.invalidate_soon(Invalidation::Pages {
                inode: InodeId(inode),
                from: 0,
            });
        } else if shown.is_ok() {
            self.inodes.confirm_size(InodeId(inode), doubt, size);
        }
    }

    /// Waits until the kernel has dropped what others had changed before the last answer; false if that is not heard.
    pub(super) async fn catch_up(&self) -> bool {
        let index = self.client.changed_index();
        self.tracker.wait_reached(index, CHANGES_WAIT).await
    }

    pub(super) async fn open_newest(&self, inode: InodeId) -> Outcome<(bool, Attributes)> {
        self.downgrade(inode).await?;
        for _ in 0..ASKS_MAX {
            let attributes = self.client.stat_link(inode).await.map_err(to_errno)?;
            if attributes.kind != InodeKind::File as i32 {
                return Err(Errno::EINVAL);
            }
            if let Some(OpenResult { unchanged }) = self.inodes.open(&self.client, &attributes) {
                return Ok((unchanged, attributes));
            }
        }
        // An answer to a question that was asked later than the last close is never older.
        Err(Errno::EIO)
    }

    /// The file that was opened or made last is the one that the kernel will call `handle`: what goes wrong with its bytes is
    /// told to it, once, whatever other programs were told.
    pub fn opened_as(&self, inode: InodeId, handle: u64) {
        self.inodes.open_as(inode, handle);
    }

    /// One handle fewer. What was written through memory maps is committed here.
    pub async fn release(&self, inode: InodeId) -> Outcome<()> {
        let flushed = self.flush(inode).await;
        self.close_handle(inode).await;
        flushed
    }

    pub(super) async fn close_handle(&self, inode: InodeId) {
        if self.inodes.close(inode) {
            Box::pin(self.release_claim(inode)).await;
        }
    }

    /// A process closes a descriptor: its data is committed, and its `fcntl` locks on the file end.
    ///
    /// The data of a file that was created under the current delegation is committed later.
    pub async fn flush_for(&self, inode: InodeId, handle: u64, owner: u64) -> Outcome<()> {
        let flushed = match self.expects_data_to_fit(inode).await && self.store_soon(inode) {
            true => Ok(()),
            false => Box::pin(self.flush_as(inode, handle)).await,
        };
        self.end_locks(inode, |it, _| it == (LockSpace::Posix, owner))
            .await;
        flushed
    }

    /// An open file is closed for good, and the locks that were taken through it end.
    pub async fn release_for(&self, inode: InodeId, handle: u64) -> Outcome<()> {
        self.openers.forget(inode, handle);
        self.end_locks(inode, |_, through| through == handle).await;
        if self
            .inodes
            .file(inode)
            .is_some_and(|file| file.is_fragmented())
        {
            self.fragmented.push(inode);
        }
        let flushed = match self.store_soon(inode) {
            true => Ok(()),
            false => Box::pin(self.flush_as(inode, handle)).await,
        };
        self.inodes.close_as(handle);
        self.close_handle(inode).await;
        if self.local_locks.has_file(inode) && !self.inodes.is_open(inode) {
            // The keeper tries again.
            let _ = Box::pin(self.publish_locks(inode)).await;
        }
        flushed
    }

    /// Makes sure that the kernel has nothing older of a file that is being opened.
    async fn prepare_kernel(&self, newest: &Attributes, reached: bool) {
        self.invalidate_older(newest, reached).await;
        self.show_size(newest).await;
        self.inodes.expect_size_request(InodeId(newest.inode));
    }

    /// The file's directory may have been delegated while the file was being opened.
    fn attach_custodian_if_adopted(&self, inode: InodeId) {
        if self.write_behind.is_exclusive(inode) {
            self.attach_custodian(inode);
        }
    }
}
