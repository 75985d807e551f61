//! One file of the disk cache: parts of 4 MiB of a chunk. All functions block.
//!
//! ```text
//! 0       the bytes, each at its offset in the segment, with holes between them
//! 4 MiB   records, in the order of writing: start: u32, end: u32, CRC32C: u32 (little-endian)
//! ```
//!
//! A record's CRC covers the file's name, its start and end, and its bytes. Nothing is synced or
//! ordered: whatever a crash leaves either passes that check or is a miss.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use cairn_protocol::checksum::Crc32c;

pub(super) const SEGMENT_BYTES: u64 = 4 << 20;
/// The most bytes under one CRC, which a small read has to verify.
const BLOCK_BYTES: usize = 64 << 10;
const RECORD_BYTES: usize = 12;
const TABLE_BYTES_MAX: u64 = 16_384 * RECORD_BYTES as u64;

pub(super) struct Segment<'a> {
    pub(super) file: File,
    pub(super) name: &'a str,
}

impl Segment<'_> {
    /// Fills `out` from `offset`. Returns false if some bytes are not cached, and fails on damage.
    pub(super) fn read(&self, offset: usize, out: &mut [u8]) -> io::Result<bool> {
        let limit = offset + out.len();
        let mut records = self.records()?;
        records.retain(|&(start, end, _)| start < limit && end > offset);
        records.sort_unstable();
        let mut at = offset;
        for (start, end, crc) in records {
            if start > at || at == limit {
                break;
            } else if end <= at {
                continue;
            }
            let stop = end.min(limit);
            let target = &mut out[at - offset..stop - offset];
            if (start, end) == (at, stop) {
                self.read_block(start, crc, target)?;
            } else {
                let mut block = vec![0; end - start];
                self.read_block(start, crc, &mut block)?;
                target.copy_from_slice(&block[at - start..stop - start]);
            }
            at = stop;
        }
        Ok(at == limit)
    }

    /// Writers of the same range write the same bytes, so only the table needs the lock.
    pub(super) fn write(&self, offset: usize, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, offset as u64)?;
        let mut records = Vec::new();
        for (start, block) in (offset..)
            .step_by(BLOCK_BYTES)
            .zip(bytes.chunks(BLOCK_BYTES))
        {
            let fields = [
                start as u32,
                (start + block.len()) as u32,
                self.crc(start, block),
            ];
            records.extend(fields.into_iter().flat_map(u32::to_le_bytes));
        }
        self.file.lock()?;
        match self.table_bytes()? {
            TABLE_BYTES_MAX => Ok(()),
            length => self.file.write_all_at(&records, SEGMENT_BYTES + length),
        }
    }

    fn table_bytes(&self) -> io::Result<u64> {
        let length = self
            .file
            .metadata()?
            .len()
            .saturating_sub(SEGMENT_BYTES)
            .min(TABLE_BYTES_MAX);
        Ok(length - length % RECORD_BYTES as u64)
    }

    fn records(&self) -> io::Result<Vec<(usize, usize, u32)>> {
        let mut table = vec![0; self.table_bytes()? as usize];
        self.file.read_exact_at(&mut table, SEGMENT_BYTES)?;
        let decode = |fields: &[[u8; 4]; 3]| {
            let [start, end, crc] = fields.map(u32::from_le_bytes);
            match (1..=BLOCK_BYTES).contains(&(end.saturating_sub(start) as usize)) {
                true => Ok((start as usize, end as usize, crc)),
                false => Err(self.damaged()),
            }
        };
        table
            .as_chunks()
            .0
            .as_chunks()
            .0
            .iter()
            .map(decode)
            .collect()
    }

    fn read_block(&self, start: usize, crc: u32, block: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(block, start as u64)?;
        if self.crc(start, block) == crc {
            Ok(())
        } else {
            Err(self.damaged())
        }
    }

    fn crc(&self, start: usize, block: &[u8]) -> u32 {
        let mut crc = Crc32c::new();
        crc.update(self.name.as_bytes());
        crc.update(&(start as u32).to_le_bytes());
        crc.update(&((start + block.len()) as u32).to_le_bytes());
        crc.update(block);
        crc.value()
    }

    fn damaged(&self) -> io::Error {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{} is damaged", self.name),
        )
    }
}
