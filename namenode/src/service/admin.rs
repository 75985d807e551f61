//! Founding, membership and fsck.

use cairn_protocol::messages::admin::{
    AddNamenodeRequest, AdminReply, FoundClusterReply, FoundClusterRequest, FsckFilesRequest,
    FsckRequest, GreetReply, RemoveNamenodeRequest, TransferLeadershipRequest,
};
use cairn_protocol::messages::common::Caller;
use cairn_protocol::net::Role;
use cairn_protocol::rpc::{Peer, Reply, Request, RpcError};
use cairn_protocol::{ErrorCode, level};

use super::principal::Principal;
use super::{NamenodeService, internal};
use crate::consensus::types::Member;
use crate::fsck;
use crate::store::{Read, Store};

impl NamenodeService {
    pub(super) async fn require_superuser(
        &self,
        principal: &Principal,
        caller: Caller,
        what: &str,
    ) -> Result<(), RpcError> {
        if self.caller(principal, caller).await?.uid == 0 {
            return Ok(());
        }
        Err(RpcError::new(
            ErrorCode::NotPermitted,
            format!("{what}: only the superuser may do this"),
        ))
    }

    /// The agent of a new namenode founds or joins the cluster with its machine's certificate.
    async fn require_founder(
        &self,
        peer: &Peer,
        principal: &Principal,
        caller: Caller,
        what: &str,
    ) -> Result<(), RpcError> {
        if peer.proof.certifies(Role::Machine) && peer.proof.certifies(Role::Namenode) {
            return Ok(());
        }
        self.require_superuser(principal, caller, what).await
    }

    pub(super) async fn found_cluster(
        &self,
        peer: &Peer,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let FoundClusterRequest { caller } = request.decode()?;
        self.require_founder(peer, principal, caller, "create a cluster")
            .await?;
        let cluster_id = self.founder.found().await?.to_vec();
        let members = self.group.members().into_iter();
        Ok(Reply::new(&FoundClusterReply {
            cluster_id,
            namenodes: members.map(|member| member.address).collect(),
        }))
    }

    pub(super) async fn add_namenode(
        &self,
        peer: &Peer,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let AddNamenodeRequest {
            caller,
            address,
            replaces,
        } = request.decode()?;
        self.require_founder(peer, principal, caller, "add a namenode")
            .await?;
        self.group.require_leader()?;
        let them = self.group.greet(&address, "").await?;
        self.check_level_of(&them)?;
        if self.founded_cluster()?.requires_encryption {
            let report = them.encryption.clone().unwrap_or_default();
            super::encryption::check_namenode(&address, &report)?;
        }
        let members = self.group.members();
        let ours = self.cluster.get().map(|id| id.to_vec()).unwrap_or_default();
        if !them.cluster_id.is_empty() && them.cluster_id != ours {
            let message =
                format!("the namenode at {address}: give it an empty data directory first");
            return Err(RpcError::new(ErrorCode::WrongCluster, message));
        }
        let listed = |id: u64| members.iter().find(|member| member.id == id);
        let before = members
            .iter()
            .find(|member| member.address == them.address && member.id != them.namenode);
        if let Some(before) = before.filter(|before| before.id != replaces) {
            let message = format!(
                "namenode {0} is still a member, but {address} now runs a new namenode without its data: replace it \
                 with `dfs namenode add {address} --replace {0}`",
                before.id
            );
            return Err(RpcError::new(ErrorCode::AlreadyExists, message));
        }
        if them.in_group && them.cluster_id.is_empty() && listed(them.namenode).is_none() {
            let message = format!("the namenode at {address} is joining another cluster");
            return Err(RpcError::new(ErrorCode::WrongCluster, message));
        }
        let votes = |id: u64| listed(id).is_some_and(|member| member.voter);
        let voters = members.iter().filter(|member| member.voter).count();
        // When the only namenode is replaced, the new one votes beside it for a moment, and is then asked again.
        let in_between = voters == 2;
        if let Some(old) = Some(replaces).filter(|id| *id != 0)
            && old != them.namenode
            && votes(them.namenode)
            && votes(old)
            && !in_between
        {
            let message = format!(
                "the namenode at {address} is already a member ({}), so it cannot replace namenode {old}; to shrink \
                 the cluster, remove namenode {old}",
                them.namenode
            );
            return Err(RpcError::new(ErrorCode::InvalidArgument, message));
        }
        let loopback = |address: &str| {
            ["127.", "localhost:", "[::1]"]
                .iter()
                .any(|name| address.starts_with(name))
        };
        if loopback(&them.address) && !loopback(&address) {
            let message = format!(
                "the namenode at {address} advertises {}: set `advertise` in its settings",
                them.address
            );
            return Err(RpcError::new(ErrorCode::InvalidArgument, message));
        }
        if let Some(moved) = listed(them.namenode).filter(|it| it.address != them.address) {
            self.move_namenode(&moved.address, &them).await?;
        }
        // A namenode that replaces itself has only moved.
        let replaced = Some(replaces).filter(|id| *id != 0 && *id != them.namenode);
        let to_go = replaced.filter(|old| listed(*old).is_some());
        if listed(them.namenode).is_some_and(|member| member.voter) && to_go.is_none() {
            // Asked again because the answer was lost. A learner is one whose catching up took longer than that.
            return Ok(Reply::new(&AdminReply {}));
        }
        if let Some(old) = replaced
            && to_go.is_none()
        {
            return Err(RpcError::new(
                ErrorCode::NotFound,
                format!("namenode {old}"),
            ));
        }
        let member = Member {
            address: them.address,
            ..Member::default()
        };
        self.group
            .add_member(them.namenode, member, replaced)
            .await?;
        Ok(Reply::new(&AdminReply {}))
    }

