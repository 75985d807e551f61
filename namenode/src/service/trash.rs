//! Lists the trash, and decides whether a request may skip it.

use cairn_protocol::level;
use cairn_protocol::messages::trash::ListTrashRequest;
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::client::op_error;
use super::principal::Principal;
use super::{NamenodeService, internal};
use crate::namespace::{self, require_level};
use crate::store::Read;

impl NamenodeService {
    pub(super) async fn list_trash(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let request: ListTrashRequest = request.decode()?;
        let caller = self.caller(principal, request.caller.clone()).await?;
        self.group.linearize().await?;
        let store = self.group.state().store();
        let page = cairn_daemon::blocking(move || {
            let snapshot = store.snapshot();
            require_level(&snapshot.cluster_record()?, level::TRASH)?;
            namespace::list_trash(&snapshot, &caller, &request)
        });
        Ok(Reply::new(&page.await.map_err(op_error)?))
    }

    /// Below level 5 there is no trash to skip, and older members would drop the flag.
    pub(super) fn has_trash(&self) -> Result<bool, RpcError> {
        let level = self.group.state().store().snapshot().feature_level();
        Ok(level.map_err(internal)? >= level::TRASH)
    }
}
