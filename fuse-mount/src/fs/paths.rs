//! Makes an open see every change of its path that was complete before it began (ADR 55).
//!
//! The kernel resolves a path from its cache before the mount learns of the call. It caches no
//! missing name and no symbolic link. The names of files and directories are checked here.

mod aliases;

use std::time::Duration;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::feed::{ChangeKind, ChangeSet};
use cairn_protocol::snapshot::is_read_only;
use futures::future::join_all;
use tokio::time::{Instant, timeout};

use super::file::CHANGES_WAIT;
use super::{ASKS_MAX, MountedFs, entry};
use crate::caller::Thread;
use crate::coherence::invalidate::Invalidation;
use crate::coherence::paths::ANY_THREAD;
use crate::coherence::tracker::ReplyGuard;
use crate::errno::{Errno, Outcome};

/// How long a change by path waits for invalidations, which may need a lock that its caller holds.
const CHANGE_WAIT: Duration = Duration::from_millis(100);

impl MountedFs {
    /// Chooses the TTL of a name.
    pub(crate) fn keep_name(
        &self,
        answer: &ReplyGuard<'_>,
        (parent, name): (InodeId, &[u8]),
        named: &Attributes,
    ) -> Duration {
        match named.kind() != InodeKind::Symlink
            && self
                .paths
                .is_cacheable(Thread::current(), InodeId(named.inode))
        {
            true => answer.name(parent, name),
            false => Duration::ZERO,
        }
    }

    /// Records that the kernel is about to cache a name. Returns false if the tracker cannot follow it.
    pub(crate) fn track_name(&self, (parent, name): (InodeId, &[u8])) -> bool {
        !self
            .tracker
            .guard(self.tracker.seq())
            .name(parent, name)
            .is_zero()
    }

    /// Makes the kernel look a name up again. A brief name expires by itself.
    pub(crate) fn expire_name(&self, (parent, name): (InodeId, &[u8])) {
        if !self.tracker.has_brief_names() {
            let name = name.into();
            self.invalidator
                .invalidate_soon(Invalidation::Name { parent, name });
        }
    }

    /// Like [`Self::lookup`], for a component of a path.
    pub(crate) async fn lookup_in_path(&self, parent: InodeId, name: &[u8]) -> Outcome<Attributes> {
        let thread = Thread::current();
        let is_retry = self.paths.continues_retry(thread, parent, name);
        let found = match is_retry {
            true => Box::pin(self.lookup_in_retry(thread, parent, name)).await,
            false => self.lookup(parent, name).await,
        };
        if matches!(found, Err(Errno::ENOENT))
            && !matches!(name, b"." | b"..")
            && (!is_retry || thread == ANY_THREAD)
        {
            self.verify_directories(parent).await;
            // The kernel does not retry `mkdir` or `link` after a failed lookup of the new name, and
            // a lookup does not say which call it is for.
            if self.paths.has_moved(self.known_ancestors(parent))
                && Box::pin(self.may_exist_at_old_path(parent, name)).await
            {
                // The retry that has begun may be another thread's.
                if thread == ANY_THREAD && self.paths.refuse_file(thread, parent) {
                    return Err(Errno::ESTALE);
                }
                self.refuse_if_moved(parent)?;
            }
        }
        found
    }

    /// Whether a stale path that leads the kernel to this missing name may now lead to something.
    async fn may_exist_at_old_path(&self, parent: InodeId, name: &[u8]) -> bool {
        let mut below: Vec<Option<Box<[u8]>>> = vec![Some(name.into())];
        for directory in Vec::from_iter(self.known_ancestors(parent)) {
            for (above, old_name) in self.paths.old_places(Thread::current(), directory) {
                let mut path = below.clone();
                path.push(Some(old_name));
                if self.may_exist(above, path).await {
                    return true;
                }
            }
            below.push(self.inodes.place(directory).map(|(_, name)| name));
        }
        false
    }

