//! Scrubs that are killed and restarted, on simulated disks and in virtual time.

use std::collections::BTreeSet;
use std::path::Path;

use cairn_daemon::disk::create_dir_all_synced;
use cairn_daemon::disk::sim::SimDisk;
use cairn_protocol::checksum::crc32c;
use cairn_protocol::ids::{Epoch, Incarnation};
use rand::SeedableRng;

use super::*;
use crate::changes::Changes;
use crate::chunk_store::{BlockChecksum, ChunkStore, VolumeOptions};

static BLOCK: [u8; 1 << 16] = [7; 1 << 16];
/// One small replica a second.
const SLOW: ScrubRate = ScrubRate::PerVolume(SEEK_BYTES);

struct Node {
    disks: Vec<SimDisk>,
    clock: Clock,
    starts: u64,
    age_ms: Option<u64>,
}

fn open(disk: &SimDisk) -> Arc<Volume> {
    let volume = Volume::open(
        Arc::new(disk.mount()),
        Path::new("/v"),
        VolumeOptions::default(),
    );
    Arc::new(volume.unwrap())
}

/// A volume whose replicas are damaged in their last byte, except for chunk 1.
fn volume(chunks: impl IntoIterator<Item = u64>, block_count: u64) -> SimDisk {
    let disk = SimDisk::new();
    create_dir_all_synced(&disk, Path::new("/v")).unwrap();
    let volume = open(&disk);
    let end = block_count * BLOCK.len() as u64;
    for chunk in chunks.into_iter().map(ChunkId) {
        let appender = volume.create(chunk, Incarnation(1), Epoch(1)).unwrap();
        for offset in (0..end).step_by(BLOCK.len()) {
            let block = BlockChecksum {
                offset,
                length: BLOCK.len() as u32,
                crc32c: crc32c(&BLOCK),
            };
            appender.append(offset, &BLOCK, &[block]).unwrap();
        }
        volume.seal(chunk, Epoch(1), end).unwrap();
        if chunk != ChunkId(1) {
            disk.flip_bit(&volume.files_of(chunk).0, end - 1).unwrap();
        }
    }
    disk
}

impl Node {
    fn new(disks: Vec<SimDisk>) -> Self {
        Self {
            disks,
            clock: Clock::simulated(),
            starts: 0,
            age_ms: None,
        }
    }

    /// Starts, scrubs for 2.5 s and stops abruptly. Returns the chunks reported as bad.
    async fn run(&mut self, rate: ScrubRate) -> Vec<u64> {
        let store = Arc::new(ChunkStore::new(self.disks.iter().map(open).collect()));
        let (changes, metrics) = (Arc::new(Changes::default()), Arc::new(Metrics::new()));
        let replicas = Replicas::new(store, changes.clone(), metrics.clone());
        let scrubber = Arc::new(Scrubber::new(replicas, metrics, rate, self.clock.clone()));
        self.starts += 1;
        let run = scrubber
            .clone()
            .run(StdRng::seed_from_u64(self.starts), CancellationToken::new());
        tokio::time::timeout(Duration::from_millis(2500), run)
            .await
            .unwrap_err();
        self.age_ms = scrubber.oldest_unscrubbed_ms();
        changes.take(100).chunks.iter().map(|it| it.0).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn each_volume_resumes_where_it_stopped() {
    let mut node = Node::new(vec![volume(1..=7, 1), volume(11..=19, 1)]);
    assert_eq!(node.run(SLOW).await, [5, 6, 7, 17, 18, 19]);
    assert_eq!(node.run(SLOW).await, [2, 3, 4, 14, 15, 16]);
    assert_eq!(node.run(SLOW).await, [6, 7, 11, 12, 13]);
}

#[tokio::test(start_paused = true)]
async fn volumes_share_a_total_rate() {
    let mut node = Node::new(vec![volume(2..=7, 1), volume(11..=19, 1)]);
    assert_eq!(node.run(ScrubRate::Total(SEEK_BYTES)).await, [6, 7, 18, 19]);
}

#[tokio::test(start_paused = true)]
async fn a_scrub_resumes_inside_a_large_replica() {
    let mut node = Node::new(vec![volume([2], 32)]);
    assert!(node.run(SLOW).await.is_empty());
    assert_eq!(node.run(SLOW).await, [2]);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_cursor_starts_a_new_pass_and_is_replaced() {
    let mut node = Node::new(vec![volume(1..=7, 1)]);
    node.run(SLOW).await;
    node.disks[0].flip_bit(Path::new("/v/SCRUB"), 16).unwrap();
    assert_eq!(node.run(SLOW).await, [5, 6, 7]);
    assert_eq!(node.run(SLOW).await, [2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn restarts_reach_every_replica_on_a_full_disk() {
    let mut node = Node::new(vec![volume(2..=7, 1)]);
    node.disks[0].set_full(0);
    let mut found = BTreeSet::new();
    for _ in 0..15 {
        found.extend(node.run(SLOW).await);
    }
    assert_eq!(found.len(), 6);
}

#[tokio::test(start_paused = true)]
async fn the_age_includes_downtime_and_falls_only_after_a_scrub() {
    let mut node = Node::new(vec![volume([1], 1), volume([], 1)]);
    node.run(SLOW).await;
    node.clock.jump_forwards(Duration::from_secs(3600));
    node.run(ScrubRate::Total(0)).await;
    assert!(node.age_ms.unwrap() > 3_600_000);
    node.run(SLOW).await;
    assert!(node.age_ms.unwrap() < 3_000);
    node.disks.remove(0);
    node.run(SLOW).await;
    assert_eq!(node.age_ms, None);
}
