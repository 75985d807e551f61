//! Verification of replicas, in steps that the scrubber can pace: the first step reads the records from disk
//! anew, and leaves them in the cache for the others.

use std::ops::Range;
use std::sync::Arc;

use cairn_protocol::buffer;
use cairn_protocol::ids::ChunkId;

use super::error::StoreError;
use super::read::{Source, first_mismatch};
use super::volume::{Entry, Volume, lock};
use super::{ALIGNMENT, BlockChecksum, CHECKSUM_BLOCK_MAX};

/// Bytes that one read of a scrub gathers from neighbouring blocks: a pooled buffer, with room for alignment.
const READ_MAX: u64 = (1 << 20) - 2 * ALIGNMENT as u64;
const BUFFER_LEN: usize = 1 << 20;

/// What one step of a verification found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerifyStep {
    /// Where the next step starts; `None` after the last.
    pub next: Option<u64>,
    /// Bytes read and compared.
    pub checked_bytes: u64,
    /// Ranges that are bad: missing, unreadable or not matching their checksums.
    pub bad: Vec<Range<u64>>,
}

impl Volume {
    /// The highest chunk up to `last` whose replica is sealed and not known to be bad. Does no I/O.
    pub(crate) fn next_to_scrub(&self, mut last: ChunkId) -> Option<ChunkId> {
        while !self.is_failed() {
            let table = self.read_table();
            let mut entries = table.range(..=last);
            let (&chunk, _) = entries.rfind(|(_, entry)| matches!(entry, Entry::Sealed(_)))?;
            drop(table);
            if !lock(&self.bad).contains_key(&chunk) {
                return Some(chunk);
            }
            last = ChunkId(chunk.0.checked_sub(1)?);
        }
        None
    }

    /// Verifies a replica from `from` on, about `budget_bytes` of it, an open one as far as it is written now. What is bad
    /// is remembered: reported in lists and not served again.
    pub fn verify(
        &self,
        chunk: ChunkId,
        from: u64,
        budget_bytes: u64,
    ) -> Result<VerifyStep, StoreError> {
        let source = self.to_verify(chunk, from)?;
        let (blocks, mut holes) = match &source {
            Source::Open(replica) => (replica.blocks_from(from, usize::MAX), replica.holes()),
            Source::Sealed(hot) => (hot.index.blocks_from(from, usize::MAX), hot.index.holes()),
        };
        holes.retain(|hole| hole.start >= from);
        let mut step = VerifyStep {
            bad: holes,
            ..VerifyStep::default()
        };
        let mut rest = blocks.as_slice();
        while let Some(first) = rest.first() {
            if step.checked_bytes >= budget_bytes.max(1) {
                step.next = Some(first.offset);
                break;
            }
            let run = run_length(rest);
            let (now, later) = rest.split_at(run);
            self.verify_run(chunk, &source, now, &mut step)?;
            rest = later;
        }
        // A seal may have cut the end of an open replica meanwhile: it shortens the index first, then the data.
        if let Source::Open(replica) = &source {
            let length = replica.snapshot().length;
            step.bad.retain(|range| range.end <= length);
        }
        for range in &step.bad {
            self.note_bad(chunk, source.incarnation(), range.clone());
        }
        match (source, step.next) {
            (Source::Sealed(hot), Some(_)) => self.keep(chunk, hot),
            // Otherwise a scrub would displace the indexes that readers need.
            (Source::Sealed(_), None) if from > 0 => self.cache.remove(chunk),
            _ => {}
        }
        Ok(step)
    }

    /// The replica with its whole index.
    fn to_verify(&self, chunk: ChunkId, from: u64) -> Result<Source, StoreError> {
        let Some(sealed) = self.sealed(chunk) else {
            return self.source(chunk, 0..u64::MAX);
        };
        Ok(Source::Sealed(
            match self.cache.find(chunk, sealed.incarnation) {
                Some(hot) if from > 0 && hot.search_count == 0 => hot,
                _ => Arc::new(self.load(chunk, sealed)?),
            },
        ))
    }

    fn verify_run(
        &self,
        chunk: ChunkId,
        source: &Source,
        blocks: &[BlockChecksum],
        step: &mut VerifyStep,
    ) -> Result<(), StoreError> {
        let (Some(first), Some(last)) = (blocks.first(), blocks.last()) else {
            return Ok(());
        };
        let range = first.offset..last.end();
        let mut buffer = buffer::pool().take(BUFFER_LEN);
        step.checked_bytes += range.end - range.start;
        // Small reads use the page cache, and on fscrypt the kernel buffers `O_DIRECT` too.
        source.data().evict(&range);
        let read = self.read_blocks(chunk, source, range.clone(), &mut buffer, || false);
        source.data().evict(&range);
        match read {
            Ok(bytes) => {
                let mut rest = blocks;
                let mut bytes = &buffer[bytes];
                while let Some(bad) = first_mismatch(rest, bytes) {
                    step.bad.push(bad.offset..bad.end());
                    let position = rest.iter().position(|block| *block == bad).unwrap_or(0) + 1;
                    let skip = bad.end() - rest[0].offset;
                    rest = &rest[position..];
                    bytes = &bytes[skip as usize..];
                }
                Ok(())
            }
            // Which of the blocks it is: one by one.
            Err(StoreError::BadBlock { .. }) if blocks.len() > 1 => {
                blocks.iter().try_for_each(|block| {
                    self.verify_run(chunk, source, std::slice::from_ref(block), step)
                })
            }
            Err(StoreError::BadBlock { offset, end, .. }) => {
                step.bad.push(offset..end);
                Ok(())
            }
            Err(error) => Err(error),
        }
    }
}

/// How many of the first blocks are neighbours and fit one read.
fn run_length(blocks: &[BlockChecksum]) -> usize {
    let Some(first) = blocks.first() else {
        return 0;
    };
    let mut until = first.offset;
    let fits = |block: &&BlockChecksum| {
        let next = block.offset == until && block.end() - first.offset <= READ_MAX;
        until = block.end();
        next
    };
    blocks.iter().take_while(fits).count().max(1)
}

const _: () = assert!(
    CHECKSUM_BLOCK_MAX + 2 * ALIGNMENT <= BUFFER_LEN,
    "a block fits a read"
);
