//! Serves the records of mirrors, and the flush that precedes a demotion.

use cairn_daemon::blocking;
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::{InodeId, SessionId};
use cairn_protocol::messages::admin::AdminReply;
use cairn_protocol::messages::mirror::{
    FlushMountsReply, FlushMountsRequest, GetMirrorReply, GetMirrorRequest, SetMirrorRequest,
};
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::principal::Principal;
use super::{NamenodeService, internal};
use crate::namespace::command::CommandKind;
use crate::namespace::mirrors::is_any_below;
use crate::store::{Read, SESSIONS, mirror};

const ACTION: &str = "manage mirrors";
const NAMED_MOUNTS_MAX: usize = 10;

impl NamenodeService {
    pub(super) async fn get_mirror(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let GetMirrorRequest { caller, directory } = request.decode()?;
        self.require_superuser(principal, caller, ACTION).await?;
        self.group.linearize().await?;
        let store = self.group.state().store();
        let snapshot = store.snapshot();
        let mirror = mirror::get(&snapshot, directory.into()).map_err(internal)?;
        Ok(Reply::new(&GetMirrorReply { mirror }))
    }

    pub(super) async fn set_mirror(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let SetMirrorRequest { caller, change } = request.decode()?;
        self.require_superuser(principal, caller, ACTION).await?;
        self.require_writable_mirrors()?;
        self.commit(CommandKind::SetMirror(change)).await?;
        Ok(Reply::new(&AdminReply {}))
    }

    pub(super) async fn flush_mounts(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let FlushMountsRequest { caller, directory } = request.decode()?;
        self.require_superuser(principal, caller, ACTION).await?;
        self.require_writable_mirrors()?;
        let mut unconfirmed = Vec::new();
        for session in self.controllers.flush_mounts(directory.into()).await? {
            if self.may_have_used(session, directory.into()).await? {
                unconfirmed.push(session);
            }
        }
        let store = self.group.state().store();
        let mut names = Vec::new();
        for &id in unconfirmed.iter().take(NAMED_MOUNTS_MAX) {
            let record = SESSIONS.get(&store.snapshot(), id).map_err(internal)?;
            names.push(record.map(|it| it.client_name).unwrap_or_default());
        }
        let sessions = unconfirmed.into_iter().map(|it| it.0).collect();
        Ok(Reply::new(&FlushMountsReply { sessions, names }))
    }

    /// The directory itself does not count: it is never delegated, so a change in it is not buffered.
    async fn may_have_used(
        &self,
        session: SessionId,
        directory: InodeId,
    ) -> Result<bool, RpcError> {
        let Some(inodes) = self.footprints.of(self.group.require_leader()?, session.0) else {
            return Ok(true);
        };
        let store = self.group.state().store();
        blocking(move || is_any_below(&store.snapshot(), inodes, directory).map_err(internal)).await
    }

    fn require_writable_mirrors(&self) -> Result<(), RpcError> {
        self.group.require_leader()?;
        let store = self.group.state().store();
        let cluster = store.snapshot().cluster_record().map_err(internal)?;
        if cluster.is_recovering() {
            let message = "the cluster is read-only until `dfs admin end-recovery`";
            return Err(RpcError::new(ErrorCode::NotPermitted, message));
        }
        Ok(())
    }
}
