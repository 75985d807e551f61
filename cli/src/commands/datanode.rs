//! `dfs datanode`: runs a datanode, or administers those of a cluster.

mod ok_to_stop;

use std::io::Write;

use cairn_client::status;
use cairn_client::{cannot_leave, datanodes_in_service, is_awaited};
use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::admin::DatanodeAdminState;
use clap::{Args, Subcommand};
use serde_json::json;

use super::status::{print_datanodes, print_ssd_datanodes};
use super::with_session;
use crate::global::Global;
use crate::output::print_json;
use crate::session::{Ending, Session, about_member, complain};

/// Run a datanode, or list and manage the cluster's datanodes.
///
/// Without a subcommand, run a datanode in the foreground.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_help_heading = "Administration"
)]
pub(crate) struct Datanode {
    #[command(subcommand)]
    command: Option<DatanodeCommand>,
    #[command(flatten)]
    role: cairn_roles::datanode::DatanodeRole,
}

#[derive(Debug, Subcommand)]
enum DatanodeCommand {
    /// List the cluster's datanodes.
    List {
        /// Print a JSON array of objects.
        #[arg(long)]
        json: bool,
    },
    OkToStop(ok_to_stop::OkToStop),
    /// Copy a datanode's replicas to other datanodes so that it can be removed permanently.
    ///
    /// `dfs datanode list` shows when decommissioning is complete, or what it is waiting for.
    Decommission {
        /// Proceed even if that puts data or writes at risk, and print the risk.
        #[arg(long)]
        force: bool,
        /// Datanode IDs, as shown by `dfs datanode list`.
        #[arg(required = true, value_parser = datanode_number)]
        ids: Vec<u64>,
    },
    /// Return a datanode to service from decommissioning or maintenance.
    Recommission {
        /// Datanode IDs, as shown by `dfs datanode list`.
        #[arg(required = true, value_parser = datanode_number)]
        ids: Vec<u64>,
    },
    /// Mark a datanode as down for planned maintenance; its replicas are not re-replicated
    /// meanwhile.
    ///
    /// Each datanode must pass the check of `dfs datanode ok-to-stop`.
    Maintenance {
        /// Proceed even if that puts data or writes at risk, and print the risk.
        #[arg(long)]
        force: bool,
        /// Datanode IDs, as shown by `dfs datanode list`.
        #[arg(required = true, value_parser = datanode_number)]
        ids: Vec<u64>,
    },
    /// Remove a dead or decommissioned datanode from the cluster's records.
    Forget {
        /// Proceed even if that puts data or writes at risk, and print the risk.
        #[arg(long)]
        force: bool,
        /// Datanode IDs, as shown by `dfs datanode list`.
        #[arg(required = true, value_parser = datanode_number)]
        ids: Vec<u64>,
    },
}

fn datanode_number(text: &str) -> Result<u64, String> {
    let number = text.parse();
    number.map_err(|_| "not a number; `dfs datanode list` shows the ids".to_owned())
}

impl Datanode {
    pub(crate) async fn run(self, global: &Global) -> anyhow::Result<Ending> {
        match self.command {
            None => cairn_roles::datanode::run(self.role)
                .await
                .map(|()| Ending::Done),
            Some(command) => {
                with_session(global, "dfs datanode", async |session| {
                    command.run(session).await?;
                    Ok(session.ending())
                })
                .await
            }
        }
    }
}

impl DatanodeCommand {
    async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let (ids, force, state, done) = match self {
            Self::List { json } => return list(session, json).await,
            Self::OkToStop(check) => return check.run(session).await,
            Self::Decommission { ids, force } => (
                ids,
                force,
                Some(DatanodeAdminState::Decommissioning),
                "is being decommissioned",
            ),
            Self::Recommission { ids } => (
                ids,
                false,
                Some(DatanodeAdminState::InService),
                "is in service",
            ),
            Self::Maintenance { ids, force } => (
                ids,
                force,
                Some(DatanodeAdminState::Maintenance),
                "is in maintenance",
            ),
            Self::Forget { ids, force } => (ids, force, None, "is forgotten"),
        };
        let mut leaving = Vec::new();
        for id in ids {
            let changed = match state {
                _ if force => session
                    .fs
                    .force_datanode_state(DatanodeId(id), state)
                    .await
                    .map(|risks| {
                        risks.iter().for_each(|risk| {
                            complain(format_args!("datanode {id}: warning: {risk}"))
                        });
                    }),
                Some(state) => session.fs.set_datanode_state(DatanodeId(id), state).await,
                None => session.fs.forget_datanode(DatanodeId(id)).await,
            };
            let changed = changed.map_err(|error| about_member("datanode", id, &error));
            if session.check(changed).is_some() {
                writeln!(session.out, "datanode {id} {done}")?;
                if state == Some(DatanodeAdminState::Decommissioning) {
                    leaving.push(id.to_string());
                }
            }
        }
        if !leaving.is_empty() {
            warn(session, &leaving.join(" ")).await;
        }
        Ok(())
    }
}

/// Says that the others are too few for what files ask, so that decommissioning may never end.
async fn warn(session: &Session, leaving: &str) {
    // The wish is noted; whether it can be fulfilled is no part of that.
    let (Ok(status), Ok(root)) = (session.fs.status().await, session.fs.stat("/").await) else {
        return;
    };
    let wanted = match root.replication {
        0 => session.fs.settings().replication,
        of_new_files => of_new_files,
    };
    let able = datanodes_in_service(&status);
    // A new leader may not have heard the others yet.
    if able >= wanted as usize || status.datanodes.iter().any(is_awaited) {
        return;
    }
    let fewer = match able {
        0 => String::new(),
        able => format!("lower the replication (`dfs setrep -R {able} /`), "),
    };
    complain(format_args!(
        "decommissioning cannot finish for files with the default replication of {wanted}, with only {able} \
         of the datanodes left in service. Add datanodes, {fewer}or cancel (`dfs datanode recommission \
         {leaving}`)"
    ));
}

async fn list(session: &mut Session, json: bool) -> anyhow::Result<()> {
    let report = session.fs.cluster_report(Vec::new()).await?;
    let datanodes = &report.status.datanodes;
    if json {
        let list = Vec::from_iter(datanodes.iter().map(status::Datanode::from));
        print_json(&mut session.out, &json!(list))?;
    } else if datanodes.is_empty() {
        writeln!(session.out, "no datanode has ever registered")?;
    } else {
        print_datanodes(&mut session.out, datanodes)?;
        print_ssd_datanodes(&mut session.out, report.background.as_ref(), usize::MAX)?;
        if let Some(why) = cannot_leave(&report.status) {
            writeln!(session.out, "{why}")?;
        }
    }
    Ok(())
}
