//! `dfs admin join-token` and `dfs admin machine`: which machines belong to the cluster.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use anyhow::bail;
use cairn_client::FileSystem;
use cairn_daemon::config::duration;
use cairn_protocol::messages::security::{JoinTokenTerms, MachineDescription, SecurityAction};
use cairn_roles::machine::{RoleOptions, role_names};
use clap::{Args, Subcommand};

use crate::output::{Align, Table};
use crate::scope::ScopeOptions;
use crate::session::{Session, Usage};

/// Print a token with which machines can `dfs join` in the given roles.
///
/// Any number of machines can use it until it expires. Run this as root on a namenode's machine.
/// With --client, --path and --read-only limit the tokens of all users of those machines.
#[derive(Debug, Args)]
pub(super) struct JoinToken {
    #[command(flatten)]
    roles: RoleOptions,
    #[command(flatten)]
    scope: ScopeOptions,
    /// How long the token is valid.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = duration::parse)]
    lifetime: Duration,
}

impl JoinToken {
    pub(super) async fn run(self, fs: &FileSystem) -> anyhow::Result<String> {
        if !self.roles.has_kind() {
            return Usage::error("say what the token permits: --namenode, --datanode or --client");
        }
        let terms = JoinTokenTerms {
            roles: self.roles.permitted().bits().into(),
            lifetime_ms: self.lifetime.as_millis().try_into()?,
            scope: *self.scope.scope()?.unwrap_or_default(),
        };
        Ok(fs
            .change_security(SecurityAction::IssueJoinToken(terms))
            .await?)
    }
}

/// List and remove the machines that have joined.
#[derive(Debug, Subcommand)]
pub(super) enum MachineCommand {
    /// List the machines, with their roles.
    Ls,
    /// Lock a machine out, and revoke the tokens of its users.
    ///
    /// Decommission its datanode and remove its namenode first. A namenode's machine has had the
    /// CA's key, so then also run `dfs admin rotate-ca`.
    Rm {
        /// The machine's name or id.
        machine: String,
    },
}

async fn all(fs: &FileSystem) -> anyhow::Result<BTreeMap<u64, MachineDescription>> {
    let (mut machines, mut start) = (BTreeMap::new(), 0);
    loop {
        let page = fs.list_machines(start).await?;
        machines.extend(page.machines);
        start = page.next;
        if start == 0 {
            return Ok(machines);
        }
    }
}

impl MachineCommand {
    pub(super) async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let mut machines = Vec::from_iter(all(&session.fs).await?);
        let Self::Rm { machine: named } = self else {
            machines.sort_by(|a, b| a.1.name.cmp(&b.1.name));
            let mut table = Table::new(&[Align::Left; 4]);
            table.row(["ID", "NAME", "ROLES", "SCOPE"].map(str::to_owned));
            for (id, machine) in machines {
                let roles = role_names(machine.roles);
                let scope = machine.scope.map(|it| it.to_string()).unwrap_or_default();
                table.row([format!("{id:016x}"), machine.name, roles.join(","), scope]);
            }
            return Ok(table.print(&mut session.out, "  ")?);
        };
        machines.retain(|(id, machine)| machine.name == named || format!("{id:016x}") == named);
        let id = match machines[..] {
            [(id, _)] => id,
            [] => {
                bail!("no machine has the name or id {named:?}; `dfs admin machine ls` lists them")
            }
            _ => bail!(
                "several machines have the name {named:?}: give an id from `dfs admin machine ls`"
            ),
        };
        session
            .fs
            .change_security(SecurityAction::RemoveMachine(id))
            .await?;
        Ok(writeln!(session.out, "machine {id:016x} is removed")?)
    }
}
