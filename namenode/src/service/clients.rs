//! Lists and evicts clients.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::SessionId;
use cairn_protocol::messages::clients::{
    ClientDescription, EvictClientRequest, ListClientsRequest,
};
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::load::Payer;
use super::principal::Principal;
use super::{NamenodeService, internal};
use crate::store::{Read, SESSIONS};

const TEXT_CHARS_MAX: usize = 255;

/// Makes a client's texts safe to keep and to print.
pub(super) fn sanitized(mut description: ClientDescription) -> ClientDescription {
    for text in [
        &mut description.host,
        &mut description.version,
        &mut description.mount_point,
        &mut description.stall_cause,
    ] {
        let chars = text.chars().take(TEXT_CHARS_MAX);
        *text = chars
            .map(|it| if it.is_control() { ' ' } else { it })
            .collect();
    }
    description
}

impl NamenodeService {
    pub(super) async fn list_clients(
        &self,
        from: &str,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let ListClientsRequest { caller, start, .. } = request.decode()?;
        let caller = self.caller(principal, caller).await?;
        self.group.require_majority()?;
        let charge = Payer::new(from, &caller, 0).for_request("list-clients");
        let controllers = self.controllers.clone();
        let page = self.scan(charge, move |_| controllers.clients(&caller, start.into()));
        Ok(Reply::new(&page.await??))
    }

    pub(super) async fn evict_client(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let EvictClientRequest { caller, client, .. } = request.decode()?;
        self.require_superuser(principal, caller, "evict a client")
            .await?;
        self.group.require_leader()?;
        self.group.linearize().await?;
        let (store, id) = (self.group.state().store(), SessionId(client));
        let cluster = store.snapshot().cluster_record().map_err(internal)?;
        if !(1..cluster.next_session).contains(&client) {
            return Err(RpcError::new(ErrorCode::NotFound, format!("client {id}")));
        }
        // The record stays until all its locks are released.
        let record = SESSIONS.get(&store.snapshot(), id).map_err(internal)?;
        if record.is_some() {
            self.controllers.evict(id)?;
        }
        Ok(Reply::new(&record.is_none()))
    }
}
