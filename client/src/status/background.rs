//! The part of the status document about background work.

use cairn_protocol::messages::background::{BackgroundStatus, JobStatus};
use cairn_protocol::messages::storage::{FaultTolerance, StorageStatus};
use serde::Serialize;

/// The work that moves replicas in the background.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub(super) struct Background {
    /// Each kind of job, in order of priority.
    jobs: Vec<BackgroundJob>,
    /// Chunks with enough replicas, but on fewer hosts or in fewer racks than they could be, and misplaced stripes.
    chunks_misplaced: u64,
    /// Chunks whose repair waits for a dead datanode to return.
    chunks_delayed: u64,
    /// Datanodes that are not dead and whose replicas the leader has not verified yet.
    reports_pending: u64,
    /// The longest time that a replica has gone without a scrub; null if it is not known.
    #[cfg_attr(feature = "openapi", schema(required))]
    oldest_unscrubbed_ms: Option<u64>,
    /// Whether the leader has chunks left to scan, so that its counts may be too low.
    scanning: bool,
    /// The limit for each datanode, in bytes per second.
    bandwidth: u64,
    storage: CodedStorage,
    /// The ids of the datanodes whose storage class is `ssd`.
    ssd_datanodes: Vec<u64>,
    /// The least margin of any chunk; null if the leader cannot confirm that all data is readable.
    #[cfg_attr(feature = "openapi", schema(required))]
    margin: Option<Margin>,
    /// Readable chunks that do not survive one loss of a kind that they should survive.
    chunks_at_risk: u64,
    /// A datanode counts here until it is declared dead.
    chunks_by_margin: Vec<MarginCount>,
}

/// How many further losses of one kind data survives.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
struct Margin {
    datanodes: u32,
    hosts: u32,
    racks: u32,
}

/// The readable chunks that have one margin.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
struct MarginCount {
    margin: Margin,
    chunks: u64,
}

impl From<FaultTolerance> for Margin {
    fn from(margin: FaultTolerance) -> Self {
        Self {
            datanodes: margin.datanodes,
            hosts: margin.hosts,
            racks: margin.racks,
        }
    }
}

/// The erasure-coded data. A stripe also counts as one chunk.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
struct CodedStorage {
    stripes: u64,
    /// Readable stripes that lack a fragment. Part of `chunks_under_replicated`.
    stripes_degraded: u64,
    /// Stripes with too many fragments on one datanode, host or rack. Part of `chunks_misplaced`.
    stripes_misplaced: u64,
    /// Stripes with too few live fragments to decode. Part of `chunks_unavailable`.
    stripes_unreadable: u64,
    /// The data in all stripes, without parity.
    coded_bytes: u64,
    /// The size of their fragments, with parity.
    fragment_bytes: u64,
    /// An estimate: how much more the data would take at the default replication, less the originals
    /// that are not deleted yet.
    saved_bytes: u64,
}

/// One kind of background job. Totals count from the leader's election.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
struct BackgroundJob {
    /// `repair`, `salvage`, `spread`, `compaction`, `balance` or `conversion`. Later releases may add others.
    kind: String,
    /// Chunks that still need this work, including those in progress.
    backlog_chunks: u64,
    /// Bytes that datanodes must write for them.
    backlog_bytes: u64,
    running: u64,
    completed_chunks: u64,
    completed_bytes: u64,
    failed: u64,
    /// Over the last minute.
    bytes_per_second: u64,
    /// At that rate; null without a backlog or a rate.
    #[cfg_attr(feature = "openapi", schema(required))]
    seconds_left: Option<u64>,
    /// Why some of the backlog cannot proceed; null if all of it can.
    #[cfg_attr(feature = "openapi", schema(required))]
    obstacle: Option<String>,
}

impl From<&BackgroundStatus> for Background {
    fn from(status: &BackgroundStatus) -> Self {
        let margin = status.margin.clone().unwrap_or_default();
        let counts = margin.counts.iter().map(|it| MarginCount {
            margin: it.margin.into(),
            chunks: it.chunks,
        });
        Self {
            margin: margin.least.map(Margin::from),
            chunks_at_risk: margin.chunks_at_risk,
            chunks_by_margin: counts.collect(),
            jobs: status.jobs.iter().map(BackgroundJob::from).collect(),
            chunks_misplaced: status.chunks_misplaced,
            chunks_delayed: status.chunks_delayed,
            reports_pending: status.reports_pending,
            oldest_unscrubbed_ms: status.oldest_unscrubbed_ms,
            scanning: status.is_scanning,
            bandwidth: status.settings.bandwidth(),
            storage: status.storage.into(),
            ssd_datanodes: status.ssd_datanodes.clone(),
        }
    }
}

impl From<StorageStatus> for CodedStorage {
    fn from(storage: StorageStatus) -> Self {
        Self {
            stripes: storage.stripes,
            stripes_degraded: storage.stripes_degraded,
            stripes_misplaced: storage.stripes_misplaced,
            stripes_unreadable: storage.stripes_unreadable,
            coded_bytes: storage.coded_bytes,
            fragment_bytes: storage.fragment_bytes,
            saved_bytes: storage.saved_bytes,
        }
    }
}

impl From<&JobStatus> for BackgroundJob {
    fn from(job: &JobStatus) -> Self {
        Self {
            kind: job.kind.clone(),
            backlog_chunks: job.backlog_chunks,
            backlog_bytes: job.backlog_bytes,
            running: job.running,
            completed_chunks: job.completed_chunks,
            completed_bytes: job.completed_bytes,
            failed: job.failed,
            bytes_per_second: job.bytes_per_second,
            seconds_left: job.seconds_left(),
            obstacle: job.obstacle.clone(),
        }
    }
}
