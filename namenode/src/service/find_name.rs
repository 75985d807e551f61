//! Serves `FindName`.

use cairn_daemon::blocking;
use cairn_protocol::ids::SessionId;
use cairn_protocol::messages::find_name::FindNameRequest;
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::client::op_error;
use super::principal::Principal;
use super::{NamenodeService, recall};
use crate::namespace::{OpError, find_name};

impl NamenodeService {
    pub(super) async fn find_name(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let mut request: FindNameRequest = request.decode()?;
        request.caller = self.caller(principal, request.caller).await?;
        let is_gateway = !matches!(principal, Principal::User(..));
        self.group.linearize().await?;
        let until = recall::patience();
        loop {
            let (store, request) = (self.group.state().store(), request.clone());
            match blocking(move || find_name(&store.snapshot(), &request, is_gateway)).await {
                Err(OpError::Delegated(directory)) => {
                    self.recall(directory, SessionId(0), until).await?
                }
                found => return Ok(Reply::new(&found.map_err(op_error)?)),
            }
        }
    }
}
