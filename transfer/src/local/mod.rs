//! A directory of this machine, as a source.
//!
//! Every path starts at the descriptor of an open directory. So no symbolic link
//! is followed, even if one replaces a directory during the run, and no path gets too long.

mod target;

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use cairn_client::{Attributes, InodeKind, file_time};
use cairn_daemon::blocking;
use futures::{StreamExt, TryStreamExt, stream};
use rustix::fs::{
    AtFlags, CWD, Dir, FileType, Mode, OFlags, StatxFlags, StatxTimestamp, llistxattr, makedev,
    openat, readlinkat, statx,
};
use rustix::io::Errno;

use crate::pieces::Source;
use crate::tree::{Directory, Entry, ITSELF, Listing, Pieces, Xattrs};
use crate::xattrs::{SELINUX_LABEL, all_local_names, local_value};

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
pub(crate) struct LocalDirectory {
    directory: Arc<File>,
    /// The top of its tree.
    top: Arc<File>,
    /// Whether to find out which entries have extended attributes.
    marks_xattrs: bool,
}

/// A path that leads to the inode of a descriptor, even if that is a symbolic link.
fn path_of(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

fn open(base: impl AsFd, name: &[u8], flags: OFlags, mode: u32) -> io::Result<File> {
    Ok(openat(
        base,
        name,
        flags | OFlags::CLOEXEC,
        Mode::from_raw_mode(mode),
    )?
    .into())
}

impl LocalDirectory {
    /// Follows symbolic links, because the user has named this path. Blocks.
    pub(crate) fn top(path: &Path, marks_xattrs: bool) -> io::Result<Arc<Self>> {
        let top = Arc::new(open(
            CWD,
            path.as_os_str().as_bytes(),
            OFlags::PATH | OFlags::DIRECTORY,
            0,
        )?);
        Ok(Arc::new(Self {
            directory: top.clone(),
            top,
            marks_xattrs,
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
        let file = self.open_name(entry, flags)?;
        let now = describe(b"", &file)?;
        let is_same = (now.id(), now.kind()) == (entry.id(), entry.kind());
        ensure!(is_same, "another program has replaced it meanwhile");
        Ok(file)
    }

    /// Opens what has the entry's name now. Blocks.
    fn open_name(&self, entry: &Entry, mut flags: OFlags) -> io::Result<File> {
        flags.set(OFlags::NOFOLLOW, !entry.is_followed);
        // A pipe that has replaced the file must not block. A file server's lease is worth the wait.
        match open(&self.directory, &entry.name, flags | OFlags::NONBLOCK, 0) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                open(&self.directory, &entry.name, flags, 0)
            }
            opened => opened,
        }
    }

    async fn child(&self, directory: &Entry) -> Result<Arc<Self>> {
        let entry = directory.clone();
        self.with(move |it| {
            let directory = Arc::new(it.open_name(&entry, OFlags::PATH | OFlags::DIRECTORY)?);
            Ok(Arc::new(Self {
                directory,
                ..it.clone()
            }))
        })
        .await
    }

    /// Blocks.
    fn examine(&self, name: &[u8]) -> io::Result<Option<Entry>> {
        let examined = describe_at(&self.directory, name, false).and_then(|mut entry| {
            if entry.kind() == InodeKind::Symlink {
                entry.attributes.symlink_target =
                    readlinkat(&self.directory, name, [])?.into_bytes();
            }
            let mut names = [0; SELINUX_LABEL.len() + 1];
            entry.may_have_xattrs = !self.marks_xattrs
                || match llistxattr(self.path(name), &mut names[..]) {
                    Ok(length) => length > 0 && !names.starts_with(SELINUX_LABEL),
                    Err(error) => error != Errno::NOTSUP,
                };
            Ok(entry)
        });
        if_exists(examined)
    }

    /// The names in falling order. Blocks.
    fn names(&self) -> Result<Vec<Box<[u8]>>> {
        let mut names: Vec<Box<[u8]>> = Vec::new();
        for entry in
            Dir::new(open(&self.directory, ITSELF, OFlags::RDONLY, 0)?).map_err(io::Error::from)?
        {
            match entry.map_err(io::Error::from)?.file_name().to_bytes() {
                b"." | b".." => {}
                name => names.push(name.into()),
            }
        }
        // A directory that was removed lists as empty.
        ensure!(
            !names.is_empty() || self.directory.metadata()?.nlink() > 0,
            "No such file or directory"
        );
        names.sort_unstable_by(|a, b| b.cmp(a));
        Ok(names)
    }
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Describes an open file under a name. Blocks.
fn describe(name: &[u8], file: &File) -> io::Result<Entry> {
    Ok(Entry {
        name: name.to_vec(),
        ..describe_at(file, b"", false)?
    })
}

/// Describes a name in `base`, or with an empty name `base` itself. Blocks.
pub(crate) fn describe_at(base: impl AsFd, name: &[u8], is_followed: bool) -> io::Result<Entry> {
    let mut flags = AtFlags::EMPTY_PATH;
    flags.set(AtFlags::SYMLINK_NOFOLLOW, !is_followed);
    let status = statx(
        base,
        name,
        flags,
        StatxFlags::BASIC_STATS | StatxFlags::MNT_ID,
    )?;
    let time = |it: StatxTimestamp| {
        file_time::encode_clamped(i128::from(it.tv_sec) * 1_000_000_000 + i128::from(it.tv_nsec))
    };
    // No call reports a file system's precision. It shows in the ctime, which no program can set.
    let nanoseconds = [status.stx_ctime.tv_nsec, status.stx_mtime.tv_nsec];
    let unit = [1_000_000_000, 10_000_000, 1_000_000, 1000, 100]
        .into_iter()
        .find(|&unit| nanoseconds.iter().all(|it| it.is_multiple_of(unit)));
    let mode = u32::from(status.stx_mode);
    let known = KINDS
        .iter()
        .find(|(it, _)| *it == FileType::from_raw_mode(mode));
    let kind = known.map_or(InodeKind::Unspecified, |(_, kind)| *kind);
    let rdev = match kind {
        InodeKind::CharDevice | InodeKind::BlockDevice => {
            makedev(status.stx_rdev_major, status.stx_rdev_minor)
        }
        _ => 0,
    };
    Ok(Entry {
        is_lost: false,
        mount: status.stx_mnt_id,
        name: name.to_vec(),
        attributes: Attributes {
            inode: status.stx_ino,
            kind: kind.into(),
            mode: mode & 0o7777,
            uid: status.stx_uid,
            gid: status.stx_gid,
            nlink: status.stx_nlink,
            size: status.stx_size,
            atime_ns: time(status.stx_atime),
            mtime_ns: time(status.stx_mtime),
            version: time(status.stx_ctime),
            ctime_ns: time(status.stx_ctime),
            rdev,
            ..Attributes::default()
        },
        device: makedev(status.stx_dev_major, status.stx_dev_minor),
        may_have_xattrs: true,
        time_unit_ns: unit.unwrap_or(1),
        is_followed,
        guard: None,
    })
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
                let unexamined = |name: &[u8]| {
                    Some(Entry {
                        name: name.to_vec(),
                        ..Entry::default()
                    })
                };
                let entries = page
                    .iter()
                    .rev()
                    .filter_map(|name| it.examine(name).unwrap_or_else(|_| unexamined(name)));
                Ok((entries.collect::<Vec<_>>(), names))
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
            ITSELF => Ok(Some(describe(ITSELF, &it.directory)?)),
            name => Ok(it.examine(name)?),
        })
        .await
    }

    async fn follow(&self, name: &[u8]) -> Result<Option<Entry>> {
        let name = name.to_vec();
        self.with(move |it| Ok(if_exists(describe_at(&it.directory, &name, true))?))
            .await
    }

    async fn open(&self, directory: &Entry) -> Result<Arc<dyn Directory>> {
        Ok(self.child(directory).await?)
    }

    async fn xattrs(&self, entry: &Entry) -> Result<Xattrs> {
        let entry = entry.clone();
        self.with(move |it| {
            let (file, mut xattrs) = (it.open_name(&entry, OFlags::PATH)?, Xattrs::new());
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
            if offset > 0 {
                file.seek(SeekFrom::Start(offset))?;
            }
            Ok(file)
        });
        Ok(Source::File(file.await?).pieces())
    }

    async fn read_small(&self, file: &Entry) -> Result<Option<Bytes>> {
        let entry = file.clone();
        self.with(move |it| {
            let (file, size) = (it.open_name(&entry, OFlags::RDONLY)?, entry.attributes.size);
            let mut content = Vec::with_capacity(size as usize + 1);
            (&file).take(size + 1).read_to_end(&mut content)?;
            let is_unchanged = describe(b"", &file)?.fingerprint() == entry.fingerprint();
            Ok(is_unchanged.then(|| content.into()))
        })
        .await
    }
}
