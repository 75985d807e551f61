//! Reads of coded data, healthy and degraded.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use cairn_client::{ConversionState, ErrorCode, IfExists, InodeId};
use cairn_protocol::Method;
use cairn_protocol::checksum::crc32c;
use cairn_protocol::messages::query::LocatedExtent;
use cairn_protocol::messages::transfer::{
    ChunkRange, LocateReplica, ReadRanges, ReadRangesReply, ReadReplica, ReadReply,
};
use cairn_protocol::rpc::{ConnectionOptions, Hello, Peers, Reply};
use cairn_protocol::stripe::CELL_BYTES;
use futures::{StreamExt, stream};

use super::{Archive, MIB, files, options, unnoticed};

async fn call(
    archive: &Archive,
    datanode: usize,
    method: Method,
    request: &impl prost::Message,
) -> Result<Reply, ErrorCode> {
    let peers = Peers::new(Hello::new("client", None, 0), ConnectionOptions::default());
    let address = archive.cluster.datanode(datanode).unwrap().address();
    let reply = peers.call(
        address,
        method.into(),
        request,
        Bytes::new(),
        Duration::from_secs(60),
    );
    reply.await.map_err(|it| it.code())
}

async fn first_extent(archive: &Archive, path: &str) -> LocatedExtent {
    archive
        .fs
        .extents(path, 0, 1 << 30)
        .await
        .unwrap()
        .extents
        .remove(0)
}

fn read_of(located: &LocatedExtent) -> ReadReplica {
    let extent = located.extent;
    ReadReplica {
        chunk: extent.chunk,
        offset: extent.offset_in_chunk,
        length: extent.length as u32,
        token: located.token.clone(),
        sequential: false,
    }
}

/// Trap 3.
#[tokio::test(flavor = "multi_thread")]
async fn any_m_datanodes_may_be_lost_before_the_leader_notices() {
    let mut archive = Archive::coded(unnoticed(5), "rs-3-2").await;
    for pair in (0..5).flat_map(|first| (0..first).map(move |second| [first, second])) {
        for index in pair {
            archive.cluster.kill_datanode(index).await;
        }
        archive.check().await;
        for index in pair {
            archive.start_datanode(index).await;
        }
    }
    archive.settle().await;
}

/// Traps 3 and 10.
#[tokio::test(flavor = "multi_thread")]
async fn beyond_m_losses_the_surviving_files_are_read_and_nothing_is_deleted() {
    let mut archive = Archive::coded(options(5), "rs-3-2").await;
    let stripe = archive.only_stripe().await;
    let (before, mut lost) = (archive.fragments(stripe).await.unwrap(), Vec::new());
    for index in [0, 3, 4] {
        lost.push(archive.holder(stripe.fragment(index)).await);
        archive.cluster.kill_datanode(*lost.last().unwrap()).await;
    }
    archive.wait_storage(|it| it.stripes_unreadable == 1).await;
    archive
        .wait_reason("/a", ConversionState::Blocked, "too few live")
        .await;
    let problems = archive.fs.fsck_page(vec![2], 0).await.unwrap().problems;
    assert!(
        problems
            .iter()
            .all(|it| it.kind == "unavailable" && it.severe),
        "{problems:?}"
    );
    let named = BTreeSet::from_iter(
        problems
            .into_iter()
            .map(|it| String::from_utf8(it.path).unwrap()),
    );
    assert_eq!(named.len(), 11);
    let survivor = archive.holder(stripe.fragment(1)).await;
    for (path, bytes) in &archive.files {
        let inode = archive.fs.stat(path.as_str()).await.unwrap().inode.into();
        assert_eq!(
            archive.fs.fsck_files(&[inode]).await.unwrap()[0]
                .problem
                .severe,
            named.contains(path)
        );
        if named.contains(path) {
            let request = read_of(&first_extent(&archive, path).await);
            assert_eq!(
                call(&archive, survivor, Method::ReadReplica, &request)
                    .await
                    .err(),
                Some(ErrorCode::Unavailable)
            );
        } else {
            assert!(archive.fs.read_file(path.as_str()).await.unwrap() == *bytes);
        }
    }
    for index in lost {
        archive.start_datanode(index).await;
    }
    archive.settle().await;
    assert!(archive.fragments(stripe).await.unwrap() == before);
    archive.check().await;
}

