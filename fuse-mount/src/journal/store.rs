//! Finds, creates, locks and reads the journals of one user. Root can also read those of others.

use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::num::NonZeroU32;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cairn_daemon::Clock;
use cairn_daemon::disk::{Caching, Disk, OpenMode, RealDisk, read_file};
use cairn_protocol::checksum::crc32c;

use super::format::{self, Backlog, Field, Owner, Version};
use super::links;

const STORE_PREFIX: &str = "cairn-journal-";
pub(super) const RECOVERED_SUFFIX: &str = ".recovered";
pub(super) const SEGMENT_EXTENSION: &str = "log";

/// A disk that takes longer for a small write counts as hanging.
pub(crate) const DISK_TIMEOUT: Duration = Duration::from_secs(5);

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
#[derive(Clone)]
pub struct JournalStore {
    disk: Arc<dyn Disk>,
    /// All access goes through this, so that the parent's owner cannot swap the directory. A
    /// simulated disk has none, and no locks.
    directory: Option<Arc<File>>,
    path: PathBuf,
    boot: Vec<u8>,
    /// Why nothing may be written, if the disk is read-only or hangs.
    defect: Option<Arc<io::Error>>,
    /// Its owner, if that is not this process's user.
    other_user: Option<u32>,
}

impl std::fmt::Debug for JournalStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.path.fmt(f)
    }
}

impl JournalStore {
    /// Opens this user's store below `parent`, and creates it if necessary.
    ///
    /// # Errors
    /// It is not writable, not private, or not on a local file system.
    pub fn create(parent: &Path) -> io::Result<Self> {
        let (above, path) = (parent.to_owned(), Self::path_below(parent));
        within_timeout(move || match path.exists() {
            true => Ok(()),
            false => fs::create_dir_all(above).and_then(|()| RealDisk.create_dir_all(&path)),
        })?;
        Self::open(parent)
    }

    /// A store in the directory `path` of a simulated machine, during the boot with this number.
    pub fn simulated(disk: Arc<dyn Disk>, path: &Path, boot: u64) -> Self {
        Self {
            disk,
            directory: None,
            path: path.into(),
            boot: boot.to_le_bytes().into(),
            defect: None,
            other_user: None,
        }
    }

    /// Tests the disk. If it is read-only or hangs, all later writes fail at once.
    #[must_use]
    pub fn probed(mut self) -> Self {
        if let Some(directory) = self.directory.clone() {
            let touch = move || directory.set_permissions(directory.metadata()?.permissions());
            self.defect = within_timeout(touch).err().map(Arc::new);
        }
        self
    }

    pub(super) fn writable(&self) -> io::Result<&dyn Disk> {
        match &self.defect {
            Some(defect) => Err(io::Error::new(defect.kind(), defect.clone())),
            None => Ok(&*self.disk),
        }
    }

