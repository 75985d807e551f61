//! Reports what occupies the space, and compacts on request.

use cairn_daemon::blocking;
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::space::{CompactRequest, UNUSED_PERCENT_MIN};
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::NamenodeService;
use super::principal::Principal;

impl NamenodeService {
    pub(super) async fn space_report(&self) -> Result<Reply, RpcError> {
        let controllers = self.controllers.clone();
        Ok(Reply::new(
            &blocking(move || controllers.space_report()).await?,
        ))
    }

    pub(super) async fn compact(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let request: CompactRequest = request.decode()?;
        self.require_superuser(principal, request.caller.clone(), "compact the cluster")
            .await?;
        if !(UNUSED_PERCENT_MIN.into()..100).contains(&request.unused_percent) {
            let message = format!("the unused share must be {UNUSED_PERCENT_MIN} to 99 percent");
            return Err(RpcError::new(ErrorCode::InvalidArgument, message));
        }
        self.group.require_majority()?;
        let controllers = self.controllers.clone();
        Ok(Reply::new(
            &blocking(move || controllers.compact(&request)).await?,
        ))
    }
}
