//! Orders one replica from a datanode, and polls until the datanode has confirmed its seal.

use std::time::Duration;

use cairn_protocol::messages::datanode::{InstructionKind, SealReplica};
use cairn_protocol::rpc::RpcError;
use cairn_protocol::{ErrorCode, Failure};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::JobError;
use crate::controllers::chunks::Chunks;
use crate::controllers::datanodes::ReplicaId;

/// A replica that is being made. It is protected from deletion until this is dropped, which takes
/// the inventory's lock.
pub(super) struct Transfer<'a> {
    chunks: &'a Chunks,
    replica: ReplicaId,
    is_confirmed: watch::Receiver<bool>,
}

impl<'a> Transfer<'a> {
    pub fn begin(chunks: &'a Chunks, replica: ReplicaId, seal: SealReplica) -> Self {
        let is_confirmed = chunks.with(|inventory, registry| {
            if let Some(datanode) = registry.get_mut(replica.datanode) {
                datanode.count_copies(1);
            }
            inventory.transfers.begin(replica, seal)
        });
        Self {
            chunks,
            replica,
            is_confirmed,
        }
    }

    /// Whether the datanode's latest word is that the replica is intact and sealed.
    pub fn is_confirmed(&self) -> bool {
        *self.is_confirmed.borrow()
    }

    /// Repeats the instruction, with fresh tokens, at intervals that double from `poll`. A heartbeat
    /// reports a success sooner, but only a poll reports a failure.
    pub async fn run(
        &mut self,
        mut poll: Duration,
        instruction: impl Fn() -> Result<InstructionKind, RpcError>,
    ) -> Result<(), JobError> {
        let (chunks, replica) = (self.chunks, self.replica);
        let (datanode, options) = (replica.datanode, &chunks.term.options);
        let deadline = Instant::now() + options.copy_timeout;
        while Instant::now() < deadline {
            let kind = instruction()?;
            let result = chunks
                .datanodes
                .instruct_one(replica, kind)
                .await
                .unwrap_or_default();
            if let Some(failure) = result.failure.map(Failure::from)
                && failure.code != ErrorCode::Overloaded
            {
                let message = format!("datanode {datanode}: {failure}");
                return Err(match failure.code.is_about_bytes() {
                    true => JobError::Unreadable(message),
                    false if failure.code == ErrorCode::Unavailable => {
                        JobError::SourceAbsent(message)
                    }
                    false => JobError::Other(message),
                });
            }
            let is_alive = chunks.with(|inventory, registry| {
                if let Some(state) = &result.state {
                    inventory.transfers.observe(replica, state);
                }
                registry.get(datanode).is_some_and(|it| it.is_alive())
            });
            if !is_alive {
                return Err(JobError::Other(format!("datanode {datanode} is dead")));
            }
            if matches!(
                timeout(poll, self.is_confirmed.wait_for(|it| *it)).await,
                Ok(Ok(_))
            ) {
                return Ok(());
            }
            poll = options.copy_poll.min(2 * poll);
        }
        Err(JobError::Other(format!("datanode {datanode} timed out")))
    }
}

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        self.chunks.with(|inventory, registry| {
            inventory.transfers.end(self.replica);
            if let Some(datanode) = registry.get_mut(self.replica.datanode) {
                datanode.count_copies(-1);
            }
        });
    }
}
