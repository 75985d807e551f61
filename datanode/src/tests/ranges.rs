//! Reads of many ranges in one request.

use std::os::unix::fs::FileExt;

use bytes::Bytes;
use cairn_protocol::checksum::crc32c;
use cairn_protocol::messages::transfer::{ChunkRange, ReadRanges, ReadRangesReply};
use cairn_protocol::token::GrantKind;
use cairn_protocol::{ErrorCode, Method};

use super::harness::{Cluster, data};
use super::namenode::TIMEOUT;

/// A range of chunk 1 with a token for exactly that range.
fn range(cluster: &Cluster, offset: u64, length: u32) -> ChunkRange {
    let len = length.into();
    ChunkRange {
        offset,
        length,
        token: cluster.token(1, GrantKind::Read { offset, len }).into(),
    }
}

/// Returns the payload after verifying it.
async fn read(cluster: &Cluster, ranges: Vec<ChunkRange>) -> Result<Bytes, ErrorCode> {
    let request = ReadRanges { chunk: 1, ranges };
    let connection = cluster.connection(0).await;
    let call = connection.call_typed(Method::ReadRanges.into(), &request, Bytes::new(), TIMEOUT);
    let (header, payload): (ReadRangesReply, Bytes) = call.await.map_err(|it| it.code())?;
    let mut rest = payload.clone();
    for (&length, &crc) in header.block_lengths.iter().zip(&header.block_crcs) {
        assert_eq!(crc32c(&rest.split_to(length as usize)), crc);
    }
    assert!(rest.is_empty());
    Ok(payload)
}

#[tokio::test]
async fn exactly_the_ranges_arrive_in_the_order_of_the_request() {
    let cluster = Cluster::start(1).await;
    let written = data(3 << 20, 1);
    cluster.write(1, &[0], &written).await;
    let mixed = vec![(2_000_000, 300_001), (7, 1), (0, 70_000), (70_000, 5)];
    let most = (0..1024).rev().map(|at| (at * 3000 + 1, 1024)).collect();
    for wanted in [mixed, most, vec![(1, 1 << 20)]] {
        let mut expected = Vec::new();
        let mut ranges = Vec::new();
        for (offset, length) in wanted {
            expected.extend_from_slice(&written[offset..offset + length]);
            ranges.push(range(&cluster, offset as u64, length as u32));
        }
        assert!(read(&cluster, ranges).await.unwrap() == expected);
    }
}

#[tokio::test]
async fn every_range_needs_its_token_and_requests_are_bounded() {
    let cluster = Cluster::start(1).await;
    cluster.write(1, &[0], &data(100_000, 1)).await;
    let good = range(&cluster, 0, 10);
    for offset in [1, u64::MAX] {
        let moved = ChunkRange {
            offset,
            ..good.clone()
        };
        let refused = read(&cluster, vec![good.clone(), moved]).await;
        assert_eq!(refused, Err(ErrorCode::BadToken));
    }
    for ranges in [
        vec![],
        vec![good.clone(); 1025],
        vec![good.clone(), range(&cluster, 0, 0)],
        vec![range(&cluster, 0, 100_000); 11],
    ] {
        let refused = read(&cluster, ranges).await;
        assert_eq!(refused, Err(ErrorCode::InvalidArgument));
    }
    let beyond = vec![good, range(&cluster, 99_999, 2)];
    assert!(read(&cluster, beyond).await.is_err());
}

#[tokio::test]
async fn a_part_of_a_damaged_block_gets_no_checksum() {
    let cluster = Cluster::start(1).await;
    let written = data(100_000, 1);
    cluster.write(1, &[0], &written).await;
    let path = cluster.volume(0).join("chunks/01/0000000000000001.data");
    let file = std::fs::OpenOptions::new().write(true).open(path).unwrap();
    file.write_all_at(&[!written[5]], 5).unwrap();
    let ranges = vec![range(&cluster, 90_000, 10), range(&cluster, 0, 10)];
    assert_eq!(
        read(&cluster, ranges).await,
        Err(ErrorCode::ChecksumMismatch)
    );
}
