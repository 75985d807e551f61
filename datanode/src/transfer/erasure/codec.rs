//! The only user of the Reed-Solomon library. Its results are a stored format: GF(2⁸) with the
//! polynomial 0x11d, where parity `p` has the coefficient `1 / ((K + p) xor j)` for data `j`.

use bytes::Bytes;
use cairn_protocol::messages::storage::Code;
use cairn_protocol::{ErrorCode, Failure, buffer};
use rusty_erasure::{Coder, Matrix};

/// One code, with the fastest kernels that this CPU has.
pub(super) struct Codec(Coder);

fn internal(error: impl std::fmt::Display) -> Failure {
    Failure::new(ErrorCode::Internal, format!("erasure code: {error}"))
}

impl Codec {
    pub fn new(code: Code) -> Result<Self, Failure> {
        let matrix = Matrix::cauchy(code.data as usize, code.parity as usize).map_err(internal)?;
        // `Coder::new` would use no SIMD.
        rusty_erasure::coder(matrix).map(Self).map_err(internal)
    }

    /// Appends the M parity shards to K data shards of equal length.
    pub fn encode(&self, shards: &mut Vec<Bytes>) -> Result<(), Failure> {
        let data = Vec::from_iter(shards.iter().map(|it| &it[..]));
        let mut parity =
            Vec::from_iter((0..self.0.p()).map(|_| buffer::pool().take(data[0].len())));
        let mut outputs = Vec::from_iter(parity.iter_mut().map(|it| &mut it[..]));
        self.0.encode(&data, &mut outputs).map_err(internal)?;
        shards.extend(parity.into_iter().map(|it| it.freeze()));
        Ok(())
    }

    /// Fails unless the first M data shards can be decoded from the rest, which takes every parity.
    pub fn check(&self, shards: &[Bytes]) -> Result<(), Failure> {
        let lost = Vec::from_iter(0..self.0.p());
        let rest = shards
            .iter()
            .enumerate()
            .map(|(index, it)| (index >= lost.len()).then_some(&it[..]));
        let mut decoded = Vec::from_iter(lost.iter().map(|_| buffer::pool().take(shards[0].len())));
        let mut outputs = Vec::from_iter(decoded.iter_mut().map(|it| &mut it[..]));
        self.0
            .recover(&Vec::from_iter(rest), &lost, &mut outputs)
            .map_err(internal)?;
        match decoded
            .iter()
            .zip(shards)
            .all(|(decoded, data)| decoded[..] == data[..])
        {
            true => Ok(()),
            false => Err(internal("the parity does not restore the data")),
        }
    }

    /// Computes the shard `index` from any K others. The caller must verify the result.
    pub fn decode(
        &self,
        shards: &[Option<&[u8]>],
        index: usize,
        output: &mut [u8],
    ) -> Result<(), Failure> {
        self.0
            .recover(shards, &[index], &mut [output])
            .map_err(internal)
    }
}
