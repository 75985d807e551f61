//! Answers requests for attributes from the mount's caches, and fills them from the change feed.
//!
//! Without a delegation they are as current as the kernel's own cache, so an open or a lock never
//! relies on them.

use cairn_client::ScopedWatch;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};

use super::MountedFs;

/// A directory is no longer in use after this many pushes without a request.
const UNUSED_MAX: u64 = 16;

impl MountedFs {
    /// Call this after an event's changes are recorded, and before the kernel is invalidated.
    pub(super) fn note_pushed(&self, watch: &ScopedWatch) {
        let seq = self.tracker.seq();
        // A reply to this mount may have shown a later state.
        let is_current =
            self.client.applied_index().max(self.client.changed_index()) <= watch.index();
        for attributes in &watch.pushed().attributes {
            let limit = if attributes.kind() == InodeKind::Directory {
                UNUSED_MAX
            } else {
                1
            };
            let is_used = self
                .tracker
                .count_push(InodeId(attributes.inode))
                .is_some_and(|it| it <= limit);
            if is_used
                && is_current
                && !self.tracker.is_in_doubt()
                && let Some(seen) = self.inodes.see(attributes.clone())
            {
                // A file's buffered writes are added at each use.
                self.tracker.remember(
                    if seen.kind() == InodeKind::Directory {
                        &seen
                    } else {
                        attributes
                    },
                    seq,
                );
            }
        }
    }

    /// A file's entry stays only while a program writes to it, when the kernel caches nothing.
    /// Otherwise a repeated request means that the kernel doubts the reply.
    pub(super) fn cached_file(&self, inode: InodeId) -> Option<Attributes> {
        let cached = self.tracker.cached_attributes(inode)?;
        if !self.client.is_dirty(inode) {
            self.tracker.attributes().evict(inode);
        }
        if self.tracker.is_in_doubt() {
            return None;
        }
        self.inodes.see(cached)
    }
}
