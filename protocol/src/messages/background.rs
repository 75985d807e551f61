//! The work that moves replicas in the background: its limits and its progress.

/// The limits of background work. An absent field has its default, or in a change keeps its value.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct BackgroundSettings {
    /// Bytes per second that each datanode receives, and the same again that it sends.
    #[prost(uint64, optional, tag = "1", default = "104857600")]
    pub bandwidth: Option<u64>,
    /// Concurrent copies to each datanode, and the same again from it.
    #[prost(uint32, optional, tag = "2", default = "4")]
    pub copies_per_datanode: Option<u32>,
    /// The longest wait for a dead datanode before chunks with two good replicas are repaired.
    #[prost(uint64, optional, tag = "3", default = "600000")]
    pub repair_delay_max_ms: Option<u64>,
}

/// The progress of one kind of job. Totals count from the leader's election.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct JobStatus {
    /// `repair`, `salvage`, `spread`, `compaction`, `balance` or `conversion`. Later releases may add others.
    #[prost(string, tag = "1")]
    pub kind: String,
    /// Chunks that still need this work, including those in progress. An estimate for `balance`.
    #[prost(uint64, tag = "2")]
    pub backlog_chunks: u64,
    /// Bytes that datanodes must write for them.
    #[prost(uint64, tag = "3")]
    pub backlog_bytes: u64,
    /// Jobs in progress.
    #[prost(uint64, tag = "4")]
    pub running: u64,
    /// Chunks that were copied or emptied.
    #[prost(uint64, tag = "5")]
    pub completed_chunks: u64,
    /// Bytes that datanodes wrote for them.
    #[prost(uint64, tag = "6")]
    pub completed_bytes: u64,
    /// Jobs that failed.
    #[prost(uint64, tag = "7")]
    pub failed: u64,
    /// Bytes written per second, over the last minute.
    #[prost(uint64, tag = "8")]
    pub bytes_per_second: u64,
    /// Why some of the backlog cannot proceed, for people.
    #[prost(string, optional, tag = "9")]
    pub obstacle: Option<String>,
    /// The time that the leader has spent choosing the jobs. Only `compaction` reports it.
    #[prost(uint64, tag = "10")]
    pub planning_us: u64,
}

impl JobStatus {
    /// The time that the backlog needs at the current rate; `None` without a backlog or a rate.
    pub fn seconds_left(&self) -> Option<u64> {
        let is_known = self.backlog_bytes > 0 && self.bytes_per_second > 0;
        is_known.then(|| self.backlog_bytes.div_ceil(self.bytes_per_second))
    }
}

/// The leader's background work.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BackgroundStatus {
    /// Each kind of job, in order of priority.
    #[prost(message, repeated, tag = "1")]
    pub jobs: Vec<JobStatus>,
    /// Chunks with enough replicas, but on fewer hosts or in fewer racks than they could be.
    #[prost(uint64, tag = "2")]
    pub chunks_misplaced: u64,
    /// Chunks whose repair waits for a dead datanode to return.
    #[prost(uint64, tag = "3")]
    pub chunks_delayed: u64,
    /// Datanodes that are not dead and whose replicas this leader has not verified yet.
    #[prost(uint64, tag = "4")]
    pub reports_pending: u64,
    /// The longest time that a replica on a live datanode has gone without a scrub.
    #[prost(uint64, optional, tag = "5")]
    pub oldest_unscrubbed_ms: Option<u64>,
    /// The limits in force.
    #[prost(message, required, tag = "6")]
    pub settings: BackgroundSettings,
    /// The leader has chunks left to scan, so its counts may be too low.
    #[prost(bool, tag = "7")]
    pub is_scanning: bool,
    /// The coded data.
    #[prost(message, required, tag = "8")]
    pub storage: super::storage::StorageStatus,
    /// The ids of the datanodes whose storage class is `ssd`.
    #[prost(uint64, repeated, tag = "9")]
    pub ssd_datanodes: Vec<u64>,
    /// What the data survives. A leader before version 0.4.0 does not report it.
    #[prost(message, optional, tag = "10")]
    pub margin: Option<super::margin::MarginStatus>,
    /// How often a power loss has shortened a file in the last week, counted up to 10,000.
    #[prost(uint64, tag = "11")]
    pub shortened_count: u64,
    /// The latest 20 of those, if the superuser asks.
    #[prost(message, repeated, tag = "12")]
    pub shortened: Vec<ShortenedFile>,
    /// Chunks whose lost bytes belong to deleted files alone. They count as neither unavailable nor lossy.
    #[prost(uint64, tag = "13")]
    pub chunks_lost_in_trash: u64,
    /// The scheduled snapshots that are due, and that the leader could not take.
    #[prost(uint64, tag = "60")]
    pub snapshots_refused: u64,
    /// Why it could not take one of those. It names no path.
    #[prost(string, tag = "61")]
    pub snapshot_refusal: String,
    /// Up to 100 datanodes that send heartbeats, but fail probes.
    #[prost(message, repeated, tag = "14")]
    pub unreachable: Vec<super::reachability::UnreachableDatanode>,
    /// Up to 20 stalled clients, first those that block others.
    #[prost(message, repeated, tag = "15")]
    pub stalled_clients: Vec<super::clients::StalledClient>,
}

/// A file whose unsynced tail a power loss has destroyed. The namenodes also store this message.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ShortenedFile {
    /// Its path at that time; empty if none was found.
    #[prost(bytes = "vec", tag = "1")]
    pub path: Vec<u8>,
    /// Its inode.
    #[prost(uint64, tag = "2")]
    pub inode: u64,
    /// Its size afterwards.
    #[prost(uint64, tag = "3")]
    pub size: u64,
    /// How much shorter it became.
    #[prost(uint64, tag = "4")]
    pub lost_bytes: u64,
    /// When, in ms since 1970.
    #[prost(uint64, tag = "5")]
    pub time_ms: u64,
}
