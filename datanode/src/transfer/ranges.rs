//! Reads of many ranges of one chunk in one request.
//!
//! Ranges that lie close together share a disk read. Each range is then cut out of its checksum
//! blocks, so the reply holds exactly the bytes that were requested.

use std::ops::Range;

use cairn_protocol::buffer;
use cairn_protocol::ids::ChunkId;
use cairn_protocol::limits::{BUFFER_BYTES, READ_RANGES_MAX};
use cairn_protocol::messages::transfer::{ReadRanges, ReadRangesReply};
use cairn_protocol::rpc::{Reply, Request};
use cairn_protocol::{ErrorCode, Failure};

use super::checksummed::Checksummed;
use super::sender::{authorize, cut, mismatch, must_decode};
use super::{Decoder, Transfer};
use crate::chunk_store::BlockChecksum;
use crate::replicas::{Blocks, Replicas};

/// Reading a gap of up to this size costs less than a second disk read.
const GAP_BYTES_MAX: u64 = 16 << 10;

/// Answers `ReadRanges`.
pub(crate) async fn read_ranges(
    transfer: &Transfer,
    decoder: &Decoder,
    request: &Request,
) -> Result<Reply, Failure> {
    let result = serve(transfer, decoder, request).await;
    match &result {
        Ok(reply) => transfer.metrics.read(reply.payload.len()),
        Err(failure) => transfer.metrics.read_failed(failure),
    }
    result
}

async fn serve(
    transfer: &Transfer,
    decoder: &Decoder,
    request: &Request,
) -> Result<Reply, Failure> {
    let request: ReadRanges = request.decode()?;
    let count = request.ranges.len();
    let bytes: u64 = request.ranges.iter().map(|it| u64::from(it.length)).sum();
    if !(1..=READ_RANGES_MAX).contains(&count)
        || bytes > BUFFER_BYTES as u64
        || request.ranges.iter().any(|range| range.length == 0)
    {
        let text = format!(
            "{count} ranges of {bytes} bytes: a read has 1 to {READ_RANGES_MAX} ranges, \
             none of them empty, and at most {BUFFER_BYTES} bytes"
        );
        return Err(Failure::new(ErrorCode::InvalidArgument, text));
    }
    let chunk = ChunkId(request.chunk);
    let known = transfer.cluster.known()?;
    let mut ranges = Vec::with_capacity(count);
    let mut is_decoded = true;
    for range in &request.ranges {
        let grant = authorize(&known, &range.token, chunk, range.offset, range.length)?;
        is_decoded = is_decoded && must_decode(transfer, &grant);
        // Cannot overflow: the grant covers it.
        ranges.push(range.offset..range.offset + u64::from(range.length));
    }
    if is_decoded {
        let Checksummed {
            payload,
            lengths,
            crcs,
        } = Checksummed::new(Box::pin(decoder.read(chunk, &ranges)).await?);
        let header = ReadRangesReply {
            block_lengths: lengths,
            block_crcs: crcs,
        };
        return Ok(Reply::new(&header).with_payload(payload));
    }
    let read = move |replicas: &Replicas| read_blocking(replicas, chunk, &ranges);
    match transfer.reads.run(chunk, count, bytes, None, read).await? {
        Ok(reply) => Ok(reply),
        Err(block) => Err(mismatch(transfer, chunk, block).await),
    }
}

/// Blocks for the disk. The inner error is a block that had to be cut and does not match its CRC.
fn read_blocking(
    replicas: &Replicas,
    chunk: ChunkId,
    ranges: &[Range<u64>],
) -> Result<Result<Reply, BlockChecksum>, Failure> {
    let mut positions = Vec::with_capacity(ranges.len());
    let mut total = 0;
    for range in ranges {
        positions.push(total);
        total += (range.end - range.start) as usize;
    }
    let mut payload = buffer::pool().take(total);
    let mut checksums = vec![Vec::new(); ranges.len()];
    for (span, members) in spans(ranges) {
        let found = replicas.read_blocking(chunk, span)?;
        for index in members {
            let range = &ranges[index];
            let part = match cut(covering(&found, range), range.clone()) {
                Ok(part) => part,
                Err(block) => return Ok(Err(block)),
            };
            // A pooled buffer holds old bytes, so every byte of it must be overwritten.
            if part.bytes.len() as u64 != range.end - range.start {
                let text = format!("chunk {chunk}: the checksum blocks do not cover {range:?}");
                return Err(Failure::new(ErrorCode::Internal, text));
            }
            payload[positions[index]..][..part.bytes.len()].copy_from_slice(&part.bytes);
            checksums[index] = part.blocks;
        }
    }
    let blocks = || checksums.iter().flatten();
    let header = ReadRangesReply {
        block_lengths: blocks().map(|block| block.length).collect(),
        block_crcs: blocks().map(|block| block.crc32c).collect(),
    };
    Ok(Ok(Reply::new(&header).with_payload(payload.freeze())))
}

/// The disk reads that cover `ranges`, each with the indices of the ranges inside it.
fn spans(ranges: &[Range<u64>]) -> Vec<(Range<u64>, Vec<usize>)> {
    let mut order: Vec<usize> = (0..ranges.len()).collect();
    order.sort_by_key(|&index| ranges[index].start);
    let mut spans: Vec<(Range<u64>, Vec<usize>)> = Vec::new();
    for index in order {
        let range = &ranges[index];
        match spans.last_mut() {
            Some((span, members))
                if range.start.saturating_sub(span.end) <= GAP_BYTES_MAX
                    && range.end - span.start <= BUFFER_BYTES as u64 =>
            {
                span.end = span.end.max(range.end);
                members.push(index);
            }
            _ => spans.push((range.clone(), vec![index])),
        }
    }
    spans
}

/// `found` with only the blocks that intersect `range`.
fn covering(found: &Blocks, range: &Range<u64>) -> Blocks {
    let first = found.blocks.partition_point(|it| it.end() <= range.start);
    let end = found.blocks.partition_point(|it| it.offset < range.end);
    Blocks {
        offset: found.offset,
        bytes: found.bytes.clone(),
        blocks: found.blocks[first..end].to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::{GAP_BYTES_MAX, spans};

    #[test]
    fn ranges_that_lie_close_together_share_a_disk_read() {
        let far = 31 + GAP_BYTES_MAX;
        assert_eq!(
            spans(&[far..far + 1, 10..30, 0..10, 12..14]),
            [(0..30, vec![2, 1, 3]), (far..far + 1, vec![0])]
        );
    }

    #[test]
    fn a_disk_read_fits_a_buffer() {
        let half = 1 << 19;
        assert_eq!(spans(&[0..half, half + 1..2 * half + 1]).len(), 2);
    }
}
