//! The end of every fragment of a stripe. The stripe's record has its CRC.
//!
//! ```text
//! 0   version   u32  1
//! 4   K         u16
//! 6   M         u16
//! 8   chunk     u64  the coded chunk
//! 16  length    u64  of the coded chunk
//! 24  CRC32C    u32  of cell 0 of each fragment, then of cell 1 of each, and so on
//! ```
//! All integers are little-endian.

use bytes::{BufMut, Bytes};
use cairn_protocol::checksum::crc32c;
use cairn_protocol::messages::stripe::Stripe;
use cairn_protocol::stripe::{CELL_BYTES, TRAILER_HEADER_BYTES};

const VERSION: u32 = 1;

/// A trailer that is being built, or that matched its stripe.
pub(super) struct Trailer {
    bytes: Vec<u8>,
    width: usize,
}

impl Trailer {
    /// A trailer without cells.
    pub fn new(stripe: &Stripe) -> Self {
        let mut bytes = Vec::new();
        bytes.put_u32_le(VERSION);
        bytes.put_u16_le(stripe.code.data as u16);
        bytes.put_u16_le(stripe.code.parity as u16);
        bytes.put_u64_le(stripe.chunk);
        bytes.put_u64_le(stripe.length);
        Self {
            bytes,
            width: stripe.code.width(),
        }
    }

    /// Adds the next cells of all fragments.
    pub fn extend(&mut self, shards: &[Bytes]) {
        for start in (0..shards[0].len()).step_by(CELL_BYTES as usize) {
            for shard in shards {
                let end = shard.len().min(start + CELL_BYTES as usize);
                self.bytes.put_u32_le(crc32c(&shard[start..end]));
            }
        }
    }

    /// `None` unless `bytes` are exactly the trailer of this stripe.
    pub fn parse(stripe: &Stripe, bytes: &[u8]) -> Option<Self> {
        let Self {
            bytes: header,
            width,
        } = Self::new(stripe);
        let is_valid = bytes.len() as u64 == stripe.fragment_len() - stripe.body_len()
            && bytes.starts_with(&header)
            && crc32c(bytes) == stripe.trailer_crc;
        is_valid.then(|| Self {
            bytes: bytes.to_vec(),
            width,
        })
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Whether `content` is this cell of this fragment.
    pub fn matches(&self, fragment: usize, cell: u64, content: &[u8]) -> bool {
        let at = TRAILER_HEADER_BYTES as usize + 4 * (cell as usize * self.width + fragment);
        self.bytes.get(at..at + 4) == Some(&crc32c(content).to_le_bytes())
    }
}