    pub(super) fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        if self.other_user.is_none() {
            return read_file(&*self.disk, path, u64::MAX);
        }
        // The owner may have put a link or a FIFO there.
        let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
        let file = File::options().read(true).custom_flags(flags).open(path)?;
        let (length, mut bytes) = (file.metadata()?.len(), Vec::new());
        file.take(length).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Like [`Self::create`], but fails with `NotFound` if there is no store.
    pub fn open(parent: &Path) -> io::Result<Self> {
        let path = Self::path_below(parent);
        let directory = open_directory(&path)?;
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
            disk: Arc::new(RealDisk),
            directory: Some(Arc::new(directory)),
            path,
            boot: boot_id(),
            defect: None,
            other_user: None,
        })
    }

    /// Opens the stores of all other users below `parent`, for reading only. Needs root.
    ///
    /// # Errors
    /// `parent` exists, but it or one of the stores cannot be opened.
    pub fn of_other_users(parent: &Path) -> io::Result<Vec<Self>> {
        let (own, mut stores) = (rustix::process::geteuid().as_raw(), Vec::new());
        let entries = unless_missing(fs::read_dir(parent).map(Some))?;
        for entry in entries.into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name();
            let user = name
                .to_str()
                .and_then(|it| it.strip_prefix(STORE_PREFIX)?.parse::<u32>().ok());
            if user.is_some_and(|it| it != own) && entry.file_type()?.is_dir() {
                stores.push(Self {
                    disk: Arc::new(RealDisk),
                    directory: Some(Arc::new(open_directory(&entry.path())?)),
                    path: entry.path(),
                    boot: boot_id(),
                    defect: Some(Arc::new(io::Error::other("it belongs to another user"))),
                    other_user: user,
                });
            }
        }
        Ok(stores)
    }

    fn path_below(parent: &Path) -> PathBuf {
        parent.join(format!(
            "{STORE_PREFIX}{}",
            rustix::process::geteuid().as_raw()
        ))
    }

    /// The path by which to access an entry.
    pub(super) fn locate(&self, name: &str) -> PathBuf {
        match &self.directory {
            Some(directory) => format!("/proc/self/fd/{}/{name}", directory.as_raw_fd()).into(),
            None => self.show(name),
        }
    }

    /// The path by which messages name an entry.
    pub(crate) fn show(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// All entries, oldest first.
    fn names(&self) -> io::Result<impl Iterator<Item = String>> {
        Ok(self
            .disk
            .list(&self.locate(""))?
            .into_iter()
            .map(|it| it.name))
    }

    fn segments(&self, journal: &str) -> io::Result<Vec<PathBuf>> {
        let directory = self.locate(journal);
        let paths = self
            .disk
            .list(&directory)?
            .into_iter()
            .map(|it| directory.join(it.name));
        Ok(paths
            .filter(|it| it.extension().is_some_and(|it| it == SEGMENT_EXTENSION))
            .collect())
    }

    fn open_directory(&self, name: &str) -> io::Result<Option<File>> {
        self.directory
            .as_ref()
            .map(|_| open_directory(&self.locate(name)))
            .transpose()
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
            Err(_) if self.segments(&name).unwrap_or_default().is_empty() => None,
            Err(error) => Some(Err(io::Error::other(format!(
                "cannot read the journal {:?}: {error}",
                self.show(&name)
            )))),
        };
        Ok(names.filter_map(open).collect())
    }

    fn open_journal(&self, name: &str) -> io::Result<Journal> {
        let directory = self.open_directory(name)?;
        let (version, owner) =
            format::decode_owner(self.read(&self.locate(name).join("owner"))?.into())?;
        Ok(Journal {
            directory,
            version,
            owner,
            store: self.clone(),
            name: name.to_owned(),
        })
    }

    /// Creates an empty journal, and locks it.
    pub(crate) fn create_journal(&self, version: Version, mut owner: Owner) -> io::Result<Journal> {
        let disk = self.writable()?;
        owner.boot.clone_from(&self.boot);
        let name = format!("{}-{}", Clock::system().now_ns(), std::process::id());
        disk.create_dir_all(&self.locate(&name))?;
        let directory = self.open_directory(&name)?;
        if let Some(directory) = &directory {
            directory.lock()?;
            let found = directory.metadata()?;
            (owner.device, owner.inode) = (found.dev(), found.ino());
        }
        let mut bytes = version.preamble().to_vec();
        format::encode(Field::Owner, &owner, &mut bytes);
        let file = disk.open(
            &self.locate(&name).join("owner"),
            OpenMode::CreateNew,
            Caching::Buffered,
        )?;
        file.write_all_at(&bytes, 0)?;
        file.sync_data()?;
        disk.sync_dir(&self.locate(&name))?;
        disk.sync_dir(&self.locate(""))?;
        Ok(Journal {
            store: self.clone(),
            name,
            directory,
            version,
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
    directory: Option<File>,
    pub(crate) version: Version,
    pub(crate) owner: Owner,
}

impl Journal {
    /// Where it is.
    pub fn path(&self) -> PathBuf {
        self.store.show(&self.name)
    }

    /// The local user whose journal it is, unless that is this process's user.
    pub fn other_user(&self) -> Option<u32> {
        self.store.other_user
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
        match self.directory.as_ref().map_or(Ok(()), File::try_lock) {
            Ok(()) => Ok(true),
            Err(TryLockError::WouldBlock) => Ok(false),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn has_rebooted(&self) -> bool {
        self.owner.boot.is_empty() || self.owner.boot != self.store.boot
    }

    /// Whether its process may be running although the lock is free, as on the original of a cloned
    /// machine. Version 0.4.0 did not record the directory.
    pub(crate) fn may_be_copy(&self) -> bool {
        let is_same =
            |it: fs::Metadata| (it.dev(), it.ino()) == (self.owner.device, self.owner.inode);
        let directory = self.directory.as_ref().filter(|_| self.owner.inode != 0);
        self.has_rebooted() || directory.is_some_and(|it| !it.metadata().is_ok_and(is_same))
    }

    /// How many operations may be uncommitted. A damaged part counts as one.
    pub fn pending_count(&self) -> io::Result<usize> {
        let backlog = self.read()?;
        Ok(backlog.entries.len() + backlog.stranded.len() + usize::from(backlog.is_damaged))
    }

    pub(crate) fn segments(&self) -> io::Result<Vec<PathBuf>> {
        unless_missing(self.store.segments(&self.name))
    }

    pub(crate) fn read(&self) -> io::Result<Backlog> {
        // A running process may delete a segment meanwhile.
        let files = self
            .segments()?
            .into_iter()
            .map(|it| unless_missing(self.store.read(&it)).map(Into::into));
        Ok(Backlog::decode(
            files.collect::<io::Result<Vec<_>>>()?,
            self.has_rebooted(),
        ))
    }

    /// Deletes the segments, newest first, so that an interruption leaves no gap.
    pub(crate) fn clear(&self) -> io::Result<()> {
        self.segments()?
            .iter()
            .rev()
            .try_for_each(|it| self.store.writable()?.remove_file(it))
    }

    /// Deletes the journal. The caller has locked it, and needs nothing in it.
    pub fn remove(&self) -> io::Result<()> {
        self.clear()?;
        if self.directory.is_some() {
            links::note_removal(self);
        }
        let path = self.store.locate(&self.name);
        unless_missing(self.store.writable()?.remove_file(&path.join("owner")))?;
        self.directory
            .as_ref()
            .map_or(Ok(()), |_| unless_missing(fs::remove_dir_all(path)))
    }
}

fn open_directory(path: &Path) -> io::Result<File> {
    let flags = libc::O_DIRECTORY | libc::O_NOFOLLOW;
    File::options().read(true).custom_flags(flags).open(path)
}

/// Runs `work` on a thread that is abandoned if the disk hangs.
fn within_timeout(work: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    std::thread::Builder::new().spawn(move || sender.send(work()))?;
    let timed_out = |_| {
        Err(io::Error::new(
            io::ErrorKind::TimedOut,
            "its disk does not respond",
        ))
    };
    receiver
        .recv_timeout(DISK_TIMEOUT)
        .unwrap_or_else(timed_out)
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
