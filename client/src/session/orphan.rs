//! Sends a mutation in the session of a dead process, whose last sequence number is unknown.

use cairn_protocol::messages::operation::{Delegate, OperationKind};
use cairn_protocol::messages::session::MutateRequest;

use super::Sessions;
use crate::error::{Result, Subject};

/// No session uses this many sequence numbers for each entry of the Raft log.
const SEQUENCES_PER_ENTRY: u64 = 1 << 20;

impl Sessions {
    /// The operation must be idempotent: after a failure its outcome is unknown.
    pub(crate) async fn mutate_orphan(&self, session: u64, operation: OperationKind) -> Result<()> {
        // This changes nothing, and yields a log index that no earlier call has had.
        let nothing = OperationKind::Delegate(Delegate::default());
        self.mutate(&Subject::Cluster, nothing).await?;
        let sequence = self.namenode.feed.applied_index() * SEQUENCES_PER_ENTRY;
        let request = MutateRequest {
            session,
            sequence,
            lowest_unanswered: sequence,
            caller: self.namenode.caller(),
            operation: Some(operation.into()),
            ..MutateRequest::default()
        };
        let sent = self.send(&request).await;
        sent.map(drop)
            .map_err(|error| self.definite(&Subject::Cluster, error))
    }
}
