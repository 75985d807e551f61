//! A directory in a cluster, as a source or a target. Entries are named by their inodes.

mod stage;

use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use cairn_client::{
    AttributeChange, Attributes, Caller, ErrorCode, FileChecksum, FileSystem, IfExists, InodeId,
    InodeKind, Place, RenameMode, WriteOptions, XattrMode,
};
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::operation::{Link, OperationKind, OutcomeKind, Rename};
use cairn_protocol::snapshot::is_read_only;
use futures::{StreamExt, TryStreamExt, stream};

use super::metadata::Wanted;
use super::tree::{
    Directory, Entry, ITSELF, LinkOrigin, Listing, Pieces, Staging, Target, Xattrs, check_name,
};
use crate::transfer::FILLING;
use crate::transfer::attributes::found;
use crate::transfer::pieces::next_piece;

/// The mode of what is staged.
const PRIVATE: u32 = 0o600;
const SET_GID: u32 = 0o2000;

#[derive(Clone)]
pub(crate) struct ClusterDirectory {
    fs: FileSystem,
    /// Who the cluster takes the caller for.
    caller: Arc<Caller>,
    attributes: Attributes,
}

impl ClusterDirectory {
    pub(crate) fn new(fs: &FileSystem, caller: &Caller, attributes: Attributes) -> Arc<Self> {
        Arc::new(Self {
            fs: fs.clone(),
            caller: Arc::new(caller.clone()),
            attributes,
        })
    }

    fn inode(&self) -> InodeId {
        InodeId(self.attributes.inode)
    }

    fn place(&self, name: &[u8]) -> Place {
        Place::entry(self.inode(), name)
    }

    fn child(&self, directory: &Entry) -> Result<Arc<Self>> {
        ensure!(directory.is_directory(), "Not a directory");
        Ok(Arc::new(Self {
            fs: self.fs.clone(),
            caller: self.caller.clone(),
            attributes: directory.attributes.clone(),
        }))
    }

    /// Whether a new file gets this block size by itself.
    fn is_default_block_size(&self, block_size: u64) -> bool {
        block_size == 0 || block_size == self.fs.settings().chunk_size
    }
}

fn inode(entry: &Entry) -> InodeId {
    InodeId(entry.attributes.inode)
}

fn entry(name: &[u8], attributes: Attributes, has_xattrs: bool) -> Entry {
    Entry {
        name: name.to_vec(),
        may_have_xattrs: has_xattrs || attributes.has_acl,
        attributes,
        device: 0,
        time_unit_ns: 1,
    }
}

pub(super) fn list(fs: &FileSystem, directory: &Attributes) -> Listing {
    let first = (fs.clone(), directory.clone(), Some(Vec::new()));
    let pages = stream::try_unfold(first, async |(fs, directory, start)| {
        let Some(start) = start else {
            return anyhow::Ok(None);
        };
        let page = fs.list_marked(InodeId(directory.inode), start).await?;
        let last = page.listing.entries.last().filter(|_| page.listing.more);
        let next = last.map(|it| it.name.clone());
        let entries = page.listing.entries.into_iter().zip(page.has_xattrs);
        let entries = entries.map(|(it, has_xattrs)| {
            let attributes = it.attributes.context("Permission denied")?;
            check_name(&it.name)?;
            Ok(entry(&it.name, attributes, has_xattrs))
        });
        Ok(Some((stream::iter(entries), (fs, directory, next))))
    });
    pages.try_flatten().boxed()
}

#[async_trait]
impl Directory for ClusterDirectory {
    fn list(&self) -> Listing {
        list(&self.fs, &self.attributes)
    }

    async fn stat(&self, name: &[u8]) -> Result<Option<Entry>> {
        let place = match name {
            ITSELF => Place::Inode(self.inode()),
            _ => self.place(name),
        };
        Ok(found(self.fs.stat_link(place).await)?.map(|it| entry(name, it, true)))
    }

    async fn open(&self, directory: &Entry) -> Result<Arc<dyn Directory>> {
        Ok(self.child(directory)?)
    }

    async fn xattrs(&self, entry: &Entry) -> Result<Xattrs> {
        let mut xattrs = Xattrs::new();
        for name in self.fs.list_xattrs(inode(entry), false).await? {
            match self.fs.get_xattr(inode(entry), name.clone(), false).await {
                Err(error) if error.code() == ErrorCode::NoAttribute => {}
                value => drop(xattrs.insert(name, value?)),
            }
        }
        Ok(xattrs)
    }

    async fn read(&self, file: &Entry, offset: u64) -> Result<Pieces> {
        let reader = self.fs.open(inode(file)).await?;
        let pieces = stream::try_unfold(reader.stream(offset), async |mut stream| {
            Ok(next_piece(&mut stream).await?.map(|piece| (piece, stream)))
        });
        Ok(pieces.boxed())
    }

    async fn read_small(&self, file: &Entry) -> Result<Option<Bytes>> {
        let reader = self.fs.open(inode(file)).await?;
        let content = reader.read_at(0, file.attributes.size as usize).await?;
        Ok(self.is_unchanged(file).await?.then_some(content))
    }

    async fn checksum(&self, file: &Entry) -> Result<FileChecksum> {
        Ok(self.fs.checksum(inode(file)).await?)
    }

    async fn is_unchanged(&self, file: &Entry) -> Result<bool> {
        if is_read_only(file.attributes.inode) {
            return Ok(true);
        }
        let now = self.stat(&file.name).await?;
        Ok(now.is_some_and(|now| now.fingerprint() == file.fingerprint()))
    }
}

#[async_trait]
impl Target for ClusterDirectory {
    fn as_cluster(&self) -> Option<&ClusterDirectory> {
        Some(self)
    }

