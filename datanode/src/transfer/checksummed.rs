//! Bytes with their checksum blocks, in the form that packets and replies have.

use bytes::Bytes;
use cairn_protocol::checksum::crc32c;

use crate::chunk_store::CHECKSUM_BLOCK_MAX;

/// A payload, and the blocks that make it up.
#[derive(Clone)]
pub(super) struct Checksummed {
    pub payload: Bytes,
    pub lengths: Vec<u32>,
    pub crcs: Vec<u32>,
}

impl Checksummed {
    /// Computes blocks of the largest size.
    pub fn new(payload: Bytes) -> Self {
        Self::with_blocks_of(CHECKSUM_BLOCK_MAX, payload)
    }

    pub fn with_blocks_of(block_bytes: usize, payload: Bytes) -> Self {
        let (lengths, crcs) = payload
            .chunks(block_bytes)
            .map(|it| (it.len() as u32, crc32c(it)))
            .unzip();
        Self {
            payload,
            lengths,
            crcs,
        }
    }

    /// Concatenates the parts, and keeps their blocks.
    pub fn join(mut parts: Vec<Self>) -> Self {
        if parts.len() == 1 {
            return parts.remove(0);
        }
        Self {
            payload: Vec::from_iter(parts.iter().map(|it| &it.payload[..]))
                .concat()
                .into(),
            lengths: parts.iter().flat_map(|it| &it.lengths).copied().collect(),
            crcs: parts.iter().flat_map(|it| &it.crcs).copied().collect(),
        }
    }
}
