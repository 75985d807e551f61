//! One user's cache directory. The files are its only state, so several mounts can share it, and
//! the operator can delete it at any time. Functions that touch the disk block.

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use rustix::fs::{self, AtFlags, Mode, OFlags, Timespec, Timestamps};
use rustix::io::Errno;

use super::segment::{SEGMENT_BYTES, Segment};
use crate::mutex::lock;

/// Eviction touches no other files.
const SUFFIX: &str = ".segment1";
/// The directory is scanned after this part of its capacity has been written.
const STEPS: u64 = 32;
/// The cache leaves this part of its disk free, up to [`RESERVE_MAX`].
const RESERVE_DIVISOR: u64 = 20;
const RESERVE_MAX: u64 = 1 << 30;
/// A write can allocate this much beyond its length, for partial pages and its records.
const WRITE_OVERHEAD: u64 = 12 << 10;
/// A file counts as at least this large, which bounds the number of inodes.
const FILE_BYTES_MIN: u64 = 64 << 10;

pub(super) struct CacheDirectory {
    path: PathBuf,
    cluster: u128,
    /// Bytes between two scans. A trim leaves space for two steps.
    step: u64,
    /// Bytes written since the last complete scan began.
    written: AtomicU64,
    /// Held during a trim.
    trimming: Mutex<()>,
}

impl CacheDirectory {
    pub(super) fn new(parent: &Path, capacity: u64, cluster: [u8; 16]) -> Self {
        Self {
            path: parent.join(format!("cairn-{}", rustix::process::geteuid().as_raw())),
            cluster: u128::from_be_bytes(cluster),
            step: capacity / STEPS,
            written: AtomicU64::new(capacity / STEPS),
            trimming: Mutex::default(),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Opens the directory, and creates it if necessary.
    pub(super) fn create(&self) -> io::Result<OwnedFd> {
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let open = || fs::open(&self.path, flags, Mode::empty());
        let directory = match open() {
            Err(Errno::NOENT) => {
                self.path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
                let made = fs::mkdir(&self.path, Mode::RWXU);
                open().map_err(|error| made.err().unwrap_or(error))?
            }
            opened => opened?,
        };
        let status = fs::fstat(&directory)?;
        if status.st_uid != rustix::process::geteuid().as_raw() || status.st_mode & 0o077 != 0 {
            let message = format!("{:?} must belong to this user and have mode 700", self.path);
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
        }
        Ok(directory)
    }

    /// Removes a file that turns out to be damaged.
    pub(super) fn read(&self, chunk: u64, range: Range<u64>) -> io::Result<Option<Bytes>> {
        let directory = self.create()?;
        let mut bytes = vec![0; (range.end - range.start) as usize];
        for (name, offset, part) in self.segments(chunk, range) {
            let read = open(&directory, &name, OFlags::RDONLY).and_then(|segment| {
                touch(&segment.file);
                segment.read(offset, &mut bytes[part])
            });
            match read {
                Ok(true) => {}
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    let _ = fs::unlinkat(&directory, &name, AtFlags::empty());
                    return Err(error);
                }
                _ => return Ok(None),
            }
        }
        Ok(Some(bytes.into()))
    }

    pub(super) fn write(&self, chunk: u64, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let directory = self.create()?;
        let cost = bytes.len() as u64 + WRITE_OVERHEAD;
        if self.written.load(Ordering::Relaxed) + cost > 2 * self.step {
            self.trim()?;
        }
        let written = if spare_bytes(&directory)? < cost as i64 {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            let mut segments = self.segments(chunk, offset..offset + bytes.len() as u64);
            segments.try_for_each(|(name, offset, part)| {
                open(&directory, &name, OFlags::RDWR | OFlags::CREATE)?.write(offset, &bytes[part])
            })
        };
        // A failed write counts too, so that a full disk leads to a trim.
        self.written.fetch_add(cost, Ordering::Relaxed);
        written
    }

    /// For each segment of a range: its name, the offset in it, and the part of the range.
    fn segments(
        &self,
        chunk: u64,
        range: Range<u64>,
    ) -> impl Iterator<Item = (String, usize, Range<usize>)> {
        (range.start / SEGMENT_BYTES..range.end.div_ceil(SEGMENT_BYTES)).map(move |index| {
            let base = index * SEGMENT_BYTES;
            let (start, end) = (range.start.max(base), range.end.min(base + SEGMENT_BYTES));
            let name = format!("{:032x}-{chunk:016x}-{index}{SUFFIX}", self.cluster);
            (
                name,
                (start - base) as usize,
                (start - range.start) as usize..(end - range.start) as usize,
            )
        })
    }

    /// Deletes this cluster's files.
    #[cfg(feature = "internal")]
    pub(super) fn clear(&self) -> io::Result<()> {
        let (directory, prefix) = (self.create()?, format!("{:032x}-", self.cluster));
        scan(&directory, |name, _, _| {
            if name.to_bytes().starts_with(prefix.as_bytes()) {
                // Another mount may have been quicker.
                let _ = fs::unlinkat(&directory, name, AtFlags::empty());
            }
        })
    }

    pub(super) fn is_trim_due(&self) -> bool {
        self.written.load(Ordering::Relaxed) >= self.step && self.trimming.try_lock().is_ok()
    }

    /// Evicts the least recently used files, if a step has been written.
    pub(super) fn trim(&self) -> io::Result<()> {
        let _turn = lock(&self.trimming);
        let written = self.written.load(Ordering::Relaxed);
        if written < self.step {
            return Ok(());
        }
        let directory = self.create()?;
        // Only totals by second are kept, because there may be millions of files.
        let mut by_age: BTreeMap<i64, u64> = BTreeMap::new();
        scan(&directory, |_, used_at, bytes| {
            *by_age.entry(used_at).or_default() += bytes
        })?;
        let used: u64 = by_age.values().sum();
        let step = self
            .step
            .min(used.saturating_add_signed(spare_bytes(&directory)?) / STEPS);
        let mut excess = used.saturating_sub(step * (STEPS - 2));
        by_age.retain(|_, bytes| {
            *bytes = excess.min(*bytes);
            excess -= *bytes;
            *bytes > 0
        });
        if !by_age.is_empty() {
            scan(&directory, |name, used_at, bytes| {
                if let Some(left) = by_age.get_mut(&used_at).filter(|left| **left > 0) {
                    *left = left.saturating_sub(bytes);
                    // Another mount may have been quicker.
                    let _ = fs::unlinkat(&directory, name, AtFlags::empty());
                }
            })?;
        }
        self.written.fetch_sub(written, Ordering::Relaxed);
        Ok(())
    }
}

fn open<'a>(directory: &OwnedFd, name: &'a str, flags: OFlags) -> io::Result<Segment<'a>> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::NONBLOCK;
    let file = fs::openat(directory, name, flags, Mode::RUSR | Mode::WUSR)?.into();
    Ok(Segment { file, name })
}

