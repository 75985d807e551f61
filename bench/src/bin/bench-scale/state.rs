//! Completes the generated tables to a valid state: settings, counters, datanodes and directories.

use anyhow::{Context, Result, ensure};
use cairn_namenode::namespace::command::{Batch, CommandKind, FoundCluster};
use cairn_namenode::namespace::{apply_batch, invariants};
use cairn_namenode::store::records::{DatanodeRecord, DirentRecord, InodeRecord};
use cairn_namenode::store::{self, Txn};
use cairn_protocol::ids::{DatanodeId, InodeId};
use cairn_protocol::messages::background::BackgroundSettings;
use cairn_protocol::messages::common::{ClusterSettings, InodeKind};
use cairn_protocol::messages::quota::Totals;
use cairn_protocol::messages::storage::{Layout, StorageClass, StoragePolicy};

use crate::layout::{self, CHUNK_BYTES, CLUSTER_ID, CODE, REPLICATION, Size};
use crate::options::Options;

/// States up to this size are checked against all invariants, which validates the generator.
const CHECKED_FILES_MAX: u64 = 100_000;

pub struct InitialState<'a> {
    pub options: &'a Options,
    pub size: Size,
    pub datanodes: Vec<DatanodeRecord>,
    pub now_ns: u64,
}

impl InitialState<'_> {
    pub fn write(&self, txn: &mut Txn, index: u64) -> Result<()> {
        self.found(txn, index)?;
        self.write_counters(txn);
        self.write_directories(txn)?;
        for (id, record) in (1..).map(DatanodeId).zip(&self.datanodes) {
            store::DATANODES.put(txn, id, record);
            store::DATANODE_UUIDS.put(txn, &record.uuid, id);
        }
        if self.size.files <= CHECKED_FILES_MAX {
            let problems = invariants::check_all(txn)?;
            ensure!(
                problems.is_empty(),
                "the generated state is invalid: {:?}",
                problems[0]
            );
        }
        Ok(())
    }

    fn found(&self, txn: &mut Txn, index: u64) -> Result<()> {
        let found = CommandKind::FoundCluster(FoundCluster {
            cluster_id: CLUSTER_ID.to_vec(),
            settings: ClusterSettings {
                chunk_size: CHUNK_BYTES,
                replication: REPLICATION,
                session_ttl_ms: 30_000,
                reclaim_grace_ms: 2_000,
                datanode_dead_after_ms: 30_000,
                datanode_sync_interval_ms: 5_000,
                ..ClusterSettings::default()
            },
            key_secret: vec![1; 32],
            root_mode: 0o755,
            ..FoundCluster::default()
        });
        let batch = Batch {
            stamp_ns: self.now_ns,
            commands: vec![found.into()],
            ..Batch::default()
        };
        for outcome in apply_batch(txn, &batch, index)? {
            ensure!(outcome.code == 0, "found the cluster: {}", outcome.message);
        }
        let background = BackgroundSettings {
            copies_per_datanode: Some(self.options.copies),
            // The duration of a fake copy stands in for the bandwidth limit.
            bandwidth: Some(8192 * CHUNK_BYTES),
            repair_delay_max_ms: Some(0),
        };
        let cluster = txn.cluster_mut();
        cluster.background = Some(background);
        cluster.feature_level = cairn_protocol::level::SUPPORTED;
        (cluster.usage_ready, cluster.links_ready) = (true, true);
        Ok(())
    }

    fn write_counters(&self, txn: &mut Txn) {
        let (size, cluster) = (self.size, txn.cluster_mut());
        cluster.next_inode = size.file_inode(size.files).0;
        cluster.next_chunk = size.next_chunk();
        cluster.next_incarnation = size.replica_count() + 1;
        cluster.next_datanode = size.datanodes + 1;
        cluster.file_count = size.files;
        cluster.directory_count += size.directories();
        cluster.inode_count += size.directories() + size.files;
        cluster.chunk_count = size.chunks;
        cluster.chunk_bytes = size.chunks * CHUNK_BYTES;
        cluster.live_bytes = cluster.chunk_bytes;
        if let Some(stripe) = size.stripe(size.next_chunk() - 1) {
            let storage = cluster.storage_mut();
            storage.stripes = size.stripes;
            storage.coded_bytes = size.stripes * stripe.length;
            storage.fragment_bytes = size.stripes * stripe.stored_bytes();
        }
    }

    fn write_directories(&self, txn: &mut Txn) -> Result<()> {
        let mut root = store::inode::get(txn, InodeId::ROOT)?.context("read the root")?;
        // Files fill the chunks in order, so the bytes of a range of files are a difference.
        let position = |file| {
            let extent = self.size.extent(file);
            file / (self.size.files / self.size.chunks) * CHUNK_BYTES + extent.offset_in_chunk
        };
        for directory in 0..self.size.directories() {
            let (id, files) = (
                layout::directory_inode(directory),
                self.size.files_in(directory),
            );
            let mut record = InodeRecord {
                nlink: 2,
                parent: InodeId::ROOT.0,
                entry_count: files.end - files.start,
                ..root.clone()
            };
            if self
                .size
                .stripe(self.size.extent(files.start).chunk)
                .is_some()
            {
                let layout = Layout::new(Some(CODE), StorageClass::Any);
                let policy = StoragePolicy::new(layout, StoragePolicy::DEFAULT_DELAY);
                record.storage_policy = Some(Box::new(policy));
                txn.cluster_mut().storage_mut().policy_count += 1;
            }
            store::inode::put_unnoticed(txn, id, &record);
            let entry = DirentRecord {
                inode: id.0,
                kind: InodeKind::Directory as i32,
            };
            let name = layout::directory_name(directory);
            store::dirent::put(txn, InodeId::ROOT, name.as_bytes(), &entry);
            root.nlink += 1;
            root.entry_count += 1;

            let bytes = (position(files.end) - position(files.start)).cast_signed();
            let mut totals = Totals {
                names: record.entry_count.cast_signed(),
                directories: 0,
                files: record.entry_count.cast_signed(),
                length: bytes,
                allocated: bytes,
                space: bytes * i64::from(REPLICATION),
            };
            store::usage::add(txn, id, totals)?;
            totals.names += 1;
            totals.directories += 1;
            store::usage::add(txn, InodeId::ROOT, totals)?;
        }
        store::inode::put_unnoticed(txn, InodeId::ROOT, &root);
        Ok(())
    }
}
