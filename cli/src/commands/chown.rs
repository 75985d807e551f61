//! `dfs chown` and `dfs chgrp`: owners and groups.

use std::ffi::OsString;

use cairn_client::AttributeChange;
use cairn_protocol::ids::InodeId;
use clap::Args;

use super::new_names::{Names, unknown};
use crate::operands::for_each;
use crate::session::{Session, about};

/// Change owner and group.
#[derive(Debug, Args)]
pub(crate) struct Chown {
    /// Change directories recursively.
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Add unknown names to the cluster's name table.
    #[arg(long)]
    add_names: bool,
    /// USER, USER:GROUP, USER: (the user's primary group) or :GROUP, as names or numeric IDs.
    owner: String,
    /// Files and directories to change.
    #[arg(required = true)]
    paths: Vec<OsString>,
}

/// Change the group.
#[derive(Debug, Args)]
pub(crate) struct Chgrp {
    /// Change directories recursively.
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Add unknown names to the cluster's name table.
    #[arg(long)]
    add_names: bool,
    /// A group name or a numeric ID.
    group: String,
    /// Files and directories to change.
    #[arg(required = true)]
    paths: Vec<OsString>,
}

impl Chown {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let (user, group) = self.owner.split_once(':').unwrap_or((&self.owner, ""));
        let names = Names::owner(user, group);
        let Some((users, paths)) = names.resolve(session, self.add_names, &self.paths).await?
        else {
            return Ok(());
        };
        let owner = users.owner(&self.owner).or_else(unknown)?;
        change(session, paths, self.recursive, owner).await;
        Ok(())
    }
}

impl Chgrp {
    pub(crate) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let names = Names::owner("", &self.group);
        let Some((users, paths)) = names.resolve(session, self.add_names, &self.paths).await?
        else {
            return Ok(());
        };
        let gid = users.gid(&self.group).or_else(unknown)?;
        change(session, paths, self.recursive, (None, Some(gid))).await;
        Ok(())
    }
}

async fn change(
    session: &mut Session,
    paths: Vec<Vec<u8>>,
    recursive: bool,
    (uid, gid): (Option<u32>, Option<u32>),
) {
    let fs = session.fs.clone();
    for_each(session, paths, recursive, |found| {
        let fs = fs.clone();
        async move {
            let set = AttributeChange {
                uid,
                gid,
                ..AttributeChange::default()
            };
            let inode = InodeId(found.attributes.inode);
            let changed = fs.set_attributes(inode, set).await;
            changed
                .map(|_| ())
                .map_err(|error| about(&found.path, &error))
        }
    })
    .await;
}
