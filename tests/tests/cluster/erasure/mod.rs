//! Erasure coding and storage classes. Every test compares bytes. A *trap* is a numbered case in
//! the list of ADR 33.

mod conversion;
mod margin;
mod placement;
mod reads;
mod repair;
mod space;

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use cairn_client::{
    ConversionState, FileSystem, Layout, StorageClass, StoragePolicy, StorageStatus, WriteOptions,
};
use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::admin::DatanodeAdminState;
use cairn_protocol::messages::stripe::Stripe;
use cairn_tests::harness::{ClusterOptions, MiniCluster, content};
use futures::{StreamExt, stream};

const MIB: usize = 1 << 20;

/// A cluster, and what its files should contain.
struct Archive {
    cluster: MiniCluster,
    fs: FileSystem,
    files: BTreeMap<String, Bytes>,
}

fn options(datanodes: usize) -> ClusterOptions {
    ClusterOptions {
        datanodes,
        ..ClusterOptions::detecting_losses()
    }
}

/// The leader never notices a dead datanode.
fn unnoticed(datanodes: usize) -> ClusterOptions {
    ClusterOptions {
        datanode_dead_after: Duration::from_secs(3600),
        ..options(datanodes)
    }
}

fn policy(code: &str, class: StorageClass) -> Option<StoragePolicy> {
    let code = (code != "replicated").then(|| code.parse().unwrap());
    Some(StoragePolicy::new(Layout::new(code, class), Duration::ZERO))
}

/// Files `DIRECTORY/0` and up.
fn files(directory: &str, count: usize, length: usize) -> Vec<(String, usize)> {
    Vec::from_iter((0..count).map(|it| (format!("{directory}/{it}"), length)))
}

impl Archive {
    async fn start(options: ClusterOptions) -> Self {
        let mut cluster = MiniCluster::start(options).await.unwrap();
        let fs = cluster.client().await.unwrap();
        Self {
            cluster,
            fs,
            files: BTreeMap::new(),
        }
    }

    /// With 30 files in `/a`, which make one stripe.
    async fn coded(options: ClusterOptions, code: &str) -> Self {
        let mut archive = Self::start(options).await;
        archive.write(files("/a", 30, 50_001)).await;
        archive.convert("/a", code).await;
        archive
    }

    /// The writer's session ends, which releases its chunks.
    async fn write(&mut self, files: Vec<(String, usize)>) {
        let writer = self.cluster.client().await.unwrap();
        let options = WriteOptions {
            parents: true,
            ..WriteOptions::default()
        };
        let files = Vec::from_iter(
            (self.files.len() as u64..)
                .zip(files)
                .map(|(seed, it)| (it.0, content(seed, it.1))),
        );
        let callers = if files.len() > 1000 { 256 } else { 1 };
        stream::iter(&files)
            .for_each_concurrent(callers, |(path, bytes)| async {
                writer
                    .write_file(path.as_str(), bytes.clone(), &options)
                    .await
                    .unwrap();
            })
            .await;
        writer.close().await.unwrap();
        self.files.extend(files);
    }

    async fn set(&self, path: &str, code: &str) {
        self.fs
            .set_storage_policy(path, policy(code, StorageClass::Any))
            .await
            .unwrap();
    }

    async fn convert(&self, path: &str, code: &str) {
        self.set(path, code).await;
        self.wait_stored_as(path, code).await;
        self.settle().await;
    }

    async fn wait_stored_as(&self, path: &str, layout: &str) {
        self.until(async || {
            let usage = self.fs.storage_usage(path).await?;
            ensure!(
                !usage.is_empty()
                    && usage
                        .iter()
                        .all(|it| it.state() == ConversionState::Done
                            && it.layout.to_string() == layout),
                "{usage:?}"
            );
            Ok(())
        })
        .await;
    }

    async fn wait_reason(&self, path: &str, state: ConversionState, reason: &str) {
        self.until(async || {
            let usage = self.fs.storage_usage(path).await?;
            ensure!(
                usage
                    .iter()
                    .any(|it| it.state() == state && it.reason.contains(reason)),
                "{usage:?}"
            );
            Ok(())
        })
        .await;
    }

