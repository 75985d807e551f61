//! Records access times by the rules of `relatime` (`crate::inode::atime`) and flushes them to the
//! cluster.

use cairn_client::given_up;
use cairn_daemon::Clock;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};

use super::MountedFs;
use crate::coherence::invalidate::Invalidation;
use crate::config::AccessTimes;

/// Most access times in one request.
const READS_MAX: usize = 1024;

impl MountedFs {
    /// Sets which reads update access times, whether each of them does, and the clock that stamps them.
    #[must_use]
    pub fn with_access_times(mut self, which: AccessTimes, is_strict: bool, clock: Clock) -> Self {
        self.access_times = (which, clock);
        self.strict_access_times = is_strict;
        self
    }

    fn notes_reads(&self, kind: i32) -> bool {
        match self.access_times.0 {
            AccessTimes::Off => false,
            AccessTimes::NotOfDirectories => kind != InodeKind::Directory as i32,
            AccessTimes::On => true,
        }
    }

    /// Records a read of an open file. The kernel invalidates its cached access time by itself.
    pub(super) fn note_read(&self, inode: InodeId) {
        if self.notes_reads(InodeKind::File as i32) {
            let now_ns = self.access_times.1.now_ns();
            if self
                .inodes
                .note_read(inode, now_ns, self.strict_access_times)
            {
                self.is_noted(inode);
            }
        }
    }

    /// Records a read of an open file that the kernel will serve from its page cache, without a
    /// request to the mount.
    pub fn note_read_in_cache(&self, inode: InodeId) {
        if self.notes_reads(InodeKind::File as i32) {
            let now_ns = self.access_times.1.now_ns();
            if self
                .inodes
                .note_read(inode, now_ns, self.strict_access_times)
            {
                self.is_noted(inode);
                self.invalidator
                    .invalidate_soon(Invalidation::Attributes { inode });
            }
        }
    }

    /// Records a read of the directory or symbolic link that has these attributes.
    pub fn note_read_of(&self, mut attributes: Attributes) {
        if self.notes_reads(attributes.kind) {
            let now_ns = self.access_times.1.now_ns();
            if self
                .inodes
                .note_read_of(&mut attributes, now_ns, self.strict_access_times)
            {
                self.is_noted(InodeId(attributes.inode));
            }
        }
    }

    /// Keeps the kernel from caching attributes that were fetched before this read.
    fn is_noted(&self, inode: InodeId) {
        self.tracker.note_access(inode);
    }

    /// Discards the pending access time before a caller sets one, so that no earlier read is
    /// flushed afterwards.
    pub(super) async fn forget_read(&self, inode: InodeId) {
        if self.inodes.forget_read(inode) {
            // A flush in progress may already contain it.
            let turn = self.atime_flush.lock();
            tokio::select! {
                biased;
                _turn = turn => {}
                () = given_up() => {}
            }
        }
    }

    /// Flushes pending access times to the cluster. No request depends on the result, and a failure
    /// loses only access times.
    pub async fn flush_access_times(&self) {
        let _turn = self.atime_flush.lock().await;
        loop {
            let notes = self.inodes.reads(READS_MAX);
            // The cluster does not know a locally created inode until the log is flushed.
            if notes.is_empty() || self.flush_log().await.is_err() {
                return;
            }
            match self.client.note_reads(notes.clone()).await {
                Ok(()) => {
                    for note in &notes {
                        self.write_behind.read(note);
                        self.tracker.listings().set_access_time(note);
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, count = notes.len(), "access times not flushed");
                    if error.code().is_retryable() {
                        return;
                    }
                }
            }
            self.inodes.atimes_flushed(&notes);
            // Reads during this commit wait for the next flush, or a reader would keep it going.
            if notes.len() < READS_MAX {
                return;
            }
        }
    }
}