    /// Resolves a path whose first name comes last. `None` stands for an unknown name.
    async fn may_exist(&self, mut at: InodeId, mut path: Vec<Option<Box<[u8]>>>) -> bool {
        while let Some(Some(name)) = path.pop() {
            match self.lookup(at, &name).await {
                Ok(found) if found.kind() == InodeKind::Directory => at = InodeId(found.inode),
                found => return !matches!(found, Err(Errno::ENOENT)),
            }
        }
        true
    }

    /// Looks up a name for a retry, which must be able to open the file that it finds.
    async fn lookup_in_retry(
        &self,
        thread: Thread,
        parent: InodeId,
        name: &[u8],
    ) -> Outcome<Attributes> {
        let (began, mut asks) = (Instant::now(), 0);
        loop {
            let found = self.lookup(parent, name).await;
            let file = found
                .as_ref()
                .ok()
                .filter(|it| it.kind() != InodeKind::Directory)
                .map(|it| InodeId(it.inode));
            self.paths.note_retry(thread, began, file);
            if matches!(found, Err(Errno::ENOENT)) {
                self.paths.note_missed(thread, parent, name);
            }
            asks += 1;
            // The file is in use from here on, but this mount may just have removed it.
            if asks == ASKS_MAX || !file.is_some_and(|it| self.write_behind.is_gone(it)) {
                return found;
            }
        }
    }

    /// Whether a file is open, or a retry is about to open it. Only the cluster can remove such a
    /// file, because write-behind does not keep its data.
    pub(super) fn is_in_use(&self, inode: InodeId) -> bool {
        self.inodes.is_open(inode) || self.paths.is_found(inode)
    }

    /// A log index at or after the last change of this inode by another client.
    fn last_remote_change(&self, attributes: &Attributes) -> u64 {
        attributes.version.min(self.client.changed_index())
    }

    /// Whether the kernel has dropped the names that other clients removed up to this log index.
    fn has_invalidated(&self, index: u64) -> bool {
        match self.tracker.is_subscribed() {
            true => self.scope.is_complete(index) && self.tracker.has_reached(index),
            false => self.invalidator.is_idle(),
        }
    }

    /// Whether a change of an inode may have come through a descriptor. The kernel does not say so,
    /// and would pass `ESTALE` on to the program.
    pub(super) fn has_descriptor(&self, inode: InodeId) -> bool {
        self.inodes.file(inode).is_some() || self.directories.is_open(inode)
    }

    /// Fails with `ESTALE`, once, if another client may just have taken the name by which a change
    /// has reached this inode. `found` must be fresh from the cluster.
    pub(super) async fn refuse_if_renamed(&self, found: &Attributes) -> Outcome<()> {
        // The kernel caches no name of a link, and opens special files without a request.
        if !matches!(found.kind(), InodeKind::File | InodeKind::Directory) {
            return Ok(());
        }
        let is_known = !self.tracker.is_subscribed()
            || self.has_invalidated(self.last_remote_change(found))
            || timeout(CHANGE_WAIT, self.catch_up()).await == Ok(true);
        let inode = InodeId(found.inode);
        match (!is_known || self.paths.has_moved([inode].into_iter()))
            && !Thread::current().is_of_kernel()
            && self.is_stale(inode)
        {
            true => Err(Errno::ESTALE),
            false => Ok(()),
        }
    }

    /// Like [`Self::open`], for the end of a path.
    pub(crate) async fn open_in_path(&self, inode: InodeId, writes: bool) -> Outcome<bool> {
        let (thread, parent) = (Thread::current(), self.inodes.parent(inode));
        let is_retry = self.paths.is_retry_of(thread, inode);
        // Any other open catches up with the change feed.
        if let Some(parent) = parent.filter(|&it| !is_retry && self.is_shared(it)) {
            self.verify_directories(parent).await;
        }
        let unchanged = match writes {
            true => self.open_for_writing(inode).await?,
            false => self.open(inode).await?,
        };
        let is_above = !is_retry && self.paths.has_moved(self.known_ancestors(inode).skip(1));
        if (is_above || self.paths.has_moved([inode].into_iter()))
            && !self.inodes.is_temporary(inode)
            && !thread.is_of_kernel()
            && (self.paths.refuse_file(thread, inode)
                || (is_above && self.paths.refuse_path(thread)))
        {
            self.close_handle(inode).await;
            return Err(Errno::ESTALE);
        }
        self.paths.end_retry(thread);
        Ok(unchanged)
    }

