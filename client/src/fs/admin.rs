//! What operators ask and do. Questions are cancel-safe; changes may be repeated and end in the same state.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_protocol::ids::{DatanodeId, NamenodeId};
use cairn_protocol::messages::admin::{
    AddNamenodeRequest, AdminReply, DatanodeAdminState, RemoveNamenodeRequest, StatusReply,
    StatusRequest, TransferLeadershipRequest,
};
use cairn_protocol::messages::session::{ClusterInfo, ClusterInfoRequest};
use cairn_protocol::{ErrorCode, Method};
use prost::Message;

use super::FileSystem;
use crate::error::{Result, Subject};

impl FileSystem {
    /// What the namenodes that can be reached know by themselves, put together: for a look at a cluster that has no leader. `None`
    /// if none answers within `patience`, which each has.
    pub async fn local_status(&self, patience: Duration) -> Option<StatusReply> {
        let request = StatusRequest {
            caller: self.asker(),
            local: true,
            slow: Vec::new(),
        };
        let replies = self
            .core()
            .namenode
            .ask_all(Method::Status, &request, patience);
        together(replies.await)
    }

    /// The Hadoop RPC and HTTP addresses, as `host:port`, of the namenodes that reply within
    /// `timeout`.
    pub async fn gateway_addresses(&self, timeout: Duration) -> Vec<String> {
        let (namenode, request) = (&self.core().namenode, ClusterInfoRequest {});
        let replies = namenode.ask_all::<ClusterInfo>(Method::ClusterInfo, &request, timeout);
        let mut addresses = Vec::new();
        for (address, info) in replies.await {
            if let Some((host, _)) = address.rsplit_once(':') {
                addresses.extend(
                    info.gateway_ports
                        .iter()
                        .map(|port| format!("{host}:{port}")),
                );
            }
        }
        addresses
    }

    /// Adds the namenode that listens at `address`, in place of `replaces` if that is given.
    pub async fn add_namenode(
        &self,
        address: impl Into<String>,
        replaces: Option<NamenodeId>,
    ) -> Result<()> {
        let request = AddNamenodeRequest {
            caller: self.asker(),
            address: address.into(),
            replaces: replaces.map_or(0, |id| id.0),
        };
        self.ask::<AdminReply>(Method::AddNamenode, &request)
            .await
            .map(|_| ())
    }

    /// Removes a namenode.
    pub async fn remove_namenode(&self, namenode: NamenodeId) -> Result<()> {
        let caller = self.asker();
        let request = RemoveNamenodeRequest {
            caller,
            namenode: namenode.0,
        };
        let patience = self.core().config.timeouts.patience;
        let removed = self
            .core()
            .namenode
            .call_within::<AdminReply>(Method::RemoveNamenode, &request, patience / 6, patience)
            .await;
        match removed {
            Ok(_) => Ok(()),
            // An earlier attempt, whose answer was lost, has done it.
            Err(error) if error.maybe_done && error.failure.code == ErrorCode::NotFound => Ok(()),
            Err(error) => Err(error.into_error(&Subject::Cluster, patience)),
        }
    }

    /// Hands leadership over, to the member that is furthest if `to` is `None`.
    pub async fn transfer_leadership(&self, to: Option<NamenodeId>) -> Result<()> {
        let caller = self.asker();
        let request = TransferLeadershipRequest {
            caller,
            to: to.map_or(0, |id| id.0),
        };
        self.ask::<AdminReply>(Method::TransferLeadership, &request)
            .await
            .map(|_| ())
    }

    /// Decommissions a datanode, takes it into maintenance or back into service.
    ///
    /// Fails with `PreconditionFailed` if data would become unreadable, or writes would fail.
    pub async fn set_datanode_state(
        &self,
        datanode: DatanodeId,
        state: DatanodeAdminState,
    ) -> Result<()> {
        self.change_datanode(datanode, Some(state), false)
            .await
            .map(drop)
    }

    /// Forgets a dead or decommissioned datanode altogether.
    pub async fn forget_datanode(&self, datanode: DatanodeId) -> Result<()> {
        self.change_datanode(datanode, None, false).await.map(drop)
    }

    /// An operator's request may take long: an attempt gets more time than others do.
    pub(crate) async fn ask<R: Message + Default>(
        &self,
        method: Method,
        request: &impl Message,
    ) -> Result<R> {
        let attempt_timeout = self.core().config.timeouts.patience / 6;
        self.ask_within(method, request, attempt_timeout).await
    }

    /// Like [`FileSystem::ask`], with another limit for a single attempt.
    pub(super) async fn ask_within<R: Message + Default>(
        &self,
        method: Method,
        request: &impl Message,
        attempt_timeout: Duration,
    ) -> Result<R> {
        let patience = self.core().config.timeouts.patience;
        let reply = self
            .core()
            .namenode
            .call_within(method, request, attempt_timeout, patience)
            .await;
        reply.map_err(|error| error.into_error(&Subject::Cluster, patience))
    }
}

/// What the member in the highest term knows, with those as reachable that have answered.
fn together(replies: Vec<(String, StatusReply)>) -> Option<StatusReply> {
    let answered: BTreeMap<String, u64> = replies
        .iter()
        .map(|(address, reply)| (address.clone(), reply.applied_index))
        .collect();
    let furthest = replies
        .into_iter()
        .map(|(_, reply)| reply)
        .max_by_key(|reply| (reply.term, reply.applied_index));
    let mut status = furthest?;
    note_answers(&mut status, &answered);
    Some(status)
}

/// Notes which namenodes have answered, by their addresses, and the last entry that each had applied.
pub fn note_answers(status: &mut StatusReply, answered: &BTreeMap<String, u64>) {
    for namenode in &mut status.namenodes {
        let applied = answered.get(&namenode.address);
        namenode.reachable = applied.is_some();
        namenode.matched_index = applied.copied().unwrap_or(0);
        // Those that followed it may not have missed it yet.
        if !namenode.reachable && namenode.namenode == status.leader {
            namenode.role = "follower".to_owned();
            status.leader = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::admin::{NamenodeStatus, StatusReply};

    use super::together;

    #[test]
    fn what_members_know_is_put_together() {
        let member = |(namenode, address, role): (u64, &str, &str)| NamenodeStatus {
            namenode,
            address: address.to_owned(),
            role: role.to_owned(),
            ..NamenodeStatus::default()
        };
        let members = [
            (1, "a", "follower"),
            (2, "b", "leader"),
            (3, "c", "follower"),
        ];
        let reply = |applied_index| StatusReply {
            applied_index,
            leader: 2,
            namenodes: members.map(member).to_vec(),
            ..StatusReply::default()
        };
        assert_eq!(together(Vec::new()), None);
        let status = together(vec![("a".to_owned(), reply(4)), ("c".to_owned(), reply(9))]);
        let status = status.unwrap();
        assert_eq!(status.applied_index, 9);
        let told: Vec<_> = status
            .namenodes
            .iter()
            .map(|namenode| (namenode.reachable, namenode.matched_index))
            .collect();
        assert_eq!(told, [(true, 4), (false, 0), (true, 9)]);
        let leads = |one: &NamenodeStatus| one.role == "leader";
        assert!(status.leader == 0 && !status.namenodes.iter().any(leads));
    }
}
