//! A new replication factor reaches small files whose chunk is still being written to.

use std::time::Duration;

use cairn_client::{AttributeChange, FileSystem, WriteOptions};
use cairn_tests::harness::{ClusterOptions, MiniCluster, content};

async fn set_replication(fs: &FileSystem, path: &str, replication: u32) {
    let change = AttributeChange {
        replication: Some(replication),
        ..AttributeChange::default()
    };
    fs.set_attributes(path, change).await.unwrap();
}

/// Polls the locations, as `hadoop fs -setrep -w` does.
async fn wait_for_replicas(cluster: &MiniCluster, fs: &FileSystem, path: &str, count: usize) {
    let has_count = async || {
        let chunks = fs.extents(path, 0, 1000).await?.chunks;
        anyhow::ensure!(chunks[0].datanodes.len() == count, "{chunks:?}");
        Ok(())
    };
    cluster.until(path, has_count).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_files_in_an_unsealed_chunk_gain_and_lose_replicas() {
    let mut options = ClusterOptions {
        replication: 2,
        ..ClusterOptions::default()
    };
    // Being idle must not be the reason for which a chunk is sealed.
    options.controllers.idle_chunk_max = Duration::from_secs(3600);
    let mut cluster = MiniCluster::start(options).await.unwrap();
    let fs = cluster.client().await.unwrap();
    // With 80 files the namenode defers the decision, because too many share the chunk.
    for (round, (files, replication)) in [(1, 1), (2, 3), (80, 1)].into_iter().enumerate() {
        let writer = cluster.client().await.unwrap();
        let paths = Vec::from_iter((0..files).map(|file| format!("/{round}-{file}")));
        for path in &paths {
            let options = WriteOptions::default();
            writer
                .write_file(path, content(7, 1000), &options)
                .await
                .unwrap();
        }
        let open = cluster.open_chunks().await.unwrap();
        let used = cluster.chunks_of(&fs, paths.last().unwrap()).await.unwrap();
        assert!(used.iter().all(|chunk| open.contains_key(chunk)));
        for path in &paths {
            set_replication(&fs, path, replication).await;
        }
        for path in &paths {
            wait_for_replicas(&cluster, &fs, path, replication as usize).await;
            assert_eq!(fs.read_file(path).await.unwrap(), content(7, 1000));
        }
        // The writer whose chunk was sealed goes on in another one.
        let (later, options) = (format!("/{round}-later"), WriteOptions::default());
        writer
            .write_file(&later, content(8, 1000), &options)
            .await
            .unwrap();
        wait_for_replicas(&cluster, &fs, &later, 2).await;
        // This seals its chunk, so that no file of the next round shares one with it.
        set_replication(&fs, &later, 1).await;
        wait_for_replicas(&cluster, &fs, &later, 1).await;
        writer.close().await.unwrap();
    }
    cluster.wait_healthy(&fs).await.unwrap();
    assert_eq!(cluster.fsck(&fs).await.unwrap(), Vec::<String>::new());
}
