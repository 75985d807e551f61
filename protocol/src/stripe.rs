//! The geometry of a coded chunk.
//!
//! With `F` the length divided by K and rounded up to 4 KiB, data fragment `i` holds the bytes from
//! `i * F` to `(i + 1) * F`, padded with zeros. Each fragment is this body and then the trailer.

use std::ops::Range;

use crate::ids::ChunkId;
use crate::messages::stripe::Stripe;
use crate::{ErrorCode, Failure};

/// The unit of decoding. The trailer has a CRC for each cell of each fragment.
pub const CELL_BYTES: u64 = 64 << 10;
/// The part of the trailer before the CRCs.
pub const TRAILER_HEADER_BYTES: u64 = 24;
/// The epoch of every fragment.
pub const FRAGMENT_EPOCH: u64 = 1;
/// The longest coded chunk.
pub const LENGTH_MAX: u64 = 128 << 20;
const BODY_ALIGNMENT: u64 = 4096;

impl Stripe {
    /// Fails unless the stripe is within the limits. All other methods assume that it is.
    pub fn check(&self) -> Result<(), Failure> {
        self.code.check()?;
        if (1..=LENGTH_MAX).contains(&self.length) && self.chunk < u64::MAX / 2 {
            return Ok(());
        }
        let message = format!(
            "a stripe of {} bytes; the limit is {LENGTH_MAX}",
            self.length
        );
        Err(Failure::new(ErrorCode::InvalidArgument, message))
    }

    /// The length of a fragment without its trailer.
    pub fn body_len(&self) -> u64 {
        self.length
            .div_ceil(self.code.data.into())
            .next_multiple_of(BODY_ALIGNMENT)
    }

    /// The number of cells in a body. The last one may be short.
    pub fn cell_count(&self) -> u64 {
        self.body_len().div_ceil(CELL_BYTES)
    }

    /// The length of a fragment with its trailer.
    pub fn fragment_len(&self) -> u64 {
        self.body_len() + TRAILER_HEADER_BYTES + 4 * self.cell_count() * self.code.width() as u64
    }

    /// The length of all fragments together.
    pub fn stored_bytes(&self) -> u64 {
        self.fragment_len() * self.code.width() as u64
    }

    /// The id of a fragment. The data fragments come first.
    pub fn fragment(&self, index: usize) -> ChunkId {
        ChunkId(self.chunk + 1 + index as u64)
    }

    /// The ids of all fragments.
    pub fn fragments(self) -> impl Iterator<Item = ChunkId> {
        (0..self.code.width()).map(move |index| self.fragment(index))
    }

    /// The inverse of [`Self::fragment`].
    pub fn index_of(&self, fragment: ChunkId) -> Option<usize> {
        self.fragments().position(|id| id == fragment)
    }

    /// Cuts a range of the coded chunk into ranges of data fragments, each with its index.
    pub fn split(self, range: Range<u64>) -> impl Iterator<Item = (usize, Range<u64>)> {
        let body = self.body_len();
        (range.start / body..range.end.div_ceil(body)).map(move |index| {
            let base = index * body;
            (
                index as usize,
                range.start.saturating_sub(base)..body.min(range.end - base),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_covers_every_range_near_a_boundary_exactly() {
        let stripe = Stripe {
            chunk: 7,
            code: "rs-3-2".parse().unwrap(),
            length: 20_000,
            trailer_crc: 0,
        };
        assert_eq!((stripe.body_len(), stripe.fragment_len()), (8192, 8236));
        let edges = [
            0, 1, 8191, 8192, 8193, 16_383, 16_384, 16_385, 19_999, 20_000,
        ];
        for (index, &start) in edges.iter().enumerate() {
            for &end in &edges[index + 1..] {
                let mut next = start;
                for (fragment, part) in stripe.split(start..end) {
                    assert!(fragment < 3 && !part.is_empty() && part.end <= 8192);
                    assert_eq!(fragment as u64 * 8192 + part.start, next);
                    next += part.end - part.start;
                }
                assert_eq!(next, end);
            }
        }
    }
}
