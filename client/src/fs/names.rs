//! The cluster's table of user and group names.

use cairn_protocol::Method;
use cairn_protocol::limits::NAMES_PER_REQUEST_MAX;
use cairn_protocol::messages::admin::AdminReply;
use cairn_protocol::messages::names::{
    LookUpNamesReply, LookUpNamesRequest, NameEntry, RegisterNamesRequest, RetireNameRequest,
};

use crate::error::Result;
use crate::fs::FileSystem;

impl FileSystem {
    /// The users and groups of the cluster's name table that have one of these names or ids.
    /// Accounts of a machine's name service are not in the table. Cancel-safe.
    pub async fn look_up_names(&self, names: &[&str], ids: &[u32]) -> Result<Vec<NameEntry>> {
        let mut names = names.chunks(NAMES_PER_REQUEST_MAX);
        let mut ids = ids.chunks(NAMES_PER_REQUEST_MAX);
        let mut entries = Vec::new();
        loop {
            let request = LookUpNamesRequest {
                names: owned(names.next().unwrap_or_default()),
                ids: ids.next().unwrap_or_default().to_vec(),
            };
            if request.names.is_empty() && request.ids.is_empty() {
                return Ok(entries);
            }
            let reply: LookUpNamesReply = self.ask(Method::LookUpNames, &request).await?;
            entries.extend(reply.entries);
        }
    }

    /// Gives a permanent id to each of these names that has none, all or none. Idempotent. A group
    /// with the name of a user of the table is that user's private group, and shares its id, unless
    /// the cluster takes groups from an issuer.
    ///
    /// # Errors
    /// `InvalidArgument` for an invalid name or one that has
    /// an account on the leader's machine. `NotPermitted` under `auth = "tokens"` for a user other
    /// than the superuser. `QuotaExceeded` if the table is full.
    pub async fn register_names(&self, users: &[&str], groups: &[&str]) -> Result<()> {
        self.add_names(users, groups, false).await
    }

    /// Like [`FileSystem::register_names`], for a user who may only seem to lack an account. A
    /// namenode that has an account of that name ignores the new entry.
    pub async fn register_provisional_user(&self, name: &str) -> Result<()> {
        self.add_names(&[name], &[], true).await
    }

    /// Removes the entry with this id. Files keep the id, which is never reused. Idempotent.
    ///
    /// # Errors
    /// `NotPermitted` for a user other than the superuser.
    /// `InvalidArgument` for an id that the table never assigned.
    pub async fn retire_name(&self, id: u32) -> Result<()> {
        let request = RetireNameRequest {
            caller: self.asker(),
            id,
        };
        let AdminReply {} = self.ask(Method::RetireName, &request).await?;
        Ok(())
    }

    async fn add_names(&self, users: &[&str], groups: &[&str], is_provisional: bool) -> Result<()> {
        let request = RegisterNamesRequest {
            caller: self.asker(),
            users: owned(users),
            groups: owned(groups),
            is_provisional,
        };
        let AdminReply {} = self.ask(Method::RegisterNames, &request).await?;
        Ok(())
    }
}

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(|&name| name.to_owned()).collect()
}
