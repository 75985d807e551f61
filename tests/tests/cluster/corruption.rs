//! Bytes of a replica change on disk: no reader ever gets them, and the replica is replaced.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use cairn_client::{ClusterConfig, FileSystem, WriteOptions};
use cairn_daemon::config::ByteSize;
use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::operation::IfExists;
use cairn_protocol::messages::session::{
    FailedReplica, ReportReplicasReply, ReportReplicasRequest,
};
use cairn_protocol::rpc::{ConnectionOptions, Hello, Peers};
use cairn_protocol::{ErrorCode, Method};
use cairn_tests::harness::{ClusterOptions, MiniCluster, content};

/// Changes one byte.
fn flip(path: &Path, offset: u64) {
    let file = fs::OpenOptions::new()
        .read(true)
        .write(true)
        .open(path)
        .unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    byte[0] ^= 0x40;
    file.write_all_at(&byte, offset).unwrap();
}

async fn only_chunk(cluster: &MiniCluster, fs: &FileSystem, path: &str) -> ChunkId {
    let chunks = cluster.chunks_of(fs, path).await.unwrap();
    assert_eq!(chunks.len(), 1);
    *chunks.first().unwrap()
}

/// The data of a chunk on every datanode that should have it.
async fn replicas(cluster: &MiniCluster, chunk: ChunkId) -> anyhow::Result<Vec<Vec<u8>>> {
    let chunks = cluster.chunks().await?;
    let mut all = Vec::new();
    for replica in &chunks[&chunk].replicas {
        let index = cluster
            .datanode_index(DatanodeId(replica.datanode))
            .unwrap();
        let files = cluster.data_files(index)?;
        let Some(path) = files.get(&chunk) else {
            continue;
        };
        all.push(fs::read(path)?);
    }
    Ok(all)
}

async fn wait_repaired(cluster: &MiniCluster, chunk: ChunkId, good: &[u8]) {
    cluster
        .until("the bad replica is replaced", async || {
            let found = replicas(cluster, chunk).await?;
            let right = found.iter().filter(|bytes| bytes[..] == *good).count();
            ensure!(
                found.len() == 3 && right == 3,
                "{right} of {} are right",
                found.len()
            );
            Ok(())
        })
        .await
        .unwrap();
}

/// Reads with clients on the machine of each datanode in turn, which ask that datanode first.
async fn read_often(cluster: &mut MiniCluster, path: &str, expected: &Bytes) {
    for round in 0..12 {
        let mut config = ClusterConfig::new(cluster.addresses().to_vec(), Caller::default());
        config.host = format!("host-{}", round % 4);
        let fs = FileSystem::connect(config).await.unwrap();
        assert!(
            fs.read_file(path).await.unwrap() == *expected,
            "{path} differs"
        );
        let reader = fs.open(path).await.unwrap();
        let half = expected.len() as u64 / 2;
        assert!(reader.read_at(half, expected.len()).await.unwrap() == expected[half as usize..]);
    }
}

