//! Reads the content of a new stripe from its sources.
//!
//! The bytes keep their checksum blocks. So each target verifies its fragment against the CRCs
//! of the original writers, and reading a small file still verifies only that file.

use std::ops::Range;

use bytes::Bytes;
use cairn_protocol::limits::READ_RANGES_MAX;
use cairn_protocol::messages::common::DatanodeAddress;
use cairn_protocol::messages::datanode::{CopyPiece, CopySource};
use cairn_protocol::messages::stripe::EncodeStripe;
use cairn_protocol::messages::transfer::{ChunkRange, PacketHeader, ReadRanges, ReadRangesReply};
use cairn_protocol::rpc::Peers;
use cairn_protocol::{ErrorCode, Failure, Method};

use super::READ_TIMEOUT;
use crate::changes::Changes;
use crate::transfer::Packet;
use crate::transfer::checksummed::Checksummed;

/// Blocks that are on average less than half of this are replaced, to bound their overhead.
const SMALL_BLOCK_BYTES: usize = 4096;

/// The pieces of an instruction as one sequence of bytes, followed by zeros.
pub(super) struct Content<'a> {
    order: &'a EncodeStripe,
    /// Where each piece ends in the sequence.
    ends: Vec<u64>,
    peers: &'a Peers,
    changes: &'a Changes,
}

impl<'a> Content<'a> {
    pub fn new(
        order: &'a EncodeStripe,
        peers: &'a Peers,
        changes: &'a Changes,
    ) -> Result<Self, Failure> {
        let (mut ends, mut end, mut is_valid) = (Vec::new(), 0_u64, true);
        for piece in &order.pieces {
            is_valid &= (piece.source_index as usize) < order.sources.len()
                && piece.offset.checked_add(piece.length) > Some(piece.offset);
            end = end.saturating_add(piece.length);
            ends.push(end);
        }
        if !is_valid || end != order.stripe.length {
            return Err(Failure::new(
                ErrorCode::InvalidArgument,
                "the pieces do not make up the stripe",
            ));
        }
        Ok(Self {
            order,
            ends,
            peers,
            changes,
        })
    }

    /// Reads at most 1 MiB.
    pub async fn read(&self, range: Range<u64>) -> Result<Checksummed, Failure> {
        let (mut parts, mut next) = (Vec::new(), range.start);
        let (end, mut limit) = (
            range.end.min(self.order.stripe.length),
            range.end - range.start,
        );
        while next < end {
            match self.read_some(next..end.min(next + limit)).await {
                Ok(part) => {
                    next += part.payload.len() as u64;
                    limit = (2 * limit).min(end);
                    parts.push(part);
                }
                // The replicas may be damaged in different places, or have too many blocks for a reply.
                Err(failure) if limit > 1 && !failure.code.is_retryable() => {
                    limit = limit.div_ceil(16)
                }
                Err(failure) => return Err(failure),
            }
        }
        if next < range.end {
            parts.push(Checksummed::new(
                vec![0; (range.end - next) as usize].into(),
            ));
        }
        let joined = Checksummed::join(parts);
        if joined.lengths.len() <= 2 * joined.payload.len().div_ceil(SMALL_BLOCK_BYTES) {
            return Ok(joined);
        }
        verify(&joined)?;
        Ok(Checksummed::with_blocks_of(
            SMALL_BLOCK_BYTES,
            joined.payload,
        ))
    }

    /// Reads as much of the start of `range` as one request to one source can.
    async fn read_some(&self, range: Range<u64>) -> Result<Checksummed, Failure> {
        let first = self.ends.partition_point(|end| *end <= range.start);
        let index = self.order.pieces[first].source_index;
        let source: &CopySource = &self.order.sources[index as usize];
        let token = Bytes::copy_from_slice(&source.token);
        let clip = |(piece, &end): (&CopyPiece, &u64)| {
            let start = end - piece.length;
            (piece.source_index == index && start < range.end).then(|| ChunkRange {
                offset: piece.offset + range.start.saturating_sub(start),
                length: (end.min(range.end) - start.max(range.start)) as u32,
                token: token.clone(),
            })
        };
        let pieces = self.order.pieces[first..].iter().zip(&self.ends[first..]);
        let request = ReadRanges {
            chunk: source.chunk,
            ranges: pieces.map_while(clip).take(READ_RANGES_MAX).collect(),
        };
        let mut last = Failure::new(ErrorCode::Unavailable, "a source has no replica");
        for replica in &source.sources {
            last = match self.fetch(&replica.datanode, &request).await {
                Ok(part) => return Ok(part),
                Err(failure) => failure,
            };
            if last.code.is_about_bytes() {
                self.changes.note_source(
                    source.chunk.into(),
                    replica.datanode.datanode.into(),
                    last.code,
                );
            }
        }
        Err(last)
    }

    async fn fetch(
        &self,
        datanode: &DatanodeAddress,
        request: &ReadRanges,
    ) -> Result<Checksummed, Failure> {
        let call = self.peers.call_typed::<ReadRangesReply>(
            &datanode.address,
            Method::ReadRanges.into(),
            request,
            Bytes::new(),
            READ_TIMEOUT,
        );
        let (reply, payload) = call.await.map_err(|error| error.failure)?;
        if payload.len()
            != request
                .ranges
                .iter()
                .map(|it| it.length as usize)
                .sum::<usize>()
        {
            return Err(Failure::new(
                ErrorCode::Malformed,
                "the reply lacks the requested ranges",
            ));
        }
        let part = Checksummed {
            payload,
            lengths: reply.block_lengths,
            crcs: reply.block_crcs,
        };
        verify(&part).map(|()| part)
    }
}

fn verify(part: &Checksummed) -> Result<(), Failure> {
    let header = PacketHeader {
        block_lengths: part.lengths.clone(),
        block_crcs: part.crcs.clone(),
        ..PacketHeader::default()
    };
    Packet::verified(header, part.payload.clone()).map(drop)
}
