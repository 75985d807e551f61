//! The scrub's position on one volume, and the age of the oldest verification there.
//!
//! A pass runs from the highest chunk id down. New chunks appear behind the cursor, so a pass ends
//! however fast clients write.
//!
//! The file `SCRUB` is one sector, overwritten in place and never synced: a save needs no free
//! space and does not wait for the disk. A lost save only repeats work. Integers are little-endian.
//!
//! ```text
//! offset  bytes  field
//! 0       8      magic
//! 8       4      version
//! 12      4      n, the number of marks
//! 16      16     position
//! 32      8      offset in the replica
//! 40      24 n   marks: position (16), Unix time in milliseconds (8); then zeros
//! 508     4      CRC32C of everything before
//! ```

use std::io;
use std::path::Path;

use bytes::{Buf, BufMut};
use cairn_daemon::disk::{Caching, Disk, OpenMode};
use cairn_protocol::checksum::crc32c;
use cairn_protocol::ids::ChunkId;

const NAME: &str = "SCRUB";
const MAGIC: &[u8] = b"CAIRNscr";
const VERSION: u32 = 1;
const FILE_BYTES: usize = 512;
const COVERED_BYTES: usize = FILE_BYTES - 4;
/// As many as fit into the file.
const MARKS_MAX: usize = 19;
/// The distance between the positions of one chunk in consecutive passes.
const PASS: u128 = 1 << 64;

/// Everything from `position` up to the cursor was verified at `time_ms` or later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    position: u128,
    time_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    /// The number of the pass above the complement of the chunk id, so it only grows.
    position: u128,
    /// The next byte to verify in the replica.
    pub(super) offset: u64,
    /// Oldest first, and never empty. Only the first one can be a whole pass behind.
    marks: Vec<Mark>,
}

impl Cursor {
    /// Starts at `chunk`. Ages count from `time_ms` until the first pass ends.
    pub(super) fn new(chunk: ChunkId, time_ms: u64) -> Self {
        let position = u128::from(!chunk.0);
        Self {
            position,
            offset: 0,
            marks: vec![Mark { position, time_ms }],
        }
    }

    /// The highest chunk that this pass has yet to verify.
    pub(super) fn chunk(&self) -> ChunkId {
        ChunkId(!(self.position as u64))
    }

    /// Every replica was verified or sealed at this time or later.
    pub(super) fn oldest_ms(&self) -> u64 {
        self.marks[0].time_ms
    }

    /// Moves forward to `chunk`, which is in the next pass if it is above the cursor.
    pub(super) fn move_to(&mut self, chunk: ChunkId, time_ms: u64) {
        let distance = self.chunk().0.wrapping_sub(chunk.0);
        if distance == 0 {
            return;
        }
        let position = self.position + u128::from(distance);
        (self.position, self.offset) = (position, 0);
        let marks = &mut self.marks;
        marks.push(Mark { position, time_ms });
        while position.saturating_sub(marks[1].position) >= PASS {
            marks.remove(0);
        }
        // Dropping a mark can only overstate the age. The most crowded one does so least.
        let gap = |&index: &usize| marks[index + 1].time_ms.abs_diff(marks[index - 1].time_ms);
        if marks.len() > MARKS_MAX
            && let Some(crowded) = (1..MARKS_MAX).min_by_key(gap)
        {
            marks.remove(crowded);
        }
    }

    /// Moves past the current replica.
    pub(super) fn finish_replica(&mut self, time_ms: u64) {
        self.move_to(ChunkId(self.chunk().0.wrapping_sub(1)), time_ms);
    }

    /// Blocks.
    pub(super) fn load(disk: &dyn Disk, volume: &Path) -> io::Result<Self> {
        let file = disk.open(&volume.join(NAME), OpenMode::Read, Caching::Buffered)?;
        let mut bytes = [0; FILE_BYTES];
        file.read_at(&mut bytes, 0)?;
        Self::decode(&bytes)
            .ok_or_else(|| io::Error::other(format!("{NAME} is damaged or has a newer format")))
    }

    /// Blocks.
    pub(super) fn save(&self, disk: &dyn Disk, volume: &Path) -> io::Result<()> {
        let file = disk.open(
            &volume.join(NAME),
            OpenMode::CreateOrOpen,
            Caching::Buffered,
        )?;
        file.write_all_at(&self.encode(), 0)
    }

    fn encode(&self) -> [u8; FILE_BYTES] {
        let mut bytes = [0; FILE_BYTES];
        let mut rest = &mut bytes[..COVERED_BYTES];
        rest.put_slice(MAGIC);
        rest.put_u32_le(VERSION);
        rest.put_u32_le(self.marks.len() as u32);
        rest.put_u128_le(self.position);
        rest.put_u64_le(self.offset);
        for mark in &self.marks {
            rest.put_u128_le(mark.position);
            rest.put_u64_le(mark.time_ms);
        }
        let checksum = crc32c(&bytes[..COVERED_BYTES]);
        bytes[COVERED_BYTES..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8; FILE_BYTES]) -> Option<Self> {
        let (covered, mut checksum) = bytes.split_at(COVERED_BYTES);
        let mut rest = covered.strip_prefix(MAGIC)?;
        let (version, count) = (rest.get_u32_le(), rest.get_u32_le() as usize);
        let (position, offset) = (rest.get_u128_le(), rest.get_u64_le());
        let is_valid = checksum.get_u32_le() == crc32c(covered)
            && version == VERSION
            && (1..=MARKS_MAX).contains(&count)
            && position < u128::MAX / 2;
        let marks = (0..count).map(|_| Mark {
            position: rest.get_u128_le(),
            time_ms: rest.get_u64_le(),
        });
        is_valid.then(|| Self {
            position,
            offset,
            marks: marks.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::{ChunkId, Cursor, FILE_BYTES};

    #[test]
    fn the_age_is_never_understated_and_a_damaged_cursor_is_never_read() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut verified_ms = [0; 200];
        let (mut cursor, mut now_ms) = (Cursor::new(ChunkId(u64::MAX), 0), 0);
        for index in (0..200).rev().cycle().take(1000) {
            cursor.move_to(ChunkId(7 * index as u64), now_ms);
            verified_ms[index] = now_ms;
            now_ms += rng.random_range(1..100);
            cursor.finish_replica(now_ms);
            let age_ms = now_ms - verified_ms.iter().min().unwrap();
            assert!((age_ms..=age_ms * 5 / 4).contains(&(now_ms - cursor.oldest_ms())));

            cursor.offset = rng.random();
            let mut bytes = cursor.encode();
            assert_eq!(Cursor::decode(&bytes).as_ref(), Some(&cursor));
            bytes[rng.random_range(0..FILE_BYTES)] ^= rng.random_range(1..=u8::MAX);
            assert_eq!(Cursor::decode(&bytes), None);
        }
    }
}
