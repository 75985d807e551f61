//! A directory of this machine, as a source.
//!
//! Every path starts at the descriptor of an open directory, under `/proc/self/fd`. So no symbolic
//! link is followed, even if one replaces a directory during the run, and no path gets too long.

mod target;

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use cairn_client::{Attributes, InodeKind, file_time};
use cairn_daemon::blocking;
use futures::{StreamExt, TryStreamExt, stream};
use rustix::fs::{FileType, Mode, OFlags, llistxattr};
use rustix::io::Errno;

use super::tree::{Directory, Entry, ITSELF, Listing, Pieces, Xattrs};
use crate::transfer::pieces::{LocalReader, Source};
use crate::transfer::xattrs::{SELINUX_LABEL, all_local_names, local_value};

/// Names that are examined in one step.
const PAGE_NAMES: usize = 512;

const KINDS: [(FileType, InodeKind); 7] = [
    (FileType::RegularFile, InodeKind::File),
    (FileType::Directory, InodeKind::Directory),
    (FileType::Symlink, InodeKind::Symlink),
    (FileType::Fifo, InodeKind::Fifo),
    (FileType::Socket, InodeKind::Socket),
    (FileType::CharacterDevice, InodeKind::CharDevice),
    (FileType::BlockDevice, InodeKind::BlockDevice),
];

#[derive(Clone)]
pub(super) struct LocalDirectory {
    directory: Arc<File>,
    /// The top of its tree.
    top: Arc<File>,
}

/// A path that leads to the inode of a descriptor, even if that is a symbolic link.
fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    Ok(rustix::fs::open(path, flags | OFlags::CLOEXEC, Mode::from_raw_mode(0o600))?.into())
}

impl LocalDirectory {
    /// Follows symbolic links, because the user has named this path. Blocks.
    pub(super) fn top(path: &Path) -> io::Result<Arc<Self>> {
        let top = Arc::new(open(path, OFlags::PATH | OFlags::DIRECTORY)?);
        Ok(Arc::new(Self {
            directory: top.clone(),
            top,
        }))
    }

    fn path(&self, name: &[u8]) -> PathBuf {
        path_of(&self.directory).join(OsStr::from_bytes(name))
    }

    /// Runs blocking calls on a thread.
    async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let directory = self.clone();
        blocking(move || work(&directory)).await
    }

    /// Opens the very inode that an entry describes. Blocks.
    fn open_entry(&self, entry: &Entry, flags: OFlags) -> Result<File> {
        if entry.name == ITSELF {
            return Ok(self.directory.try_clone()?);
        }
        let file = open(
            &self.path(&entry.name),
            flags | OFlags::NOFOLLOW | OFlags::NONBLOCK,
        )?;
        let now = file.metadata()?;
        let is_same = (now.dev(), now.ino(), kind(&now))
            == (entry.device, entry.attributes.inode, entry.kind());
        ensure!(is_same, "another program has replaced it meanwhile");
        Ok(file)
    }

    async fn child(&self, directory: &Entry) -> Result<Arc<Self>> {
        let path = self.path(&directory.name);
        self.with(move |it| {
            let directory = open(&path, OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW)?;
            Ok(Arc::new(Self {
                directory: Arc::new(directory),
                top: it.top.clone(),
            }))
        })
        .await
    }

    /// Blocks.
    fn examine(&self, name: &[u8]) -> io::Result<Option<Entry>> {
        let path = self.path(name);
        let examined = fs::symlink_metadata(&path).and_then(|metadata| {
            let mut entry = describe(name, &metadata);
            if metadata.is_symlink() {
                entry.attributes.symlink_target = fs::read_link(&path)?.into_os_string().into_vec();
            }
            let mut names = [0; SELINUX_LABEL.len() + 1];
            entry.may_have_xattrs = match llistxattr(&path, &mut names[..]) {
                Ok(length) => length > 0 && !names.starts_with(SELINUX_LABEL),
                Err(error) => error != Errno::NOTSUP,
            };
            Ok(entry)
        });
        match examined {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            examined => examined.map(Some),
        }
    }

    /// The names in falling order. Blocks.
    fn names(&self) -> Result<Vec<Box<[u8]>>> {
        let entries = fs::read_dir(path_of(&self.directory))?;
        let names = entries.map(|entry| Ok(entry?.file_name().into_vec().into()));
        let mut names: Vec<Box<[u8]>> = names.collect::<io::Result<_>>()?;
        // A directory that was removed lists as empty.
        ensure!(
            !names.is_empty() || self.directory.metadata()?.nlink() > 0,
            "No such file or directory"
        );
        names.sort_unstable_by(|a, b| b.cmp(a));
        Ok(names)
    }
}

fn kind(metadata: &Metadata) -> InodeKind {
    let file_type = FileType::from_raw_mode(metadata.mode());
    let known = KINDS.iter().find(|(it, _)| *it == file_type);
    known.map_or(InodeKind::Unspecified, |(_, kind)| *kind)
}