    /// Fails with `ESTALE` if another client has just moved a directory or one above it.
    pub(crate) async fn check_directories(&self, directory: InodeId) -> Outcome<()> {
        let thread = Thread::current();
        if self.paths.is_retrying(thread) {
            return Ok(());
        }
        self.verify_directories(directory).await;
        self.refuse_if_moved(directory)
    }

    /// Like [`Self::check_directories`], with only what the mount already knows.
    pub(super) fn refuse_if_moved(&self, directory: InodeId) -> Outcome<()> {
        let thread = Thread::current();
        match self.paths.has_moved(self.known_ancestors(directory))
            && !thread.is_of_kernel()
            && self.paths.refuse_path(thread)
        {
            true => Err(Errno::ESTALE),
            false => Ok(()),
        }
    }

    /// Looks up those names of a path that another client could have changed without a recall. A
    /// directory that is delegated exclusively must work without the cluster, and is not checked.
    async fn verify_directories(&self, directory: InodeId) {
        if self.write_behind.is_delegated(directory)
            || !self.tracker.is_subscribed()
            || is_read_only(directory.0)
        {
            return;
        }
        let unprotected = self
            .known_ancestors(directory)
            .filter(|&it| it != self.root() && !self.is_shared(it));
        let places = unprotected.filter_map(|it| Some((it, self.inodes.place(it)?)));
        let lookups = Vec::from_iter(
            places
                .filter(|(_, (parent, name))| {
                    !self.is_shared(*parent)
                        && !self.write_behind.is_delegated(*parent)
                        && self.write_behind.find_pending(*parent, name).is_none()
                })
                .map(|(inode, (parent, name))| async move {
                    self.shared.request(parent);
                    let has_moved = match self.client.stat_link(entry(parent, &name)).await {
                        Ok(found) => found.inode != inode.0,
                        Err(error) => error.code() == ErrorCode::NotFound,
                    };
                    if has_moved {
                        self.inodes.forget_name(inode, &name);
                        self.paths.note_moved_from(inode, parent, &name);
                    }
                }),
        );
        if !lookups.is_empty() {
            let _ = Box::pin(timeout(CHANGES_WAIT, join_all(lookups))).await;
        }
    }

    /// Records the names that other clients have removed, before the caches are invalidated.
    /// Returns those that the kernel must drop at once instead of looking them up again.
    pub(super) fn note_removed_names(&self, sets: &[ChangeSet]) -> Vec<Invalidation> {
        let mut dropped = Vec::new();
        for set in sets.iter().filter(|it| !self.client.is_own_change(it)) {
            for change in set
                .changes
                .iter()
                .filter(|it| it.kind() == ChangeKind::Unnamed)
            {
                let (inode, parent) = (InodeId(change.inode), InodeId(change.parent));
                let is_cached = self.tracker.has_name(parent, &change.name);
                let is_directory = self.inodes.last_attributes(inode).is_some();
                let is_listed = self.tracker.listings().directory_of(inode).is_some();
                // A walk may have used the name just before an earlier invalidation.
                let was_found = self.inodes.has_place(inode, parent, &change.name);
                if is_directory && !change.name.is_empty() {
                    self.paths.note_moved_from(inode, parent, &change.name);
                } else if is_cached || was_found || is_listed || change.name.is_empty() {
                    self.paths.note_moved(inode);
                }
                let leaves_parent = || {
                    set.changes.iter().any(|it| {
                        it.kind() == ChangeKind::Named
                            && it.inode == change.inode
                            && it.parent != change.parent
                    })
                };
                if (is_cached && self.tracker.has_brief_names())
                    || (is_directory && !change.name.is_empty() && leaves_parent())
                {
                    dropped.push(Invalidation::RemovedName {
                        parent,
                        name: change.name[..].into(),
                    });
                }
            }
        }
        dropped
    }
}
