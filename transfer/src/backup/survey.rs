//! Writes the index of a tree, and decides which names a backup program sees in another place.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use cairn_client::{Attributes, FileSystem, InodeKind};
use cairn_protocol::messages::backup_job::{MOVED_NAME, Moved, is_reserved};
use cairn_protocol::messages::expiry::ExpiryPolicy;
use cairn_protocol::names::is_table_id;
use prost::Message;

use super::checksums::Checksums;
use super::index::{Entry, Index, Manifest, Text, Writer, below, split};
use super::names;
use super::walk::{Found, Walk};

/// A directory with a longer path is moved. Linux refuses paths of 4,096 bytes, and programs add their
/// own directories to ours.
const DIRECTORY_PATH_BYTES_MAX: usize = 2048;

/// A file is nearly all holes if it is larger, and this many times as large as its data.
const SPARSE_BYTES_MIN: u64 = 1 << 20;
const SPARSE_RATIO: u64 = 64;
/// Such files are shown with their holes up to this size in all. Programs read every hole, and any
/// user can make an exabyte of them.
const SHOWN_HOLES_BYTES_MAX: u64 = 4 << 30;

/// The files that are nearly all holes and are shown as they are.
#[derive(Default)]
struct ShownHoles {
    inodes: BTreeSet<u64>,
    bytes: u64,
}

impl ShownHoles {
    /// Whether a file is shown as it is. All names of one inode get the same answer.
    fn admit(&mut self, file: &Entry) -> bool {
        let is_sparse =
            file.size > SPARSE_BYTES_MIN && file.size / SPARSE_RATIO > file.size - file.hole_bytes;
        if is_sparse
            && file.size <= SHOWN_HOLES_BYTES_MAX - self.bytes
            && self.inodes.insert(file.inode)
        {
            self.bytes += file.size;
        }
        !is_sparse || self.inodes.contains(&file.inode)
    }
}

/// The settings that a snapshot does not keep, as they are now, by the inodes of their directories.
struct LiveSettings {
    expiry: BTreeMap<u64, Vec<u8>>,
    schedules: BTreeMap<u64, (u32, u32)>,
}

impl LiveSettings {
    async fn read(fs: &FileSystem) -> Result<Self> {
        let mut expiry = BTreeMap::new();
        for status in fs.internal().list_expiry(0..=u64::MAX).await? {
            let mut policy = ExpiryPolicy::default();
            (policy.rules, policy.allows_permanent) =
                (status.policy.rules, status.policy.allows_permanent);
            policy.minimum_varies_by_class = status.policy.minimum_varies_by_class;
            expiry
                .extend([status.location, status.successor].map(|it| (it, policy.encode_to_vec())));
        }
        let allowed = fs.snapshottable_directories().await?.into_iter();
        let schedules =
            allowed.map(|it| (it.attributes.inode, (it.schedule.hourly, it.schedule.daily)));
        Ok(Self {
            expiry,
            schedules: schedules.collect(),
        })
    }

    fn add_to(&self, directory: &mut Entry, is_top: bool) {
        // The job itself has allowed snapshots of the top.
        let is_own = |it: &(u32, u32)| !is_top || *it != (0, 0);
        directory.rules.snapshots = self.schedules.get(&directory.inode).copied().filter(is_own);
        directory.rules.expiry = self.expiry.get(&directory.inode).cloned();
    }
}

/// The offsets and lengths of a file's data.
async fn data_ranges(fs: &FileSystem, file: &Found) -> Result<Vec<(u64, u64)>> {
    let (mut ranges, mut end) = (Vec::<(u64, u64)>::new(), 0);
    let mut has_more = file.attributes.allocated > 0;
    while has_more {
        let rest = file.attributes.size.saturating_sub(end);
        let page = fs.extents(file.inode(), end, rest).await?;
        for extent in page.extents.iter().map(|it| &it.extent) {
            match ranges.last_mut().filter(|_| extent.offset_in_file == end) {
                Some((_, length)) => *length += extent.length,
                None => ranges.push((extent.offset_in_file, extent.length)),
            }
            end = extent.offset_in_file + extent.length;
        }
        has_more = page.more;
    }
    Ok(ranges)
}

/// The description of a tree.
pub struct Survey {
    /// Every name.
    pub index: Index,
    /// What the mount must show in another place.
    pub moved: Moved,
    /// Whether any file has data.
    pub has_data: bool,
    /// The live inodes of the files that have no checksum, because they cannot be read.
    pub unreadable: BTreeSet<u64>,
}

/// Lists every name below `top`. The names of the owners are added to `manifest`.
pub(super) async fn survey(
    fs: &FileSystem,
    checksums: &Checksums,
    top: &Attributes,
    mut manifest: Manifest,
) -> Result<Survey> {
    let (live, mut walk) = (
        LiveSettings::read(fs).await?,
        Walk::new(fs, checksums, top).await?,
    );
    let (mut writer, mut moved) = (Writer::new()?, Moved::default());
    let (mut ids, mut unreadable, mut has_data) = (BTreeSet::new(), BTreeSet::new(), false);
    let mut holes = ShownHoles::default();
    // Where the program sees each directory above the current name.
    let mut places: Vec<Vec<u8>> = Vec::new();
    while let Some(found) = walk.next().await? {
        let mut entry = Entry::describe(manifest.path.bytes(), &found)?;
        places.truncate(found.depth);
        let above = places.last().map_or(&[][..], Vec::as_slice);
        entry.path = Text::new(&below(above, split(&found.path).1));
        if !holes.admit(&entry) {
            entry.ranges = Some(data_ranges(fs, &found).await?);
        }
        let is_deep = entry.is_directory() && entry.path.bytes().len() > DIRECTORY_PATH_BYTES_MAX;
        if is_deep || entry.ranges.is_some() || is_reserved(entry.path.bytes()) {
            entry.stored = Some(Text::Utf8(format!("{MOVED_NAME}/{}", entry.inode)));
            moved.insert(entry.inode, entry.ranges.clone());
        }
        if entry.is_directory() {
            live.add_to(&mut entry, found.depth == 0);
            places.push(entry.place().to_vec());
        } else if entry.kind == InodeKind::File && entry.crc32c.is_none() {
            unreadable.insert(entry.inode);
        }
        has_data |= entry.size > entry.hole_bytes;
        writer.push(&entry)?;
        entry.map_ids(|_, id| {
            ids.extend(is_table_id(id).then_some(id));
            id
        });
    }
    manifest.names = names::describe(fs, ids).await?;
    Ok(Survey {
        index: writer.finish(manifest)?,
        moved,
        has_data,
        unreadable,
    })
}
