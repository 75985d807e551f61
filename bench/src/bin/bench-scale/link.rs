//! One fake process's connection to the leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_protocol::ErrorCode;
use cairn_protocol::Method;
use cairn_protocol::rpc::{ConnectionOptions, Hello, Peers, Reply, RpcError};
use prost::Message;
use tokio::time::sleep;

use crate::layout::CLUSTER_ID;

/// The timeout of a real datanode's registration and reports.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
pub const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub struct Link {
    pub timeout: Duration,
    pub retry_pause: Duration,
    namenodes: Arc<[String]>,
    peers: Peers,
    target: AtomicUsize,
}

impl Link {
    /// A link that tries the namenode with index `target` first.
    pub fn new(namenodes: Arc<[String]>, target: usize, role: &str, node: u64) -> Self {
        let hello = Hello::new(role, Some(CLUSTER_ID), node);
        Self {
            timeout: CALL_TIMEOUT,
            retry_pause: RETRY_PAUSE,
            namenodes,
            peers: Peers::new(hello, ConnectionOptions::default()),
            target: AtomicUsize::new(target),
        }
    }

    /// The index of the namenode that gets the next request.
    pub fn target(&self) -> usize {
        self.target.load(Ordering::Relaxed)
    }

    /// Sends a request once, and turns to another namenode if this one is down or does not lead.
    pub async fn try_call(
        &self,
        method: Method,
        request: &impl Message,
    ) -> Result<Reply, RpcError> {
        let target = self.target();
        let address = &self.namenodes[target];
        let call = self
            .peers
            .call(address, method.into(), request, Bytes::new(), self.timeout);
        call.await.inspect_err(|error| self.redirect(target, error))
    }

    /// Retries without limit; the scenario's timeout bounds it.
    pub async fn call(&self, method: Method, request: &impl Message) -> Result<Reply, RpcError> {
        loop {
            match self.try_call(method, request).await {
                Err(error) if error.code().is_retryable() => sleep(self.retry_pause).await,
                result => return result,
            }
        }
    }

    fn redirect(&self, failed: usize, error: &RpcError) {
        let is_elsewhere = matches!(
            error.code(),
            ErrorCode::NotLeader | ErrorCode::Unavailable | ErrorCode::ConnectionLost
        );
        if !is_elsewhere || self.target() != failed {
            return;
        }
        let hint = error.leader_hint.as_ref();
        let hinted = self.namenodes.iter().position(|it| Some(it) == hint);
        let next = hinted.unwrap_or((failed + 1) % self.namenodes.len());
        if next != failed {
            self.target.store(next, Ordering::Relaxed);
            // All fakes share one limit of open files.
            self.peers.hang_up(&self.namenodes[failed]);
        }
    }
}
