//! What the engine needs of a file system: directories that it lists, reads and changes.
//!
//! All calls name an entry of an open directory, and none follows a symbolic link.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Result;
use async_trait::async_trait;
use bytes::Bytes;
use cairn_client::{AttributeChange, Attributes, FileChecksum, InodeKind, file_time};
use cairn_protocol::checksum::{append_zeros, combine, crc32c};
use futures::TryStreamExt;
use futures::stream::BoxStream;

use super::cluster::ClusterDirectory;
use super::metadata::Wanted;
use crate::transfer::pieces::Piece;

/// The name by which a directory is an entry of itself.
pub(crate) const ITSELF: &[u8] = b".";

/// Identifies a file, whatever its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct FileId {
    pub(crate) device: u64,
    pub(crate) inode: u64,
}

/// A name, and what it leads to.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    /// Empty for a staged file without a name.
    pub(crate) name: Vec<u8>,
    /// `version` changes with every change of the file, where the file system has such a number.
    pub(crate) attributes: Attributes,
    pub(crate) device: u64,
    /// False only if it has neither extended attributes nor an ACL.
    pub(crate) may_have_xattrs: bool,
    /// The precision of its times, in nanoseconds.
    pub(crate) time_unit_ns: u32,
}

impl Entry {
    pub(crate) fn id(&self) -> FileId {
        FileId {
            device: self.device,
            inode: self.attributes.inode,
        }
    }

    pub(crate) fn kind(&self) -> InodeKind {
        self.attributes.kind()
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.kind() == InodeKind::Directory
    }

    /// Whether it has other names.
    pub(crate) fn is_linked(&self) -> bool {
        !self.is_directory() && self.attributes.nlink > 1
    }

    /// What stays the same as long as the file does.
    pub(crate) fn fingerprint(&self) -> [u64; 4] {
        let it = &self.attributes;
        let inode = match self.device {
            0 => cairn_protocol::snapshot::live_inode(it.inode),
            _ => it.inode,
        };
        [inode, it.size, it.mtime_ns, it.version]
    }

    /// Compares modification times at the coarser precision.
    pub(crate) fn has_time_of(&self, other: &Self) -> bool {
        let unit = i128::from(self.time_unit_ns.max(other.time_unit_ns).max(1));
        let ticks = |it: &Self| file_time::decode(it.attributes.mtime_ns).div_euclid(unit);
        ticks(self) == ticks(other)
    }
}

/// Extended attributes, with the ACLs in the form of Linux.
pub(crate) type Xattrs = BTreeMap<Vec<u8>, Vec<u8>>;

/// Entries in the byte order of their names.
pub(crate) type Listing = BoxStream<'static, Result<Entry>>;

pub(crate) type Pieces = BoxStream<'static, Result<Piece>>;

/// A directory that can be read.
#[async_trait]
pub(crate) trait Directory: Send + Sync {
    fn list(&self) -> Listing;

    async fn stat(&self, name: &[u8]) -> Result<Option<Entry>>;

    async fn open(&self, directory: &Entry) -> Result<Arc<dyn Directory>>;

    async fn xattrs(&self, entry: &Entry) -> Result<Xattrs>;

    async fn read(&self, file: &Entry, offset: u64) -> Result<Pieces>;

    /// The whole of a small file; `None` if it has changed since it was listed.
    async fn read_small(&self, file: &Entry) -> Result<Option<Bytes>> {
        let (mut pieces, mut content) = (self.read(file, 0).await?, Vec::new());
        while let Some(piece) = pieces.try_next().await? {
            let end = content.len() as u64 + piece.len();
            match piece {
                _ if end > file.attributes.size => return Ok(None),
                Piece::Bytes(bytes) => content.extend(bytes),
                Piece::Hole(_) => content.resize(end as usize, 0),
            }
        }
        Ok(self.is_unchanged(file).await?.then(|| content.into()))
    }

    async fn checksum(&self, file: &Entry) -> Result<FileChecksum> {
        let pieces = self.read(file, 0).await?;
        pieces
            .try_fold(EMPTY, async |sum, piece| Ok(extended(sum, &piece)))
            .await
    }

    async fn is_unchanged(&self, file: &Entry) -> Result<bool> {
        let now = self.stat(&file.name).await?;
        Ok(now.is_some_and(|now| now.fingerprint() == file.fingerprint()))
    }
}

/// How a copy is kept until it is complete.
#[derive(Clone, Debug)]
pub(crate) struct Staging {
    /// A hidden name, for a target that needs one.
    pub(crate) name: Vec<u8>,
    /// The file stays after a failure, for the next run.
    pub(crate) is_resumable: bool,
    /// How much of it an earlier run has written.
    pub(crate) offset: u64,
    /// The block size that HDFS clients see; 0 for any.
    pub(crate) block_size: u64,
}

