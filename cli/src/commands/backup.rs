//! `dfs backup`: runs a backup program on a snapshot, and a restore on a private directory.

mod jobs;
mod program;
mod restore;
mod run;

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use cairn_transfer::backup::{self, parse_name};
use clap::{Args, Subcommand};

pub(super) use self::jobs::{as_json, print_status};
use self::program::Program;
use crate::global::Global;
use crate::output::escape;
use crate::progress::{Console, Format};
use crate::session::Session;

/// Back up a tree with restic, tar or another program, and restore it.
///
/// The program reads one snapshot, with the metadata of S3 objects, quotas and the names of owners.
/// Only the superuser may use these commands. `dfs namenode backup` saves the cluster's metadata.
#[derive(Debug, Args)]
pub(crate) struct Backup {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Take a snapshot, mount it, and run a program in it.
    ///
    /// The job records a success only if the program exits with 0 and every read has succeeded.
    Run {
        /// The name of the job, such as nightly. Its first run creates it.
        #[arg(value_parser = parse_name)]
        job: String,
        /// The directory to back up.
        path: OsString,
        #[command(flatten)]
        program: Program,
    },
    /// List the jobs, with their last backup and their last verified restore.
    #[command(alias = "list")]
    Ls {
        /// Print a JSON array.
        #[arg(long)]
        json: bool,
    },
    /// Run a program in a private directory, check what it has restored, and move that to PATH.
    Restore {
        /// A local copy of the backup's file .cairn-backup.json.
        #[arg(long, value_name = "FILE")]
        manifest: PathBuf,
        /// A new or empty directory.
        path: OsString,
        #[command(flatten)]
        program: Program,
    },
    /// Compare a restored tree with the snapshot of a job's last backup, and list the differences.
    Verify {
        /// The job.
        #[arg(value_parser = parse_name)]
        job: String,
        /// The restored directory.
        path: OsString,
    },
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
        let fs = session.fs.clone();
        match self.command {
            BackupCommand::Run { job, path, program } => {
                run::run(&fs, &job, &session.path(&path)?, &program).await
            }
            BackupCommand::Ls { json } => jobs::list(session, json).await,
            BackupCommand::Restore {
                manifest,
                path,
                program,
            } => restore::restore((&fs, global), &manifest, &session.path(&path)?, &program).await,
            BackupCommand::Verify { job, path } => {
                let (path, console) = (session.path(&path)?, Console::new(true, Format::Text));
                backup::verify(&fs, &job, &path, console).await?;
                Ok(writeln!(
                    session.out,
                    "{} equals the last backup of {job}",
                    escape(&path)
                )?)
            }
            BackupCommand::Rm { job } => backup::remove(&fs, &job).await,
        }
    }
}
