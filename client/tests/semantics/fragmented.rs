//! Files of many small extents, and many small files, take few requests.

use bytes::Bytes;
use cairn_client::{FileSystem, WriteOptions};
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Extent;

use crate::fake::{FakeCluster, pattern};

/// A file with extents of these lengths, all in one chunk. Every tenth is a hole instead.
async fn with_extents(lengths: &[u64]) -> (FakeCluster, FileSystem, Vec<u8>) {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    let content = pattern(lengths.iter().sum::<u64>() as usize, 1);
    let options = WriteOptions::default();
    let written = fs.write_file("/file", content.clone(), &options).await;
    let inode = written.expect("nothing fails yet").inode;
    let mut expected = content.to_vec();
    {
        let mut state = cluster.state();
        (state.queries, state.has_full_pages) = (0, true);
        let file = state.inodes.get_mut(&inode).expect("it was written");
        let whole = file.extents.remove(0);
        let mut at = 0;
        for (index, &length) in lengths.iter().enumerate() {
            if index % 10 == 5 {
                expected[at as usize..][..length as usize].fill(0);
            } else {
                file.extents.push(Extent {
                    offset_in_file: at,
                    offset_in_chunk: whole.offset_in_chunk + at,
                    length,
                    crc_known: false,
                    ..whole
                });
            }
            at += length;
        }
    }
    (cluster, fs, expected)
}

#[tokio::test]
async fn small_and_large_extents_and_holes_share_a_request() {
    let (cluster, fs, expected) = with_extents(&[100, 40_000].repeat(20)).await;
    assert!(fs.read_file("/file").await.unwrap() == expected);
    let state = cluster.state();
    assert_eq!(state.reads, 0);
    assert!((1..=3).contains(&state.range_reads), "one, and hedges");
}

#[tokio::test]
async fn pages_of_extents_grow_in_a_sequential_read() {
    let (cluster, fs, expected) = with_extents(&[100; 10_000]).await;
    assert!(fs.read_file("/file").await.unwrap() == expected);
    // 9,000 extents in pages of 256, 1,024, 4,096 and the rest.
    assert_eq!(cluster.state().queries, 4);
}

#[tokio::test]
async fn corrupt_and_silent_replicas_are_passed_over() {
    let (cluster, fs, expected) = with_extents(&[100; 100]).await;
    let targets = cluster
        .state()
        .chunks
        .values()
        .next()
        .unwrap()
        .targets
        .clone();
    cluster.state().faults.corrupt.insert(targets[0]);
    cluster.state().faults.silent.insert(targets[1]);
    assert!(fs.read_file("/file").await.unwrap() == expected);
    assert_eq!(cluster.state().reads, 0);
    cluster.state().faults.silent.clear();
    cluster.state().faults.corrupt.extend(targets);
    assert!(fs.read_file("/file").await.is_err());
}

#[tokio::test]
async fn small_files_take_one_query_and_leave_out_what_fails() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    let mut expected: Vec<(InodeId, Bytes)> = Vec::new();
    for index in 0..20 {
        let content = pattern(index * 300, index as u8);
        let (path, options) = (format!("/{index}"), WriteOptions::default());
        let file = fs.write_file(path, content.clone(), &options).await;
        expected.push((InodeId(file.unwrap().inode), content));
    }
    let inodes: Vec<InodeId> = expected.iter().map(|file| file.0).collect();
    let read = async || -> Vec<(InodeId, Bytes)> {
        let files = fs.read_small_files(&inodes).await.unwrap().into_iter();
        files
            .map(|(it, bytes)| (InodeId(it.inode), bytes))
            .collect()
    };
    cluster.state().queries = 0;
    assert!(read().await == expected);
    {
        let mut state = cluster.state();
        assert_eq!((state.queries, state.reads), (1, 0));
        let extent = state.inodes[&inodes[7].0].extents[0];
        let chunk = state.chunks.get_mut(&extent.chunk).unwrap();
        chunk.data[extent.offset_in_chunk as usize] ^= 1;
    }
    expected.remove(7);
    assert!(read().await == expected);
    let too_many = fs.read_small_files(&[inodes[0]; 257]).await;
    assert_eq!(too_many.unwrap_err().code(), ErrorCode::InvalidArgument);
}

#[tokio::test]
async fn read_files_gives_each_path_its_own_result() {
    let cluster = FakeCluster::start(1, 3).await;
    let fs = cluster.connect().await;
    fs.write_file("/a", "one".into(), &WriteOptions::default())
        .await
        .unwrap();
    let results = fs.read_files(&["/gone", "/a", "a"]).await.unwrap();
    let results: Vec<_> = results
        .into_iter()
        .map(|it| it.map_err(|error| error.code()))
        .collect();
    assert_eq!(
        results,
        [
            Err(ErrorCode::NotFound),
            Ok("one".into()),
            Err(ErrorCode::InvalidArgument)
        ]
    );
}
