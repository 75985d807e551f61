//! The backups of one job in the storage of a program that this command drives itself.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use async_trait::async_trait;
use cairn_transfer::backup::{Description, temporary_file, time_text};
use clap::Args;

use super::process::Exit;
use super::restic::Restic;
use super::tar::Tar;
use crate::session::complain;

#[derive(Debug, Args)]
#[group(id = "storage", multiple = false)]
pub(super) struct StorageChoice {
    /// The backups are in the repository that restic's variables name.
    #[arg(long)]
    restic: bool,
    /// The backups are tar archives in this local directory.
    #[arg(long, value_name = "DIR")]
    tar: Option<PathBuf>,
}

impl StorageChoice {
    pub(super) fn is_made(&self) -> bool {
        self.restic || self.tar.is_some()
    }

    /// Checks the program's version, and lists the job's backups, oldest first.
    pub(super) async fn open(&self, job: &str) -> Result<(Box<dyn Storage>, Vec<Stored>)> {
        let storage: Box<dyn Storage> = match &self.tar {
            Some(directory) => Box::new(Tar::open(directory, job).await?),
            None => Box::new(Restic::open(job).await?),
        };
        let mut all = storage.list().await?;
        all.sort_by_key(|it| it.run_ms);
        Ok((storage, all))
    }

    /// Finds the backup that `from` names, or else the newest complete one, and reads its index.
    pub(super) async fn fetch(
        &self,
        job: &str,
        from: Option<&str>,
    ) -> Result<(Box<dyn Storage>, Stored, Description)> {
        let (storage, all) = self.open(job).await?;
        let stored = choose(&all, job, from)?.clone();
        let index = temporary_file()?;
        // Damage elsewhere in the backup may fail the program. The index has its own checksum.
        let exit = storage.read_index(&stored, index.try_clone()?).await?;
        let description = Description::read(index).map_err(|error| match exit.check() {
            Err(cause) => cause.context(error),
            Ok(()) => error,
        });
        let failed = || format!("read the backup {} (--from selects another)", stored.name());
        let description = description.with_context(failed)?;
        Ok((storage, stored, description))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Its index has not been read back.
    Pending,
    /// Its run has failed, but has stored what it could.
    Partial,
    Complete,
}

impl State {
    pub(super) const ALL: [Self; 3] = [Self::Pending, Self::Partial, Self::Complete];
}

/// One backup.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub(super) run_ms: u64,
    pub(super) state: State,
    /// The id of restic's snapshot, or the name of the archive.
    pub(super) id: String,
}

impl Stored {
    pub(super) fn name(&self) -> String {
        time_text(self.run_ms)
    }
}

/// The least that restic shows of an id.
const SHORT_ID_CHARS: usize = 8;

fn choose<'a>(all: &'a [Stored], job: &str, from: Option<&str>) -> Result<&'a Stored> {
    let newest = |state| all.iter().rfind(|it| it.state == state);
    if let Some(from) = from {
        let is_short_id =
            from.len() >= SHORT_ID_CHARS && from.bytes().all(|it| it.is_ascii_hexdigit());
        let is_named = |it: &&Stored| {
            it.name() == from || it.id == from || (is_short_id && it.id.starts_with(from))
        };
        let found = all.iter().rfind(is_named);
        return found.with_context(|| {
            format!("the job {job} has no backup {from:?} there: give its time as `dfs backup ls --json` shows it, the id of restic's snapshot, or the name of the archive")
        });
    }
    let complete = newest(State::Complete);
    let is_newer = |it: &&Stored| complete.is_none_or(|other| other.run_ms < it.run_ms);
    if let Some(partial) = newest(State::Partial).filter(is_newer) {
        let name = partial.name();
        complain(format!(
            "the job's newest backup is partial; `--from {name}` selects that one"
        ));
    }
    complete.with_context(|| {
        format!("the job {job} has no complete backup there; one that `-- PROGRAM` has made needs --manifest")
    })
}

#[async_trait]
pub(super) trait Storage: Send + Sync {
    async fn list(&self) -> Result<Vec<Stored>>;

    /// Stores the tree as a pending backup. `is_partial` says that it will never be complete.
    async fn store(&self, tree: &Path, run_ms: u64, is_partial: bool) -> Result<Exit>;

    /// The status with which the program says that it has stored all but some unreadable files.
    fn status_after_unreadable_files(&self) -> i32;

    /// Whether the program's own retention counts a backup among the complete ones, whatever its state,
    /// unless `store` was told that it is partial.
    fn is_thinned_by_groups(&self) -> bool;

    async fn read_index(&self, backup: &Stored, output: File) -> Result<Exit>;

    /// Gives a pending backup its final state.
    async fn confirm(&self, backup: &Stored, state: State) -> Result<()>;

    async fn discard(&self, backup: &Stored) -> Result<()>;

    /// Whether the program can safely continue in the directory of an earlier attempt.
    fn resumes(&self) -> bool;

    /// Restores the bytes of these paths, or of all, into `directory`.
    async fn extract(
        &self,
        backup: &Stored,
        members: Option<&[Vec<u8>]>,
        directory: &Path,
    ) -> Result<Exit>;
}
