//! Atomic appends to an open file. They bypass the overlay, and are committed before their sync.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::{Attributes, Location};
use cairn_protocol::messages::operation::{Commit, CommitPlace, OperationKind};

use super::OpenFile;
use crate::error::Result;
use crate::mutex::lock;
use crate::write::dedicated_chunk::Follower;

impl OpenFile {
    /// One atomic append at the end of the file as the cluster has it, of at most 16 MiB; returns
    /// where. Committed when it returns, and on disk after [`OpenFile::sync`].
    /// Not cancel-safe: the bytes may be there or not.
    pub async fn append(&self, bytes: Bytes) -> Result<u64> {
        let (offset, _) = self.append_with_attributes(bytes).await?;
        Ok(offset)
    }

    /// Also returns the attributes after the commit. Appending no bytes commits nothing.
    #[doc(hidden)]
    pub async fn append_with_attributes(&self, bytes: Bytes) -> Result<(u64, Option<Attributes>)> {
        let inner = self.inner();
        let _order = inner.unless_cancelled(inner.order.write()).await?;
        inner.flush().await?;
        if bytes.is_empty() {
            return Ok((self.size(), None));
        }
        let commit = |extents| {
            OperationKind::Commit(Commit {
                location: Location::inode(inner.inode),
                extents,
                place: CommitPlace::Append as i32,
                if_version: inner.unsynced.if_version(),
                ..Commit::default()
            })
        };
        let context = &inner.context;
        let outcome = context
            .append_and_commit(
                &inner.subject,
                inner.replication.load(Ordering::Relaxed),
                (0, &bytes, false),
                commit,
            )
            .await;
        // The next flush reports the loss too, because many programs ignore a failed write to a log.
        let outcome = self.record_lost_appends(outcome)?;
        inner.unsynced.committed(0, &outcome);
        inner.changed(&outcome.attributes);
        Ok((outcome.offset_in_file, Some(outcome.attributes)))
    }

    pub(crate) fn has_unsynced_appends(&self) -> bool {
        !self.inner().unsynced.is_empty()
    }

    #[cfg(feature = "internal")]
    pub(crate) async fn sync_appends(&self) -> Result<()> {
        let inner = self.inner();
        let synced = inner
            .unsynced
            .close(&inner.context, &inner.subject, inner.inode);
        self.report_lost_appends(synced.await)
    }

    /// Like [`Self::record_lost_appends`], for a result that is this open file's report of the loss.
    pub(super) fn report_lost_appends<T>(&self, result: Result<T>) -> Result<T> {
        self.handle.report_loss(self.record_lost_appends(result))
    }

    /// Makes the loss of appends a write-back error, which each open file reports once.
    fn record_lost_appends<T>(&self, result: Result<T>) -> Result<T> {
        if let Err(error) = &result
            && error.code() == ErrorCode::DataLost
            && self.has_unsynced_appends()
        {
            lock(&self.inner().state).lost(error);
            self.inner().unsynced.clear();
            self.invalidate();
        }
        result
    }
}