/// The copy of a file that has several names.
#[derive(Clone, Debug, Default)]
pub(crate) struct LinkOrigin {
    /// Relative to the top of the target.
    pub(crate) path: Vec<u8>,
    pub(crate) id: FileId,
    /// Keeps the right to name the inode by its number.
    pub(crate) _handle: Bytes,
}

/// A directory that can be changed. What is staged is private, and nothing sees it under its final name.
#[async_trait]
pub(crate) trait Target: Directory {
    fn as_cluster(&self) -> Option<&ClusterDirectory> {
        None
    }

    /// Whether HDFS clients see this block size in a file, or it does not matter.
    fn has_block_size(&self, _file: &Entry, _block_size: u64) -> bool {
        true
    }

    async fn open_target(&self, directory: &Entry) -> Result<Arc<dyn Target>>;

    /// Makes a directory that only the caller can use.
    async fn make_directory(&self, name: &[u8]) -> Result<Entry>;

    /// Stores a durable file under its name in one step, or returns `None` if that cannot give it
    /// its metadata.
    async fn create_small(
        &self,
        _name: &[u8],
        _content: &Bytes,
        _wanted: &Wanted,
    ) -> Result<Option<Entry>> {
        Ok(None)
    }

    /// Stages a durable file with this content.
    async fn stage_file(&self, staging: &Staging, pieces: Pieces) -> Result<Entry>;

    /// Stages a symbolic link, a pipe, a socket or a device.
    async fn stage_node(&self, name: &[u8], like: &Attributes) -> Result<Entry>;

    /// Applies the change, and gives the entry its name in place of anything but a directory.
    async fn publish(&self, staged: &Entry, change: AttributeChange, name: &[u8]) -> Result<Entry>;

    /// Removes what was staged, without the trash. What is gone already is no error.
    async fn discard(&self, staged: &Entry) -> Result<()>;

    /// Gives a file another name, in place of anything but a directory.
    async fn link(&self, origin: &LinkOrigin, name: &[u8]) -> Result<()>;

    async fn set_attributes(&self, entry: &Entry, change: AttributeChange) -> Result<Entry>;

    /// Sets or removes one. Returns the cause if the file system cannot store it.
    async fn set_xattr(
        &self,
        entry: &Entry,
        name: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<String>>;

    /// Removes an empty directory, or a name of anything else.
    async fn remove(&self, entry: &Entry) -> Result<()>;

    /// Removes a directory with its contents. False if that is not possible in one step.
    async fn remove_tree(&self, _directory: &Entry) -> Result<bool> {
        Ok(false)
    }

    /// Makes the names in this directory durable.
    async fn sync(&self) -> Result<()> {
        Ok(())
    }
}

/// The checksum of no bytes.
pub(crate) const EMPTY: FileChecksum = FileChecksum {
    crc32c: 0,
    length: 0,
};

pub(crate) fn extended(sum: FileChecksum, piece: &Piece) -> FileChecksum {
    FileChecksum {
        crc32c: match piece {
            Piece::Bytes(bytes) if sum.length == 0 => crc32c(bytes),
            Piece::Bytes(bytes) => combine(sum.crc32c, crc32c(bytes), piece.len()),
            Piece::Hole(length) => append_zeros(sum.crc32c, *length),
        },
        length: sum.length + piece.len(),
    }
}

/// A listing with its next entry in view.
pub(crate) struct Cursor {
    rest: Listing,
    head: Option<Entry>,
}

impl Cursor {
    pub(crate) async fn new(mut rest: Listing) -> Result<Self> {
        let head = rest.try_next().await?;
        Ok(Self { rest, head })
    }

    pub(crate) fn empty() -> Self {
        Self {
            rest: Box::pin(futures::stream::empty()),
            head: None,
        }
    }

    pub(crate) fn name(&self) -> Option<&[u8]> {
        self.head.as_ref().map(|it| it.name.as_slice())
    }

    /// After an error the cursor must not be used: it would seem to be at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Entry>> {
        let head = self.head.take();
        if head.is_some() {
            self.head = self.rest.try_next().await?;
        }
        Ok(head)
    }

    /// Skips the entries before `name`, and takes the one with that name.
    pub(crate) async fn take(&mut self, name: &[u8]) -> Result<Option<Entry>> {
        while self.name().is_some_and(|head| head < name) {
            self.next().await?;
        }
        match self.name() == Some(name) {
            true => self.next().await,
            false => Ok(None),
        }
    }
}

/// A path relative to the top of a tree, whose own path is empty.
pub(crate) fn below(directory: &[u8], name: &[u8]) -> Vec<u8> {
    match directory {
        [] => name.to_vec(),
        _ => [directory, b"/", name].concat(),
    }
}

/// A server that lists such a name must not lead the run out of a directory.
pub(crate) fn check_name(name: &[u8]) -> Result<()> {
    let is_valid =
        !matches!(name, b"" | b"." | b"..") && !name.contains(&b'/') && !name.contains(&0);
    anyhow::ensure!(
        is_valid,
        "it lists the invalid name `{}`",
        crate::output::escape(name)
    );
    Ok(())
}