async fn corrupt_and_read(datanodes: usize, len: usize) {
    let mut cluster = MiniCluster::start(ClusterOptions {
        datanodes,
        ..ClusterOptions::default()
    })
    .await
    .unwrap();
    let fs = cluster.client().await.unwrap();
    let bytes = content(1, len);
    fs.write_file("/file", bytes.clone(), &WriteOptions::default())
        .await
        .unwrap();
    let chunk = only_chunk(&cluster, &fs, "/file").await;
    let good = replicas(&cluster, chunk).await.unwrap().pop().unwrap();
    let holder = cluster.chunks().await.unwrap()[&chunk].replicas[0].datanode;
    let index = cluster.datanode_index(DatanodeId(holder)).unwrap();
    flip(&cluster.data_files(index).unwrap()[&chunk], len as u64 / 2);
    read_often(&mut cluster, "/file", &bytes).await;
    wait_repaired(&cluster, chunk, &good).await;
    read_often(&mut cluster, "/file", &bytes).await;
    cluster.wait_healthy(&fs).await.unwrap();
    cluster.wait_files_match().await.unwrap();
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_byte_in_a_large_file_is_never_read_and_the_replica_moves() {
    corrupt_and_read(4, 3 << 20).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_byte_in_an_open_chunk_is_never_read_and_the_replica_moves() {
    corrupt_and_read(4, 5000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_no_datanode_to_spare_a_bad_replica_is_replaced_in_place() {
    corrupt_and_read(3, 2 << 20).await;
}

/// Every replica is bad, each in another place: all of it can be read, but a datanode cannot have a second replica of the chunk.
async fn corrupt_all_and_read(len: usize, distance: u64) {
    let mut cluster = MiniCluster::start(ClusterOptions::default()).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let bytes = content(1, len);
    let options = WriteOptions::default();
    let written = fs.write_file("/file", bytes.clone(), &options).await;
    written.unwrap();
    let before = only_chunk(&cluster, &fs, "/file").await;
    for (index, offset) in (0..3).zip(1..) {
        let path = &cluster.data_files(index).unwrap()[&before];
        flip(path, offset * distance);
    }
    read_often(&mut cluster, "/file", &bytes).await;
    cluster
        .until("it is in another chunk", async || {
            let now = cluster.chunks_of(&fs, "/file").await?;
            ensure!(!now.contains(&before));
            Ok(())
        })
        .await
        .unwrap();
    let now = only_chunk(&cluster, &fs, "/file").await;
    wait_repaired(&cluster, now, &bytes).await;
    read_often(&mut cluster, "/file", &bytes).await;
    cluster.wait_healthy(&fs).await.unwrap();
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_no_datanode_to_spare_a_chunk_that_is_bad_everywhere_is_put_together_anew() {
    corrupt_all_and_read(3 << 20, 700 << 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn also_where_the_bad_places_are_close_together() {
    corrupt_all_and_read(20_000, 5000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_nobody_reads_is_found_by_the_scrubber() {
    let mut options = ClusterOptions {
        datanodes: 4,
        scrub_rate: ByteSize::mib(64),
        ..ClusterOptions::default()
    };
    // Only sealed replicas are scrubbed.
    options.controllers.idle_chunk_max = Duration::from_millis(200);
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let bytes = content(1, 3 << 20);
    fs.write_file("/file", bytes.clone(), &WriteOptions::default())
        .await
        .unwrap();
    let chunk = only_chunk(&cluster, &fs, "/file").await;
    let good = replicas(&cluster, chunk).await.unwrap().pop().unwrap();
    let holder = cluster.chunks().await.unwrap()[&chunk].replicas[2].datanode;
    let index = cluster.datanode_index(DatanodeId(holder)).unwrap();
    flip(&cluster.data_files(index).unwrap()[&chunk], 1 << 20);
    wait_repaired(&cluster, chunk, &good).await;
    assert!(fs.read_file("/file").await.unwrap() == bytes);
    cluster.wait_healthy(&fs).await.unwrap();
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bytes_that_no_replica_holds_are_an_error_and_never_made_up() {
    let mut cluster = MiniCluster::start(ClusterOptions::default()).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let bytes = content(1, 3 << 20);
    fs.write_file("/file", bytes.clone(), &WriteOptions::default())
        .await
        .unwrap();
    let chunk = only_chunk(&cluster, &fs, "/file").await;
    for index in 0..3 {
        flip(&cluster.data_files(index).unwrap()[&chunk], 1 << 20);
    }
    for _ in 0..3 {
        assert_eq!(
            fs.read_file("/file").await.unwrap_err().code(),
            ErrorCode::DataLost
        );
    }
    // The rest of the file is still served: nobody threw the last replicas away.
    let reader = fs.open("/file").await.unwrap();
    assert!(reader.read_at(0, 512 << 10).await.unwrap() == bytes[..512 << 10]);
    assert!(reader.read_at(2 << 20, 1 << 20).await.unwrap() == bytes[2 << 20..]);
    cluster
        .until("the loss is reported", async || {
            ensure!(!cluster.fsck(&fs).await?.is_empty());
            Ok(())
        })
        .await
        .unwrap();
    assert!(reader.read_at(0, 512 << 10).await.unwrap() == bytes[..512 << 10]);
}

/// One of many small files in a chunk is bad on every datanode.
async fn lose_one_of_many(datanodes: usize) {
    let options = ClusterOptions {
        datanodes,
        ..ClusterOptions::default()
    };
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let names: Vec<String> = (0..24).map(|number| format!("/{number}")).collect();
    let (bytes, options) = (content(1, 20_000), WriteOptions::default());
    for name in &names {
        let written = fs.write_file(name, bytes.clone(), &options).await;
        written.unwrap();
    }
    // In the order of their bytes.
    let mut by_chunk: BTreeMap<ChunkId, Vec<&String>> = BTreeMap::new();
    for name in &names {
        let chunk = only_chunk(&cluster, &fs, name).await;
        by_chunk.entry(chunk).or_default().push(name);
    }
    let fullest = by_chunk.into_iter().max_by_key(|(_, names)| names.len());
    let (chunk, mut neighbours) = fullest.unwrap();
    let lost = neighbours.remove(1);
    let holders = cluster.chunks().await.unwrap()[&chunk].replicas.clone();
    for replica in holders {
        let holder = DatanodeId(replica.datanode);
        let index = cluster.datanode_index(holder).unwrap();
        flip(&cluster.data_files(index).unwrap()[&chunk], 20_009);
    }
    let error = fs.read_file(lost).await.unwrap_err();
    assert_eq!(error.code(), ErrorCode::DataLost);
    cluster
        .until("the others are elsewhere", async || {
            for name in &neighbours {
                let chunks = cluster.chunks_of(&fs, name).await?;
                ensure!(!chunks.contains(&chunk), "{name} is there");
            }
            Ok(())
        })
        .await
        .unwrap();
    for name in neighbours {
        assert!(fs.read_file(name).await.unwrap() == bytes, "{name}");
    }
    let error = fs.read_file(lost).await.unwrap_err();
    assert_eq!(error.code(), ErrorCode::DataLost);
    // With what was lost goes the last trace of it.
    let options = WriteOptions {
        if_exists: IfExists::Replace,
        ..options
    };
    let written = fs.write_file(lost, bytes.clone(), &options).await;
    written.unwrap();
    cluster.wait_healthy(&fs).await.unwrap();
    cluster.check(&fs).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_is_lost_takes_none_of_its_chunk_with_it() {
    lose_one_of_many(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nor_where_there_is_a_datanode_for_copies() {
    lose_one_of_many(4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_healthy_replica_stays_though_it_is_reported() {
    let options = ClusterOptions {
        datanodes: 4,
        ..ClusterOptions::default()
    };
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    fs.write_file("/file", content(1, 100_000), &WriteOptions::default())
        .await
        .unwrap();
    let chunk = only_chunk(&cluster, &fs, "/file").await;
    let good = replicas(&cluster, chunk).await.unwrap().pop().unwrap();
    let before = cluster.chunks().await.unwrap()[&chunk].replicas.clone();
    // Of two that are reported one is bad indeed: its repair shows that the report has been dealt with.
    let bad = cluster
        .datanode_index(DatanodeId(before[0].datanode))
        .unwrap();
    flip(&cluster.data_files(bad).unwrap()[&chunk], 50_000);
    let reported = before[..2].iter().map(|replica| FailedReplica {
        chunk: chunk.0,
        datanode: replica.datanode,
        code: ErrorCode::ChecksumMismatch as u32,
    });
    let request = ReportReplicasRequest {
        replicas: reported.collect(),
    };
    let hello = Hello::new("client", Some(fs.cluster_id()), 0);
    let peers = Peers::new(hello, ConnectionOptions::default());
    let leader = &cluster.addresses()[cluster.leader().await.unwrap()];
    let (method, limit) = (Method::ReportReplicas.into(), Duration::from_secs(30));
    peers
        .call_typed::<ReportReplicasReply>(leader, method, &request, Bytes::new(), limit)
        .await
        .unwrap();
    wait_repaired(&cluster, chunk, &good).await;
    cluster.wait_healthy(&fs).await.unwrap();
    let after = cluster.chunks().await.unwrap()[&chunk].replicas.clone();
    let healthy = before[1].incarnation;
    assert!(after.iter().any(|replica| replica.incarnation == healthy));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn synced_bytes_are_repaired_after_damage_to_every_replica_and_its_synced_record() {
    const HEADER_LEN: usize = 64;
    const RECORD_LEN: usize = 16;
    const KIND_SYNCED: u8 = 3;
    let mut cluster = MiniCluster::start(ClusterOptions::default()).await.unwrap();
    let fs = cluster.client().await.unwrap();
    let data = content(1, 600_000);
    let options = WriteOptions {
        sync: true,
        ..WriteOptions::default()
    };
    fs.write_file("/file", data.clone(), &options)
        .await
        .unwrap();
    let chunk = only_chunk(&cluster, &fs, "/file").await;
    cluster.kill_all().await;
    for (index, offset) in [0, 300_000, 599_999].into_iter().enumerate() {
        let path = &cluster.data_files(index).unwrap()[&chunk];
        let sum = path.with_extension("sum");
        let records = fs::read(&sum).unwrap();
        // A seal may follow that record, and a power loss takes both.
        let mut starts = (HEADER_LEN..records.len()).step_by(RECORD_LEN);
        let synced = starts.find(|&at| records[at] == KIND_SYNCED).unwrap();
        fs::write(sum, &records[..synced]).unwrap();
        flip(path, offset);
    }
    cluster.start_all().await.unwrap();
    let fs = cluster.client().await.unwrap();
    let rewritten = cluster.until("the file moves to a sound chunk", async || {
        ensure!(!cluster.chunks_of(&fs, "/file").await?.contains(&chunk));
        Ok(())
    });
    rewritten.await.unwrap();
    cluster.wait_healthy(&fs).await.unwrap();
    assert!(fs.read_file("/file").await.unwrap() == data);
}
