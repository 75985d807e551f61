//! Everything that moves data, as jobs of one scheduler (ADR 27).
//!
//! Each kind has a planner, which turns queued chunks into orders within the limits of `slots`, and
//! a function that performs one order. A job may stop anywhere without harm.

mod balance;
mod compact;
pub(super) mod convert;
pub(super) mod defragment;
mod encode;
pub(super) mod forecast;
mod headroom;
mod pass;
mod pressure;
mod progress;
mod rebuild;
mod replicate;
mod rewrite;
mod salvage;
pub(super) mod scheduler;
mod slots;
mod source;
mod transfer;

use std::sync::{Arc, Mutex};

use cairn_protocol::messages::background::JobStatus;
use cairn_protocol::rpc::RpcError;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::chunks::Chunks;
use super::chunks::tracker::Tally;
use super::memo::Memo;
use super::term::lock;
use crate::namespace::command::{CommandKind, Outcome};
use crate::store::StoreError;
pub(super) use progress::JobKind;

/// Concurrent proposals of all jobs, so that clients' commands find room in the proposer's queue.
const PROPOSALS_MAX: usize = 256;

const NO_TARGET: &str = "no datanode in service has space on a suitable host and rack; start or add datanodes, or \
    decommission those that are gone for good";
const NO_SPACE: &str = "too few datanodes have space for it; `dfs status` shows what fills them";
const NO_SOURCE: &str =
    "its data is unavailable, or too few datanodes have space for it (dfs fsck)";

/// Why a job failed.
#[derive(Debug, thiserror::Error)]
enum JobError {
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A command may have been applied all the same.
    #[error(transparent)]
    Rpc(#[from] RpcError),
    /// No replica has some of the bytes.
    #[error("{0}")]
    Unreadable(String),
    /// Some of the bytes could not be read, and a source that may have them did not respond.
    #[error("{0}")]
    SourceAbsent(String),
    #[error("{0}")]
    Other(String),
}

/// What the jobs of one term share.
pub(crate) struct Jobs {
    chunks: Arc<Chunks>,
    /// No other lock is taken while one of these four is held.
    progress: Mutex<progress::Progress>,
    waiters: Mutex<forecast::Waiters>,
    order: Mutex<Option<compact::order::Order>>,
    fragmented: Mutex<defragment::Requests>,
    last_forecast: Memo<Arc<forecast::Forecast>>,
    proposals: Semaphore,
    pub conversions: convert::Conversions,
}

impl Jobs {
    pub fn new(chunks: Arc<Chunks>) -> Self {
        Self {
            chunks,
            progress: Mutex::default(),
            waiters: Mutex::default(),
            last_forecast: Memo::default(),
            order: Mutex::default(),
            fragmented: Mutex::default(),
            conversions: convert::Conversions::default(),
            proposals: Semaphore::new(PROPOSALS_MAX),
        }
    }

    pub fn status(&self, kind: JobKind) -> JobStatus {
        let mut status = lock(&self.progress).status(kind, Instant::now());
        let tally = match kind {
            JobKind::Repair => Tally::Repair,
            JobKind::Salvage => Tally::Salvage,
            JobKind::Spread => Tally::Misplaced,
            JobKind::Compaction => Tally::Sparse,
            JobKind::Balance => return status,
            JobKind::Conversion => {
                status.obstacle = self
                    .conversions
                    .with(|queue| queue.obstacle())
                    .map(str::to_owned);
                let backlog = self.conversions.with(|queue| queue.backlog());
                (status.backlog_chunks, status.backlog_bytes) = (backlog.chunks, backlog.bytes);
                return status;
            }
        };
        let total = |tally| {
            self.chunks
                .with(|inventory, _| inventory.tracker.total(tally))
        };
        let stuck = match kind {
            JobKind::Repair => total(Tally::StuckRepair).chunks,
            JobKind::Spread => total(Tally::StuckSpread).chunks,
            _ => 0,
        };
        let backlog = total(tally);
        status.obstacle = (stuck > 0)
            .then(|| NO_TARGET.to_owned())
            .or(status.obstacle)
            .filter(|_| backlog.chunks > 0);
        (status.backlog_chunks, status.backlog_bytes) = (backlog.chunks, backlog.bytes);
        status
    }

    /// Proposes a command. A refusal by apply is an error.
    async fn commit(&self, command: CommandKind) -> Result<Outcome, JobError> {
        let _permit = self.proposals.acquire().await;
        let outcome = self.chunks.term.propose(command).await?.outcome;
        match outcome.code {
            0 => Ok(outcome),
            _ => Err(JobError::Other(outcome.message)),
        }
    }
}
