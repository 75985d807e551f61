//! Serves `FindName`.

use cairn_protocol::ids::SessionId;
use cairn_protocol::messages::find_name::FindNameRequest;
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::client::op_error;
use super::load::Payer;
use super::principal::Principal;
use super::{NamenodeService, recall};
use crate::namespace::{OpError, find_name};

impl NamenodeService {
    pub(super) async fn find_name(
        &self,
        from: &str,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let mut request: FindNameRequest = request.decode()?;
        request.caller = self.caller_with_scope(principal, request.caller).await?;
        let is_gateway = !principal.is_user();
        self.group.linearize().await?;
        let until = recall::patience();
        loop {
            let (charge, request) = (
                Payer::new(from, &request.caller, 0).for_request("find-name"),
                request.clone(),
            );
            match self
                .scan(charge, move |read| find_name(read, &request, is_gateway))
                .await?
            {
                Err(OpError::Delegated(directory)) => {
                    self.recall(directory, (SessionId(0), charge.payer.host), until)
                        .await?
                }
                found => return Ok(Reply::new(&found.map_err(op_error)?)),
            }
        }
    }
}
