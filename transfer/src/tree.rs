//! What the engine needs of a file system: directories that it lists, reads and changes.
//!
//! All calls name an entry of an open directory, and follow a symbolic link only for an entry that
//! [`Directory::follow`] has returned.

use std::any::Any;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use anyhow::{Result, bail};
use async_trait::async_trait;
use bytes::Bytes;
use cairn_client::{
    AttributeChange, Attributes, Error, ErrorCode, FileChecksum, InodeKind, InodeProperties,
    Property, file_time,
};
use cairn_protocol::checksum::{append_zeros, combine, crc32c};
use futures::TryStreamExt;
use futures::stream::BoxStream;

use crate::delta::Delta;
use crate::pieces::Piece;

/// The name by which a directory is an entry of itself.
pub const ITSELF: &[u8] = b".";

/// What the owner of a directory needs to fill it.
pub(crate) const FILLING: u32 = 0o700;

/// Why a deletion was not carried out.
pub(crate) const CHANGED: &str = "it has changed since it was listed, and was not removed";

/// Identifies a file, whatever its name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct FileId {
    pub(crate) device: u64,
    pub(crate) inode: u64,
}

/// A name, and what it leads to.
#[derive(Clone, Debug, Default)]
pub struct Entry {
    /// Empty for a staged file without a name.
    pub name: Vec<u8>,
    /// `version` changes with every change of the file, where the file system has such a number.
    pub attributes: Attributes,
    /// 0 unless it is local.
    pub device: u64,
    /// The id of its local mount, which distinguishes bind mounts too; 0 before Linux 5.8.
    pub mount: u64,
    /// False only if it has no extended attributes, no ACL and no S3 record.
    pub may_have_xattrs: bool,
    /// The precision of its times, in nanoseconds.
    pub time_unit_ns: u32,
    /// `name` is a symbolic link that leads to it.
    pub is_followed: bool,
    /// Some of its data cannot be read. Only a checked listing sets this.
    pub is_lost: bool,
    /// Removes a staged file when the last clone is dropped.
    pub guard: Option<Arc<dyn Any + Send + Sync>>,
}

/// Distinguishes a file from others, and from itself with other contents. Unlike a version, it
/// stays the same when another name of the file is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) id: FileId,
    /// Size and modification time; `None` for a directory.
    pub(crate) contents: Option<[u64; 2]>,
}

impl Entry {
    pub(crate) fn id(&self) -> FileId {
        FileId {
            device: self.device,
            inode: self.attributes.inode,
        }
    }

    /// Unspecified if a listing could not examine it.
    pub fn kind(&self) -> InodeKind {
        self.attributes.kind()
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.kind() == InodeKind::Directory
    }

    pub(crate) fn stamp(&self) -> Stamp {
        let contents = [self.attributes.size, self.attributes.mtime_ns];
        Stamp {
            id: self.id(),
            contents: (!self.is_directory()).then_some(contents),
        }
    }

    /// Whether it has other names.
    pub(crate) fn is_linked(&self) -> bool {
        !self.is_directory() && self.attributes.nlink > 1
    }

