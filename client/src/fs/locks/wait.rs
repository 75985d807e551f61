//! Waits at the leader until a refused lock may be free.

use std::sync::Arc;
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::lock::{WaitLockReply, WaitLockRequest};
use cairn_protocol::{ErrorCode, Method};
use tokio::time::sleep;

use super::LockRequest;
use crate::cancel::is_given_up;
use crate::context::Core;
use crate::error::{Result, Subject};
use crate::fs::FileSystem;

/// The length of one long poll. It bounds the time to notice a leader that died silently.
const WAIT: Duration = Duration::from_secs(5);

/// Pause between polls when too many requests wait at the namenode already.
const POLL_PAUSE: Duration = Duration::from_millis(250);

impl FileSystem {
    /// Waits at the leader until a lock that [`FileSystem::try_lock`] refused may be granted, for
    /// callers that have work to do before each attempt. Returns the position in the queue, to pass
    /// to the next wait; pass 0 at first. Cancel-safe.
    ///
    /// # Errors
    /// As for [`FileSystem::lock`].
    #[doc(hidden)]
    pub async fn wait_for_lock(
        &self,
        inode: InodeId,
        request: &LockRequest,
        mut place: u64,
    ) -> Result<u64> {
        let core = self.core();
        let Ok(_permit) = core.lock_waits.try_acquire() else {
            sleep(POLL_PAUSE).await;
            return Ok(place);
        };
        let mut wait = LockWait {
            core,
            request: WaitLockRequest {
                session: 0,
                caller: self.caller(),
                lock: request.message(inode),
                place,
                wait_ms: WAIT.as_millis() as u64,
                handles: core
                    .namenode
                    .handles
                    .of(&self.caller(), &request.message(inode)),
            },
            over: false,
        };
        loop {
            wait.request.session = core.sessions.owner_id();
            match wait.once().await {
                Ok(reply) => {
                    place = reply.place;
                    wait.request.place = place;
                    if reply.free {
                        wait.over = true;
                        return Ok(place);
                    }
                }
                Err(error) if error.code() == ErrorCode::Overloaded => {
                    wait.over = true;
                    sleep(POLL_PAUSE).await;
                    return Ok(place);
                }
                Err(error) => {
                    // A cancelled wait must still be withdrawn at the namenode.
                    wait.over = !is_given_up();
                    return Err(error);
                }
            }
        }
    }
}

/// A wait at the namenode. Dropping it unfinished withdraws it, so that deadlock detection does not
/// count the owner as waiting.
struct LockWait<'a> {
    core: &'a Arc<Core>,
    request: WaitLockRequest,
    over: bool,
}

impl LockWait<'_> {
    async fn once(&self) -> Result<WaitLockReply> {
        let subject = Subject::Inode(InodeId(self.request.lock.inode));
        let namenode = &self.core.namenode;
        let patience = namenode.timeouts().patience;
        let limit = WAIT + namenode.timeouts().request;
        namenode
            .call_within(Method::WaitLock, &self.request, limit, patience)
            .await
            .map_err(|error| error.into_error(&subject, patience))
    }
}

impl Drop for LockWait<'_> {
    fn drop(&mut self) {
        if self.over {
            return;
        }
        let core = self.core.clone();
        let request = WaitLockRequest {
            wait_ms: 0,
            ..self.request.clone()
        };
        self.core.background.spawn(async move {
            // If it does not arrive, the namenode's own wait ends soon.
            let limit = core.namenode.timeouts().request;
            let cancelled: std::result::Result<WaitLockReply, _> = core
                .namenode
                .call_within(Method::WaitLock, &request, limit, limit)
                .await;
            drop(cancelled);
        });
    }
}
