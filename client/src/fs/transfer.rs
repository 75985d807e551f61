//! Exports a client's session and resumes it in another process, for the takeover of a mount.

use std::time::Duration;

use bytes::Bytes;
use cairn_protocol::ids::InodeId;
use tokio::time::sleep;

use super::FileSystem;
use crate::error::{Result, Subject};
use crate::rpc::inode_handles::HandleRecord;
use crate::session::{FrozenSession, SessionRecord};

/// Pause between two checks for background work.
const POLL_PAUSE: Duration = Duration::from_millis(2);

/// A client's session, locks and inode handles. Other releases read it, so fields are only added.
#[derive(Clone, PartialEq, prost::Message)]
#[non_exhaustive]
pub struct SessionExport {
    #[prost(message, required, tag = "1")]
    session: SessionRecord,
    #[prost(message, repeated, tag = "2")]
    handles: Vec<HandleRecord>,
}

impl FileSystem {
    /// Returns the open chunks, waits for background work, and freezes the session. The caller has
    /// flushed its files and sets a timeout. Cancel-safe.
    #[doc(hidden)]
    pub async fn export_session(&self) -> (FrozenSession<'_>, SessionExport) {
        let core = self.core();
        loop {
            self.context.shared_chunks().end_streams();
            self.open_files.end_streams();
            if core.background.is_idle()
                && let Some((frozen, session)) = core.sessions.freeze()
            {
                let handles = core.namenode.handles.export();
                return (frozen, SessionExport { session, handles });
            }
            sleep(POLL_PAUSE).await;
        }
    }

    /// Continues an exported session in a client that has none. Sends no mutation, so the exporter
    /// may still keep the session instead.
    #[doc(hidden)]
    pub async fn resume_session(&self, export: &SessionExport) -> Result<()> {
        self.core()
            .namenode
            .require_floor(&Subject::Cluster)
            .await?;
        self.core().sessions.resume(&export.session).await
    }

    /// Adopts the exported inode handles. They are valid only with the exporter's token.
    #[doc(hidden)]
    pub fn resume_handles(&self, export: &SessionExport) {
        self.core()
            .namenode
            .handles
            .import(&self.caller(), &export.handles);
    }

    /// Returns an inode's handle, if it is known. The client keeps it while a clone exists.
    #[doc(hidden)]
    pub fn inode_handle(&self, inode: InodeId) -> Bytes {
        self.core()
            .namenode
            .handles
            .get(&self.caller(), inode.0)
            .unwrap_or_default()
    }
}
