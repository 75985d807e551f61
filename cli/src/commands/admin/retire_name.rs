//! `dfs admin retire-name`: removes an entry from the cluster's name table.

use anyhow::Context;
use cairn_client::FileSystem;
use cairn_protocol::messages::names::NameKind;
use clap::Args;

/// Remove a user or group from the cluster's name table. This cannot be undone.
///
/// Within 10 seconds, the name means its account, if it has one. Files, ACL entries and tokens keep
/// the old ID, which is never reused.
#[derive(Debug, Args)]
pub(super) struct RetireName {
    /// The name is that of a group.
    #[arg(long)]
    group: bool,
    /// The entry's name or ID.
    name: String,
}

impl RetireName {
    /// Returns the line to print.
    pub(super) async fn run(self, fs: &FileSystem) -> anyhow::Result<String> {
        let (kind, noun) = match self.group {
            true => (NameKind::Group, "group"),
            false => (NameKind::User, "user"),
        };
        let entries = fs.look_up_names(&[&self.name], &[]).await?;
        let entry = entries.iter().find(|entry| entry.kind() == kind);
        let id = entry
            .map(|entry| entry.id)
            .or_else(|| self.name.parse().ok());
        let id = id.with_context(|| {
            format!(
                "no {noun} `{}` in the cluster's name table",
                self.name.escape_debug()
            )
        })?;
        fs.retire_name(id).await?;
        Ok(format!(
            "retired id {id}; `dfs find / -{noun} {id}` lists the files that keep it"
        ))
    }
}
