//! Detects the sequential runs among the reads of an open file, and gives each one a window of
//! read-ahead. The reads of a run may arrive a little out of order, as those of a kernel do.

use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;

use super::inode::OpenInode;
use crate::cancel::unless_given_up;
use crate::context::Core;
use crate::error::Result;
use crate::mutex::lock;
use crate::read::ahead::{ReadAhead, ReadAheadLimits, WINDOW_MIN, counted};
use crate::read::reader::Reader;
use crate::read::replica::READ_BYTES;

/// How far a read may lie from the end of a run and still belong to it.
const NEAR_BYTES: u64 = 2 << 20;
/// The same in reads of the present size, because small ones in the same megabytes are not in order.
const NEAR_READS: u64 = 16;
/// The kernel's own read-ahead serves a shorter run, unless that begins the file.
const READS_MIN: u64 = 8;
/// A run of small reads earns each of its first blocks with this many bytes.
const BYTES_FOR_BLOCK: u64 = 128 << 10;
/// The runs of one file. Another evicts the one that was read longest ago.
const RUNS_MAX: usize = 16;
/// A run's blocks expire after this long without a read.
const IDLE_MAX: Duration = Duration::from_secs(3);

/// The run that was read last comes last. The lock is never held across a wait.
#[derive(Default)]
pub(super) struct Runs(Mutex<Vec<Run>>);

struct Run {
    /// From its first read to the end of its furthest one.
    range: Range<u64>,
    /// The reads that have extended it, and the bytes that they read for the first time.
    reads: u64,
    bytes: u64,
    /// A block has its bytes and their version. If it has none, the caller's own read gets the error.
    ahead: ReadAhead<Option<(Bytes, u64)>>,
}

impl Run {
    fn new(core: &Core, offset: u64) -> Self {
        let limits = ReadAheadLimits {
            kept: 0,
            most: core.config.read_ahead_bytes as u64 / READ_BYTES,
            idle: IDLE_MAX,
            timeout: core.config.timeouts.read,
        };
        Self {
            range: offset..offset,
            reads: 0,
            bytes: 0,
            ahead: ReadAhead::new(limits, offset == 0),
        }
    }

    fn is_near(&self, read: &Range<u64>) -> bool {
        let (reach, end) = (reach(read), self.range.end);
        // A large read may overtake others, which must not cost the run its window.
        let lead = match self.ahead.block(read.start) {
            Some(_) => 2 * reach,
            None => reach / 8,
        };
        read.start <= end.saturating_add(lead) && read.end.saturating_add(reach) >= end
    }

    /// Extends the run, and drops the blocks that no late read will need.
    fn advance(&mut self, read: &Range<u64>) {
        let bytes = read.end - read.start.max(self.range.end);
        (self.reads, self.bytes) = (self.reads + 1, self.bytes + bytes);
        self.range.end = read.end;
        self.ahead
            .advance(bytes, read.end.saturating_sub(2 * reach(read)));
    }

    /// The most blocks that the run may have, whatever its window.
    fn blocks_earned(&self) -> u64 {
        let reads_min = if self.range.start == 0 { 1 } else { READS_MIN };
        self.reads
            .saturating_sub(reads_min)
            .min(self.bytes / BYTES_FOR_BLOCK)
    }
}

/// How far behind a run a read of this size may lie.
fn reach(read: &Range<u64>) -> u64 {
    NEAR_BYTES.min((read.end - read.start).saturating_mul(NEAR_READS))
}

impl Runs {
    /// Forgets all runs, because the file has changed and may go on changing.
    pub(super) fn clear(&self) {
        lock(&self.0).clear();
    }

    /// Up to `length` bytes from a block of this version of the file, if there is one. Cancel-safe.
    pub(super) async fn read(&self, offset: u64, length: u64, version: u64) -> Option<Bytes> {
        let block = {
            let runs = lock(&self.0);
            runs.iter()
                .rev()
                .find_map(|it| it.ahead.block(offset))?
                .clone()
        };
        let result = unless_given_up(block.wait()).await.ok()??;
        let (bytes, _) = result.filter(|(_, of)| *of == version)?;
        let at = (offset - block.start) as usize;
        let end = bytes.len().min(at.saturating_add(length as usize));
        (at < end).then(|| bytes.slice(at..end))
    }

    /// Whether the block around `offset` was requested.
    pub(super) fn has(&self, offset: u64) -> bool {
        lock(&self.0)
            .iter()
            .any(|it| it.ahead.block(offset).is_some())
    }

    /// Records a read, and requests what will follow it in a file of `size` committed bytes.
    pub(super) fn note(&self, file: &OpenInode, offset: u64, length: u64, size: u64) {
        let (core, read) = (file.context.core(), offset..offset.saturating_add(length));
        let mut runs = lock(&self.0);
        let near = runs
            .iter()
            .enumerate()
            .filter(|(_, run)| run.is_near(&read));
        let mut run = match near.min_by_key(|(_, run)| run.range.end.abs_diff(offset)) {
            Some((index, _)) => runs.remove(index),
            None => Run::new(core, offset),
        };
        if read.end > run.range.end {
            run.advance(&read);
            let first = read.end - read.end % READ_BYTES;
            let earned = first.saturating_add(run.blocks_earned().saturating_mul(READ_BYTES));
            // The kernel has what a long run further on has read.
            let long = runs.iter().filter(|it| it.reads > READS_MIN);
            let later = long.map(|it| it.range.start).filter(|it| *it >= read.end);
            let end = later.fold(size.min(earned), u64::min);
            if read.end < end {
                run.ahead.fill(offset.max(first)..end, |range, position| {
                    let permit = core.memory.try_read_ahead(position >= WINDOW_MIN)?;
                    let reader = file.reader.clone();
                    Some(async move {
                        let (bytes, version) = read_block(&reader, range).await.ok()??;
                        Some((counted(bytes, permit), version))
                    })
                });
            }
        }
        if runs.len() == RUNS_MAX {
            // Scattered reads must not evict a stream, nor old streams a new one.
            let short = runs[..RUNS_MAX / 2]
                .iter()
                .position(|it| it.blocks_earned() == 0);
            runs.remove(short.unwrap_or(0));
        }
        runs.push(run);
    }
}

async fn read_block(reader: &Reader, range: Range<u64>) -> Result<Option<(Bytes, u64)>> {
    let pinned = reader.pin(range.clone()).await?;
    let mut pieces: Vec<Bytes> = Vec::new();
    let mut at = range.start;
    while at < range.end {
        let left = range.end - at;
        match reader.read_pinned(&pinned, at, left, true).await? {
            None => return Ok(None),
            Some(piece) if piece.is_empty() => break,
            Some(piece) => {
                at += piece.len() as u64;
                pieces.push(piece);
            }
        }
    }
    let block = match pieces.as_slice() {
        [only] => only.clone(),
        pieces => pieces.concat().into(),
    };
    Ok(Some((block, pinned.attributes().version)))
}