    fn check_level_of(&self, them: &GreetReply) -> Result<(), RpcError> {
        let cluster = self.group.state().store().snapshot().cluster_record();
        let needed = cluster.map_err(internal)?.feature_level;
        if level::reported(them.level) >= needed {
            return Ok(());
        }
        let message = format!(
            "the namenode at {} does not support the cluster's feature level {needed}: upgrade it first",
            them.address
        );
        Err(RpcError::new(ErrorCode::NotSupported, message))
    }

    async fn move_namenode(&self, old_address: &str, them: &GreetReply) -> Result<(), RpcError> {
        // The old address may still lead to the moved process, which then reports its new one.
        if let Ok(old) = self.group.greet(old_address, "").await
            && old.namenode == them.namenode
            && old.address != them.address
        {
            let message = format!(
                "namenode {} runs both at {old_address} and at {}: stop one of them",
                them.namenode, them.address
            );
            return Err(RpcError::new(ErrorCode::AlreadyExists, message));
        }
        let member = Member {
            address: them.address.clone(),
            ..Member::default()
        };
        self.group.move_member(them.namenode, member).await
    }

    pub(super) async fn remove_namenode(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let RemoveNamenodeRequest { caller, namenode } = request.decode()?;
        self.require_superuser(principal, caller, "remove a namenode")
            .await?;
        self.group.require_leader()?;
        self.group.remove_member(namenode).await?;
        Ok(Reply::new(&AdminReply {}))
    }

    pub(super) async fn transfer_leadership(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let TransferLeadershipRequest { caller, to } = request.decode()?;
        self.require_superuser(principal, caller, "transfer leadership")
            .await?;
        self.group.require_leader()?;
        self.group.transfer(Some(to).filter(|id| *id != 0)).await?;
        Ok(Reply::new(&AdminReply {}))
    }

    pub(super) async fn fsck(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let FsckRequest {
            caller,
            cursor,
            limit,
            name_files,
        } = request.decode()?;
        let wish = fsck::Wish { limit, name_files };
        self.run_fsck(principal, caller, move |store, evidence| {
            let page = fsck::page(&store.snapshot(), &cursor, wish, evidence)?;
            Ok(Reply::new(&page))
        })
        .await
    }

    pub(super) async fn fsck_files(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let FsckFilesRequest {
            caller,
            inodes,
            offset,
        } = request.decode()?;
        self.run_fsck(principal, caller, move |store, evidence| {
            let page = fsck::files_page(&store.snapshot(), &inodes, offset, evidence);
            Ok(Reply::new(&page.map_err(internal)?))
        })
        .await
    }

    async fn run_fsck(
        &self,
        principal: &Principal,
        caller: Caller,
        check: impl FnOnce(&Store, &fsck::Evidence) -> Result<Reply, RpcError> + Send + 'static,
    ) -> Result<Reply, RpcError> {
        self.require_superuser(principal, caller, "check the file system")
            .await?;
        self.group.require_leader()?;
        self.group.linearize().await?;
        let store = self.group.state().store();
        let evidence = self.controllers.fsck_evidence()?;
        cairn_daemon::blocking(move || check(&store, &evidence)).await
    }
}
