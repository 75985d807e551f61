//! `dfs backup verify`: compares a restored tree with the index of a backup.

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;

use anyhow::{Result, bail};
use cairn_transfer::backup::{self, Description, parse_name};
use clap::Args;

use super::restore::read_manifest;
use super::storage::StorageChoice;
use crate::output::escape;
use crate::progress::{Console, Format};
use crate::session::Session;

#[derive(Debug, Args)]
pub(super) struct Verify {
    /// The job.
    #[arg(value_parser = parse_name)]
    job: String,
    /// The restored directory.
    path: OsString,
    #[command(flatten)]
    storage: StorageChoice,
    /// Compare with this backup instead of the newest complete one.
    #[arg(long, value_name = "BACKUP", requires = "storage")]
    from: Option<String>,
    /// Compare with this local copy of a backup's file .cairn-backup.json.
    #[arg(long, value_name = "FILE", conflicts_with = "storage")]
    manifest: Option<PathBuf>,
}

impl Verify {
    pub(super) async fn run(self, session: &mut Session) -> Result<()> {
        let (path, job) = (session.path(&self.path)?, &self.job);
        let description = match self.storage.is_made() {
            true => Some(self.storage.fetch(job, self.from.as_deref()).await?.2),
            false => self.manifest.as_deref().map(read_manifest).transpose()?,
        };
        let summary = description.as_ref().map(Description::summary);
        let index = match description {
            Some(Description::Index(index)) => Some(index),
            Some(Description::Totals(_)) => bail!(
                "a backup of release 0.5.0 has no index: leave out --manifest to compare with the job's snapshot"
            ),
            None => None,
        };
        let console = Console::new(true, Format::Text);
        backup::verify(&session.fs, job, &path, index, &*console).await?;
        let summary = summary.unwrap_or_else(|| format!("the last backup of {job}"));
        Ok(writeln!(session.out, "{} equals {summary}", escape(&path))?)
    }
}
