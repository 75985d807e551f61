//! The requirement of encryption at rest, for Cairn's own commands and gateways (ADR 61).

use std::time::Duration;

use cairn_protocol::Method;
use cairn_protocol::messages::encryption::{
    EncryptionStatusReply, EncryptionStatusRequest, RequireEncryptionRequest,
};
use tokio::time::Instant;

use super::internal::Internal;
use crate::error::{Result, Subject};

impl Internal<'_> {
    /// Whether the cluster requires encryption at rest, as last heard.
    pub fn requires_encryption(self) -> bool {
        self.0.core().namenode.requires_encryption()
    }

    /// Whether a volume that has lost its encryption may still hold data, as last heard.
    pub fn has_plain_volume(self) -> bool {
        self.0.core().namenode.has_plain_volume()
    }

    /// Like [`Self::requires_encryption`], but asks a namenode if the last answer is older than `age`.
    pub async fn requires_encryption_within(self, age: Duration) -> Result<bool> {
        let namenode = &self.0.core().namenode;
        if !namenode.has_info_within(age) {
            let (began, timeout) = (Instant::now(), namenode.timeouts().patience);
            let _turn = namenode.refreshing.lock().await;
            if !namenode.has_info_within(age + began.elapsed()) {
                let refreshed = namenode
                    .refresh(timeout.saturating_sub(began.elapsed()))
                    .await;
                refreshed.map_err(|error| error.into_error(&Subject::Cluster, timeout))?;
            }
        }
        Ok(namenode.requires_encryption())
    }

    /// The leader's present answer, for the superuser.
    pub async fn confirm_encryption(self) -> Result<bool> {
        let mut request = EncryptionStatusRequest::default();
        (request.caller, request.start) = (self.0.asker(), u64::MAX);
        let reply = self.call::<EncryptionStatusReply>(Method::EncryptionStatus, &request);
        Ok(reply.await?.is_required)
    }

    /// Sets or lifts the requirement.
    pub async fn require_encryption(self, is_required: bool) -> Result<()> {
        let mut request = RequireEncryptionRequest::default();
        (request.caller, request.is_required) = (self.0.asker(), is_required);
        self.call(Method::RequireEncryption, &request).await
    }

    /// All nodes and their directories, as one page.
    pub async fn encryption_status(self) -> Result<EncryptionStatusReply> {
        let (mut request, mut nodes) = (EncryptionStatusRequest::default(), Vec::new());
        request.caller = self.0.asker();
        loop {
            let mut page: EncryptionStatusReply =
                self.call(Method::EncryptionStatus, &request).await?;
            nodes.append(&mut page.nodes);
            if page.next == 0 {
                page.nodes = nodes;
                return Ok(page);
            }
            request.start = page.next;
        }
    }

    /// Stops using the disk cache and deletes this cluster's files in it, or resumes its use.
    pub async fn bar_disk_cache(self, is_barred: bool) {
        if let Some(cache) = self.0.core().disk_cache.get() {
            cache.set_barred(is_barred).await;
        }
    }
}
