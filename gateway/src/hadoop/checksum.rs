//! HDFS's default checksum, `MD5-of-…MD5-of-512CRC32C`: the CRC32C of each 512 bytes, the MD5 of those
//! of a block, and the MD5 of those of all blocks. The last input is padded with zeros to a power of two
//! of at least 32 bytes, because HDFS hashes all of a buffer that grows so. A file may have
//! another [`CrcFormat`].

use md5::{Digest, Md5};

use super::crc::CrcFormat;

/// Bytes under one CRC, by default.
pub(crate) const BYTES_PER_CRC: usize = 512;

/// The checksum of HDFS, as far as it has come.
pub(crate) struct Sums {
    format: CrcFormat,
    block_bytes: u64,
    length: u64,
    /// The first bytes of a group under one CRC.
    rest: Vec<u8>,
    block: Md5,
    file: Md5,
    /// Bytes of MD5s of blocks in `file`.
    file_bytes: u64,
}

/// The buffer in which HDFS gathers the MD5s of blocks is at least so long.
const BUFFER_MIN: u64 = 32;

impl Sums {
    pub(crate) fn new(block_bytes: u64, format: CrcFormat) -> Self {
        Self {
            format,
            block_bytes: block_bytes.max(1),
            length: 0,
            rest: Vec::new(),
            block: Md5::new(),
            file: Md5::new(),
            file_bytes: 0,
        }
    }

    pub(crate) fn add(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let in_block = self.length % self.block_bytes;
            if in_block == 0 && self.length > 0 {
                self.end_block();
            }
            let in_group = (self.format.bytes_per_crc - self.rest.len()) as u64;
            let in_group = in_group.min(self.block_bytes - in_block) as usize;
            let (group, others) = bytes.split_at(bytes.len().min(in_group));
            self.length += group.len() as u64;
            if self.rest.is_empty() && group.len() == self.format.bytes_per_crc {
                self.block.update(self.format.kind.of(group).to_be_bytes());
            } else {
                self.rest.extend_from_slice(group);
                if self.rest.len() == self.format.bytes_per_crc {
                    self.end_group();
                }
            }
            bytes = others;
        }
    }

    fn end_group(&mut self) {
        self.block
            .update(self.format.kind.of(&self.rest).to_be_bytes());
        self.rest.clear();
    }

    /// The MD5 of the CRCs of all bytes so far, which must be no more than one block.
    pub(crate) fn finish_block(mut self) -> Vec<u8> {
        if !self.rest.is_empty() {
            self.end_group();
        }
        self.block.finalize().to_vec()
    }

    fn end_block(&mut self) {
        if !self.rest.is_empty() {
            self.end_group();
        }
        let block = self.block.finalize_reset();
        self.file.update(block);
        self.file_bytes += block.len() as u64;
    }

    /// The rest of the buffer. A zero at a time: it is as long as the MD5s at most, and nobody has that many.
    fn fill(&mut self) {
        let buffer = self.file_bytes.next_power_of_two().max(BUFFER_MIN);
        for _ in self.file_bytes..buffer {
            self.file.update([0]);
        }
    }

    /// Name and bytes: how many bytes per CRC, how many CRCs per block (0 if there is one block only), the MD5.
    pub(crate) fn finish(mut self) -> (String, Vec<u8>) {
        if self.length == 0 {
            // What HDFS tells of an empty file, ever since.
            let mut bytes = vec![0; 12];
            bytes.extend_from_slice(&Md5::digest([0; 32]));
            return ("MD5-of-0MD5-of-0CRC32".to_owned(), bytes);
        }
        let CrcFormat {
            kind,
            bytes_per_crc,
        } = self.format;
        let crcs = if self.length > self.block_bytes {
            self.block_bytes.div_ceil(bytes_per_crc as u64)
        } else {
            0
        };
        self.end_block();
        self.fill();
        let mut bytes = (bytes_per_crc as u32).to_be_bytes().to_vec();
        bytes.extend_from_slice(&crcs.to_be_bytes());
        bytes.extend_from_slice(&self.file.finalize());
        (
            format!("MD5-of-{crcs}MD5-of-{bytes_per_crc}{}", kind.name()),
            bytes,
        )
    }
}

#[cfg(test)]
mod tests {
    use cairn_protocol::checksum::crc32c;
    use md5::{Digest, Md5};

    use super::{CrcFormat, Sums};
    use crate::status::hex;

    fn of(content: &[u8], piece: usize, block: u64) -> (String, String) {
        let mut sums = Sums::new(block, CrcFormat::DEFAULT);
        for piece in content.chunks(piece) {
            sums.add(piece);
        }
        let (algorithm, bytes) = sums.finish();
        assert_eq!(bytes.len(), 28);
        (algorithm, hex(&bytes))
    }

    #[test]
    fn an_empty_file_has_the_sum_that_hdfs_gives_it() {
        let (algorithm, bytes) = of(b"", 1, 1 << 20);
        assert_eq!(algorithm, "MD5-of-0MD5-of-0CRC32");
        assert_eq!(
            bytes,
            "00000000000000000000000070bc8f4b72a86921468bf8e8441dce51"
        );
    }

    #[test]
    fn sums_are_those_of_the_definition_however_the_bytes_come() {
        let content: Vec<u8> = (0..5_000_u32).map(|index| (index % 251) as u8).collect();
        let block = |bytes: &[u8]| {
            let crcs = bytes
                .chunks(512)
                .flat_map(|group| crc32c(group).to_be_bytes());
            Md5::digest(crcs.collect::<Vec<u8>>()).to_vec()
        };
        let of_all = |blocks: usize| {
            let mut all: Vec<u8> = content.chunks(blocks).flat_map(block).collect();
            // One MD5 in a buffer for two, three in one for four.
            all.resize(if all.len() == 16 { 32 } else { 64 }, 0);
            hex(&Md5::digest(all))
        };
        let (one, many) = (of_all(5_000), of_all(2_048));
        for piece in [1, 511, 512, 513, 1000, 2048, 5000] {
            let (algorithm, bytes) = of(&content, piece, 1 << 20);
            assert_eq!(algorithm, "MD5-of-0MD5-of-512CRC32C");
            assert_eq!(bytes, format!("000002000000000000000000{one}"), "{piece}");
            let (algorithm, bytes) = of(&content, piece, 2048);
            assert_eq!(algorithm, "MD5-of-4MD5-of-512CRC32C");
            assert_eq!(bytes, format!("000002000000000000000004{many}"), "{piece}");
            let (_, bytes) = of(&content, piece, 1300);
            assert_eq!(bytes, format!("000002000000000000000003{}", of_all(1300)));
        }
        // Exactly one block is one block.
        let (algorithm, _) = of(&content[..2048], 100, 2048);
        assert_eq!(algorithm, "MD5-of-0MD5-of-512CRC32C");
    }
}
