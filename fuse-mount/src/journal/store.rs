//! Finds, creates, locks and reads the journals of one user.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::num::NonZeroU32;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cairn_daemon::Clock;
use cairn_protocol::checksum::crc32c;

use super::format::{self, Backlog, Field, Owner, PREAMBLE};

pub(super) const RECOVERED_SUFFIX: &str = ".recovered";
pub(super) const SEGMENT_EXTENSION: &str = "log";

/// The `statfs` magic of FUSE, NFS, SMB, SMB2, CephFS, Lustre and 9P, which machines may share.
const REMOTE_FILE_SYSTEMS: [u32; 7] = [
    0x6573_5546,
    0x6969,
    0xff53_4d42,
    0xfe53_4d42,
    0x00c3_6400,
    0x0bd0_0bd0,
    0x0102_1997,
];

/// A user's private directory of journals.
#[derive(Clone, Debug)]
pub struct JournalStore {
    /// All access goes through this, so that the parent's owner cannot swap the directory.
    directory: Arc<File>,
    path: PathBuf,
}

impl JournalStore {
    /// Opens this user's store below `parent`, and creates it if necessary.
    ///
    /// # Errors
    /// It is not writable, not private, or not on a local file system.
    pub fn create(parent: &Path) -> io::Result<Self> {
        fs::create_dir_all(parent)?;
        create_private_directory(&Self::path_below(parent))?;
        Self::open(parent)
    }

    /// Like [`Self::create`], but fails with `NotFound` if there is no store.
    pub fn open(parent: &Path) -> io::Result<Self> {
        let path = Self::path_below(parent);
        let flags = libc::O_DIRECTORY | libc::O_NOFOLLOW;
        let directory = File::options().read(true).custom_flags(flags).open(&path)?;
        let found = directory.metadata()?;
        if found.uid() != rustix::process::geteuid().as_raw() || found.mode() & 0o077 != 0 {
            return Err(io::Error::other(format!(
                "{path:?} must belong to this user and have mode 700"
            )));
        }
        if REMOTE_FILE_SYSTEMS.contains(&(rustix::fs::fstatfs(&directory)?.f_type as u32)) {
            return Err(io::Error::other("it is not on a local file system"));
        }
        Ok(Self {
            directory: Arc::new(directory),
            path,
        })
    }

    fn path_below(parent: &Path) -> PathBuf {
        parent.join(format!(
            "cairn-journal-{}",
            rustix::process::geteuid().as_raw()
        ))
    }

    /// The path by which to access an entry.
    pub(super) fn locate(&self, name: &str) -> PathBuf {
        format!("/proc/self/fd/{}/{name}", self.directory.as_raw_fd()).into()
    }

    /// The path by which messages name an entry.
    pub(crate) fn show(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// All entries, oldest first.
    fn names(&self) -> io::Result<impl Iterator<Item = String>> {
        let paths = list(&self.locate(""))?.into_iter();
        Ok(paths.filter_map(|it| Some(it.file_name()?.to_str()?.to_owned())))
    }

    /// The directories with reports of conflicts. They stay until the user removes them.
    pub fn reports(&self) -> io::Result<Vec<PathBuf>> {
        let names = self.names()?.filter(|it| it.ends_with(RECOVERED_SUFFIX));
        Ok(names.map(|it| self.show(&it)).collect())
    }

    /// The journals, oldest first, or why one cannot be read.
    pub fn journals(&self) -> io::Result<Vec<io::Result<Journal>>> {
        let names = self.names()?.filter(|it| !it.ends_with(RECOVERED_SUFFIX));
        let open = |name: String| match self.open_journal(&name) {
            Ok(journal) => Some(Ok(journal)),
            // A process is creating or removing it.
            Err(_) if segments(&self.locate(&name)).unwrap_or_default().is_empty() => None,
            Err(error) => Some(Err(io::Error::other(format!(
                "cannot read the journal {:?}: {error}",
                self.show(&name)
            )))),
        };
        Ok(names.filter_map(open).collect())
    }

    fn open_journal(&self, name: &str) -> io::Result<Journal> {
        Ok(Journal {
            directory: File::open(self.locate(name))?,
            owner: format::decode_owner(fs::read(self.locate(name).join("owner"))?.into())?,
            store: self.clone(),
            name: name.to_owned(),
        })
    }

    /// Creates an empty journal, and locks it.
    pub(crate) fn create_journal(&self, mut owner: Owner) -> io::Result<Journal> {
        owner.boot = boot_id();
        let name = format!("{}-{}", Clock::system().now_ns(), std::process::id());
        DirBuilder::new().mode(0o700).create(self.locate(&name))?;
        let directory = File::open(self.locate(&name))?;
        directory.lock()?;
        let mut bytes = PREAMBLE.to_vec();
        format::encode(Field::Owner, &owner, &mut bytes);
        let mut file = append_private(&self.locate(&name).join("owner"))?;
        file.write_all(&bytes)?;
        file.sync_all()?;
        Ok(Journal {
            store: self.clone(),
            name,
            directory,
            owner,
        })
    }
}

/// The journal of one process, which may be dead.
#[derive(Debug)]
pub struct Journal {
    pub(super) store: JournalStore,
    pub(super) name: String,
    /// Carries the lock.
    directory: File,
    pub(crate) owner: Owner,
}

impl Journal {
    /// Where it is.
    pub fn path(&self) -> PathBuf {
        self.store.show(&self.name)
    }

