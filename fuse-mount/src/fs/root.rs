//! The directory of the cluster that the mount shows. It stays the same inode if it is renamed.

use std::sync::atomic::Ordering;

use anyhow::{Context, ensure};
use cairn_client::{InodeKind, normalise};
use cairn_protocol::ids::InodeId;
use cairn_protocol::snapshot::is_read_only;

use super::MountedFs;
use crate::errno::{Errno, Outcome, to_errno};
use crate::record::{Identity, Root};

impl MountedFs {
    /// Finds the root of a new mount, or keeps that of an `existing` one.
    pub(crate) async fn choose_root(
        &mut self,
        directory: Option<&[u8]>,
        existing: Option<&Identity>,
    ) -> anyhow::Result<()> {
        let path = directory.map(normalise).transpose()?;
        if let Some(Identity { root, .. }) = existing {
            let own = root.as_ref().map_or(b"/".as_slice(), |it| &it.path);
            ensure!(
                path.is_none_or(|it| it == own),
                "the mount shows {}, and a takeover cannot change that; unmount first",
                own.escape_ascii()
            );
            self.root.clone_from(root);
            self.ledger.set_root(self.root());
        } else if let Some(path) = path.filter(|it| it != b"/") {
            let found = self.client.stat(&path).await.context("mount")?;
            let shown = path.escape_ascii();
            ensure!(
                found.kind() == InodeKind::Directory,
                "{shown} is not a directory"
            );
            ensure!(
                !is_read_only(found.inode),
                "{shown} is in a snapshot: mount it with -o snapshot=PATH"
            );
            self.root = Some(Root {
                inode: found.inode,
                path,
            });
            self.ledger.set_root(self.root());
            // This keeps its handle.
            self.inodes.note_attributes(&found);
        }
        Ok(())
    }

    pub(crate) fn root(&self) -> InodeId {
        self.root
            .as_ref()
            .map_or(InodeId::ROOT, |it| InodeId(it.inode))
    }

    /// Where the root is now, without symbolic links.
    pub(crate) async fn root_path(&self) -> Outcome<Vec<u8>> {
        let Some(root) = &self.root else {
            return Ok(b"/".to_vec());
        };
        // A search needs read permission on the directories above.
        let path = match self.client.stat(&root.path).await {
            Ok(found) if found.inode == root.inode => self.client.real_path(&root.path).await,
            _ => self.client.find_path(self.root()).await,
        };
        path.map_err(to_errno)
    }

    /// Fails if this is the root, and that has been deleted. It would otherwise look empty.
    pub(crate) async fn check_root(&self, inode: InodeId) -> Outcome<()> {
        let Some(root) = self.root.as_ref().filter(|it| it.inode == inode.0) else {
            return Ok(());
        };
        let is_deleted = match self.attributes_now(inode).await {
            Err(errno) => errno == Errno::ENOENT,
            Ok(found) => found.nlink == 0,
        };
        if !self.is_root_deleted.swap(is_deleted, Ordering::Relaxed) && is_deleted {
            let path = root.path.escape_ascii();
            tracing::error!(%path, "the mounted directory was deleted; restore it from the trash, or unmount");
        }
        match is_deleted {
            true => Err(Errno::ESTALE),
            false => Ok(()),
        }
    }
}