fn describe(name: &[u8], metadata: &Metadata) -> Entry {
    let time = |seconds: i64, rest: i64| {
        file_time::encode_clamped(i128::from(seconds) * 1_000_000_000 + i128::from(rest))
    };
    // No call reports a file system's precision. It shows in the ctime, which no program can set.
    let divides =
        |unit: &i64| metadata.ctime_nsec() % unit == 0 && metadata.mtime_nsec() % unit == 0;
    let unit = [1_000_000_000, 10_000_000, 1_000_000, 1000, 100]
        .into_iter()
        .find(divides);
    let is_device = matches!(
        kind(metadata),
        InodeKind::CharDevice | InodeKind::BlockDevice
    );
    Entry {
        name: name.to_vec(),
        attributes: Attributes {
            inode: metadata.ino(),
            kind: kind(metadata).into(),
            mode: metadata.mode() & 0o7777,
            uid: metadata.uid(),
            gid: metadata.gid(),
            nlink: u32::try_from(metadata.nlink()).unwrap_or(u32::MAX),
            size: metadata.len(),
            atime_ns: time(metadata.atime(), metadata.atime_nsec()),
            mtime_ns: time(metadata.mtime(), metadata.mtime_nsec()),
            version: time(metadata.ctime(), metadata.ctime_nsec()),
            rdev: if is_device { metadata.rdev() } else { 0 },
            ..Attributes::default()
        },
        device: metadata.dev(),
        may_have_xattrs: true,
        time_unit_ns: unit.unwrap_or(1) as u32,
    }
}

#[async_trait]
impl Directory for LocalDirectory {
    fn list(&self) -> Listing {
        let first: (Self, Option<Vec<Box<[u8]>>>) = (self.clone(), None);
        let pages = stream::try_unfold(first, async |(directory, names)| {
            if names.as_ref().is_some_and(Vec::is_empty) {
                return anyhow::Ok(None);
            }
            let page = directory.with(|it| {
                let mut names = names.map_or_else(|| it.names(), Ok)?;
                let page = names.split_off(names.len().saturating_sub(PAGE_NAMES));
                let entries = page
                    .iter()
                    .rev()
                    .filter_map(|name| it.examine(name).transpose());
                Ok((entries.collect::<io::Result<Vec<_>>>()?, names))
            });
            let (entries, names) = page.await?;
            Ok(Some((
                stream::iter(entries).map(Ok),
                (directory, Some(names)),
            )))
        });
        pages.try_flatten().boxed()
    }

    async fn stat(&self, name: &[u8]) -> Result<Option<Entry>> {
        let name = name.to_vec();
        self.with(move |it| match name.as_slice() {
            ITSELF => Ok(Some(describe(ITSELF, &it.directory.metadata()?))),
            name => Ok(it.examine(name)?),
        })
        .await
    }

    async fn open(&self, directory: &Entry) -> Result<Arc<dyn Directory>> {
        Ok(self.child(directory).await?)
    }

    async fn xattrs(&self, entry: &Entry) -> Result<Xattrs> {
        let entry = entry.clone();
        self.with(move |it| {
            let (file, mut xattrs) = (it.open_entry(&entry, OFlags::PATH)?, Xattrs::new());
            for name in all_local_names(&path_of(&file))? {
                match local_value(&path_of(&file), &name) {
                    _ if name == SELINUX_LABEL => {}
                    Err(Errno::NODATA) => {}
                    value => drop(xattrs.insert(name, value.map_err(io::Error::from)?)),
                }
            }
            Ok(xattrs)
        })
        .await
    }

    async fn read(&self, file: &Entry, offset: u64) -> Result<Pieces> {
        let entry = file.clone();
        let file = self.with(move |it| {
            let mut file = it.open_entry(&entry, OFlags::RDONLY)?;
            file.seek(SeekFrom::Start(offset))?;
            Ok(file)
        });
        let reader = LocalReader::start(Source::File(file.await?));
        let pieces = stream::try_unfold(reader, async |mut reader| match reader.next().await {
            Some(piece) => Ok(Some((piece, reader))),
            None => Ok(reader.finish().await.map(|_| None)?),
        });
        Ok(pieces.fuse().boxed())
    }

    async fn read_small(&self, file: &Entry) -> Result<Option<Bytes>> {
        let entry = file.clone();
        self.with(move |it| {
            let (file, size) = (
                it.open_entry(&entry, OFlags::RDONLY)?,
                entry.attributes.size,
            );
            let mut content = Vec::with_capacity(size as usize + 1);
            (&file).take(size + 1).read_to_end(&mut content)?;
            let is_unchanged =
                describe(b"", &file.metadata()?).fingerprint() == entry.fingerprint();
            Ok(is_unchanged.then(|| content.into()))
        })
        .await
    }
}
