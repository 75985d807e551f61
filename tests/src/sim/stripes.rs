//! Destroys fragments within what their code tolerates, and checks the ones on the disks.
//!
//! Clients never read healthy parity, so only a look at the disks finds a wrong rebuild in time.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use cairn_daemon::disk::{Disk, read_file};
use cairn_namenode::store::records::ChunkRecord;
use cairn_namenode::store::{CHUNKS, Read, Store};
use cairn_protocol::checksum::crc32c;
use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::storage::{Code, Layout, StorageClass, StoragePolicy};
use cairn_protocol::messages::stripe::Stripe;
use cairn_protocol::stripe::{CELL_BYTES, TRAILER_HEADER_BYTES};

use super::cluster::{Cluster, Stop};

/// Covers a pass of the scrub, and the expiry of an unanswered instruction to delete.
const SETTLED_WITHIN: Duration = Duration::from_secs(100);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) type Chunks = BTreeMap<ChunkId, ChunkRecord>;

pub(crate) fn chunks(store: &Store) -> anyhow::Result<Chunks> {
    let mut all = Chunks::new();
    CHUNKS.scan(&store.snapshot(), ChunkId(0), &mut |id, record| {
        all.insert(id, record);
        Ok(true)
    })?;
    Ok(all)
}

/// A policy without a delay.
pub(crate) fn policy(code: Option<Code>) -> StoragePolicy {
    StoragePolicy::new(Layout::new(code, StorageClass::Any), Duration::ZERO)
}

impl Cluster {
    /// In one run, damage may hit one replica of a chunk, and M fragments of a stripe.
    pub(crate) fn may_damage(&self, chunk: ChunkId) -> bool {
        let mut stripes = self.stripes.values();
        let stripe = stripes.find(|it| it.index_of(chunk).is_some());
        !self.damaged.contains(&chunk)
            && stripe.is_none_or(|stripe| {
                let damaged = stripe.fragments().filter(|it| self.damaged.contains(it));
                damaged.count() < stripe.code.parity as usize
            })
    }

    /// The running datanodes that have a replica of the chunk, each with its data file.
    fn files_of(&self, chunk: ChunkId) -> Vec<(usize, PathBuf)> {
        let files = self.datanodes.iter().enumerate().filter_map(|(index, it)| {
            let running = it.running.borrow();
            let (path, _) = running.as_ref()?.store().locate(chunk, 0..1).ok()?;
            Some((index, path))
        });
        files.collect()
    }

    /// Restarts a fragment's datanode without its files. Returns whether they were removed.
    pub(crate) fn destroy(&mut self, fragment: ChunkId) -> bool {
        let Some((index, path)) = self.files_of(fragment).pop() else {
            return false;
        };
        let machine = self.datanodes[index].clone();
        self.trace
            .event(format!("fragment {fragment} is destroyed"));
        self.damaged.insert(fragment);
        self.stop_datanode(index, Stop::Kill);
        let files = [path.with_extension("sum"), path];
        let is_removed = files.iter().all(|it| machine.disk.remove_file(it).is_ok());
        self.start_machine(&machine.name);
        is_removed
    }

    /// Runs the healed cluster until it passes a check.
    pub(crate) fn settle(
        &mut self,
        check: impl Fn(&Self, &Store) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let deadline = self.now() + SETTLED_WITHIN;
        loop {
            let store = self.leader().and_then(|leader| self.store(leader));
            let result = store.context("no leader").and_then(|it| check(self, &it));
            if result.is_ok() || self.now() > deadline {
                return result;
            }
            self.run_for(POLL_INTERVAL)?;
        }
    }
}

/// Each fragment of a used or held stripe is stored once and intact, even after power losses (I15).
/// Dropped stripes have left nothing behind.
pub(crate) fn check(cluster: &Cluster, store: &Store) -> anyhow::Result<()> {
    let (chunks, record) = (chunks(store)?, store.snapshot().cluster_record()?);
    for machine in &cluster.datanodes {
        let running = machine.running.borrow();
        for replica in running
            .as_ref()
            .context("a datanode is down")?
            .store()
            .list()
        {
            let is_known = chunks.contains_key(&replica.chunk);
            ensure!(is_known, "{} leaks {replica:?}", machine.name);
        }
    }
    let needed = chunks
        .iter()
        .filter(|(id, it)| it.live_bytes > 0 || it.is_held(**id, &record));
    for stripe in needed.filter_map(|(_, it)| it.stripe) {
        for (index, id) in stripe.fragments().enumerate() {
            let (files, listed) = (cluster.files_of(id), &chunks[&id].replicas);
            let ([(datanode, path)], [_]) = (&files[..], &listed[..]) else {
                anyhow::bail!("I15: fragment {id} is stored at {files:?} and listed at {listed:?}");
            };
            let bytes = read_file(
                &cluster.datanodes[*datanode].disk,
                path,
                2 * stripe.fragment_len(),
            )?;
            ensure!(
                is_intact(stripe, index, &bytes),
                "I15: fragment {id} has wrong bytes on datanode-{datanode}"
            );
        }
    }
    Ok(())
}

/// Compares the trailer with the record, and each cell with the trailer.
fn is_intact(stripe: Stripe, index: usize, bytes: &[u8]) -> bool {
    let body_len = stripe.body_len() as usize;
    let trailer = bytes.get(body_len..stripe.fragment_len() as usize);
    trailer
        .filter(|it| crc32c(it) == stripe.trailer_crc)
        .is_some_and(|trailer| {
            let crcs = trailer[TRAILER_HEADER_BYTES as usize..].chunks(4);
            let cells = bytes[..body_len].chunks(CELL_BYTES as usize);
            let own = crcs.skip(index).step_by(stripe.code.width());
            cells
                .zip(own)
                .all(|(cell, crc)| crc32c(cell).to_le_bytes() == crc)
        })
}