/// Marks a file as used. A failure only makes it look older.
fn touch(file: &File) {
    let now = Timespec {
        tv_sec: 0,
        tv_nsec: fs::UTIME_NOW,
    };
    let _ = fs::futimens(
        file,
        &Timestamps {
            last_access: now,
            last_modification: now,
        },
    );
}

/// The free space beyond the reserve, which is negative on a disk that is too full.
fn spare_bytes(directory: &OwnedFd) -> io::Result<i64> {
    let disk = fs::fstatvfs(directory)?;
    let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize).min(i64::MAX as u64);
    Ok(
        bytes(disk.f_bavail) as i64
            - RESERVE_MAX.min(bytes(disk.f_blocks) / RESERVE_DIVISOR) as i64,
    )
}

/// Visits each file with its name, the second of its last use, and its size.
fn scan(directory: &OwnedFd, mut visit: impl FnMut(&CStr, i64, u64)) -> io::Result<()> {
    for entry in fs::Dir::read_from(directory)? {
        let entry = entry?;
        if entry.file_name().to_bytes().ends_with(SUFFIX.as_bytes())
            && let Ok(status) = fs::statat(directory, entry.file_name(), AtFlags::SYMLINK_NOFOLLOW)
        {
            visit(
                entry.file_name(),
                status.st_mtime,
                FILE_BYTES_MIN.max(status.st_blocks as u64 * 512),
            );
        }
    }
    Ok(())
}
