//! Serves storage policies, and the locations of stripes.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::SessionId;
use cairn_protocol::messages::admin::AdminReply;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::storage::{
    GetStoragePolicyRequest, Layout, SetStoragePolicyRequest, StorageUsageRequest,
};
use cairn_protocol::messages::stripe::LocateStripeRequest;
use cairn_protocol::rpc::{Reply, Request, RpcError};

use super::client::op_error;
use super::load::{Charge, Payer};
use super::principal::Principal;
use super::{NamenodeService, grants, internal, outcome_failure, recall};
use crate::namespace::command::{CommandKind, SetStoragePolicy};
use crate::namespace::{OpError, effective_policy, storage_page};
use crate::store::{CHUNKS, Read, Snapshot, stripe};

impl NamenodeService {
    pub(super) async fn set_storage_policy(
        &self,
        from: &str,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let SetStoragePolicyRequest {
            caller,
            path,
            policy,
        } = request.decode()?;
        let caller = Caller {
            session: 0,
            ..self.caller_with_scope(principal, caller).await?
        };
        if let Some(scope) = caller.scope.as_ref().filter(|it| it.is_read_only) {
            return Err(scope.refusal("nothing can be changed").into());
        }
        let command = SetStoragePolicy {
            caller: caller.clone(),
            path: path.clone(),
            policy,
        };
        // This keeps bad paths out of the log.
        self.read_as_leader(
            Payer::new(from, &caller, 0).for_request("storage"),
            move |read| {
                let cluster = read.cluster_record()?;
                if cluster.is_recovering() {
                    return Err(OpError::new(
                        ErrorCode::NotPermitted,
                        "the cluster is read-only until `dfs admin end-recovery`",
                    ));
                }
                effective_policy(read, &caller, &path)
            },
        )
        .await?;
        let until = recall::patience();
        loop {
            let outcome = self
                .group
                .propose(CommandKind::SetStoragePolicy(command.clone()))
                .await?
                .outcome;
            match outcome_failure(&outcome) {
                Some(failure) if failure.code == ErrorCode::Delegated => {
                    self.recall(outcome.id.into(), (SessionId(0), ""), until)
                        .await?
                }
                Some(failure) => return Err(failure.into()),
                None => break,
            }
        }
        let (path, layout) = (
            String::from_utf8_lossy(&command.path),
            policy.map(|it| it.layout.to_string()),
        );
        tracing::info!(
            ?path,
            layout,
            uid = command.caller.uid,
            "storage policy changed"
        );
        Ok(Reply::new(&AdminReply {}))
    }

    pub(super) async fn storage_policy(
        &self,
        from: &str,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let GetStoragePolicyRequest { caller, path } = request.decode()?;
        let caller = self.caller_with_scope(principal, caller).await?;
        let reply = self.read_as_leader(
            Payer::new(from, &caller, 0).for_request("storage"),
            move |read| effective_policy(read, &caller, &path),
        );
        Ok(Reply::new(&reply.await?))
    }

    pub(super) fn assess_layout(&self, request: &Request) -> Result<Reply, RpcError> {
        let layout: Layout = request.decode()?;
        layout.check()?;
        Ok(Reply::new(&self.controllers.assess_layout(layout)?))
    }

    pub(super) async fn storage_usage(
        &self,
        from: &str,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let mut request: StorageUsageRequest = request.decode()?;
        request.caller = self.caller_with_scope(principal, request.caller).await?;
        let controllers = self.controllers.clone();
        let page = self.read_as_leader(
            Payer::new(from, &request.caller, 0).for_request("storage"),
            move |read| Ok(controllers.storage_usage(read, storage_page(read, &request)?)),
        );
        Ok(Reply::new(&page.await??))
    }

    /// Runs a linearizable query, and recalls the delegations in its way.
    pub(super) async fn read_as_leader<T: Send + 'static>(
        &self,
        charge: Charge<'_>,
        query: impl FnOnce(&Snapshot<'_>) -> Result<T, OpError> + Clone + Send + 'static,
    ) -> Result<T, RpcError> {
        self.group.require_leader()?;
        self.group.linearize().await?;
        let until = recall::patience();
        loop {
            match self.scan(charge, query.clone()).await? {
                Err(OpError::Delegated(directory)) => {
                    self.recall(directory, (SessionId(0), charge.payer.host), until)
                        .await?
                }
                result => return result.map_err(op_error),
            }
        }
    }

    pub(super) async fn locate_stripe(&self, request: Request) -> Result<Reply, RpcError> {
        let LocateStripeRequest { fragment } = request.decode()?;
        self.group.linearize().await?;
        let store = self.group.state().store();
        let snapshot = store.snapshot();
        let record = CHUNKS
            .get(&snapshot, fragment.into())
            .map_err(internal)?
            .unwrap_or_default();
        let records = stripe::of(&snapshot, &record).map_err(internal)?;
        let records =
            records.ok_or_else(|| RpcError::new(ErrorCode::NoReplica, "the stripe was deleted"))?;
        Ok(Reply::new(&grants::locate_stripe(
            &snapshot,
            self.group.clock(),
            &records,
        )?))
    }
}
