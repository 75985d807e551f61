//! The part of the status document about background work.

use cairn_protocol::messages::background::{BackgroundStatus, JobStatus};
use serde::Serialize;

/// The work that moves replicas in the background.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub(super) struct Background {
    /// Each kind of job, in order of priority.
    jobs: Vec<BackgroundJob>,
    /// Chunks with enough replicas, but in fewer racks than they could be.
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
}

/// One kind of background job. Totals count from the leader's election.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
struct BackgroundJob {
    /// `repair`, `salvage`, `spread`, `compaction` or `balance`. Later releases may add others.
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
}

impl From<&BackgroundStatus> for Background {
    fn from(status: &BackgroundStatus) -> Self {
        Self {
            jobs: status.jobs.iter().map(BackgroundJob::from).collect(),
            chunks_misplaced: status.chunks_misplaced,
            chunks_delayed: status.chunks_delayed,
            reports_pending: status.reports_pending,
            oldest_unscrubbed_ms: status.oldest_unscrubbed_ms,
            scanning: status.is_scanning,
            bandwidth: status.settings.bandwidth(),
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
        }
    }
}
