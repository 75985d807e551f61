//! Lists the files that have a write lease.

use cairn_protocol::messages::leased_files::ListLeasedFilesRequest;
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::principal::Principal;
use super::{NamenodeService, internal};
use crate::fsck::leased_files_page;

impl NamenodeService {
    pub(super) async fn list_leased_files(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let ListLeasedFilesRequest { caller, after } = request.decode()?;
        self.require_superuser(principal, caller, "list open files")
            .await?;
        self.group.require_leader()?;
        self.group.linearize().await?;
        let store = self.group.state().store();
        let page = cairn_daemon::blocking(move || leased_files_page(&store.snapshot(), after));
        Ok(Reply::new(&page.await.map_err(internal)?))
    }
}
