//! How large the simulated cluster is and how fast its clocks run: plain, or drawn from a seed.

use std::time::Duration;

use cairn_client::Timeouts;
use cairn_daemon::config::ByteSize;
use cairn_datanode::DatanodeConfig;
use cairn_namenode::config::RaftSettings;
use rand::RngExt;
use rand::rngs::StdRng;

/// What a cluster is made of. A seed draws it.
#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub(crate) namenodes: usize,
    pub(crate) datanodes: usize,
    /// The rack of each datanode. Those beyond the end of the list are in rack 0.
    pub(crate) racks: Vec<usize>,
    /// The host of each datanode. Each one beyond the end of the list has its own.
    pub(crate) hosts: Vec<usize>,
    /// How far each machine runs before the next one does.
    pub(crate) tick: Duration,
    /// Whether datanodes scrub their replicas.
    pub(crate) scrubs: bool,
    pub(crate) chunk_size: u64,
    pub(crate) latency_min: Duration,
    pub(crate) latency_max: Duration,
    pub(crate) sync_interval: Duration,
    pub(crate) session_ttl: Duration,
    pub(crate) reclaim_grace: Duration,
    pub(crate) trash_retention: Duration,
    pub(crate) datanode_dead_after: Duration,
    pub(crate) idle_chunk_max: Duration,
    pub(crate) rotate_keys_after: Duration,
    pub(crate) raft: RaftSettings,
    /// For the windows of a datanode's write streams.
    pub(crate) write_memory: u64,
    /// One more namenode, which waits to take the place of another.
    pub(crate) spare: bool,
    /// One more client, which lies in commits and seals.
    pub(crate) liar: bool,
    /// Of each datanode's disk.
    pub(crate) disk_bytes: u64,
    /// Percentage points between the fullest and the emptiest datanode.
    pub(crate) balance_threshold: u32,
    /// Of a namenode's log.
    pub(crate) segment_bytes: u64,
    /// What a client has on its way in one stream at most.
    pub(crate) write_window: usize,
    /// Of clients.
    pub(crate) timeouts: Timeouts,
    /// Of datanodes.
    pub(crate) heartbeat_interval: Duration,
    /// The controllers use much shorter intervals and timeouts than the product's.
    pub(crate) hasty_controllers: bool,
    /// The feature level at which the cluster starts.
    pub(crate) founding_level: u32,
}

impl Options {
    /// A cluster without anything unusual.
    pub(crate) fn plain() -> Self {
        Self {
            namenodes: 3,
            datanodes: 4,
            racks: Vec::new(),
            hosts: Vec::new(),
            scrubs: true,
            rotate_keys_after: Duration::from_secs(7),
            tick: Duration::from_millis(1),
            chunk_size: 1 << 20,
            latency_min: Duration::from_millis(1),
            latency_max: Duration::from_millis(3),
            sync_interval: Duration::from_secs(60),
            session_ttl: Duration::from_secs(3),
            reclaim_grace: Duration::from_millis(500),
            trash_retention: Duration::ZERO,
            datanode_dead_after: Duration::from_millis(1500),
            idle_chunk_max: Duration::from_secs(3),
            raft: RaftSettings {
                snapshot_every_entries: 100,
                log_retention: ByteSize::new(0),
                ..RaftSettings::default()
            },
            write_memory: 256 << 20,
            spare: false,
            liar: false,
            disk_bytes: 1 << 40,
            balance_threshold: 100,
            segment_bytes: 2 << 20,
            write_window: 8 << 20,
            timeouts: Timeouts {
                patience: Duration::from_secs(8),
                connect: Duration::from_millis(300),
                request: Duration::from_millis(700),
                read: Duration::from_millis(800),
                pipeline: Duration::from_millis(1500),
                hedge: Duration::from_millis(30),
            },
            heartbeat_interval: Duration::from_millis(200),
            hasty_controllers: true,
            founding_level: cairn_protocol::level::SUPPORTED,
        }
    }

    /// The same, whose clients and datanodes are as patient as the product's.
    pub(crate) fn patient() -> Self {
        Self {
            timeouts: Timeouts::default(),
            heartbeat_interval: DatanodeConfig::default().heartbeat_interval,
            ..Self::plain()
        }
    }

    pub(crate) fn drawn(rng: &mut StdRng) -> Self {
        let millis = |rng: &mut StdRng, from, to| Duration::from_millis(rng.random_range(from..to));
        Self {
            datanodes: rng.random_range(3..=4),
            chunk_size: if rng.random_bool(0.5) {
                1 << 20
            } else {
                4 << 20
            },
            latency_max: millis(rng, 2, 20),
            sync_interval: if rng.random_bool(0.7) {
                Duration::from_secs(60)
            } else {
                millis(rng, 200, 2000)
            },
            session_ttl: millis(rng, 1500, 6000),
            reclaim_grace: millis(rng, 0, 1500),
            idle_chunk_max: millis(rng, 300, 4000),
            raft: RaftSettings {
                snapshot_every_entries: rng.random_range(100..400),
                // At most 64 entries, so that members still need snapshots.
                log_retention: ByteSize::new(16 << 10),
                ..RaftSettings::default()
            },
            spare: rng.random_bool(0.4),
            disk_bytes: 512 << 20,
            balance_threshold: rng.random_range(1..=4),
            ..Self::plain()
        }
    }

    /// Draws what came later, apart: the rest of a seed stays what it was. Segments so small that they are recycled while it runs.
    pub(crate) fn draw_more(&mut self, rng: &mut StdRng) {
        self.segment_bytes = rng.random_range(5..=16) * 4096;
    }

    /// Up to three racks, usually of unequal sizes.
    pub(crate) fn draw_racks(&mut self, rng: &mut StdRng) {
        self.racks = (0..self.datanodes)
            .map(|_| rng.random_range(0..3_usize))
            .collect();
    }

    /// No trash, one whose entries expire while faults happen, or one that outlasts the run.
    pub(crate) fn draw_trash(&mut self, rng: &mut StdRng) {
        self.trash_retention = match rng.random_range(0..4) {
            0 => Duration::ZERO,
            1 => Duration::from_secs(86_400),
            _ => Duration::from_millis(rng.random_range(200..3000)),
        };
    }

    /// A client that lies; and the smallest windows with memory for few of them, so that pipelines cross with full buffers; a read lease.
    pub(crate) fn draw_hardships(&mut self, rng: &mut StdRng) {
        self.liar = rng.random_bool(0.25);
        if rng.random_bool(0.25) {
            self.write_window = 1 << 20;
            self.write_memory = rng.random_range(4..=8) << 20;
        }
        if rng.random_bool(0.25) {
            self.raft.read_lease = self.raft.election_timeout_min / 2;
        }
    }
}
