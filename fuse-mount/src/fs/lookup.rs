//! Looks up names and attributes.

use std::time::Duration;

use cairn_client::Place;
use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::NAME_BYTES_MAX;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use tokio::time::timeout;

use super::MountedFs;
use super::{ASKS_MAX, entry};
use crate::caller::Thread;
use crate::coherence::tracker::ReplyGuard;
use crate::errno::{Errno, Outcome, to_errno};
use crate::inode::add_dirty;
use crate::write_behind::{Authority, Dirent};

/// Timeout for the root's attributes if earlier ones are available. Longer than an election takes.
pub(super) const ROOT_WITHIN: Duration = Duration::from_secs(3);

/// TTL of attributes with a promised mtime. The commit will change the ctime without an
/// invalidation.
pub(super) const KEEP_PROMISED: Duration = Duration::from_millis(50);

impl MountedFs {
    /// Chooses the TTL of these attributes. It is zero if a pending operation or commit will change
    /// them.
    pub(crate) fn keep_attributes(
        &self,
        answer: &ReplyGuard<'_>,
        attributes: &Attributes,
    ) -> Duration {
        let is_removed = attributes.kind == InodeKind::Directory as i32 && attributes.nlink == 0;
        let is_unknown = attributes.ctime_ns == 0;
        if is_removed || is_unknown || self.write_behind.has_pending(InodeId(attributes.inode)) {
            return Duration::ZERO;
        }
        // Every change to an exclusive inode comes through this kernel, so its cache stays valid.
        let own = self
            .write_behind
            .attributes(InodeId(attributes.inode))
            .is_some();
        if own || self.inodes.is_settled(attributes) {
            return answer.attributes(InodeId(attributes.inode), attributes.version);
        }
        let file = self.inodes.file(InodeId(attributes.inode));
        if file.is_some_and(|file| file.has_promised(attributes.mtime_ns)) {
            return answer
                .attributes(InodeId(attributes.inode), attributes.version)
                .min(KEEP_PROMISED);
        }
        Duration::ZERO
    }

    /// Fetches attributes from the cluster. The result is never older than this mount's own
    /// changes.
    pub(super) async fn ask(&self, place: Place) -> Outcome<Attributes> {
        let mut asks = 0;
        loop {
            let seq = self.tracker.seq();
            let attributes = Box::pin(self.client.stat_link(&place))
                .await
                .map_err(to_errno)?;
            asks += 1;
            if attributes.kind() != InodeKind::Directory {
                self.tracker.attributes().evict(InodeId(attributes.inode));
                if self.client.is_dirty(InodeId(attributes.inode)) {
                    self.tracker.remember(&attributes, seq);
                }
            }
            match self.inodes.see(attributes.clone()) {
                Some(seen) => return Ok(seen),
                None if asks == ASKS_MAX => return Ok(self.inodes.see_old(attributes)),
                None => {}
            }
        }
    }

    /// Records the attributes from the reply to a change by this mount. Fetches them again if they
    /// are already stale.
    pub(super) async fn seen(&self, attributes: Attributes) -> Outcome<Attributes> {
        let inode = InodeId(attributes.inode);
        match self.inodes.see(attributes) {
            Some(seen) => Ok(seen),
            None => self.ask(inode.into()).await,
        }
    }

    /// Fixes the timestamps of an open file's buffered writes, so that the times reported now stay
    /// true after the commit.
    pub(super) async fn decide_times(&self, inode: InodeId) {
        // The commit may wait for the log or for space, which must not hold up a reader.
        if let Some(file) = self.inodes.file(inode)
            && !self.write_behind.is_overdue()
        {
            let decided = async {
                tokio::select! {
                    biased;
                    _ = self.await_log(file.decide_times()) => {}
                    () = self.wait_nearly_full(file.replication()) => {}
                }
            };
            Box::pin(decided).await;
        }
    }

