//! What the simulated disks hold. The namenodes' records only say which chunks files use.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use cairn_daemon::disk::Disk;
use cairn_daemon::disk::sim::SimDisk;
use cairn_protocol::ids::ChunkId;

use super::oracle::{Nodes, Shape};
use crate::sim::cluster::Cluster;
use crate::sim::faults::data_files;
use crate::sim::stripes;

/// The datanodes keep this much of each disk for themselves.
pub(super) const RESERVE_BYTES: u64 = 64 << 20;

/// A chunk that files use.
pub(super) struct Chunk {
    pub id: ChunkId,
    pub shape: Shape,
    /// Its fragments, or itself.
    pub pieces: Vec<ChunkId>,
    piece_len: u64,
}

pub(super) fn used_chunks(cluster: &Cluster) -> anyhow::Result<Vec<Chunk>> {
    let newest = (0..cluster.namenodes.len()).max_by_key(|it| cluster.applied(*it));
    let store = newest
        .and_then(|it| cluster.store(it))
        .context("no namenode runs")?;
    let used = stripes::chunks(&store)?
        .into_iter()
        .filter(|it| it.1.live_bytes > 0);
    Ok(Vec::from_iter(used.map(
        |(id, record)| match record.stripe {
            Some(stripe) => Chunk {
                id,
                shape: Shape {
                    needed: stripe.code.data,
                    width: stripe.code.width() as u32,
                },
                pieces: stripe.fragments().collect(),
                piece_len: stripe.fragment_len(),
            },
            None => Chunk {
                id,
                shape: Shape {
                    needed: 1,
                    width: record.replication,
                },
                pieces: vec![id],
                piece_len: record.length,
            },
        },
    )))
}

pub(super) fn capacity(disk: &SimDisk) -> anyhow::Result<u64> {
    Ok(disk.space(Path::new("/"))?.total_bytes)
}

/// One datanode's disk.
#[derive(Clone, Default)]
pub(super) struct Listing {
    pub free_bytes: u64,
    /// The lengths of the data files.
    pub files: BTreeMap<ChunkId, u64>,
}

impl Listing {
    /// Lists the disk again if its free space has changed.
    pub fn refreshed(&self, disk: &SimDisk) -> anyhow::Result<Option<Self>> {
        let free_bytes = disk.space(Path::new("/"))?.available_bytes;
        let parse = |path: &Path| u64::from_str_radix(path.file_stem()?.to_str()?, 16).ok();
        Ok((free_bytes != self.free_bytes).then(|| {
            let files = data_files(disk).into_iter();
            let files = files.filter_map(|(path, len)| Some((ChunkId(parse(&path)?), len)));
            Self {
                free_bytes,
                files: files.collect(),
            }
        }))
    }

    pub fn used_bytes(&self) -> u64 {
        self.files.values().sum()
    }

    pub fn usable_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(RESERVE_BYTES)
    }
}

impl Chunk {
    /// The datanodes that have the whole of each piece.
    pub fn holders(&self, disks: &[Listing]) -> Vec<Nodes> {
        Vec::from_iter(self.pieces.iter().map(|piece| {
            let holds = |index: &usize| disks[*index].files.get(piece) >= Some(&self.piece_len);
            (0..disks.len())
                .filter(holds)
                .map(|index| 1 << index)
                .sum::<Nodes>()
        }))
    }
}
