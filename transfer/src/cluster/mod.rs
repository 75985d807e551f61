//! A directory in a cluster, as a source or a target.

pub(crate) mod lost;
mod stage;

use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use cairn_client::{
    AttributeChange, Attributes, Caller, CopyOptions, ErrorCode, FileChecksum, FileSystem,
    IfExists, InodeId, InodeKind, InodeProperties, Place, Property, RenameMode, Subject,
    WriteOptions, XattrMode, join,
};
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::operation::{Link, OperationKind, OutcomeKind, Rename};
use cairn_protocol::snapshot::is_read_only;
use futures::{StreamExt, TryStreamExt, stream};
use tokio::sync::OnceCell;

use crate::delta::{Delta, extents_of, gapless_length};
use crate::paths::found;
use crate::pieces::next_piece;
use crate::report::in_source;
use crate::tree::{
    Directory, Entry, ITSELF, LinkOrigin, Listing, Pieces, Staging, Target, Xattrs, check_name,
};
use crate::xattrs::is_acl;

/// The mode of what is staged.
const PRIVATE: u32 = 0o600;
const SET_GID: u32 = 0o2000;

#[derive(Clone)]
pub(crate) struct ClusterDirectory {
    fs: FileSystem,
    /// Who the cluster takes the caller for.
    caller: Arc<Caller>,
    attributes: Attributes,
    /// Names are relative to this path, or without one to the inode.
    path: Option<Vec<u8>>,
    /// Asked once for a whole tree.
    is_all_readable: Arc<OnceCell<bool>>,
}

impl ClusterDirectory {
    pub(crate) fn new(fs: &FileSystem, caller: &Caller, attributes: Attributes) -> Arc<Self> {
        Arc::new(Self {
            fs: fs.clone(),
            caller: Arc::new(caller.clone()),
            attributes,
            path: None,
            is_all_readable: Arc::default(),
        })
    }

    /// With an empty path, names are absolute paths.
    pub(crate) fn at_path(
        fs: &FileSystem,
        caller: &Caller,
        attributes: Attributes,
        path: &[u8],
    ) -> Arc<Self> {
        let by_inode = Arc::unwrap_or_clone(Self::new(fs, caller, attributes));
        Arc::new(Self {
            path: Some(path.to_vec()),
            ..by_inode
        })
    }

    fn path_of(&self, name: &[u8]) -> Option<Vec<u8>> {
        self.path.as_deref().map(|path| {
            if path.is_empty() {
                name.to_vec()
            } else {
                join(path, name)
            }
        })
    }

    /// Only access by path checks the mode for the file's owner.
    fn readable(&self, file: &Entry) -> Place {
        self.path_of(&file.name)
            .map_or(Place::Inode(inode(file)), Place::Path)
    }

    fn inode(&self) -> InodeId {
        InodeId(self.attributes.inode)
    }

    fn place(&self, name: &[u8]) -> Place {
        self.path_of(name)
            .map_or_else(|| Place::entry(self.inode(), name), Place::Path)
    }

    fn child(&self, directory: &Entry) -> Result<Arc<Self>> {
        ensure!(directory.is_directory(), "Not a directory");
        Ok(Arc::new(Self {
            fs: self.fs.clone(),
            caller: self.caller.clone(),
            attributes: directory.attributes.clone(),
            path: self.path_of(&directory.name),
            is_all_readable: self.is_all_readable.clone(),
        }))
    }

    /// Whether a new file gets this block size by itself.
    fn is_default_block_size(&self, block_size: u64) -> bool {
        block_size == 0 || block_size == self.fs.settings().chunk_size
    }
}

fn if_exists(replaces: bool) -> IfExists {
    if replaces {
        IfExists::Replace
    } else {
        IfExists::Fail
    }
}

fn write_options(staging: &Staging) -> WriteOptions {
    WriteOptions {
        mode: staging.mode,
        replication: staging.replication,
        sync: staging.is_durable,
        ..WriteOptions::default()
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
        time_unit_ns: 1,
        ..Entry::default()
    }
}

