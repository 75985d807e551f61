//! Collects cells until a range of one fragment can be restored. It chooses the sources for each
//! cell separately, and checks every input and every result against the trailer (I15).

use std::ops::Range;

use bytes::Bytes;
use cairn_protocol::messages::stripe::Stripe;
use cairn_protocol::stripe::CELL_BYTES;
use cairn_protocol::{ErrorCode, Failure, buffer};

use super::codec::Codec;
use super::trailer::Trailer;

/// The verified cells of all fragments in one range.
pub(super) struct CellGrid<'a> {
    stripe: Stripe,
    trailer: &'a Trailer,
    /// The fragment to restore.
    wanted: usize,
    range: Range<u64>,
    /// By cell, then by fragment.
    rows: Vec<Vec<Option<Bytes>>>,
}

impl<'a> CellGrid<'a> {
    /// `range` consists of whole cells.
    pub fn new(stripe: Stripe, trailer: &'a Trailer, wanted: usize, range: Range<u64>) -> Self {
        let count = (range.end - range.start).div_ceil(CELL_BYTES) as usize;
        Self {
            stripe,
            trailer,
            wanted,
            range,
            rows: vec![vec![None; stripe.code.width()]; count],
        }
    }

    /// Keeps the intact cells of a fragment's range, and returns whether all were intact.
    pub fn add(&mut self, fragment: usize, bytes: &Bytes) -> bool {
        let mut is_intact = true;
        let rows = (self.range.start / CELL_BYTES..).zip(&mut self.rows);
        for ((cell, row), content) in rows.zip(bytes.chunks(CELL_BYTES as usize)) {
            match self.trailer.matches(fragment, cell, content) {
                true => row[fragment] = Some(bytes.slice_ref(content)),
                false => is_intact = false,
            }
        }
        is_intact
    }

    /// How many more of the other fragments are needed, at least.
    pub fn deficit(&self) -> usize {
        let lacking = self.rows.iter().filter(|row| row[self.wanted].is_none());
        let present = lacking.map(|row| row.iter().flatten().count()).min();
        present.map_or(0, |count| {
            (self.stripe.code.data as usize).saturating_sub(count)
        })
    }

    /// Returns the range of the wanted fragment, and how many of its bytes were decoded.
    pub fn restore(&self, codec: &Codec) -> Result<(Bytes, usize), Failure> {
        let mut output = buffer::pool().take((self.range.end - self.range.start) as usize);
        let mut decoded_bytes = 0;
        let rows = (self.range.start / CELL_BYTES..).zip(&self.rows);
        for ((cell, row), output) in rows.zip(output.chunks_mut(CELL_BYTES as usize)) {
            if let Some(content) = &row[self.wanted] {
                output.copy_from_slice(content);
                continue;
            }
            codec.decode(
                &Vec::from_iter(row.iter().map(Option::as_deref)),
                self.wanted,
                output,
            )?;
            if !self.trailer.matches(self.wanted, cell, output) {
                let fragment = self.stripe.fragment(self.wanted);
                tracing::error!(%fragment, cell, "a decoded cell does not match the trailer");
                let message = format!("decoded cell {cell} of fragment {fragment}");
                return Err(Failure::new(ErrorCode::ChecksumMismatch, message));
            }
            decoded_bytes += output.len();
        }
        Ok((output.freeze(), decoded_bytes))
    }
}