/// Traps 9, 10 and 12.
#[tokio::test(flavor = "multi_thread")]
async fn another_datanode_forwards_or_decodes_exactly_the_bytes_of_the_token() {
    let mut archive = Archive::start(unnoticed(3)).await;
    archive.write(files("/a", 300, 5000)).await;
    archive.convert("/a", "rs-2-1").await;
    // A file with a neighbour on each side, within one cell.
    let mut paths = archive.files.keys();
    let (path, request) = loop {
        let path = paths.next().unwrap();
        let request = read_of(&first_extent(&archive, path).await);
        if (1..CELL_BYTES - 5000).contains(&request.offset) {
            break (path, request);
        }
    };
    let (holder, expected) = (
        archive.holder(request.chunk.into()).await,
        archive.files[path].clone(),
    );
    let (other, records) = ((holder + 1) % 3, archive.cluster.chunks().await.unwrap());
    let locate = LocateReplica {
        chunk: request.chunk,
        offset: request.offset,
        length: 5000,
        token: request.token.clone(),
    };
    call(&archive, holder, Method::LocateReplica, &locate)
        .await
        .unwrap();
    for decoded_bytes in [0, CELL_BYTES] {
        let reply = call(&archive, other, Method::ReadReplica, &request)
            .await
            .unwrap();
        assert!(reply.payload == expected);
        assert_eq!(
            reply.decode::<ReadReply>().unwrap().block_crcs,
            [crc32c(&expected)]
        );
        assert_eq!(archive.decoded_bytes(), decoded_bytes);
        let longer = ReadReplica {
            length: 5001,
            ..request.clone()
        };
        assert_eq!(
            call(&archive, other, Method::ReadReplica, &longer)
                .await
                .err(),
            Some(ErrorCode::BadToken)
        );
        archive.cluster.kill_datanode(holder).await;
    }

    let (mut batch, mut expected) = (
        ReadRanges {
            chunk: request.chunk,
            ranges: Vec::new(),
        },
        Vec::new(),
    );
    for path in archive.files.keys().step_by(2) {
        let ReadReplica {
            chunk,
            offset,
            length,
            token,
            ..
        } = read_of(&first_extent(&archive, path).await);
        if chunk != batch.chunk || offset + 5000 > 2 * CELL_BYTES {
            continue;
        }
        batch.ranges.push(ChunkRange {
            offset,
            length,
            token: token.into(),
        });
        expected.extend_from_slice(&archive.files[path]);
    }
    let reply = call(&archive, other, Method::ReadRanges, &batch)
        .await
        .unwrap();
    assert!(reply.payload == expected);
    assert_eq!(
        reply.decode::<ReadRangesReply>().unwrap().block_crcs,
        Vec::from_iter(expected.chunks(64 << 10).map(crc32c))
    );
    assert_eq!(
        archive.decoded_bytes(),
        3 * CELL_BYTES,
        "the batch has two cells"
    );

    let entries = archive.fs.list_all("/a").await.unwrap();
    let inodes = Vec::from_iter(entries[..256].iter().map(|it| InodeId(it.inode)));
    let read = archive.fs.read_small_files(&inodes).await.unwrap();
    assert!(
        read.iter()
            .map(|it| &it.1)
            .eq(archive.files.values().take(256))
    );
    archive.start_datanode(holder).await;
    archive.settle().await;
    assert_eq!(archive.cluster.chunks().await.unwrap(), records);
}

/// Trap 11.
#[tokio::test(flavor = "multi_thread")]
async fn reads_and_pages_are_cut_at_the_ends_of_fragments() {
    let mut archive = Archive::start(unnoticed(5)).await;
    archive.write(files("/a", 1, 4 * MIB + 1)).await;
    archive.convert("/a", "rs-3-2").await;
    let (stripe, whole, fs) = (
        archive.only_stripe().await,
        archive.files["/a/0"].clone(),
        archive.fs.clone(),
    );
    let body = stripe.body_len() as usize;
    // Each of these 4,096 extents lies in two fragments.
    fs.create("/a/cut", 0o644, IfExists::Fail).await.unwrap();
    stream::iter(0..4096)
        .for_each_concurrent(64, async |index| {
            fs.clone_range("/a/0", body as u64 - 2, 5, "/a/cut", index * 5)
                .await
                .unwrap();
        })
        .await;
    archive.files.insert(
        "/a/cut".to_owned(),
        whole[body - 2..body + 3].repeat(4096).into(),
    );
    let page = fs.extents("/a/cut", 2, 1 << 20).await.unwrap();
    assert!(page.more && page.extents.iter().all(|it| !it.extent.crc_known));
    let cut = InodeId(page.attributes.inode);
    assert!(fs.read_small_files(&[cut]).await.unwrap().is_empty());
    for lost in [0, 2, 2] {
        archive.check().await;
        assert_eq!(fs.checksum("/a/0").await.unwrap().crc32c, crc32c(&whole));
        let reader = fs.open("/a/0").await.unwrap();
        let edges = [1, CELL_BYTES as usize, body, 2 * body, whole.len() - 1];
        for start in edges.into_iter().flat_map(|it| it - 1..=it + 1) {
            for length in [1, 2, 3, MIB] {
                assert!(
                    reader.read_at(start as u64, length).await.unwrap()
                        == whole[start..whole.len().min(start + length)]
                );
            }
        }
        let holder = archive.holder(stripe.fragment(lost)).await;
        archive.cluster.kill_datanode(holder).await;
    }
}
