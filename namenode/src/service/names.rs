//! Reads and changes the table of user and group names.
//!
//! A name service that is down can answer "no such user". The leader adds no name while it knows of
//! such an outage, but it cannot know of all. An entry that a user's first file or login adds is
//! therefore provisional: lookups skip it while this machine has the account.

mod sssd;

use std::time::Duration;

use cairn_daemon::blocking;
use cairn_daemon::users::{NameService, NameServiceError};
use cairn_protocol::ErrorCode;
use cairn_protocol::limits::NAMES_PER_REQUEST_MAX;
use cairn_protocol::messages::admin::AdminReply;
use cairn_protocol::messages::names::{
    LookUpNamesReply, LookUpNamesRequest, NameEntry, NameKind, RegisterNamesRequest,
    RetireNameRequest,
};
use cairn_protocol::names::check_name;
use cairn_protocol::rpc::{Reply, Request, RpcError};
use tokio::time::{Instant, timeout_at};

use super::principal::Principal;
use super::{NamenodeService, internal};
use crate::namespace::command::{CommandKind, RegisterNames, RetireName};
use crate::store::{self, id_of_name};

/// How long one lookup waits for the name service. Users of the table must not depend on it.
const ACCOUNTS_TIMEOUT: Duration = Duration::from_secs(1);

impl NamenodeService {
    pub(super) async fn look_up_names(&self, request: Request) -> Result<Reply, RpcError> {
        let LookUpNamesRequest { names, ids } = request.decode()?;
        check_count(names.len().max(ids.len()))?;
        self.group.linearize().await?;
        let deadline = Instant::now() + ACCOUNTS_TIMEOUT;
        let mut entries = Vec::new();
        for entry in self.stored_names(names, ids)? {
            if self.is_provisional(entry.id)?
                && Instant::now() < deadline
                && let Ok(Ok(Some(_))) = timeout_at(
                    deadline,
                    account_id(&self.name_service, entry.kind(), &entry.name),
                )
                .await
            {
                continue;
            }
            entries.push(entry);
        }
        Ok(Reply::new(&LookUpNamesReply { entries }))
    }

    /// The id of a name in the table, unless an account has replaced its provisional entry.
    pub(super) async fn table_id(
        &self,
        kind: NameKind,
        name: &str,
    ) -> Result<Option<u32>, RpcError> {
        let id = id_of_name::get(&self.group.state().store().snapshot(), kind, name)
            .map_err(internal)?;
        if let Some(id) = id
            && self.is_provisional(id)?
            && let Ok(Some(_)) = account_id(&self.name_service, kind, name).await
        {
            return Ok(None);
        }
        Ok(id)
    }

    fn is_provisional(&self, id: u32) -> Result<bool, RpcError> {
        store::name::is_provisional(&self.group.state().store().snapshot(), id).map_err(internal)
    }

    fn stored_names(&self, names: Vec<String>, ids: Vec<u32>) -> Result<Vec<NameEntry>, RpcError> {
        let store = self.group.state().store();
        let snapshot = store.snapshot();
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
        Ok(entries)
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
            is_provisional,
        } = request.decode()?;
        // Without authentication any client could claim to be the superuser. A node's gateway
        // checks the request's user itself.
        if !matches!(principal, Principal::Believed | Principal::Node) {
            self.require_superuser(principal, caller, "add a user or group name")
                .await?;
        }
        check_count(users.len().max(groups.len()))?;
        self.require_writable_names().await?;
        for user in &users {
            self.check_new_name(NameKind::User, user).await?;
        }
        for group in &groups {
            self.check_new_name(NameKind::Group, group).await?;
        }
        let command = RegisterNames {
            users,
            groups,
            is_provisional,
            separates_groups: self.separates_groups(),
        };
        self.commit(CommandKind::RegisterNames(command.clone()))
            .await?;
        tracing::info!(users = ?command.users, groups = ?command.groups, "names registered");
        Ok(Reply::new(&AdminReply {}))
    }

    pub(super) async fn retire_name(
        &self,
        principal: &Principal,
        request: Request,
    ) -> Result<Reply, RpcError> {
        let RetireNameRequest { caller, id } = request.decode()?;
        self.require_superuser(principal, caller, "retire a user or group name")
            .await?;
        self.require_writable_names().await?;
        self.commit(CommandKind::RetireName(RetireName { id }))
            .await?;
        tracing::info!(id, "name retired");
        Ok(Reply::new(&AdminReply {}))
    }

    pub(super) async fn require_writable_names(&self) -> Result<(), RpcError> {
        self.group.require_leader()?;
        self.group.linearize().await?;
        if self.group.state().store().is_recovering() {
            let message = "the cluster is read-only until `dfs admin end-recovery`";
            return Err(RpcError::new(ErrorCode::NotPermitted, message));
        }
        Ok(())
    }

    /// Refuses a new name that has an account here. The table takes precedence on every machine, so
    /// one gateway that lacks the account would otherwise cut it off from its files.
    pub(super) async fn check_new_name(&self, kind: NameKind, name: &str) -> Result<(), RpcError> {
        check_name(name)?;
        let existing = id_of_name::get(&self.group.state().store().snapshot(), kind, name);
        let existing = existing.map_err(internal)?;
        if let Some(id) = existing
            && !self.is_provisional(id)?
        {
            return Ok(());
        }
        let noun = if kind == NameKind::User {
            "user"
        } else {
            "group"
        };
        let mut account = account_id(&self.name_service, kind, name).await;
        // A provisional entry has its id already.
        if account == Ok(None) && existing.is_none() {
            self.require_sssd(kind, name).await?;
            // The cached answer may date from an outage that has just ended.
            account = account_id(&NameService::default(), kind, name).await;
            self.require_sssd(kind, name).await?;
        }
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

    async fn require_sssd(&self, kind: NameKind, name: &str) -> Result<(), RpcError> {
        if !blocking(move || sssd::is_stopped(kind)).await {
            return Ok(());
        }
        let message = format!(
            "namenode {} cannot tell whether `{name}` has an account, because SSSD is stopped there: start it, or remove `sss` from /etc/nsswitch.conf",
            self.address
        );
        Err(RpcError::new(ErrorCode::Unavailable, message))
    }
}

async fn account_id(
    service: &NameService,
    kind: NameKind,
    name: &str,
) -> Result<Option<u32>, NameServiceError> {
    if kind == NameKind::User {
        Ok(service.user(name).await?.map(|ids| ids.uid))
    } else {
        service.group(name).await
    }
}

fn check_count(count: usize) -> Result<(), RpcError> {
    if count <= NAMES_PER_REQUEST_MAX {
        return Ok(());
    }
    let message = format!("{count} names or ids in one request, at most {NAMES_PER_REQUEST_MAX}");
    Err(RpcError::new(ErrorCode::InvalidArgument, message))
}
