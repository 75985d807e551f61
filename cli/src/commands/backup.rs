//! `dfs backup`: runs a backup program on a snapshot, and a restore on a private directory.

mod jobs;
mod process;
mod program;
mod restic;
mod restore;
mod run;
mod storage;
mod tar;
mod verify;

use anyhow::{Result, ensure};
use cairn_transfer::backup::{self, parse_name};
use clap::{Args, Subcommand};
use rustix::fs::Mode;

pub(super) use self::jobs::{as_json, print_status};
use crate::global::Global;
use crate::session::Session;

/// Back up a tree with restic, tar or another program, and restore it.
///
/// The program stores the bytes of one snapshot, and an index that describes every name. Only the
/// superuser may use these commands. `dfs namenode backup` saves the cluster's metadata.
#[derive(Debug, Args)]
pub(crate) struct Backup {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Take a snapshot, and store it with restic, tar or another program.
    ///
    /// A backup is confirmed once its index has been read back. If a file cannot be read, the others
    /// are stored as a partial backup, the last complete one stays, and the exit status is 1.
    Run(run::Run),
    /// List the jobs, with their last backup, their last verified restore and their last failed run.
    #[command(alias = "list")]
    Ls {
        /// Print a JSON array.
        #[arg(long)]
        json: bool,
    },
    /// Restore a backup or a part of it, and check every file against its index.
    ///
    /// Each path that is missing or wrong is named and left out, and the exit status is then 1.
    Restore(restore::Restore),
    /// Compare a restored tree with the index of a backup, and list the differences.
    ///
    /// Without --restic, --tar or --manifest, the index is made from the snapshot that the job keeps.
    Verify(verify::Verify),
    /// End a job, and delete its snapshot. Its backups stay.
    #[command(alias = "remove")]
    Rm {
        /// The job.
        #[arg(value_parser = parse_name)]
        job: String,
    },
}

impl Backup {
    pub(crate) async fn run(self, session: &mut Session, global: &Global) -> Result<()> {
        ensure!(session.uid == 0, "only the superuser may use `dfs backup`");
        match self.command {
            BackupCommand::Run(run) => {
                // What a program stores has the files of all users.
                rustix::process::umask(Mode::RWXG | Mode::RWXO);
                run.run(session).await
            }
            BackupCommand::Ls { json } => jobs::list(session, json).await,
            BackupCommand::Restore(restore) => restore.run(session, global).await,
            BackupCommand::Verify(verify) => verify.run(session).await,
            BackupCommand::Rm { job } => backup::remove(&session.fs, &job).await,
        }
    }
}
