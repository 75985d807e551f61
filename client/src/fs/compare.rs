//! Compares what the attributes of two inodes do not show: content, extended attributes and settings.

use std::collections::BTreeMap;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, Extent, InodeKind, Location};
use cairn_protocol::messages::properties::Copier;
use cairn_protocol::messages::query::Extents;

use super::FileSystem;
use crate::error::{Error, Result, Subject};

const PAGE_EXTENTS: u32 = 4096;
const READ_BYTES: usize = 1 << 20;

impl FileSystem {
    /// Whether two inodes have the same content and extended attributes, including ACLs. The content
    /// of a directory is its properties. What cannot be read counts as different.
    pub(super) async fn have_same_content(&self, a: &Attributes, b: &Attributes) -> Result<bool> {
        match self.compare_content(a, b).await {
            Err(Error::Refused { .. } | Error::DataLost { .. }) => Ok(false),
            compared => compared,
        }
    }

    async fn compare_content(&self, a: &Attributes, b: &Attributes) -> Result<bool> {
        let (first, second) = (InodeId(a.inode), InodeId(b.inode));
        if (a.kind, a.size, a.rdev, &a.symlink_target)
            != (b.kind, b.size, b.rdev, &b.symlink_target)
            || self.all_xattrs(first).await? != self.all_xattrs(second).await?
        {
            return Ok(false);
        }
        Ok(match a.kind() {
            InodeKind::Directory => self.have_same_properties(first, second).await?,
            InodeKind::File => {
                self.have_same_extents(first, second).await?
                    || self.have_same_bytes(first, second, a.size).await?
            }
            _ => true,
        })
    }

    /// Whether they agree in the properties that a restore keeps.
    pub(super) async fn have_same_properties(&self, a: InodeId, b: InodeId) -> Result<bool> {
        let (a, b) = tokio::try_join!(self.properties(a), self.properties(b))?;
        Ok(Copier::SnapshotRestore.mask(&a, &b).is_empty())
    }

    /// Chunks are append-only, so equal extents prove equal bytes.
    pub(super) async fn have_same_extents(&self, a: InodeId, b: InodeId) -> Result<bool> {
        let position = |it: &Extent| [it.offset_in_file, it.length, it.chunk, it.offset_in_chunk];
        let mut offset = 0;
        loop {
            let (page, more) = self.extent_page(a, offset).await?;
            let (other, other_more) = self.extent_page(b, offset).await?;
            if more != other_more || !page.iter().map(position).eq(other.iter().map(position)) {
                return Ok(false);
            }
            match (page.last(), more) {
                (Some(last), true) => offset = last.offset_in_file + last.length,
                _ => return Ok(true),
            }
        }
    }

    /// Extents from `offset` on, without their locations, and whether more follow.
    #[doc(hidden)]
    pub async fn extent_page(&self, inode: InodeId, offset: u64) -> Result<(Vec<Extent>, bool)> {
        let query = Extents {
            location: Location::inode(inode),
            offset,
            length: u64::MAX - offset,
            limit: PAGE_EXTENTS,
            without_locations: true,
        };
        let page = self
            .context
            .located_extents(&Subject::Inode(inode), query)
            .await?;
        let extents = page.extents.iter().map(|it| it.extent);
        Ok((extents.collect(), page.more))
    }

    async fn have_same_bytes(&self, a: InodeId, b: InodeId, size: u64) -> Result<bool> {
        let (a, b) = (self.open(a).await?, self.open(b).await?);
        for offset in (0..size).step_by(READ_BYTES) {
            if a.read_at(offset, READ_BYTES).await? != b.read_at(offset, READ_BYTES).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) async fn all_xattrs(&self, inode: InodeId) -> Result<BTreeMap<Vec<u8>, Vec<u8>>> {
        let mut all = BTreeMap::new();
        for name in self.list_xattrs(inode, false).await? {
            let value = self.get_xattr(inode, &name[..], false).await?;
            all.insert(name, value);
        }
        Ok(all)
    }
}
