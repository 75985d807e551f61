//! Keeps each backup of a job as a private archive `JOB-TIME.tar` in one directory, with GNU tar.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use cairn_protocol::messages::backup_job::MANIFEST_NAME;
use cairn_transfer::backup::{parse_time, time_text};
use tokio::process::Command;
use tokio::task::block_in_place;

use super::process::{self, Exit};
use super::storage::{State, Storage, Stored};

/// The first version that stores extended attributes.
const VERSION_MIN: (u32, u32) = (1, 27);

pub(super) struct Tar {
    directory: PathBuf,
    job: String,
}

fn tar() -> Command {
    let mut command = Command::new("tar");
    command.env_remove("TAR_OPTIONS").stdin(Stdio::null());
    command
}

impl Tar {
    pub(super) async fn open(directory: &Path, job: &str) -> Result<Self> {
        let version = process::version("tar", "--version").await?;
        ensure!(
            version.contains("GNU tar") && process::version_number(&version) >= Some(VERSION_MIN),
            "--tar needs GNU tar 1.27 or newer, and this is {version:?}"
        );
        Ok(Self {
            directory: std::path::absolute(directory)?,
            job: job.to_owned(),
        })
    }

    /// What comes before and after the time in a name. Only a complete backup matches `*.tar`.
    fn affixes(&self, state: State) -> (String, &'static str) {
        match state {
            State::Pending => (format!(".{}-", self.job), ".pending"),
            State::Partial => (format!("{}-", self.job), ".tar.partial"),
            State::Complete => (format!("{}-", self.job), ".tar"),
        }
    }

    fn path(&self, run_ms: u64, state: State) -> PathBuf {
        let (prefix, suffix) = self.affixes(state);
        self.directory
            .join(format!("{prefix}{}{suffix}", time_text(run_ms)))
    }

    fn parse(&self, name: &str) -> Option<Stored> {
        State::ALL.into_iter().find_map(|state| {
            let (prefix, suffix) = self.affixes(state);
            let time = name.strip_prefix(&prefix)?.strip_suffix(suffix)?;
            let run_ms = parse_time(time.as_bytes()).filter(|it| time_text(*it) == time)?;
            Some(Stored {
                run_ms,
                state,
                id: name.to_owned(),
            })
        })
    }

    /// Reads past a damaged header, and takes the names of members literally.
    fn reading(&self, backup: &Stored) -> Command {
        let mut command = tar();
        command.args([
            "--extract",
            "--ignore-zeros",
            "--anchored",
            "--no-wildcards",
            "--no-unquote",
        ]);
        command.arg("--file").arg(self.directory.join(&backup.id));
        command
    }
}

#[async_trait]
impl Storage for Tar {
    /// Leaves out what another user has put there: a restore would give it root's rights.
    async fn list(&self) -> Result<Vec<Stored>> {
        let failed = || self.directory.display().to_string();
        let owners = [
            rustix::process::geteuid().as_raw(),
            fs::metadata(&self.directory).with_context(failed)?.uid(),
        ];
        let mut all = Vec::new();
        for entry in fs::read_dir(&self.directory).with_context(failed)? {
            let entry = entry.with_context(failed)?;
            let Some(stored) = entry.file_name().to_str().and_then(|it| self.parse(it)) else {
                continue;
            };
            match entry.metadata().with_context(failed)?.uid() {
                uid if owners.contains(&uid) => all.push(stored),
                uid => crate::session::complain(format!(
                    "{} is ignored, because it belongs to uid {uid}",
                    entry.path().display()
                )),
            }
        }
        Ok(all)
    }

    async fn store(&self, tree: &Path, run_ms: u64, _: bool) -> Result<Exit> {
        let path = self.path(run_ms, State::Pending);
        let failed = || path.display().to_string();
        let archive = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path);
        let archive = archive.with_context(failed)?;
        let mut command = tar();
        // The attributes carry the ACLs with numeric ids. `--acls` would store the names of accounts.
        command.args(["--create", "--format=posix", "--sparse", "--numeric-owner"]);
        command.args([
            "--xattrs",
            "--xattrs-include=*",
            "--warning=no-file-ignored",
        ]);
        command
            .args(["--blocking-factor=256", "--file=-", "--directory"])
            .arg(tree)
            .arg(".");
        let exit = process::run(command.stdout(archive.try_clone()?)).await?;
        block_in_place(|| archive.sync_all()).with_context(failed)?;
        Ok(exit)
    }

    fn status_after_unreadable_files(&self) -> i32 {
        2
    }

    fn is_thinned_by_groups(&self) -> bool {
        false
    }

    /// In a pending archive tar goes on to the end, and so finds whether it is whole.
    async fn read_index(&self, backup: &Stored, output: File) -> Result<Exit> {
        let mut command = self.reading(backup);
        command.args((backup.state != State::Pending).then_some("--occurrence=1"));
        command.args(["--to-stdout", &format!("./{MANIFEST_NAME}")]);
        process::run(command.stdout(output)).await
    }

    async fn confirm(&self, backup: &Stored, state: State) -> Result<()> {
        let path = self.path(backup.run_ms, state);
        let confirmed = block_in_place(|| {
            fs::rename(self.directory.join(&backup.id), &path)?;
            File::open(&self.directory)?.sync_all()
        });
        confirmed.with_context(|| path.display().to_string())
    }

    async fn discard(&self, backup: &Stored) -> Result<()> {
        let path = self.directory.join(&backup.id);
        block_in_place(|| fs::remove_file(&path)).with_context(|| path.display().to_string())
    }

    /// tar would follow the symbolic links that an earlier attempt has made.
    fn resumes(&self) -> bool {
        false
    }

    async fn extract(
        &self,
        backup: &Stored,
        members: Option<&[Vec<u8>]>,
        directory: &Path,
    ) -> Result<Exit> {
        let mut command = self.reading(backup);
        command.args(["--no-same-owner", "--no-same-permissions", "--touch"]);
        command.arg(format!("--exclude=./{MANIFEST_NAME}"));
        command.arg("--directory").arg(directory);
        for member in members.unwrap_or_default() {
            command.arg(OsStr::from_bytes(&[b"./", &member[..]].concat()));
        }
        process::run(&mut command).await
    }
}
