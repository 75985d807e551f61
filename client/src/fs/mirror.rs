//! What `dfs mirror` needs from the cluster. Only the superuser may call this.

use std::sync::atomic::Ordering;

use cairn_protocol::Method;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::admin::AdminReply;
use cairn_protocol::messages::mirror::{
    FlushMountsReply, FlushMountsRequest, GetMirrorReply, GetMirrorRequest, Mirror, SetMirror,
    SetMirrorRequest,
};

use super::FileSystem;
use crate::error::Result;

impl FileSystem {
    /// The mirror record of a directory. Cancel-safe.
    #[doc(hidden)]
    pub async fn mirror(&self, directory: InodeId) -> Result<Option<Mirror>> {
        let request = GetMirrorRequest {
            caller: self.asker(),
            directory: directory.0,
        };
        let reply: GetMirrorReply = self.ask(Method::GetMirror, &request).await?;
        Ok(reply.mirror)
    }

    /// Stores a changed record under the next revision, and returns it.
    ///
    /// # Errors
    /// `PreconditionFailed` if the stored record no longer has the revision of `mirror`.
    #[doc(hidden)]
    pub async fn set_mirror(&self, mirror: Mirror) -> Result<Mirror> {
        self.change_mirror(mirror, false).await
    }

    /// Removes a record. It fails like [`FileSystem::set_mirror`].
    #[doc(hidden)]
    pub async fn remove_mirror(&self, mirror: Mirror) -> Result<()> {
        self.change_mirror(mirror, true).await.map(drop)
    }

    async fn change_mirror(&self, mut mirror: Mirror, removes: bool) -> Result<Mirror> {
        mirror.revision += 1;
        let request = SetMirrorRequest {
            caller: self.asker(),
            change: SetMirror { mirror, removes },
        };
        let AdminReply {} = self.ask(Method::SetMirror, &request).await?;
        Ok(request.change.mirror)
    }

    /// Returns the current session, or 0. Once that ends, all changes fail with `SessionExpired`.
    #[doc(hidden)]
    pub fn pin_session(&self) -> u64 {
        let sessions = &self.core().sessions;
        sessions.is_pinned.store(true, Ordering::SeqCst);
        sessions.owner_id()
    }

    /// Asks all mounts to flush. Returns those that have not confirmed that within two seconds.
    #[doc(hidden)]
    pub async fn flush_mounts(&self, directory: InodeId) -> Result<FlushMountsReply> {
        let request = FlushMountsRequest {
            caller: self.asker(),
            directory: directory.0,
        };
        self.ask(Method::FlushMounts, &request).await
    }
}
