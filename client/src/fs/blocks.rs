//! A file as blocks with hosts, for schedulers that run work near its data.

use std::collections::BTreeMap;
use std::ops::Range;

use cairn_protocol::messages::common::{Attributes, DatanodeAddress};
use cairn_protocol::messages::query::LocatedExtents;
use cairn_protocol::{ErrorCode, Failure};

use super::FileSystem;
use crate::error::{Error, Result};
use crate::path::Place;

/// Most blocks in one answer: 8 TiB at 128 MiB each.
const BLOCKS_MAX: u64 = 65_536;

/// The blocks of a range of a file.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BlockLocations {
    /// The file.
    pub attributes: Attributes,
    /// In the order of their offsets.
    pub blocks: Vec<BlockLocation>,
}

/// A range of a file that starts at a multiple of its block size.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct BlockLocation {
    /// The first byte.
    pub offset: u64,
    /// The block size, or less at the end of the file.
    pub length: u64,
    /// The chunk that holds most of its bytes; 0 for a hole.
    pub chunk: u64,
    /// That chunk's epoch.
    pub epoch: u64,
    /// That chunk's datanodes, best first, and no more than the file's replication: a chunk that is
    /// shared with other files may have more replicas.
    pub datanodes: Vec<DatanodeAddress>,
}

impl FileSystem {
    /// The block size of a file: its own, or the cluster's chunk size.
    pub fn block_size(&self, file: &Attributes) -> u64 {
        match file.block_size {
            0 => self.settings().chunk_size.max(1),
            own => own,
        }
    }

    /// The blocks that overlap a range. Needs read permission. Cancel-safe.
    ///
    /// # Errors
    /// `TooLarge` for more than 65,536 blocks.
    pub async fn block_locations(
        &self,
        place: impl Into<Place>,
        offset: u64,
        length: u64,
    ) -> Result<BlockLocations> {
        let place = place.into();
        let end = offset.saturating_add(length).min(i64::MAX as u64);
        // The block size comes with the first page, so the range is widened by a guess.
        let guess = self.settings().chunk_size.max(1);
        let from = offset.min(end) / guess * guess;
        let mut page = self
            .extents(
                &place,
                from,
                end.saturating_add(guess).min(i64::MAX as u64) - from,
            )
            .await?;
        let attributes = page.attributes.clone();
        let end = end.min(attributes.size);
        let Some(mut tally) = Tally::new(self.block_size(&attributes), offset..end) else {
            let message = format!("more than {BLOCKS_MAX} blocks: ask for a shorter range");
            return Err(Error::refused(
                &place.subject(),
                Failure::new(ErrorCode::TooLarge, message),
            ));
        };
        loop {
            tally.add(&page);
            let last = page.extents.last().map(|last| &last.extent);
            match last.map(|last| last.offset_in_file.saturating_add(last.length)) {
                Some(next) if page.more && next < end => {
                    let inode = Place::Inode(attributes.inode.into());
                    page = self.extents(inode, next, end - next).await?;
                }
                _ => {
                    return Ok(BlockLocations {
                        blocks: tally.blocks(&attributes),
                        attributes,
                    });
                }
            }
        }
    }
}

#[cfg(feature = "internal")]
impl super::internal::Internal<'_> {
    /// All blocks of up to [`crate::SMALL_FILES_MAX`] files, by one query. For a path that gets
    /// `None`, [`FileSystem::block_locations`] has the answer or the error. Cancel-safe.
    pub async fn block_locations_of(self, paths: &[&[u8]]) -> Result<Vec<Option<BlockLocations>>> {
        let mut all = vec![None; paths.len()];
        for (position, page) in self.0.locate_paths(paths).await? {
            let file = &page.attributes;
            if let Some(mut tally) = Tally::new(self.0.block_size(file), 0..file.size) {
                tally.add(&page);
                all[position] = Some(BlockLocations {
                    blocks: tally.blocks(file),
                    attributes: page.attributes,
                });
            }
        }
        Ok(all)
    }
}

/// Counts the bytes that each chunk contributes to each block.
struct Tally {
    block_size: u64,
    /// The index in the file of `bytes[0]`.
    first: u64,
    bytes: Vec<BTreeMap<u64, u64>>,
    /// The epoch and the datanodes of each chunk.
    chunks: BTreeMap<u64, (u64, Vec<DatanodeAddress>)>,
}

impl Tally {
    /// For the blocks that overlap a range; `None` if they are too many.
    fn new(block_size: u64, range: Range<u64>) -> Option<Self> {
        let first = range.start / block_size;
        let count = match range.is_empty() {
            true => 0,
            false => range.end.div_ceil(block_size) - first,
        };
        (count <= BLOCKS_MAX).then(|| Self {
            block_size,
            first,
            bytes: vec![BTreeMap::new(); count as usize],
            chunks: BTreeMap::new(),
        })
    }

    fn add(&mut self, page: &LocatedExtents) {
        for chunk in &page.chunks {
            let address = |id: &u64| {
                page.datanodes
                    .iter()
                    .find(|known| known.datanode == *id)
                    .cloned()
            };
            let datanodes = chunk.datanodes.iter().filter_map(address).collect();
            self.chunks.insert(chunk.chunk, (chunk.epoch, datanodes));
        }
        for extent in page.extents.iter().map(|located| &located.extent) {
            let end = extent.offset_in_file.saturating_add(extent.length);
            let mut at = extent.offset_in_file.max(self.first * self.block_size);
            while at < end {
                let index = at / self.block_size;
                let Some(block) = self.bytes.get_mut((index - self.first) as usize) else {
                    break;
                };
                let next = (index + 1).saturating_mul(self.block_size).min(end);
                *block.entry(extent.chunk).or_default() += next - at;
                at = next;
            }
        }
    }

    fn blocks(&self, file: &Attributes) -> Vec<BlockLocation> {
        let block = |(index, bytes): (u64, &BTreeMap<u64, u64>)| {
            let offset = index * self.block_size;
            let chunk = bytes
                .iter()
                .max_by_key(|(_, bytes)| **bytes)
                .map_or(0, |(chunk, _)| *chunk);
            let (epoch, mut datanodes) = self.chunks.get(&chunk).cloned().unwrap_or_default();
            datanodes.truncate(file.replication.max(1) as usize);
            BlockLocation {
                offset,
                length: self.block_size.min(file.size - offset),
                chunk,
                epoch,
                datanodes,
            }
        };
        (self.first..).zip(&self.bytes).map(block).collect()
    }
}