    /// Looks up a name in a directory.
    pub async fn lookup(&self, parent: InodeId, name: &[u8]) -> Outcome<Attributes> {
        if matches!(name, b"." | b"..") {
            return Box::pin(self.lookup_by_number(parent, name == b"..")).await;
        }
        let found = self.lookup_name(parent, name).await;
        if matches!(found, Err(Errno::ENOENT)) && parent == self.root() {
            Box::pin(self.check_root(parent)).await?;
        }
        let found = found?;
        self.inodes.note_parent(InodeId(found.inode), parent);
        Ok(found)
    }

    /// Finds an inode or its parent. The kernel asks for this to decode a file handle.
    async fn lookup_by_number(&self, inode: InodeId, wants_parent: bool) -> Outcome<Attributes> {
        let wanted = if wants_parent {
            self.parent(inode).await?
        } else {
            inode.0
        };
        let found = self.attributes(InodeId(wanted)).await?;
        match found.nlink == 0 && !self.inodes.is_open(InodeId(wanted)) {
            true => Err(Errno::ENOENT),
            false => Ok(found),
        }
    }

    async fn lookup_name(&self, parent: InodeId, name: &[u8]) -> Outcome<Attributes> {
        let is_local = self.is_local(parent, false).await?;
        let found = is_local
            .then(|| self.write_behind.find(parent, name))
            .flatten();
        if let Some(found) = found.or_else(|| self.write_behind.find_pending(parent, name)) {
            let Dirent { inode, .. } = found.ok_or(Errno::ENOENT)?;
            return self.attributes(inode).await;
        }
        let tenure = self.write_behind.tenure();
        let found = match self.lookup_cached(parent, name).await {
            Some(found) => found?,
            None => self.ask(entry(parent, name)).await?,
        };
        // An exclusive inode may have changes that are pending, or were flushed after this reply:
        // for example, to the permissions of a directory.
        let is_own = self.write_behind.authority(InodeId(found.inode), false) != Authority::Cluster;
        if is_own || self.write_behind.tenure() != tenure {
            return self.attributes(InodeId(found.inode)).await;
        }
        let gathers = self
            .inodes
            .file(InodeId(found.inode))
            .is_some_and(|f| f.is_dirty());
        if gathers {
            self.decide_times(InodeId(found.inode)).await;
            return self.ask(entry(parent, name)).await;
        }
        Ok(found)
    }

    /// Whether a negative lookup is certain without a request, which holds in a delegated
    /// directory. Where other clients can create names the mount always checks, so that a file
    /// closed on another client is found at once.
    pub(crate) fn is_known_absent(&self, parent: InodeId, name: &[u8]) -> bool {
        let ours = match self.write_behind.authority(parent, false) {
            Authority::Local(tenure) => self.client.tenure() == tenure,
            Authority::Cluster | Authority::Pending | Authority::Busy => false,
        };
        // For a longer name the cluster replies `ENAMETOOLONG`, not `ENOENT`.
        ours && !matches!(name, b"." | b"..")
            && name.len() <= NAME_BYTES_MAX
            && self.write_behind.find(parent, name) == Some(None)
    }

    /// Returns the attributes of an inode. While the cluster is unreachable the root keeps its last
    /// known attributes: otherwise no program could request a sync or unmount cleanly.
    pub async fn attributes(&self, inode: InodeId) -> Outcome<Attributes> {
        if inode != self.root() {
            return self.attributes_now(inode).await;
        }
        let before = self.inodes.last_attributes(inode);
        let asked = self.attributes_now(inode);
        let found = match before {
            None => asked.await?,
            Some(before) => match timeout(ROOT_WITHIN, asked).await {
                Ok(Ok(found)) => found,
                Ok(Err(_)) | Err(_) => {
                    // The kernel must not cache this reply.
                    self.tracker.note_unreported(inode);
                    return Ok(before);
                }
            },
        };
        self.inodes.note_attributes(&found);
        Ok(found)
    }

