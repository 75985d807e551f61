//! The requests for shared delegations that the leader keeps in memory.

use std::sync::atomic::Ordering;

use cairn_protocol::Method;
use cairn_protocol::messages::caching::{RecallsReply, RecallsRequest, ShareReply, ShareRequest};
use cairn_protocol::messages::operation::{OperationKind, Share, Shared};
use tokio::time::{Duration, sleep};

use super::{RETRY_PAUSE, SharedDelegations};
use crate::error::{Result, Subject};
use crate::rpc::namenode::CallError;

impl SharedDelegations {
    /// Asks until the leader answers or the session is over.
    pub(super) async fn share_unlogged(&self, session: u64, share: Share) -> Result<Shared> {
        let (namenode, caller) = (&self.fs.core().namenode, self.fs.caller());
        let request = ShareRequest {
            handles: namenode
                .handles
                .of(&caller, &OperationKind::Share(share.clone())),
            caller,
            session,
            sequence: self.sequence.fetch_add(1, Ordering::SeqCst) + 1,
            share,
        };
        let patience = namenode.timeouts().patience;
        let reply: ShareReply = loop {
            match namenode.call(Method::Share, &request, patience).await {
                Ok(reply) => break reply,
                Err(error) if !error.answered && self.fs.session_may_live(session) => {
                    sleep(RETRY_PAUSE).await
                }
                Err(error) => return Err(error.into_error(&Subject::Cluster, patience)),
            }
        };
        namenode.feed.answered(reply.changed_index, 0);
        if request.share.give_back_all {
            // This poll tells a new leader that writers need not wait for the old lease to end.
            let _ = self
                .poll_unlogged(session, reply.shared.round, Duration::ZERO)
                .await;
        }
        Ok(reply.shared)
    }

    pub(super) async fn poll_unlogged(
        &self,
        session: u64,
        round: u64,
        wait: Duration,
    ) -> std::result::Result<RecallsReply, CallError> {
        let namenode = &self.fs.core().namenode;
        let request = RecallsRequest {
            session,
            round,
            wait_ms: wait.as_millis() as u32,
        };
        let timeouts = namenode.timeouts();
        namenode
            .call_within(
                Method::Recalls,
                &request,
                wait + timeouts.request,
                timeouts.patience,
            )
            .await
    }
}
