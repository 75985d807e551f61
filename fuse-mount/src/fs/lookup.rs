//! Looks up names and attributes.

use std::time::Duration;

use cairn_client::Place;
use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::NAME_BYTES_MAX;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use tokio::time::timeout;

use super::MountedFs;
use super::{ASKS_MAX, entry};
use crate::coherence::tracker::ReplyGuard;
use crate::errno::{Errno, Outcome, to_errno};
use crate::inode::add_dirty;
use crate::write_behind::{Authority, Dirent};

/// An answer about the root is waited for no longer than this if it was seen before: longer than an election takes.
pub(super) const ROOT_WITHIN: Duration = Duration::from_secs(3);

/// So long the kernel keeps attributes with a promised modification time: the commit will move the time of change without telling it.
pub(super) const KEEP_PROMISED: Duration = Duration::from_millis(50);

impl MountedFs {
    /// How long the kernel may keep these attributes: not at all if something is on its way that will change them.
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
        // What changes of an own inode is told by whoever changes it: the kernel.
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

    /// Attributes as this mount has to see them, never older than what it has done itself.
    pub(super) async fn ask(&self, place: Place) -> Outcome<Attributes> {
        let mut asks = 0;
        loop {
            let attributes = Box::pin(self.client.stat_link(&place))
                .await
                .map_err(to_errno)?;
            asks += 1;
            match self.inodes.see(attributes.clone()) {
                Some(seen) => return Ok(seen),
                None if asks == ASKS_MAX => return Ok(self.inodes.see_old(attributes)),
                None => {}
            }
        }
    }

    /// Attributes that a change of our own was answered with. What is newer by now is asked for.
    pub(super) async fn seen(&self, attributes: Attributes) -> Outcome<Attributes> {
        let inode = InodeId(attributes.inode);
        match self.inodes.see(attributes) {
            Some(seen) => Ok(seen),
            None => self.ask(inode.into()).await,
        }
    }

    /// Decides the times of what an open file has gathered, so that what is told of them now stays true.
    pub(super) async fn decide_times(&self, inode: InodeId) {
        if let Some(file) = self.inodes.file(inode) {
            file.decide_times().await;
        }
    }

    /// A name in a directory.
    pub async fn lookup(&self, parent: InodeId, name: &[u8]) -> Outcome<Attributes> {
        if matches!(name, b"." | b"..") {
            return Box::pin(self.lookup_by_number(parent, name == b"..")).await;
        }
        let found = self.lookup_name(parent, name).await?;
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
        if self.is_local(parent, false).await?
            && let Some(found) = self.write_behind.find(parent, name)
        {
            let Dirent { inode, .. } = found.ok_or(Errno::ENOENT)?;
            return self.attributes(inode).await;
        }
        let tenure = self.write_behind.tenure();
        let found = match self.lookup_cached(parent, name).await {
            Some(found) => found?,
            None => self.ask(entry(parent, name)).await?,
        };
        // What was done to an own one is not told yet, perhaps, or was told after this answer: who may look into a directory, for one.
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

    /// True if it is known without asking that a name means nothing: in a directory whose names are this mount's alone. Where others may make
    /// some they are asked for, so that what was closed there is found here at once.
    pub(crate) fn is_known_absent(&self, parent: InodeId, name: &[u8]) -> bool {
        let ours = match self.write_behind.authority(parent, false) {
            Authority::Local(tenure) => self.client.tenure() == tenure,
            Authority::Cluster | Authority::Busy => false,
        };
        // No directory has longer names, and the cluster says that, rather than that there is no such file.
        ours && !matches!(name, b"." | b"..")
            && name.len() <= NAME_BYTES_MAX
            && self.write_behind.find(parent, name) == Some(None)
    }

    /// Attributes of an inode. The root is there also while the cluster is away, as it was last seen: else nobody could ask for anything to be stored, nor
    /// unmount in peace.
    pub async fn attributes(&self, inode: InodeId) -> Outcome<Attributes> {
        if inode != InodeId::ROOT {
            return self.attributes_now(inode).await;
        }
        let before = self.inodes.last_attributes(inode);
        let asked = self.attributes_now(inode);
        let found = match before {
            None => asked.await?,
            Some(before) => match timeout(ROOT_WITHIN, asked).await {
                Ok(Ok(found)) => found,
                Ok(Err(_)) | Err(_) => {
                    // The kernel is not to keep that.
                    self.tracker.note_unreported(inode);
                    return Ok(before);
                }
            },
        };
        self.inodes.note_attributes(&found);
        Ok(found)
    }

    /// The same, also of a directory that is removed: whoever still works in it finds it empty, as on a local disk.
    pub(crate) async fn attributes_or_remains(&self, inode: InodeId) -> Outcome<Attributes> {
        if !self.inodes.is_removed(inode) {
            match self.attributes(inode).await {
                Err(Errno::ENOENT) => {}
                found => return found,
            }
        }
        let last = self.inodes.last_attributes(inode).ok_or(Errno::ENOENT)?;
        Ok(Attributes {
            nlink: 0,
            size: 0,
            ..last
        })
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
            .and_then(|it| self.inodes.see(it))
        {
            return Ok(shared);
        }
        let asked = self.tracker.seq();
        self.downgrade(inode).await?;
        self.decide_times(inode).await;
        let attributes = self.ask(inode.into()).await?;
        if attributes.kind == InodeKind::Directory as i32 {
            self.tracker.remember(&attributes, asked);
        }
        Ok(attributes)
    }

    /// Where a symbolic link points.
    pub async fn readlink(&self, inode: InodeId) -> Outcome<Vec<u8>> {
        let mut attributes = match self.write_behind.attributes(inode) {
            Some(own) => own,
            None => self.client.stat_link(inode).await.map_err(to_errno)?,
        };
        let target = std::mem::take(&mut attributes.symlink_target);
        self.inodes.show_read(&mut attributes);
        self.note_read_of(attributes);
        Ok(target)
    }

    /// The inode above a directory.
    pub async fn parent(&self, inode: InodeId) -> Outcome<u64> {
        let attributes = self.attributes(inode).await?;
        Ok(attributes.parent.max(InodeId::ROOT.0))
    }

    /// As this mount sees an own inode.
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

    /// Attributes of an own inode, or of a delegated directory, which then is one; `None` for any other.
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
