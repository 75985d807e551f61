//! Lists expiry policies, and the names that have expired. Changes arrive as mutations.

use cairn_protocol::messages::expiry::{FindExpiredRequest, ListExpiryRequest};
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::NamenodeService;
use super::load::Payer;
use super::principal::Principal;
use crate::namespace::expiry::{self, Search};

impl NamenodeService {
    pub(super) async fn list_expiry(
        &self,
        from: &str,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let mut request: ListExpiryRequest = request.decode()?;
        request.caller = self.caller_with_scope(principal, request.caller).await?;
        let now_ms = self.clock.now_ns() / 1_000_000;
        let payer = Payer::new(from, &request.caller, 0).for_request("expiry");
        let page = self.read_as_leader(payer, move |read| expiry::list(read, &request, now_ms));
        Ok(Reply::new(&page.await?))
    }

    pub(super) async fn find_expired(
        &self,
        from: &str,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let request: FindExpiredRequest = request.decode()?;
        let caller = self.caller_with_scope(principal, request.caller).await?;
        let now_ms = self.clock.now_ns() / 1_000_000;
        let payer = Payer::new(from, &caller, 0).for_request("expiry");
        let (s3_root, clock) = (self.s3_root.clone(), self.group.clock().clone());
        let page = self.read_as_leader(payer, move |read| {
            let (id, time_ms) = (request.directory.into(), request.time_ms.min(now_ms));
            crate::namespace::scope::require_inside(read, &caller, id)?;
            let search = Search::new(read, &caller, id)?.at(clock.timeline(read)?, time_ms);
            search.keeping_buckets(&s3_root)?.page(&request.cursor)
        });
        let mut page = page.await?;
        if !page.names.is_empty() {
            let mut closed = page.names.iter().map(|it| it.inode).collect();
            let reports = self.controllers.open_files()?;
            let closed = self.read_as_leader(payer, move |read| {
                for report in reports {
                    report.protect(read, &mut closed)?;
                }
                Ok(closed)
            });
            let closed = closed.await?;
            page.names.retain(|it| closed.contains(&it.inode));
        }
        page.time_ms = now_ms;
        Ok(Reply::new(&page))
    }
}
