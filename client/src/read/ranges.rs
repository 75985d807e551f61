//! Reads many pieces of extents with one request per chunk, and verifies every byte.
//!
//! If such a request fails at every replica, its pieces are
//! read one by one.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use cairn_protocol::limits::READ_RANGES_MAX;
use cairn_protocol::messages::common::DatanodeAddress;
use cairn_protocol::messages::transfer::{ChunkRange, ReadRanges, ReadRangesReply};
use cairn_protocol::{ErrorCode, Failure, Method};
use futures::future::join_all;

use super::extents::PageExtent;
use super::replica::{self, HedgedRead, READ_BYTES, ReplicaRequest};
use crate::context::Core;
use crate::rpc::datanodes::ReadKind;

/// Most requests that one call has in flight.
pub(crate) const REQUESTS_MAX: usize = 64;

/// A range of an extent, of 1 to [`READ_BYTES`] bytes.
#[derive(Clone)]
pub(crate) struct ExtentRange<'a> {
    pub(crate) extent: &'a PageExtent,
    pub(crate) range: Range<u64>,
}

impl ExtentRange<'_> {
    pub(crate) fn len(&self) -> u64 {
        self.range.end - self.range.start
    }
}

/// Returns a result for each piece, as [`replica::read`] would. Cancel-safe.
pub(crate) async fn read(core: &Core, pieces: &[ExtentRange<'_>]) -> Vec<Result<Bytes, Failure>> {
    let Some(cache) = core.disk_cache.get() else {
        return read_remote(core, pieces).await;
    };
    let cached = cache
        .read(
            pieces
                .iter()
                .map(|it| it.extent.in_chunk(&it.range))
                .collect(),
        )
        .await;
    let missing = Vec::from_iter(
        pieces
            .iter()
            .zip(&cached)
            .filter(|it| it.1.is_none())
            .map(|it| it.0.clone()),
    );
    let fetched = read_remote(core, &missing).await;
    let new = Vec::from_iter(missing.iter().zip(&fetched).filter_map(|(piece, result)| {
        let (chunk, range) = piece.extent.in_chunk(&piece.range);
        Some((chunk, range.start, result.clone().ok()?))
    }));
    if !new.is_empty() {
        cache.write(new).await;
    }
    let mut fetched = fetched.into_iter();
    cached
        .into_iter()
        .filter_map(|hit| hit.map(Ok).or_else(|| fetched.next()))
        .collect()
}

async fn read_remote(core: &Core, pieces: &[ExtentRange<'_>]) -> Vec<Result<Bytes, Failure>> {
    let mut results = vec![None; pieces.len()];
    let mut timeout = None;
    let batches = batches(pieces);
    for wave in batches.chunks(REQUESTS_MAX) {
        let reads = wave.iter().map(|batch| read_batch(core, pieces, batch));
        for (batch, read) in wave.iter().zip(join_all(reads).await) {
            for (&index, result) in batch.iter().zip(read) {
                results[index] = Some(result);
            }
        }
    }
    let missing: Vec<usize> = (0..pieces.len())
        .filter(|&index| results[index].is_none())
        .collect();
    for wave in missing.chunks(REQUESTS_MAX) {
        let reads = wave.iter().map(|&index| read_one(core, &pieces[index]));
        for (&index, result) in wave.iter().zip(join_all(reads).await) {
            if let Err(failure) = &result
                && failure.code.is_retryable()
            {
                timeout = Some(failure.clone());
            }
            results[index] = Some(result);
        }
        // Each further wave might wait for the same timeout.
        if timeout.is_some() {
            break;
        }
    }
    let skipped = || Err(timeout.clone().unwrap_or(ErrorCode::Unavailable.into()));
    let results = results.into_iter();
    results.map(|it| it.unwrap_or_else(skipped)).collect()
}

/// Groups the indices of `pieces` into requests: by chunk, within the limits of `ReadRanges`.
fn batches(pieces: &[ExtentRange<'_>]) -> Vec<Vec<usize>> {
    let mut full = Vec::new();
    let mut open: BTreeMap<u64, (u64, Vec<usize>)> = BTreeMap::new();
    for (index, piece) in pieces.iter().enumerate() {
        let (bytes, batch) = open.entry(piece.extent.extent.chunk).or_default();
        if batch.len() == READ_RANGES_MAX || *bytes + piece.len() > READ_BYTES {
            full.push(std::mem::take(batch));
            *bytes = 0;
        }
        *bytes += piece.len();
        batch.push(index);
    }
    full.extend(open.into_values().map(|(_, batch)| batch));
    full
}

async fn read_one(core: &Core, piece: &ExtentRange<'_>) -> Result<Bytes, Failure> {
    replica::read_remote(core, piece.extent, piece.range.clone(), false).await
}

/// Returns a result for each piece of the batch, or none if they must be read one by one.
async fn read_batch(
    core: &Core,
    pieces: &[ExtentRange<'_>],
    batch: &[usize],
) -> Vec<Result<Bytes, Failure>> {
    let first = &pieces[batch[0]];
    if batch.len() == 1 {
        return vec![read_one(core, first).await];
    }
    let members = || batch.iter().map(|&index| &pieces[index]);
    let kind = replica::kind_of(members().map(ExtentRange::len).sum());
    let replicas = core
        .selector
        .order(&core.datanodes, &first.extent.replicas, kind, 0);
    if replicas.is_empty() {
        return Vec::new();
    }

    let range = |piece: &ExtentRange<'_>| ChunkRange {
        offset: piece.extent.extent.offset_in_chunk + piece.range.start,
        length: piece.len() as u32,
        token: piece.extent.token.clone(),
    };
    let request = ReadRanges {
        chunk: first.extent.extent.chunk,
        ranges: members().map(range).collect(),
    };

    let (answer, failed) = HedgedRead::run(core, &replicas, &request, kind).await;
    replica::report(core, failed);
    let Ok(mut payload) = answer else {
        return Vec::new();
    };
    let split = |piece: &ExtentRange<'_>| Ok(payload.split_to(piece.len() as usize));
    members().map(split).collect()
}

impl ReplicaRequest for ReadRanges {
    fn chunk(&self) -> u64 {
        self.chunk
    }

    async fn send(
        &self,
        core: &Core,
        datanode: &DatanodeAddress,
        kind: ReadKind,
    ) -> Result<Bytes, Failure> {
        let called = replica::call(core, datanode, kind, Method::ReadRanges, self).await;
        let (header, payload) = called?;
        verify(self, &header, &payload)?;
        Ok(payload)
    }
}

/// Checks that the payload is as long as all ranges together, and that all of it matches its CRCs.
fn verify(request: &ReadRanges, header: &ReadRangesReply, payload: &[u8]) -> Result<(), Failure> {
    let expected: u64 = request.ranges.iter().map(|it| u64::from(it.length)).sum();
    if payload.len() as u64 != expected {
        let message = format!("{} bytes instead of {expected}", payload.len());
        return Err(Failure::new(ErrorCode::Malformed, message));
    }
    let describe = |at| format!("byte {at} of a read of chunk {:016x}", request.chunk);
    replica::verify_blocks(&header.block_lengths, &header.block_crcs, payload, describe)
}

#[cfg(test)]
mod tests {
    use cairn_protocol::checksum::crc32c;
    use cairn_protocol::messages::transfer::{ChunkRange, ReadRanges, ReadRangesReply};
    use prost::Message;
    use rand::{RngExt, SeedableRng};

    use super::verify;

    #[test]
    fn a_damaged_reply_never_yields_other_bytes() {
        let mut rng = rand::rngs::StdRng::seed_from_u64(1);
        for _ in 0..5000 {
            let mut request = ReadRanges::default();
            let (mut header, mut payload) = (ReadRangesReply::default(), Vec::new());
            for _ in 0..rng.random_range(1..6) {
                let length = rng.random_range(1..40);
                let bytes: Vec<u8> = (0..length).map(|_| rng.random()).collect();
                for block in bytes.chunks(rng.random_range(1..50)) {
                    header.block_lengths.push(block.len() as u32);
                    header.block_crcs.push(crc32c(block));
                }
                payload.extend(bytes);
                request.ranges.push(ChunkRange {
                    length,
                    ..ChunkRange::default()
                });
            }
            verify(&request, &header, &payload).unwrap();

            let mut parts = [header.encode_to_vec(), payload.clone()];
            let part = &mut parts[rng.random_range(0..2)];
            let at = rng.random_range(0..part.len());
            match rng.random_range(0..3) {
                0 => part[at] ^= rng.random_range(1..=255),
                1 => part.truncate(at),
                _ => part.insert(at, rng.random()),
            }
            if let Ok(damaged) = ReadRangesReply::decode(&*parts[0])
                && verify(&request, &damaged, &parts[1]).is_ok()
            {
                assert_eq!((damaged, &parts[1]), (header, &payload));
            }
        }
    }
}
