//! Everything that moves data, as jobs of one scheduler (ADR 27).
//!
//! Each kind has a planner, which turns queued chunks into orders within the limits of `slots`, and
//! a function that performs one order. A job may stop anywhere without harm.

mod balance;
mod compact;
pub(super) mod convert;
mod encode;
mod pass;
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
use super::term::lock;
use crate::namespace::command::{CommandKind, Outcome};
use crate::store::StoreError;
pub(super) use progress::JobKind;

/// Concurrent proposals of all jobs, so that clients' commands find room in the proposer's queue.
const PROPOSALS_MAX: usize = 256;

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
    #[error("{0}")]
    Other(String),
}

/// What the jobs of one term share.
pub(crate) struct Jobs {
    chunks: Arc<Chunks>,
    /// No other lock is taken while this one is held.
    progress: Mutex<progress::Progress>,
    proposals: Semaphore,
    pub conversions: convert::Conversions,
}

impl Jobs {
    pub fn new(chunks: Arc<Chunks>) -> Self {
        Self {
            chunks,
            progress: Mutex::default(),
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
                let backlog = self.conversions.with(|queue| queue.backlog());
                (status.backlog_chunks, status.backlog_bytes) = (backlog.chunks, backlog.bytes);
                return status;
            }
        };
        let backlog = self
            .chunks
            .with(|inventory, _| inventory.tracker.total(tally));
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
