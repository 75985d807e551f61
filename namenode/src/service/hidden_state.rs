//! Serves the state of inodes that a backup adds to their extended attributes.

use cairn_protocol::messages::backup_job::HiddenStateRequest;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::NamenodeService;
use super::load::Payer;
use super::principal::Principal;
use crate::namespace::hidden_states;

impl NamenodeService {
    pub(super) async fn hidden_state(
        &self,
        from: &str,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let HiddenStateRequest { caller, inodes, .. } = request.decode()?;
        let payer = Payer::new(from, &Caller::default(), 0).for_request("backup");
        self.require_superuser(principal, caller, "read the hidden state of files")
            .await?;
        let reply = self.read_as_leader(payer, move |read| hidden_states(read, &inodes));
        Ok(Reply::new(&reply.await?))
    }
}
