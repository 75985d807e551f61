//! Waiting for locks. Taking, testing and listing them are an ordinary mutation and ordinary queries.

use std::time::Duration;

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::lock::{LockMode, WaitLockRequest};
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::client::op_error;
use super::principal::Principal;
use super::{NamenodeService, internal, recall};
use crate::namespace::locks::Wish;
use crate::namespace::{OpError, check_covered, check_reach, locks};
use crate::store::inode;

impl NamenodeService {
    /// Answered by the leader alone, which hears first of what becomes free.
    pub(super) async fn wait_lock(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let request: WaitLockRequest = request.decode()?;
        let (mut caller, handles) = self.caller_and_handles(principal, request.caller).await?;
        self.check_session(principal, request.session)?;
        let wish = locks::wish(request.session.into(), &request.lock).map_err(op_error)?;
        if wish.range.mode == LockMode::Unlocked {
            let message = "an unlock request cannot wait";
            return Err(RpcError::new(ErrorCode::InvalidArgument, message));
        }
        self.group.require_leader()?;
        caller.session = request.session;
        let unproved = handles.unproved(&request.lock, &request.handles);
        let may = self.check_may_lock(&caller, &wish, &unproved).await?;
        may.map_err(op_error)?;
        let wait = Duration::from_millis(request.wait_ms);
        let reply = self.controllers.wait_lock(wish, request.place, wait);
        Ok(Reply::new(&reply.await?))
    }

    /// Whether the caller can reach the file and may lock it. Fails if a directory above it is not given back in time.
    pub(super) async fn check_may_lock(
        &self,
        caller: &Caller,
        wish: &Wish,
        unproved: &[u64],
    ) -> Result<Result<(), OpError>, RpcError> {
        let (store, until) = (self.group.state().store(), recall::patience());
        let (reached, record) = loop {
            let (reached, record) = {
                let snapshot = store.snapshot();
                let record = inode::by_number(&snapshot, wish.inode).map_err(internal)?;
                let reached =
                    check_reach(&snapshot, caller, unproved).and_then(|()| match &record {
                        Some(file) if wish.range.mode != LockMode::Unlocked => {
                            check_covered(&snapshot, caller, file)
                        }
                        _ => Ok(()),
                    });
                (reached, record)
            };
            let Err(OpError::Delegated(directory)) = reached else {
                break (reached, record);
            };
            self.recall(directory, (caller.session.into(), ""), until)
                .await?;
        };
        Ok(reached.and_then(|()| locks::check_may_lock(caller, wish, record.as_ref())))
    }
}