    /// What stays the same as long as the file does.
    pub fn fingerprint(&self) -> [u64; 4] {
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
pub type Xattrs = BTreeMap<Vec<u8>, Vec<u8>>;

/// Entries in the byte order of their names.
pub type Listing = BoxStream<'static, Result<Entry>>;

/// The contents of a file.
pub type Pieces = BoxStream<'static, Result<Piece>>;

/// A directory that can be read.
#[async_trait]
pub trait Directory: Send + Sync {
    /// All its entries.
    fn list(&self) -> Listing;

    /// `None` if there is no such name.
    async fn stat(&self, name: &[u8]) -> Result<Option<Entry>>;

    /// The same for what a symbolic link leads to.
    async fn follow(&self, name: &[u8]) -> Result<Option<Entry>> {
        self.stat(name).await
    }

    /// Opens a subdirectory.
    async fn open(&self, directory: &Entry) -> Result<Arc<dyn Directory>>;

    /// All that the caller can read.
    async fn xattrs(&self, entry: &Entry) -> Result<Xattrs>;

    /// The contents from an offset on.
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

    /// The CRC32C of the contents.
    async fn checksum(&self, file: &Entry) -> Result<FileChecksum> {
        let pieces = self.read(file, 0).await?;
        pieces
            .try_fold(EMPTY, async |sum, piece| Ok(extended(sum, &piece)))
            .await
    }

    /// The properties of a file or directory in a cluster. Other file systems have none.
    async fn properties(&self, _entry: &Entry) -> Result<Option<InodeProperties>> {
        Ok(None)
    }

    /// Whether the file system knows that some of the contents cannot be read.
    async fn is_lost(&self, _file: &Entry) -> Result<bool> {
        Ok(false)
    }

    /// Whether the name still leads to this version of the file.
    async fn is_unchanged(&self, file: &Entry) -> Result<bool> {
        let now = self.stat(&file.name).await?;
        Ok(now.is_some_and(|now| now.fingerprint() == file.fingerprint()))
    }
}

/// A file system that another crate implements, as a source. It has names in place of user ids.
#[async_trait]
pub trait ForeignSource: Send + Sync {
    /// What is at an absolute path.
    async fn find(&self, path: &[u8]) -> Result<Option<Entry>>;

    /// The directory at an absolute path.
    fn open(self: Arc<Self>, path: &[u8]) -> Result<Arc<dyn Directory>>;

    /// The user or group that an id in its entries stands for.
    fn name_of(&self, id: u32) -> Option<String>;
}

/// How a copy is created, and kept until it is complete.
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
    /// Before the directory's default ACL applies.
    pub(crate) mode: u32,
    /// 0 inherits it.
    pub(crate) replication: u32,
    pub(crate) is_durable: bool,
    /// Whether it takes the place of anything but a directory. If not, its name must be free.
    pub(crate) replaces: bool,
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

/// A directory that can be changed. Nothing sees a staged file under its final name.
#[async_trait]
pub(crate) trait Target: Directory {
    /// The group that a cluster gives to the caller's new files here.
    fn default_group(&self) -> Option<u32> {
        None
    }

    /// Whether HDFS clients see this block size in a file, or it does not matter.
    fn has_block_size(&self, _file: &Entry, _block_size: u64) -> bool {
        true
    }

    /// The time by the clock that stamps its files, in nanoseconds since 1970.
    async fn now_ns(&self) -> Result<u64> {
        Ok(cairn_daemon::Clock::system().now_ns())
    }

    /// A listing that sets [`Entry::is_lost`].
    async fn list_checked(&self) -> Result<Listing> {
        Ok(self.list())
    }

    async fn open_target(&self, directory: &Entry) -> Result<Arc<dyn Target>>;

    async fn make_directory(&self, name: &[u8], mode: u32) -> Result<Entry>;

    /// Stores a file under its name in one step, or returns `None` if that cannot include the change.
    async fn create_small(
        &self,
        name: &[u8],
        content: &Bytes,
        staging: &Staging,
        change: &AttributeChange,
    ) -> Result<Option<Entry>>;

    /// The length of a partial copy that a run can rely on.
    async fn trim_partial(&self, part: &Entry) -> Result<u64> {
        Ok(part.attributes.size)
    }

    /// Stages a file that shares the data of one in the same cluster.
    async fn stage_clone(&self, _staging: &Staging, _source: &Entry) -> Result<Entry> {
        bail!("only a cluster can share data")
    }

    /// Stages a clone of `old` with a new size, and with `pieces` in the delta's ranges of data.
    async fn stage_patch(
        &self,
        _staging: &Staging,
        _old: &Attributes,
        _size: u64,
        _delta: &Delta,
        _pieces: Pieces,
    ) -> Result<Entry> {
        bail!("only a cluster can share data")
    }

    /// Changes the case of a name, in a directory that ignores case.
    async fn respell(&self, _old: &[u8], _new: &[u8]) -> Result<()> {
        bail!("this directory distinguishes case")
    }

    /// Makes an existing file durable.
    async fn sync_file(&self, file: &Entry) -> Result<()>;

    /// Stages a file with this content.
    async fn stage_file(&self, staging: &Staging, pieces: Pieces) -> Result<Entry>;

    /// Stages a symbolic link, a pipe, a socket or a device.
    async fn stage_node(&self, name: &[u8], like: &Attributes) -> Result<Entry>;

    /// Applies the change, and gives the entry its name.
    async fn publish(
        &self,
        staged: &Entry,
        change: AttributeChange,
        name: &[u8],
        replaces: bool,
    ) -> Result<Entry>;

    /// Removes what was staged, without the trash. What is gone already is no error.
    async fn discard(&self, staged: &Entry) -> Result<()>;

    /// Gives a file another name.
    async fn link(&self, origin: &LinkOrigin, name: &[u8], replaces: bool) -> Result<()>;

    async fn set_attributes(&self, entry: &Entry, change: AttributeChange) -> Result<Entry>;

    /// Returns those that the cluster has refused.
    async fn set_properties(
        &self,
        _entry: &Entry,
        _values: &InodeProperties,
        _mask: &[Property],
    ) -> Result<Vec<(Property, cairn_client::Error)>> {
        bail!("only a cluster has such properties")
    }

    /// Sets or removes one. Returns the cause if the file system cannot store it.
    async fn set_xattr(
        &self,
        entry: &Entry,
        name: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<String>>;

    /// Removes an empty directory, or a name of anything else. Fails if its stamp has changed.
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
pub fn check_name(name: &[u8]) -> Result<()> {
    let is_valid =
        !matches!(name, b"" | b"." | b"..") && !name.contains(&b'/') && !name.contains(&0);
    anyhow::ensure!(
        is_valid,
        "it lists the invalid name `{}`",
        crate::text::escape(name)
    );
    Ok(())
}

/// Fails if nothing was found.
pub fn existing<T>(found: Option<T>) -> Result<T> {
    Ok(found.ok_or_else(|| io::Error::from(rustix::io::Errno::NOENT))?)
}

/// Whether an error says that a name exists.
pub(crate) fn is_taken(error: &anyhow::Error) -> bool {
    error.downcast_ref().map(io::Error::kind) == Some(io::ErrorKind::AlreadyExists)
        || error.downcast_ref().map(Error::code) == Some(ErrorCode::AlreadyExists)
}

/// The cause, if an error says that the target does not permit or support a change of attributes.
pub(crate) fn refusal(error: &anyhow::Error) -> Option<String> {
    use io::ErrorKind::{InvalidInput, PermissionDenied, Unsupported};
    match (
        error.downcast_ref::<io::Error>(),
        error.downcast_ref().map(Error::code),
    ) {
        (Some(error), _)
            if matches!(error.kind(), InvalidInput | PermissionDenied | Unsupported) =>
        {
            Some(crate::text::without_number(&error.to_string()))
        }
        (_, Some(code @ (ErrorCode::NotPermitted | ErrorCode::PermissionDenied))) => {
            Some(code.text().to_owned())
        }
        _ => None,
    }
}

/// Fails for a directory of which a token's scope hides a part. Its copy would seem complete.
pub(crate) fn check_whole(top: &Attributes) -> Result<()> {
    anyhow::ensure!(
        !top.is_above_scope,
        "the token's scope covers only a part of this directory: name a path that `dfs whoami` shows"
    );
    Ok(())
}