    /// Like [`Self::attributes`], but also for a removed directory. A process that still works in
    /// it finds it empty, as on a local disk.
    pub(crate) async fn attributes_or_remains(&self, inode: InodeId) -> Outcome<Attributes> {
        if !self.inodes.is_removed(inode) {
            match self.attributes(inode).await {
                Err(Errno::ENOENT) => {}
                found => return found,
            }
        }
        let last = self.inodes.last_attributes(inode);
        let last = last.ok_or_else(|| self.error_for_gone(inode))?;
        Ok(Attributes {
            nlink: 0,
            size: 0,
            ..last
        })
    }

    /// The error for a file that no longer exists. Another one may have replaced it just after the
    /// kernel's lookup, so the first attempt makes the kernel repeat that.
    fn error_for_gone(&self, inode: InodeId) -> Errno {
        let is_by_path = Thread::current() != Thread(0) && !self.inodes.is_open(inode);
        match is_by_path && self.is_stale(inode) {
            true => Errno::ESTALE,
            false => Errno::ENOENT,
        }
    }

    pub(super) async fn attributes_now(&self, inode: InodeId) -> Outcome<Attributes> {
        if self.is_local(inode, false).await?
            && let Some(here) = self.local_attributes(inode).await?
        {
            return Ok(here);
        }
        if let Some(known) = self.tracker.cached_directory(inode) {
            return Ok(known);
        }
        if let Some(shared) = self
            .shared_attributes(inode)
            .or_else(|| self.shared_directory(inode))
            .and_then(|it| self.inodes.see(it))
        {
            return Ok(shared);
        }
        let asked = self.tracker.seq();
        self.downgrade(inode).await?;
        self.decide_times(inode).await;
        if let Some(cached) = self.cached_file(inode) {
            return Ok(cached);
        }
        let attributes = self.ask(inode.into()).await?;
        if attributes.kind == InodeKind::Directory as i32 {
            self.tracker.remember(&attributes, asked);
        }
        Ok(attributes)
    }

    /// Returns the target of a symbolic link.
    pub async fn readlink(&self, inode: InodeId) -> Outcome<Vec<u8>> {
        let own = self.write_behind.attributes(inode);
        let mut attributes = match own.or_else(|| self.shared_attributes(inode)) {
            Some(known) => known,
            None => match self.client.stat_link(inode).await.map_err(to_errno) {
                Err(Errno::ENOENT) => return Err(self.error_for_gone(inode)),
                found => found?,
            },
        };
        let target = std::mem::take(&mut attributes.symlink_target);
        self.inodes.show_read(&mut attributes);
        self.note_read_of(attributes);
        Ok(target)
    }

    /// Returns the parent of a directory.
    pub async fn parent(&self, inode: InodeId) -> Outcome<u64> {
        Ok(self.parent_of(&self.attributes(inode).await?))
    }

    /// The root is its own parent.
    pub(crate) fn parent_of(&self, directory: &Attributes) -> u64 {
        match directory.inode == self.root().0 {
            true => directory.inode,
            false => directory.parent.max(InodeId::ROOT.0),
        }
    }

    /// The attributes of an exclusive inode, including buffered writes and pending access times.
    pub(super) fn own_attributes(&self, inode: InodeId) -> Option<Attributes> {
        let mut attributes = self.write_behind.attributes(inode)?;
        if attributes.kind == InodeKind::File as i32
            && let Some(file) = self.inodes.file(inode)
        {
            attributes.size = file.size();
            add_dirty(&mut attributes, &file);
        }
        self.inodes.show_read(&mut attributes);
        Some(attributes)
    }

    /// The attributes of an exclusive inode, or of a delegated directory, which becomes exclusive
    /// again. Returns `None` for any other inode.
    pub(super) async fn local_attributes(&self, inode: InodeId) -> Outcome<Option<Attributes>> {
        if let Some(own) = self.own_attributes(inode) {
            return Ok(Some(own));
        }
        let Some(changes) = self
            .with_timeout(self.write_behind.wait_names(inode))
            .await?
        else {
            return Ok(None);
        };
        let attributes = self.ask(inode.into()).await?;
        self.write_behind.reacquire(&attributes, changes);
        Ok(Some(attributes))
    }
}