    fn has_block_size(&self, file: &Entry, block_size: u64) -> bool {
        match file.attributes.block_size {
            0 => self.is_default_block_size(block_size),
            own => block_size == 0 || block_size == own,
        }
    }

    async fn open_target(&self, directory: &Entry) -> Result<Arc<dyn Target>> {
        Ok(self.child(directory)?)
    }

    async fn make_directory(&self, name: &[u8]) -> Result<Entry> {
        Ok(entry(
            name,
            self.fs.mkdir(self.place(name), FILLING).await?,
            false,
        ))
    }

    async fn create_small(
        &self,
        name: &[u8],
        content: &Bytes,
        wanted: &Wanted,
    ) -> Result<Option<Entry>> {
        let (directory, source) = (&self.attributes, &wanted.source.attributes);
        let gid = if directory.mode & SET_GID == 0 {
            self.caller.gid
        } else {
            directory.gid
        };
        let is_plain = wanted.uid.is_none_or(|it| it == self.caller.uid)
            && wanted.gid.is_none_or(|it| it == gid)
            && wanted.mode <= 0o777
            && wanted.xattrs.is_empty()
            && !directory.has_acl
            && source.mtime_ns != 0
            && self.is_default_block_size(source.block_size);
        if !is_plain {
            return Ok(None);
        }
        let options = WriteOptions {
            mode: wanted.mode,
            if_exists: IfExists::Replace,
            sync: true,
            mtime_ns: source.mtime_ns,
            atime_ns: source.atime_ns.max(1),
            ..WriteOptions::default()
        };
        let made = self
            .fs
            .write_file(self.place(name), content.clone(), &options)
            .await?;
        Ok(Some(entry(name, made, false)))
    }

    async fn stage_file(&self, staging: &Staging, pieces: Pieces) -> Result<Entry> {
        match self.needs_name(staging) {
            true => self.stage_named(staging, pieces).await,
            false => self.stage_unnamed(staging, pieces).await,
        }
    }

    async fn stage_node(&self, name: &[u8], like: &Attributes) -> Result<Entry> {
        let made = match like.kind() {
            InodeKind::Symlink => {
                self.fs
                    .symlink(&*like.symlink_target, self.place(name))
                    .await?
            }
            kind => {
                self.fs
                    .make_node(self.place(name), kind, PRIVATE, like.rdev)
                    .await?
            }
        };
        Ok(entry(name, made, false))
    }

    async fn publish(&self, staged: &Entry, change: AttributeChange, name: &[u8]) -> Result<Entry> {
        let (file, location) = (
            Location::inode(inode(staged)),
            Location::entry(self.inode(), name),
        );
        let naming = match staged.name.as_slice() {
            [] => OperationKind::Link(Link {
                source: file.clone(),
                location,
                if_exists: IfExists::Replace.into(),
            }),
            hidden => OperationKind::Rename(Rename {
                source: Location::entry(self.inode(), hidden),
                target: location,
                mode: RenameMode::Replace.into(),
            }),
        };
        // The name comes first: only the owner of an unnamed file may link it.
        let operations = vec![naming, OperationKind::SetAttributes(change.of(file))];
        match self.fs.transaction(Vec::new(), operations).await?.pop() {
            Some(OutcomeKind::Inode(outcome)) => Ok(entry(name, outcome.attributes, true)),
            _ => bail!("the namenode's reply has no attributes"),
        }
    }

    async fn discard(&self, staged: &Entry) -> Result<()> {
        match staged.name.as_slice() {
            [] => self.fs.release(inode(staged)).await?,
            name => drop(found(
                self.fs.skipping_trash().unlink(self.place(name)).await,
            )?),
        }
        Ok(())
    }

    async fn link(&self, origin: &LinkOrigin, name: &[u8]) -> Result<()> {
        let origin = InodeId(origin.id.inode);
        self.fs
            .link_with(origin, self.place(name), IfExists::Replace)
            .await?;
        Ok(())
    }

    async fn set_attributes(&self, of: &Entry, change: AttributeChange) -> Result<Entry> {
        Ok(entry(
            &of.name,
            self.fs.set_attributes(inode(of), change).await?,
            true,
        ))
    }

    async fn set_xattr(
        &self,
        entry: &Entry,
        name: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<String>> {
        let result = match value {
            Some(value) => {
                self.fs
                    .set_xattr(inode(entry), name, value, XattrMode::Set, false)
                    .await
            }
            None => self.fs.remove_xattr(inode(entry), name, false).await,
        };
        match result.as_ref().map_err(cairn_client::Error::code) {
            Err(ErrorCode::NoAttribute) => Ok(None),
            Err(
                code @ (ErrorCode::TooLarge | ErrorCode::NameTooLong | ErrorCode::InvalidArgument),
            ) => Ok(Some(code.text().to_owned())),
            _ => Ok(result.map(|()| None)?),
        }
    }

    async fn remove(&self, entry: &Entry) -> Result<()> {
        found(match entry.is_directory() {
            true => self.fs.rmdir(self.place(&entry.name)).await,
            false => self.fs.unlink(self.place(&entry.name)).await,
        })?;
        Ok(())
    }

    async fn remove_tree(&self, directory: &Entry) -> Result<bool> {
        match found(self.fs.remove_tree(self.place(&directory.name)).await) {
            // A read-only directory, or more entries than the namenode checks for a user.
            Err(error)
                if matches!(
                    error.code(),
                    ErrorCode::PermissionDenied | ErrorCode::TooLarge
                ) =>
            {
                Ok(false)
            }
            removed => Ok(removed.map(|_| true)?),
        }
    }
}
