//! Remembers where large reads of a volume began, so that only a repeated one uses the page cache.
//!
//! A scan therefore evicts nothing. The table is lossy, and a wrong answer only costs time.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU32, Ordering};

use cairn_protocol::ids::ChunkId;

/// Enough for about 16 GiB of sequential reads.
const SLOTS: usize = 16 << 10;

/// No larger than a large read, so that the reads of one scan begin in different granules.
const GRANULE_BYTES: u64 = 256 << 10;

pub(super) struct RecentReads(Box<[AtomicU32]>);

impl RecentReads {
    pub(super) fn new() -> Self {
        Self((0..SLOTS).map(|_| AtomicU32::new(0)).collect())
    }

    /// Records a read. Returns whether another one began near it recently.
    pub(super) fn repeats(&self, chunk: ChunkId, offset: u64) -> bool {
        let mut hasher = DefaultHasher::new();
        (chunk.0, offset / GRANULE_BYTES).hash(&mut hasher);
        let hash = hasher.finish();
        let fingerprint = (hash >> 32) as u32 | 1;
        self.0[hash as usize % SLOTS].swap(fingerprint, Ordering::Relaxed) == fingerprint
    }
}

#[cfg(test)]
mod tests {
    use super::{ChunkId, GRANULE_BYTES, RecentReads};

    #[test]
    fn a_scan_never_repeats_and_its_second_reader_does() {
        let recent = RecentReads::new();
        let scan = |chunk| {
            let offsets = (0..256).map(|index| 12_345 + index * GRANULE_BYTES);
            offsets
                .filter(|&it| recent.repeats(ChunkId(chunk), it))
                .count()
        };
        assert_eq!(scan(1), 0);
        assert!(scan(1) >= 240);
        assert_eq!((2..200).map(scan).sum::<usize>(), 0);
    }
}