    /// Distinguishes it from the other journals of its mount.
    pub(crate) fn id(&self) -> NonZeroU32 {
        NonZeroU32::MIN | crc32c(self.name.as_bytes())
    }

    /// Where its process served the cluster.
    pub fn mountpoint(&self) -> &Path {
        OsStr::from_bytes(&self.owner.mountpoint).as_ref()
    }

    /// Whether it was written as this user, for this cluster or for one that it was recovered from.
    pub fn belongs_to(&self, cluster: [u8; 16], user: u32) -> bool {
        self.owner.cluster.starts_with(&cluster[..8]) && self.owner.user == user
    }

    /// Locks it until this value is dropped. Returns false if another process uses it.
    pub fn try_lock(&self) -> io::Result<bool> {
        match self.directory.try_lock() {
            Ok(()) => Ok(true),
            Err(TryLockError::WouldBlock) => Ok(false),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    /// How many operations may be uncommitted. A damaged part counts as one.
    pub fn pending_count(&self) -> io::Result<usize> {
        let backlog = self.read()?;
        Ok(backlog.entries.len() + backlog.stranded.len() + usize::from(backlog.is_damaged))
    }

    pub(crate) fn segments(&self) -> io::Result<Vec<PathBuf>> {
        unless_missing(segments(&self.store.locate(&self.name)))
    }

    pub(crate) fn read(&self) -> io::Result<Backlog> {
        // A running process may delete a segment meanwhile.
        let files = self
            .segments()?
            .into_iter()
            .map(|it| unless_missing(fs::read(it)).map(Into::into));
        Ok(Backlog::decode(
            files.collect::<io::Result<Vec<_>>>()?,
            self.owner.boot.is_empty() || self.owner.boot != boot_id(),
        ))
    }

    /// Deletes the segments, newest first, so that an interruption leaves no gap.
    pub(crate) fn clear(&self) -> io::Result<()> {
        self.segments()?.iter().rev().try_for_each(fs::remove_file)
    }

    /// Deletes the journal. The caller has locked it, and needs nothing in it.
    pub fn remove(&self) -> io::Result<()> {
        self.clear()?;
        unless_missing(fs::remove_dir_all(self.store.locate(&self.name)))
    }
}

fn boot_id() -> Vec<u8> {
    fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default()
}

fn unless_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        result => result,
    }
}

fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let paths = fs::read_dir(directory)?.map(|entry| Ok(entry?.path()));
    let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}

fn segments(journal: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = list(journal)?;
    paths.retain(|it| it.extension().is_some_and(|it| it == SEGMENT_EXTENSION));
    Ok(paths)
}

pub(super) fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

pub(super) fn append_private(path: &Path) -> io::Result<File> {
    File::options()
        .append(true)
        .create(true)
        .mode(0o600)
        .open(path)
}
