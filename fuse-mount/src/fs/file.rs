//! Opens and closes files, with close-to-open consistency.

use std::time::Duration;

use cairn_client::OpenFile;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use tokio::time::timeout;

use super::ASKS_MAX;
use super::MountedFs;
use crate::caller::Thread;
use crate::coherence::invalidate::Invalidation;
use crate::errno::{Errno, Outcome, to_errno};
use crate::inode::OpenResult;

/// How long an open waits for the change feed to catch up. Longer than a healthy feed lags.
pub(super) const CHANGES_WAIT: Duration = Duration::from_secs(1);

/// No kernel has smaller pages.
pub(super) const PAGE_BYTES_MIN: u64 = 4096;

impl MountedFs {
    pub(super) fn file(&self, inode: InodeId) -> Outcome<OpenFile> {
        self.inodes.file(inode).ok_or(Errno::EBADF)
    }

    /// Opens a file. Everything that other clients have committed becomes visible, in the mount's
    /// caches and in the kernel's. Returns true if the kernel's cached pages are still valid.
    pub async fn open(&self, inode: InodeId) -> Outcome<bool> {
        if self.lineage.has_untracked_caches() {
            Box::pin(self.revalidate_after_crash(inode)).await?;
        }
        let asked = self.tracker.seq();
        self.close_if_gone(inode, false).await?;
        if self.is_local(inode, false).await?
            && !self.write_behind.may_be_outdated(inode)
            && let Some(own) = self.write_behind.attributes(inode)
            && own.kind == InodeKind::File as i32
            && let Some(OpenResult { unchanged }) = self.inodes.open(&self.client, &own)
        {
            self.attach_custodian(inode);
            self.close_if_gone(inode, true).await?;
            if !self.write_behind.is_new(inode) {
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
            Err(Errno::ENOENT) if self.is_stale(inode) => return Err(Errno::ESTALE),
            opened => opened?,
        };
        self.attach_custodian_if_adopted(inode);
        self.close_if_gone(inode, true).await?;
        if newest.nlink == 0 && self.is_stale(inode) {
            self.close_handle(inode).await;
            return Err(Errno::ESTALE);
        }
        if !self.tracker.is_unchanged(asked, inode) {
            // The change may have arrived before the file was registered as open.
            self.inodes.mark_mode_stale(inode);
        }
        let reached = self.catch_up().await;
        if !reached && self.tracker.is_subscribed() {
            // Any name in its path may have changed.
            self.paths.note_moved(inode);
        }
        self.prepare_kernel(&newest, reached).await;
        let watched = self.tracker.guard(asked).pages(inode);
        Ok(unchanged || (reached && watched))
    }

    /// Like [`MountedFs::open`]. On a mount that acts as one user, the kernel may have admitted root
    /// or a member of a local group, whose writes the cluster would refuse only at their commit.
    pub(crate) async fn open_for_writing(&self, inode: InodeId) -> Outcome<bool> {
        let unchanged = self.open(inode).await?;
        let user = self.id_map().map(|it| it.remote.uid).or_else(|| {
            let actor = self.write_behind.actor().filter(|it| it.is_bound);
            actor.map(|it| it.caller.uid)
        });
        if user.is_some_and(|uid| uid != 0 && Some(uid) != self.inodes.owner(inode))
            && let Err(error) = Box::pin(self.client.access(inode, libc::W_OK as u32)).await
        {
            self.close_handle(inode).await;
            return Err(to_errno(error));
        }
        Ok(unchanged)
    }

    /// Whether the kernel should repeat the lookup that led to a file without a name, because
    /// another file may just have replaced it. If the kernel retries with the same inode it needs
    /// no name, as with `/proc/self/fd`.
    pub(super) fn is_stale(&self, inode: InodeId) -> bool {
        if self.inodes.last_attributes(inode).is_some() {
            return self.paths.refuse_path(Thread::current());
        }
        // No name can have led to it, and overlayfs does not retry.
        !self.inodes.is_temporary(inode) && self.paths.refuse_file(Thread::current(), inode)
    }

    /// Fails with `ESTALE` if the file lost its last name while it was closed, because its data is
    /// not kept. The kernel then repeats the lookup. If the caller has `opened` the file since,
    /// this closes it again.
    pub(super) async fn close_if_gone(&self, inode: InodeId, opened: bool) -> Outcome<()> {
        if !self.write_behind.is_gone(inode) || Box::pin(self.is_restored(inode)).await {
            return Ok(());
        }
        if opened {
            self.close_handle(inode).await;
        }
        self.paths.refuse_file(Thread::current(), inode);
        Err(Errno::ESTALE)
    }

    /// Whether a file that this mount removed has come back from the trash. It is then no longer
    /// treated as gone.
    async fn is_restored(&self, inode: InodeId) -> bool {
        if self.flush_log().await.is_err() {
            return false;
        }
        let found = self.client.stat_link(inode).await;
        let is_named = found.is_ok_and(|attributes| attributes.nlink > 0);
        if is_named {
            self.write_behind.note_restored(inode);
        }
        is_named
    }

    /// Makes the kernel fetch attributes again if it may have the size from before a change,
    /// because the invalidation is missing or came too early.
    pub(super) async fn invalidate_older(&self, newest: &Attributes, reached: bool) {
        let inode = newest.inode;
        if reached && self.tracker.has_other_version(newest) {
            let attributes = Invalidation::Attributes {
                inode: InodeId(inode),
            };
            self.invalidator.invalidate(vec![attributes]).await;
        } else if !reached && self.tracker.note_unreported(InodeId(inode)) {
            // Pages too: the last one is padded with zeros beyond the old end of the file.
            let forgotten = self.invalidator.invalidate_pages(InodeId(inode), 0);
            if timeout(CHANGES_WAIT, forgotten).await.is_ok() {
                self.inodes.mark_size_stale(InodeId(inode));
            }
        }
    }

    /// Prepares the kernel for a reply with attributes. Await this before replying.
    ///
    /// The kernel pads the last page of a file with zeros. When it learns of a larger size, a
    /// program that reads on, such as `tail -f`, gets the zeros. This call invalidates the pages first, unless the change
    /// feed already has. The kernel then discards the pending reply, and the mount sets the size
    /// separately. The kernel must not discard a reply that changes who may open the file, so that
    /// one leaves the pages to the feed and reports the old size.
    pub async fn before_reply(&self, attributes: &Attributes) {
        if attributes.kind != InodeKind::File as i32 {
            return;
        }
        let inode = InodeId(attributes.inode);
        let changes_access = self.inodes.changes_access(attributes);
        if !self.inodes.is_padded_before(inode, attributes.size) {
            return self.inodes.note_shown(inode, attributes.size);
        }
        if !changes_access {
            Box::pin(self.show_size(attributes)).await;
        } else if !self.tracker.is_subscribed() {
            self.invalidator
                .invalidate_soon(Invalidation::Pages { inode, from: 0 });
        }
    }

    /// Records that the kernel has resized a file itself and has adjusted its pages.
    pub(crate) fn note_resized(&self, inode: InodeId, size: u64) {
        self.inodes.reaches(inode, size);
        self.inodes.note_shown(inode, size);
    }

    /// Invalidates a file's pages if they may hold an end of file before `size`. It invalidates all
    /// of them, because more than the end may have changed.
    pub(super) async fn drop_old_end(&self, inode: InodeId, size: u64) {
        let Some((end, ends)) = self.inodes.padding(inode).filter(|(end, _)| *end < size) else {
            return;
        };
        self.inodes.mark_size_stale(inode);
        let dropped = async {
            // The last page first: the kernel goes from front to back, and waits at each page that
            // is being read.
            if end >= PAGE_BYTES_MIN {
                self.invalidator.write_back(inode, end, size).await;
            }
            self.invalidator.write_back(inode, 0, size).await;
        };
        // If the last page is the one being read, that read extends to the new size, so no other
        // request needs to wait for it.
        let _ = timeout(CHANGES_WAIT, dropped).await;
        self.inodes.has_dropped(inode, ends);
    }

    /// Waits until the kernel's size of the file is at least this one, and the kernel can no longer
    /// adopt an older size. Only an unreadable page delays this for long, and then no program can
    /// make progress at that end of the file anyway.
    pub(super) async fn show_size(&self, newest: &Attributes) {
        let (inode, size) = (newest.inode, newest.size);
        self.drop_old_end(InodeId(inode), size).await;
        self.inodes.note_shown(InodeId(inode), size);
        // Another program on this mount may truncate the file concurrently.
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

    /// Waits until the kernel has invalidated everything that other clients changed before the
    /// cluster's last reply. Returns false if the change feed does not catch up.
    pub(super) async fn catch_up(&self) -> bool {
        let index = self.client.changed_index();
        self.scope.hurry(index);
        let caught_up = async {
            if self.tracker.is_subscribed() {
                self.scope.wait_complete(index).await;
            }
            self.tracker.wait_reached(index, CHANGES_WAIT).await
        };
        timeout(CHANGES_WAIT, caught_up).await.unwrap_or(false)
    }

    pub(super) async fn open_newest(&self, inode: InodeId) -> Outcome<(bool, Attributes)> {
        self.downgrade(inode).await?;
        for _ in 0..ASKS_MAX {
            let attributes = self.client.stat_link(inode).await.map_err(to_errno)?;
            self.tracker.attributes().evict(inode);
            if attributes.kind != InodeKind::File as i32 {
                return Err(Errno::EINVAL);
            }
            if let Some(OpenResult { unchanged }) = self.inodes.open(&self.client, &attributes) {
                return Ok((unchanged, attributes));
            }
        }
        // A reply to a request that was sent after the last close is never stale.
        Err(Errno::EIO)
    }

    /// Assigns `handle` to the file that was just opened or created. Each write-back error is
    /// reported once to this handle, even if other handles have already seen it.
    pub fn opened_as(&self, inode: InodeId, handle: u64) {
        self.inodes.open_as(inode, handle);
        self.holders.note_open(handle, Thread::current());
    }

    /// Makes sure that the kernel caches nothing stale of a file that is being opened.
    async fn prepare_kernel(&self, newest: &Attributes, reached: bool) {
        self.invalidate_older(newest, reached).await;
        self.show_size(newest).await;
        self.inodes.expect_size_request(InodeId(newest.inode));
    }

    /// The file's directory may have been delegated while the file was being opened.
    pub(super) fn attach_custodian_if_adopted(&self, inode: InodeId) {
        if self.write_behind.is_exclusive(inode) {
            self.attach_custodian(inode);
        }
    }
}
