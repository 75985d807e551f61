//! Lists clients with the names of their users, for `dfs client ls` and the console.

use std::collections::BTreeSet;

use cairn_client::status::Client;
use cairn_client::{Error, FileSystem};
use cairn_protocol::messages::clients::ClientStatus;

use crate::Accounts;

impl Accounts {
    /// Describes clients, first those that need attention.
    pub async fn clients(
        &self,
        fs: &FileSystem,
        mut all: Vec<ClientStatus>,
    ) -> Result<Vec<Client>, Error> {
        all.sort_by_key(|it| (it.waiters.is_empty(), it.stall.is_none()));
        let uids = Vec::from_iter(BTreeSet::from_iter(all.iter().filter_map(|it| it.uid)));
        let users = self.describe(fs, &uids, &[]).await?;
        Ok(Vec::from_iter(all.into_iter().map(|it| {
            let user = it.uid.map(|uid| users.user_name(uid)).unwrap_or_default();
            Client::new(it, user)
        })))
    }
}
