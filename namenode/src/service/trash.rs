//! Lists the trash, and decides which of its options a command may carry.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::trash::ListTrashRequest;
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::NamenodeService;
use super::client::op_error;
use super::load::Payer;
use super::principal::Principal;
use crate::namespace::{self};

impl NamenodeService {
    pub(super) async fn list_trash(
        &self,
        from: &str,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let request: ListTrashRequest = request.decode()?;
        let caller = self
            .caller_with_scope(principal, request.caller.clone())
            .await?;
        if request.flushes_mounts {
            self.group.require_leader()?;
            self.controllers.flush_mounts(InodeId::ROOT).await?;
        }
        self.group.linearize().await?;
        let page = self.scan(
            Payer::new(from, &caller, 0).for_request("list-trash"),
            move |snapshot| namespace::list_trash(snapshot, &caller, &request),
        );
        let (mut page, unswept) = page.await?.map_err(op_error)?;
        if page.is_waiting {
            // After any progress, the client continues without a pause.
            page.is_waiting = !self.controllers.sweep_first(&unswept).await;
        }
        Ok(Reply::new(&page))
    }
}
