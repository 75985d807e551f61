//! `dfs admin`: upgrades, settings, pauses, compaction, backup holds, names, the end of a recovery, and certificates.

mod binding;
mod ca;
mod compact;
mod encryption;
mod holds;
mod retire_name;
mod settings;

use std::io::Write;

use anyhow::Context;
use cairn_protocol::level;
use clap::{Args, Subcommand};

use super::with_session;
use crate::global::Global;
use crate::session::{Ending, Session};

/// Upgrade, configure, pause and recover the cluster, and manage its certificates.
#[derive(Debug, Args)]
pub(crate) struct Admin {
    #[command(subcommand)]
    command: AdminCommand,
}

#[derive(Debug, Subcommand)]
enum AdminCommand {
    /// Manage the cluster's certificate authority (CA).
    ///
    /// Its certificates authenticate nodes and operators when the cluster runs with
    /// `auth = "tokens"`. These commands work on local files and do not need a running cluster.
    Ca {
        #[command(subcommand)]
        command: ca::CaCommand,
    },
    #[command(flatten)]
    Online(OnlineCommand),
}

#[derive(Debug, Subcommand)]
enum OnlineCommand {
    /// Raise the cluster's feature level to that of this program. This cannot be undone.
    ///
    /// Every namenode and every live datanode must already run the new software. Afterwards, older
    /// namenodes and datanodes cannot join; clients of the previous release keep working.
    Upgrade,
    Settings(settings::Settings),
    /// Stop deletion, repair, compaction and balancing. Reads and writes continue.
    Pause,
    /// Restart deletion, repair, compaction and balancing.
    Resume,
    Compact(compact::Compact),
    Holds(holds::Holds),
    #[command(subcommand)]
    Binding(binding::BindingCommand),
    #[command(subcommand)]
    Encryption(encryption::EncryptionCommand),
    RetireName(retire_name::RetireName),
    /// Make a recovered cluster writable, and let it delete the data that no file uses.
    ///
    /// First start every datanode with --adopt, and run `dfs fsck`.
    EndRecovery {
        /// End the recovery even though datanodes, volumes or data are missing.
        #[arg(long)]
        force: bool,
    },
}

impl Admin {
    pub(crate) async fn run(self, global: &Global) -> anyhow::Result<Ending> {
        match self.command {
            AdminCommand::Ca { command } => command.run(),
            AdminCommand::Online(command) => {
                with_session(global, "dfs admin", async |session| {
                    command.run(session).await?;
                    Ok(session.ending())
                })
                .await
            }
        }
    }
}

impl OnlineCommand {
    async fn run(self, session: &mut Session) -> anyhow::Result<()> {
        let fs = &session.fs;
        let done = match self {
            Self::Settings(settings) => return settings.run(session).await,
            Self::Compact(compact) => return compact.run(session).await,
            Self::Holds(holds) => return holds.run(session).await,
            Self::Binding(command) => return command.run(session).await,
            Self::Encryption(command) => return command.run(session).await,
            Self::RetireName(retire) => retire.run(fs).await?,
            Self::Upgrade => {
                let raised = fs.raise_level(level::SUPPORTED).await;
                let is_refusal = |error: &cairn_client::Error| {
                    error.code() == cairn_protocol::ErrorCode::PreconditionFailed
                };
                let consequence = match raised.as_ref().is_err_and(is_refusal) {
                    true => "the feature level is unchanged",
                    false => "the upgrade was not confirmed (`dfs status` shows the feature level)",
                };
                raised.context(consequence)?;
                format!(
                    "the cluster is at feature level {}",
                    fs.status_summary().await?.level
                )
            }
            Self::Pause => {
                fs.set_paused(true).await?;
                "deletion, repair and balancing are paused".to_owned()
            }
            Self::Resume => {
                fs.set_paused(false).await?;
                "deletion, repair and balancing are not paused".to_owned()
            }
            Self::EndRecovery { force } => {
                fs.end_recovery(force).await?;
                "the cluster is not in recovery".to_owned()
            }
        };
        Ok(writeln!(session.out, "{done}")?)
    }
}
