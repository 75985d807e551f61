//! Estimates the bytes that purging a file from the trash would free. Bytes that a backup holds, or
//! that a snapshot, a live copy or an open file uses, stay on the disks.

use cairn_protocol::ids::{ChunkId, InodeId, MapId};
use cairn_protocol::messages::backup::BackupHold;

use crate::namespace::snapshot::prune::is_reachable;
use crate::namespace::snapshot::tree::Trees;
use crate::store::chunk_use::{self, UseOwner};
use crate::store::history::{self, KeptRecord};
use crate::store::records::ExtentRecord;
use crate::store::snapshot::SnapshotRecord;
use crate::store::{self, Read, SnapshotReader, StoreError};

/// Extents that are examined at each end of a file. They stand for the rest.
const SAMPLE_EXTENTS: usize = 32;
/// Most uses of a chunk that are examined for one extent.
const USES_MAX: usize = 1024;

/// The estimator for one view of the store. Its methods block.
pub struct PurgeGain<'a, R> {
    read: &'a R,
    holds: Vec<BackupHold>,
    snapshots: Vec<SnapshotRecord>,
}

impl<'a, R: Read> PurgeGain<'a, R> {
    /// Reads the holds and the list of snapshots.
    pub fn new(read: &'a R) -> Result<Self, StoreError> {
        Ok(Self {
            read,
            holds: read.cluster_record()?.holds,
            snapshots: store::snapshot::all(read)?,
        })
    }

    /// The bytes before replication. Bytes that only files in the trash share count for each of them.
    pub fn of(&self, id: InodeId) -> Result<u64, StoreError> {
        if store::ORPHANS
            .get(self.read, id)?
            .is_some_and(|it| !it.claims.is_empty())
        {
            return Ok(0);
        }
        let inode = store::inode::get(self.read, id)?.unwrap_or_default();
        let mut sample = inode.inline_extents;
        if inode.map != 0 {
            let mut add = |extent| {
                sample.push(extent);
                Ok(!sample.len().is_multiple_of(SAMPLE_EXTENTS))
            };
            store::extent::scan(self.read, MapId(inode.map), 0, &mut add)?;
            store::extent::scan_back(self.read, MapId(inode.map), &mut add)?;
        }
        let (mut sampled, mut freed) = (0, 0);
        for extent in &sample {
            sampled += u128::from(extent.length);
            freed += u128::from(self.of_extent(extent)?);
        }
        Ok((u128::from(inode.allocated) * freed).div_ceil(sampled.max(1)) as u64)
    }

    fn of_extent(&self, extent: &ExtentRecord) -> Result<u64, StoreError> {
        let id = ChunkId(extent.chunk);
        if self
            .holds
            .iter()
            .any(|hold| hold.chunk_limit.is_none_or(|limit| id.0 < limit))
        {
            return Ok(0);
        }
        let chunk = store::CHUNKS.get(self.read, id)?.unwrap_or_default();
        let (mut start, end) = (
            extent.offset_in_chunk,
            extent.offset_in_chunk + extent.length,
        );
        let reach = if chunk.shared { chunk.longest_use } else { 0 };
        let mut uses = Vec::new();
        // Two scans, so that many earlier uses cannot hide those of the same range.
        for range in [start.saturating_sub(reach)..start, start..end] {
            let limit = uses.len() + USES_MAX / 2;
            chunk_use::scan(self.read, id, range.start, &mut |it| {
                let is_within = it.offset_in_chunk < range.end;
                uses.extend(is_within.then_some(it));
                Ok(is_within && uses.len() < limit)
            })?;
        }
        let mut freed = 0;
        for it in uses {
            if it.end() > start && self.outlasts_trash(it.owner, it.offset_in_file)? {
                freed += it.offset_in_chunk.saturating_sub(start);
                start = it.end();
            }
        }
        Ok(freed + end.saturating_sub(start))
    }

    /// Whether a use would remain if the whole trash were purged.
    fn outlasts_trash(&self, owner: UseOwner, offset_in_file: u64) -> Result<bool, StoreError> {
        let has_name = |id| {
            Ok::<_, StoreError>(store::inode::get(self.read, id)?.is_some_and(|it| it.nlink > 0))
        };
        match owner {
            UseOwner::Inode(id) => has_name(id),
            UseOwner::Kept(number) => match history::get(self.read, number)? {
                Some(kept) => self.is_in_snapshot(&kept),
                None => Ok(false),
            },
            UseOwner::Map(map) => {
                let owner = store::MAP_OWNERS.get(self.read, map)?.unwrap_or_default();
                if has_name(InodeId(owner.inode))? {
                    return Ok(true);
                }
                // Snapshots read this row in place. A purge would move it to the history.
                let key = store::extent::encode(map, offset_in_file);
                let value = self.read.get(&key)?.unwrap_or_default();
                let (born, _) = history::split_born(self.read, &key, &value)?;
                self.is_in_snapshot(&KeptRecord {
                    number: 0,
                    key,
                    value,
                    born,
                    until: u64::MAX,
                })
            }
        }
    }

    fn is_in_snapshot(&self, kept: &KeptRecord) -> Result<bool, StoreError> {
        let reader = SnapshotReader::new(self.read);
        is_reachable(&reader, &mut Trees::new(&reader), &self.snapshots, kept)
    }
}
