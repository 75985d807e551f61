//! The result of an operation that was applied locally and is committed later.

use cairn_client::Error;
use futures::future::Shared;
use tokio::sync::oneshot;

/// Why the flush of an operation failed that is not in the journal.
#[derive(Clone, Debug)]
pub(crate) enum FlushError {
    /// The namenode refused the operation.
    Refused(Error),
    /// The session ended before the operation was sent.
    NotSent,
    /// The session ended after the operation was sent. If it was applied, its Raft log index is
    /// greater than `after`.
    Unknown { after: u64 },
}

/// What a caller gets for an operation that it has applied locally.
#[derive(Clone, Debug)]
#[must_use = "the operation may be acknowledged only once it is in the journal or committed"]
pub(crate) struct Receipt {
    pub(crate) seq: u64,
    /// Its position in the journal, or 0.
    pub(crate) position: u64,
    /// `None` if the operation has a position.
    pub(crate) result: Option<Shared<oneshot::Receiver<Result<(), FlushError>>>>,
}

impl Receipt {
    pub(crate) fn is_journaled(&self) -> bool {
        self.position != 0
    }

    /// Waits for the flush, unless the operation is journaled. Cancel-safe.
    pub(crate) async fn result(self) -> Result<(), FlushError> {
        match self.result {
            Some(result) => result
                .await
                .unwrap_or(Err(FlushError::Unknown { after: 0 })),
            None => Ok(()),
        }
    }
}
