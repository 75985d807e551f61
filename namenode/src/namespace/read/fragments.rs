//! Finds the runs of small extents in a file that are worth merging (ADR 57).
//!
//! An extent stays where it is if a copy would take more space: a clone, a snapshot or a backup may
//! use its bytes, or they are coded.

use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::ids::{ChunkId, MapId};

use super::PurgeGain;
use crate::namespace::extents;
use crate::store::records::{ChunkRecord, ChunkState, ExtentRecord, InodeRecord};
use crate::store::{CHUNKS, Read, StoreError, chunk_use};

/// Fewer extents are not worth a copy.
const RUN_EXTENTS_MIN: usize = 16;
/// A client reads this much with one request.
const REQUEST_BYTES: u64 = 1 << 20;
/// A larger extent is not worth moving, and ends a run.
const LARGE_EXTENT_BYTES: u64 = 4 << 20;
const RUN_BYTES_MAX: u64 = 16 << 20;
/// Datanodes accept this many sources in one instruction.
const CHUNKS_MAX: usize = 256;
/// The extents that one search reads.
const SCANNED_MAX: usize = 2048;
/// A chunk with clones and more uses than this counts as shared throughout.
const USES_MAX: usize = 65_536;

/// Whether reading these extents may take over twice the requests that a single one takes.
pub(crate) fn is_fragmented(count: usize, bytes: u64) -> bool {
    count >= RUN_EXTENTS_MIN && count as u64 > 2 * bytes.div_ceil(REQUEST_BYTES)
}

/// The content of one new chunk.
#[derive(Debug, Default)]
pub(crate) struct Runs {
    /// Each consists of adjacent extents.
    pub runs: Vec<Vec<ExtentRecord>>,
    /// Where the next search begins; `None` at the end of the file.
    pub next: Option<u64>,
}

/// The runs from `offset` on that fit into `bytes_max`. Their chunks have one class. Blocks.
pub(crate) fn find(
    read: &impl Read,
    file: &InodeRecord,
    offset: u64,
    bytes_max: u64,
) -> Result<Runs, StoreError> {
    let all = extents::intersecting(read, file, &(offset..file.size), SCANNED_MAX)?;
    let mut sharing = Sharing::new(read)?;
    let (mut found, mut run) = (Runs::default(), Vec::<ExtentRecord>::new());
    let (mut chunks, mut class, mut free_bytes) = (BTreeSet::new(), None, bytes_max);
    found.next = all.get(SCANNED_MAX - 1).map(extents::end);
    for extent in all.iter().map(Some).chain([None]) {
        let start = run.first().map_or(0, |it| it.offset_in_file);
        let end = run.last().map_or(0, extents::end);
        let mut movable = None;
        if let Some(extent) = extent.filter(|it| it.length < LARGE_EXTENT_BYTES.min(bytes_max)) {
            movable = sharing
                .movable_chunk(file, extent)?
                .filter(|it| it.state() != ChunkState::Open)
                .filter(|it| *class.get_or_insert(it.class) == it.class)
                .map(|_| *extent);
        }
        let fits = |it: &ExtentRecord, bytes: u64, chunks: &BTreeSet<u64>| {
            it.length <= bytes && (chunks.len() < CHUNKS_MAX || chunks.contains(&it.chunk))
        };
        let continues = movable.is_some_and(|it| {
            let left = free_bytes.min(RUN_BYTES_MAX) - (end - start);
            it.offset_in_file == end && fits(&it, left, &chunks)
        });
        if !continues && is_fragmented(run.len(), end - start) {
            free_bytes -= end - start;
            found.runs.push(std::mem::take(&mut run));
        } else if !continues {
            run.clear();
            if found.runs.is_empty() {
                chunks.clear();
            }
        }
        let Some(extent) = movable else { continue };
        if !continues && !fits(&extent, free_bytes / 2, &chunks) && !found.runs.is_empty() {
            found.next = Some(extent.offset_in_file);
            break;
        }
        chunks.insert(extent.chunk);
        run.push(extent);
    }
    Ok(found)
}

/// Finds out whether an extent alone keeps its bytes on the disks.
struct Sharing<'a, R> {
    read: &'a R,
    gain: PurgeGain<'a, R>,
    /// For chunks with clones, the offsets of the uses that overlap another; `None` if unknown.
    overlaps: BTreeMap<ChunkId, Option<BTreeSet<u64>>>,
}

impl<'a, R: Read> Sharing<'a, R> {
    fn new(read: &'a R) -> Result<Self, StoreError> {
        Ok(Self {
            read,
            gain: PurgeGain::new(read)?,
            overlaps: BTreeMap::new(),
        })
    }

    /// The extent's chunk, unless the extent must stay.
    fn movable_chunk(
        &mut self,
        file: &InodeRecord,
        extent: &ExtentRecord,
    ) -> Result<Option<ChunkRecord>, StoreError> {
        let id = ChunkId(extent.chunk);
        let chunk = CHUNKS.get(self.read, id)?.unwrap_or_default();
        let is_movable = file.map != 0
            && !chunk.is_converted
            && chunk.stripe.is_none()
            && chunk.lost_bytes == 0
            && !self.gain.is_held(id)
            && !self
                .gain
                .is_row_in_snapshot(MapId(file.map), extent.offset_in_file)?
            && !(chunk.shared && self.overlaps_another(extent)?);
        Ok(is_movable.then_some(chunk))
    }

    fn overlaps_another(&mut self, extent: &ExtentRecord) -> Result<bool, StoreError> {
        let id = ChunkId(extent.chunk);
        if !self.overlaps.contains_key(&id) {
            let (mut offsets, mut furthest, mut count) = (BTreeSet::new(), 0..0, 0);
            chunk_use::scan(self.read, id, 0, &mut |it| {
                if it.offset_in_chunk < furthest.end {
                    offsets.extend([furthest.start, it.offset_in_chunk]);
                }
                if it.end() > furthest.end {
                    furthest = it.offset_in_chunk..it.end();
                }
                count += 1;
                Ok(count < USES_MAX)
            })?;
            self.overlaps
                .insert(id, (count < USES_MAX).then_some(offsets));
        }
        Ok(self.overlaps[&id]
            .as_ref()
            .is_none_or(|it| it.contains(&extent.offset_in_chunk)))
    }
}