pub(crate) fn list(fs: &FileSystem, directory: &Attributes) -> Listing {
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

    async fn follow(&self, name: &[u8]) -> Result<Option<Entry>> {
        let found = found(self.fs.stat(self.place(name)).await)?;
        Ok(found.map(|it| Entry {
            is_followed: true,
            ..entry(name, it, true)
        }))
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
        let reader = self.fs.open(self.readable(file)).await?;
        let pieces = stream::try_unfold(reader.stream(offset), async |mut stream| {
            Ok(next_piece(&mut stream).await?.map(|piece| (piece, stream)))
        });
        Ok(pieces.boxed())
    }

    async fn read_small(&self, file: &Entry) -> Result<Option<Bytes>> {
        let reader = self.fs.open(self.readable(file)).await?;
        let content = reader.read_at(0, file.attributes.size as usize).await?;
        // A plain copy needs only the version that it has opened, which saves it a request.
        let is_unchanged = match self.path {
            Some(_) => entry(b"", reader.attributes(), false).fingerprint() == file.fingerprint(),
            None => self.is_unchanged(file).await?,
        };
        Ok(is_unchanged.then_some(content))
    }

    async fn checksum(&self, file: &Entry) -> Result<FileChecksum> {
        Ok(self.fs.checksum(inode(file)).await?)
    }

    async fn properties(&self, entry: &Entry) -> Result<Option<InodeProperties>> {
        Ok(Some(self.fs.properties(inode(entry)).await?))
    }

    async fn is_lost(&self, file: &Entry) -> Result<bool> {
        lost::is_lost(&self.fs, &file.attributes).await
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
    fn default_group(&self) -> Option<u32> {
        let inherits = self.attributes.mode & SET_GID != 0;
        Some(if inherits {
            self.attributes.gid
        } else {
            self.caller.gid
        })
    }

    fn has_block_size(&self, file: &Entry, block_size: u64) -> bool {
        match file.attributes.block_size {
            0 => self.is_default_block_size(block_size),
            own => block_size == 0 || block_size == own,
        }
    }

    async fn now_ns(&self) -> Result<u64> {
        Ok((self.fs.status_summary().await?.time_ms + 1) * 1_000_000)
    }

    async fn list_checked(&self) -> Result<Listing> {
        let ask = || lost::is_all_readable(&self.fs);
        Ok(match self.is_all_readable.get_or_try_init(ask).await? {
            true => self.list(),
            false => lost::mark(&self.fs, self.list()),
        })
    }

    async fn open_target(&self, directory: &Entry) -> Result<Arc<dyn Target>> {
        Ok(self.child(directory)?)
    }

    async fn make_directory(&self, name: &[u8], mode: u32) -> Result<Entry> {
        Ok(entry(
            name,
            self.fs.mkdir(self.place(name), mode).await?,
            false,
        ))
    }

    async fn create_small(
        &self,
        name: &[u8],
        content: &Bytes,
        staging: &Staging,
        change: &AttributeChange,
    ) -> Result<Option<Entry>> {
        let is_plain = change.uid.is_none_or(|it| it == self.caller.uid)
            && (change.gid.is_none() || change.gid == self.default_group())
            && change
                .mode
                .is_none_or(|it| it <= 0o777 && !self.attributes.has_acl)
            && ![change.mtime_ns, change.atime_ns].contains(&Some(0))
            && self.is_default_block_size(staging.block_size);
        if !is_plain {
            return Ok(None);
        }
        let options = WriteOptions {
            mode: change.mode.unwrap_or(staging.mode),
            if_exists: if_exists(staging.replaces),
            mtime_ns: change.mtime_ns.unwrap_or(0),
            atime_ns: change.atime_ns.unwrap_or(0),
            ..write_options(staging)
        };
        let made = self
            .fs
            .write_file(self.place(name), content.clone(), &options)
            .await?;
        Ok(Some(entry(name, made, false)))
    }

    /// Cuts a partial copy at its first hole, and returns its length. The size alone proves nothing:
    /// a write may have been committed after an earlier one was refused.
    async fn trim_partial(&self, part: &Entry) -> Result<u64> {
        if self.is_lost(part).await? {
            return Ok(0);
        }
        let length = gapless_length(&extents_of(&self.fs, part.attributes.inode).await?);
        self.fs.truncate(inode(part), length).await?;
        Ok(length)
    }

    async fn stage_clone(&self, staging: &Staging, source: &Entry) -> Result<Entry> {
        let ask = || lost::is_all_readable(&self.fs);
        if source.attributes.allocated > 0
            && !*self.is_all_readable.get_or_try_init(ask).await?
            && self.is_lost(source).await?
        {
            return in_source(Err(anyhow!(
                "its data is lost or unavailable, and was not copied"
            )));
        }
        let options = CopyOptions {
            mode: Some(staging.mode),
            replication: staging.replication,
            replace: false,
        };
        let copy = self
            .fs
            .stage_copy(&source.attributes, self.place(&staging.name), options)
            .await;
        let copy = match copy.as_ref().map_err(cairn_client::Error::subject) {
            Err(Subject::Inode(_)) => in_source(copy)?,
            _ => copy?,
        };
        Ok(entry(b"", self.fs.internal().detach(copy), false))
    }

    async fn stage_patch(
        &self,
        staging: &Staging,
        old: &Attributes,
        size: u64,
        delta: &Delta,
        pieces: Pieces,
    ) -> Result<Entry> {
        self.patch_clone(staging, old, size, delta, pieces).await
    }

    async fn sync_file(&self, file: &Entry) -> Result<()> {
        self.fs.sync(inode(file)).await?;
        Ok(())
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

    async fn publish(
        &self,
        staged: &Entry,
        change: AttributeChange,
        name: &[u8],
        replaces: bool,
    ) -> Result<Entry> {
        let mode = if replaces {
            RenameMode::Replace
        } else {
            RenameMode::NoReplace
        };
        if self.path.is_some() {
            let mut named = staged.clone();
            if change != AttributeChange::default() {
                named = self.set_attributes(staged, change).await?;
            }
            match staged.name.as_slice() {
                [] => drop(
                    self.fs
                        .link_with(inode(staged), self.place(name), if_exists(replaces))
                        .await?,
                ),
                hidden => drop(
                    self.fs
                        .rename(self.place(hidden), self.place(name), mode)
                        .await?,
                ),
            }
            return Ok(Entry {
                name: name.to_vec(),
                ..named
            });
        }
        let (file, location) = (
            Location::inode(inode(staged)),
            Location::entry(self.inode(), name),
        );
        let naming = match staged.name.as_slice() {
            [] => OperationKind::Link(Link {
                source: file.clone(),
                location,
                if_exists: if_exists(replaces).into(),
            }),
            hidden => OperationKind::Rename(Rename {
                source: Location::entry(self.inode(), hidden),
                target: location,
                mode: mode.into(),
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

    async fn link(&self, origin: &LinkOrigin, name: &[u8], replaces: bool) -> Result<()> {
        let origin = InodeId(origin.id.inode);
        self.fs
            .link_with(origin, self.place(name), if_exists(replaces))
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

    async fn set_properties(
        &self,
        entry: &Entry,
        values: &InodeProperties,
        mask: &[Property],
    ) -> Result<Vec<(Property, cairn_client::Error)>> {
        Ok(self.fs.set_properties(inode(entry), values, mask).await?)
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
            Err(ErrorCode::TooLarge) => Ok(Some("over the cluster's limit for a file".to_owned())),
            Err(ErrorCode::InvalidArgument) if is_acl(name) => {
                Ok(Some("over the cluster's limit for an ACL".to_owned()))
            }
            Err(
                code @ (ErrorCode::NameTooLong
                | ErrorCode::NotSupported
                | ErrorCode::InvalidArgument
                | ErrorCode::NotPermitted
                | ErrorCode::PermissionDenied),
            ) => Ok(Some(code.text().to_owned())),
            _ => Ok(result.map(|()| None)?),
        }
    }

    async fn remove(&self, entry: &Entry) -> Result<()> {
        found(
            self.fs
                .internal()
                .remove_listed(&self.place(&entry.name), &entry.attributes, false)
                .await,
        )?;
        Ok(())
    }

    /// Only the superuser can give the removal of a tree a precondition.
    async fn remove_tree(&self, directory: &Entry) -> Result<bool> {
        if self.caller.uid == 0 {
            found(
                self.fs
                    .internal()
                    .remove_listed(&self.place(&directory.name), &directory.attributes, true)
                    .await,
            )?;
        }
        Ok(self.caller.uid == 0)
    }
}
