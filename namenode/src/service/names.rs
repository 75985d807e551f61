//! Reads and extends the table of user and group names.

use cairn_protocol::limits::NAMES_PER_REQUEST_MAX;
use cairn_protocol::messages::admin::AdminReply;
use cairn_protocol::messages::names::{
    LookUpNamesReply, LookUpNamesRequest, NameEntry, NameKind, RegisterNamesRequest,
};
use cairn_protocol::names::check_name;
use cairn_protocol::rpc::{Reply, Request, RpcError};
use cairn_protocol::{ErrorCode, level};

use super::principal::Principal;
use super::{NamenodeService, internal};
use crate::namespace::command::{CommandKind, RegisterNames};
use crate::namespace::require_level;
use crate::store::{self, Read, id_of_name};

impl NamenodeService {
    pub(super) async fn look_up_names(&self, request: Request) -> Result<Reply, RpcError> {
        let LookUpNamesRequest { names, ids } = request.decode()?;
        check_count(names.len().max(ids.len()))?;
        self.group.linearize().await?;
        let store = self.group.state().store();
        let snapshot = store.snapshot();
        require_level(&snapshot.cluster_record().map_err(internal)?, level::HDFS)?;
        let mut entries = Vec::new();
        for name in names {
            for kind in [NameKind::User, NameKind::Group] {
                if let Some(id) = id_of_name::get(&snapshot, kind, &name).map_err(internal)? {
                    let (kind, name) = (kind as i32, name.clone());
                    entries.push(NameEntry { id, kind, name });
                }
            }
        }
        for id in ids {
            entries.extend(store::name::get(&snapshot, id).map_err(internal)?);
        }
        Ok(Reply::new(&LookUpNamesReply { entries }))
    }

    pub(super) async fn register_names(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let RegisterNamesRequest {
            caller,
            users,
            groups,
        } = request.decode()?;
        // Without authentication any client could claim to be the superuser. A node's gateway
        // checks the request's user itself.
        if !matches!(principal, Principal::Believed | Principal::Node) {
            self.require_superuser(principal, caller, "add a user or group name")
                .await?;
        }
        check_count(users.len().max(groups.len()))?;
        self.group.require_leader()?;
        self.group.linearize().await?;
        if self.group.state().store().is_recovering() {
            let message = "the cluster is read-only until `dfs admin end-recovery`";
            return Err(RpcError::new(ErrorCode::NotPermitted, message));
        }
        for user in &users {
            self.check_new_name(NameKind::User, user).await?;
        }
        for group in &groups {
            self.check_new_name(NameKind::Group, group).await?;
        }
        let command = RegisterNames { users, groups };
        self.commit(CommandKind::RegisterNames(command.clone()))
            .await?;
        tracing::info!(users = ?command.users, groups = ?command.groups, "names registered");
        Ok(Reply::new(&AdminReply {}))
    }

    /// Refuses a new name that has an account here. The table takes precedence on every machine, so
    /// one gateway that lacks the account would otherwise cut it off from its files.
    async fn check_new_name(&self, kind: NameKind, name: &str) -> Result<(), RpcError> {
        check_name(name)?;
        let existing = id_of_name::get(&self.group.state().store().snapshot(), kind, name);
        if existing.map_err(internal)?.is_some() {
            return Ok(());
        }
        let (noun, account) = if kind == NameKind::User {
            let user = self.name_service.user(name).await;
            ("user", user.map(|ids| ids.map(|ids| ids.uid)))
        } else {
            ("group", self.name_service.group(name).await)
        };
        match account {
            Ok(None) => Ok(()),
            Ok(Some(id)) => {
                let message = format!(
                    "{noun} `{name}` has id {id} on namenode {}: create the same account on the client's machine, or use the id",
                    self.address
                );
                Err(RpcError::new(ErrorCode::InvalidArgument, message))
            }
            Err(error) => {
                let message = format!("namenode {}: {error}", self.address);
                Err(RpcError::new(ErrorCode::Unavailable, message))
            }
        }
    }
}

fn check_count(count: usize) -> Result<(), RpcError> {
    if count <= NAMES_PER_REQUEST_MAX {
        return Ok(());
    }
    let message = format!("{count} names or ids in one request, at most {NAMES_PER_REQUEST_MAX}");
    Err(RpcError::new(ErrorCode::InvalidArgument, message))
}
