//! What a backup job adds to the top of its snapshot: the index, and a directory for the inodes that
//! programs cannot handle under their own names. Only root can read either.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Bound;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use cairn_client::{Attributes, InodeKind};
use cairn_daemon::Clock;
use cairn_protocol::messages::backup_job::{MANIFEST_NAME, MOVED_NAME, Moved, is_reserved};
use cairn_protocol::snapshot::live_inode;

use super::{Entry, TOP};

/// The last live numbers, which no cluster reaches.
pub(super) const INDEX: u64 = (1 << 48) - 1;
pub(super) const MOVED: u64 = INDEX - 1;

/// A run of a file's data.
#[derive(Debug)]
struct Range {
    offset_in_file: u64,
    /// Where it begins and ends if the holes are left out.
    shown: std::ops::Range<u64>,
}

/// The additions of one run.
#[derive(Debug)]
pub struct BackupFiles {
    index: File,
    index_bytes: u64,
    /// By live inodes, with the data of each file that is shown without its holes.
    moved: BTreeMap<u64, Option<Vec<Range>>>,
    /// The times of both additions, by which a program sees that they have changed.
    made_ns: u64,
    pub(super) has_served_index: AtomicBool,
}

fn line_up(ranges: Vec<(u64, u64)>) -> Vec<Range> {
    let mut end = 0;
    let place = |(offset_in_file, length)| {
        end += length;
        Range {
            offset_in_file,
            shown: end - length..end,
        }
    };
    ranges.into_iter().map(place).collect()
}

impl BackupFiles {
    /// `index` must not change any more.
    pub fn new(index: File, moved: Moved) -> io::Result<Self> {
        Ok(Self {
            index_bytes: index.metadata()?.len(),
            index,
            moved: moved
                .into_iter()
                .map(|(inode, ranges)| (inode, ranges.map(line_up)))
                .collect(),
            made_ns: Clock::system().now_ns(),
            has_served_index: AtomicBool::new(false),
        })
    }

    /// The entries that come first in the top directory.
    pub(super) fn entries(&self) -> Vec<Entry> {
        let entry = |name: &str, inode, kind: InodeKind, mode, size| Entry {
            name: name.into(),
            attributes: Attributes {
                inode,
                kind: kind.into(),
                mode,
                nlink: 1,
                size,
                allocated: size,
                parent: TOP,
                atime_ns: self.made_ns,
                mtime_ns: self.made_ns,
                ctime_ns: self.made_ns,
                ..Attributes::default()
            },
            may_have_xattrs: false,
        };
        let mut all = vec![entry(
            MANIFEST_NAME,
            INDEX,
            InodeKind::File,
            0o400,
            self.index_bytes,
        )];
        if !self.moved.is_empty() {
            all.push(entry(MOVED_NAME, MOVED, InodeKind::Directory, 0o700, 0));
        }
        all
    }

    /// Whether the program must not see this entry of the snapshot's directory `parent`.
    pub(super) fn hides(&self, parent: u64, name: &[u8], inode: &Attributes) -> bool {
        let is_directory = inode.kind() == InodeKind::Directory;
        let moved = self.moved.get(&live_inode(inode.inode));
        (parent == TOP && is_reserved(name)) || moved.is_some_and(|it| is_directory || it.is_some())
    }

    /// The inode that has this name in the directory of moved ones.
    pub(super) fn moved_inode(&self, name: &[u8]) -> Option<u64> {
        let inode = str::from_utf8(name).ok()?.parse().ok()?;
        self.moved.contains_key(&inode).then_some(inode)
    }

    /// The moved inodes that follow the one of this name.
    pub(super) fn moved_after(&self, name: &[u8]) -> impl Iterator<Item = u64> {
        let start = self
            .moved_inode(name)
            .map_or(Bound::Unbounded, Bound::Excluded);
        self.moved.range((start, Bound::Unbounded)).map(|it| *it.0)
    }

    fn ranges(&self, inode: u64) -> Option<&[Range]> {
        self.moved.get(&live_inode(inode))?.as_deref()
    }

    /// The size of a file that is shown without its holes.
    pub(super) fn size_without_holes(&self, inode: u64) -> Option<u64> {
        Some(self.ranges(inode)?.last().map_or(0, |it| it.shown.end))
    }

    /// For a read of such a file, the offsets and lengths in the true one.
    pub(super) fn pieces(
        &self,
        inode: u64,
        offset: u64,
        length: usize,
    ) -> Option<Vec<(u64, usize)>> {
        let (ranges, end) = (self.ranges(inode)?, offset.saturating_add(length as u64));
        let rest = &ranges[ranges.partition_point(|it| it.shown.end <= offset)..];
        let pieces = rest.iter().take_while(|it| it.shown.start < end).map(|it| {
            let (from, to) = (it.shown.start.max(offset), it.shown.end.min(end));
            (
                it.offset_in_file + (from - it.shown.start),
                (to - from) as usize,
            )
        });
        Some(pieces.collect())
    }

    /// Blocks.
    pub(super) fn read_index(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        let mut bytes = vec![0; length.min(self.index_bytes.saturating_sub(offset) as usize)];
        self.index.read_exact_at(&mut bytes, offset)?;
        self.has_served_index.store(true, Ordering::Relaxed);
        Ok(bytes.into())
    }
}