    async fn until(&self, holds: impl AsyncFnMut() -> anyhow::Result<()>) {
        self.cluster
            .until("the condition holds", holds)
            .await
            .unwrap();
    }

    async fn wait_storage(&self, holds: impl Fn(StorageStatus) -> bool) {
        self.until(async || {
            let status = self.fs.background_status().await?;
            ensure!(holds(status.storage), "{status:?}");
            Ok(())
        })
        .await;
    }

    /// Waits until no work is left, and the disks hold exactly what is in use.
    async fn settle(&self) {
        self.until(async || {
            let jobs = self.fs.background_status().await?.jobs;
            ensure!(
                jobs.iter().all(|it| it.running + it.backlog_chunks == 0),
                "{jobs:?}"
            );
            let chunks = self.cluster.chunks().await?;
            ensure!(
                chunks
                    .values()
                    .all(|it| it.live_bytes > 0 || it.is_fragment()),
                "{chunks:?}"
            );
            let problems = self.cluster.fsck(&self.fs).await?;
            ensure!(problems.is_empty(), "{problems:?}");
            Ok(())
        })
        .await;
        self.cluster.wait_files_match().await.unwrap();
    }

    async fn check(&self) {
        stream::iter(&self.files)
            .for_each_concurrent(16, |(path, bytes)| async move {
                assert!(
                    self.fs.read_file(path.as_str()).await.unwrap() == *bytes,
                    "{path} differs"
                );
            })
            .await;
    }

    async fn only_stripe(&self) -> Stripe {
        let stripes = Vec::from_iter(
            self.cluster
                .chunks()
                .await
                .unwrap()
                .values()
                .filter_map(|it| it.stripe),
        );
        assert_eq!(stripes.len(), 1, "{stripes:?}");
        stripes[0]
    }

    /// The index of the datanode with the newest replica.
    async fn holder(&self, fragment: ChunkId) -> usize {
        let replica = *self.cluster.chunks().await.unwrap()[&fragment]
            .replicas
            .last()
            .unwrap();
        self.cluster
            .datanode_index(replica.datanode.into())
            .unwrap()
    }

    /// The content of each fragment on its holder's disk.
    async fn fragments(&self, stripe: Stripe) -> anyhow::Result<Vec<Vec<u8>>> {
        let mut contents = Vec::new();
        for fragment in stripe.fragments() {
            let mut files = self.cluster.data_files(self.holder(fragment).await)?;
            contents.push(std::fs::read(files.remove(&fragment).unwrap_or_default())?);
        }
        Ok(contents)
    }

    async fn damage(&self, fragment: ChunkId, offset: u64) {
        let files = self
            .cluster
            .data_files(self.holder(fragment).await)
            .unwrap();
        let file = std::fs::File::options()
            .write(true)
            .open(&files[&fragment])
            .unwrap();
        file.write_all_at(b"damaged!", offset).unwrap();
    }

    async fn start_datanode(&mut self, index: usize) {
        self.cluster.start_datanode(index).await.unwrap();
        self.cluster.wait_registered(index).await.unwrap();
    }

    async fn set_state(&self, index: usize, state: DatanodeAdminState) -> cairn_client::Result<()> {
        self.fs
            .set_datanode_state(self.cluster.datanode_id(index).unwrap(), state)
            .await
    }

    /// The bytes of all replicas, by the records.
    async fn stored_bytes(&self) -> u64 {
        self.cluster
            .chunks()
            .await
            .unwrap()
            .values()
            .map(|it| it.length * it.replicas.len() as u64)
            .sum()
    }

    /// What the running datanodes have decoded.
    fn decoded_bytes(&self) -> u64 {
        let texts =
            (0..16).filter_map(|index| Some(self.cluster.datanode(index)?.metrics().render()));
        texts
            .map(|text| {
                let value = text
                    .lines()
                    .find_map(|it| it.strip_prefix("dfs_datanode_decoded_bytes_total "));
                value.unwrap().parse::<u64>().unwrap()
            })
            .sum()
    }
}
