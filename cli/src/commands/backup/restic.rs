//! Keeps the backups of a job in a restic repository. A snapshot's time names its run, and a tag says
//! its state: only one that was read back and is complete has `cairn:JOB`.

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{BufReader, Seek, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;
use std::process::Stdio;
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use async_trait::async_trait;
use cairn_protocol::messages::backup_job::MANIFEST_NAME;
use cairn_transfer::backup::temporary_file;
use jiff::Timestamp;
use serde::Deserialize;
use tokio::io::AsyncBufReadExt;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::process::{self, Exit, Running};
use super::storage::{State, Storage, Stored};
use crate::session::complain;

/// Debian 12 has this one.
const VERSION_MIN: (u32, u32) = (0, 14);
/// It has `--sparse` and `--no-scan`.
const VERSION_WITH_SPARSE: (u32, u32) = (0, 15);
const VERSIONS_WITH_DEVICE_FEATURE: [(u32, u32); 2] = [(0, 17), (0, 18)];

/// `restic forget` applies its policy to each host alone, so a partial backup displaces no complete one.
const PARTIAL_HOST: &str = "cairn-partial";

/// A tag needs the repository for itself, and another job's backup may take hours.
const LOCK_TIMEOUT: Duration = Duration::from_secs(12 * 3600);
const LOCK_PAUSE_MAX: Duration = Duration::from_secs(60);
const LOCKED: &[u8] = b"unable to create lock in backend: repository is already locked";

const PATH_VARIABLES: [&str; 6] = [
    "RESTIC_REPOSITORY",
    "RESTIC_REPOSITORY_FILE",
    "RESTIC_PASSWORD_FILE",
    "RESTIC_CACHE_DIR",
    "RESTIC_CACERT",
    "RESTIC_TLS_CLIENT_CERT",
];

pub(super) struct Restic {
    job: String,
    version: (u32, u32),
    /// The newest finished snapshot of the last listing. restic reads only the files that differ from it.
    parent: Mutex<Option<String>>,
}

#[derive(Deserialize)]
struct Snapshot {
    id: String,
    time: String,
    tags: Vec<String>,
}

/// The pattern that matches only this path.
fn pattern(path: &[u8]) -> OsString {
    let mut pattern = vec![b'/'];
    for &byte in path {
        pattern.extend(br"\*?[]".contains(&byte).then_some(b'\\'));
        pattern.push(byte);
    }
    OsString::from_vec(pattern)
}

/// Returns also whether restic has met a lock. Its other messages are passed on.
async fn attempt(command: &mut Command) -> Result<(Exit, bool)> {
    let mut running = Running::start(command.stderr(Stdio::piped()))?;
    let errors = running
        .child
        .stderr
        .take()
        .context("restic has no output")?;
    let (mut lines, mut is_locked) = (tokio::io::BufReader::new(errors).split(b'\n'), false);
    while let Some(line) = lines.next_segment().await? {
        is_locked |= line
            .strip_prefix(b"Fatal: ")
            .unwrap_or(&line)
            .starts_with(LOCKED);
        if !is_locked {
            let _ = std::io::stderr().write_all(&[&line[..], b"\n"].concat());
        }
    }
    let (name, status) = ("restic".to_owned(), running.child.wait().await?);
    // The name of a file that cannot be read may contain the same words.
    let is_locked = is_locked && matches!(status.code(), Some(1 | 11));
    Ok((Exit { name, status }, is_locked))
}

impl Restic {
    pub(super) async fn open(job: &str) -> Result<Self> {
        let has = |names: &[&str]| names.iter().any(|it| env::var_os(it).is_some());
        ensure!(
            has(&["RESTIC_REPOSITORY", "RESTIC_REPOSITORY_FILE"]),
            "--restic needs the variable RESTIC_REPOSITORY"
        );
        ensure!(
            has(&[
                "RESTIC_PASSWORD_FILE",
                "RESTIC_PASSWORD_COMMAND",
                "RESTIC_PASSWORD"
            ]),
            "--restic needs the variable RESTIC_PASSWORD_FILE, RESTIC_PASSWORD_COMMAND or RESTIC_PASSWORD"
        );
        let text = process::version("restic", "version").await?;
        let version = process::version_number(&text).filter(|it| *it >= VERSION_MIN);
        Ok(Self {
            version: version.with_context(|| {
                format!("--restic needs restic 0.14 or newer, and this is {text:?}")
            })?,
            job: job.to_owned(),
            parent: Mutex::default(),
        })
    }

    fn tag(&self, state: State) -> String {
        let kind = match state {
            State::Pending => "cairn-pending",
            State::Partial => "cairn-partial",
            State::Complete => "cairn",
        };
        format!("{kind}:{}", self.job)
    }

    fn command(&self, subcommand: &str) -> Result<Command> {
        let mut command = Command::new("restic");
        command.arg(subcommand).stdin(Stdio::null());
        // A backup runs among the users' files, where a relative path must find nothing.
        for name in PATH_VARIABLES {
            let Some(value) = env::var_os(name).filter(|it| !it.is_empty()) else {
                continue;
            };
            let path = value
                .as_bytes()
                .strip_prefix(b"local:")
                .unwrap_or(value.as_bytes());
            if name != "RESTIC_REPOSITORY" || !path.contains(&b':') {
                command.env(name, std::path::absolute(OsStr::from_bytes(path))?);
            }
        }
        if let Some(words) = env::var_os("RESTIC_PASSWORD_COMMAND").filter(|it| !it.is_empty()) {
            let mut here = OsString::from(format!("env --chdir=/proc/{}/cwd ", std::process::id()));
            here.push(words);
            command.env("RESTIC_PASSWORD_COMMAND", here);
        }
        // Otherwise restic stores every directory again whenever the mount has another device number.
        if VERSIONS_WITH_DEVICE_FEATURE.contains(&self.version)
            && env::var_os("RESTIC_FEATURES").is_none()
        {
            command.env("RESTIC_FEATURES", "device-id-for-hardlinks");
        }
        Ok(command)
    }

    /// Waits while the repository is locked, and removes the locks of processes that have ended.
    async fn run(&self, command: &mut Command) -> Result<Exit> {
        let (deadline, mut pause) = (Instant::now() + LOCK_TIMEOUT, Duration::ZERO);
        loop {
            let (exit, is_locked) = attempt(command).await?;
            if !is_locked {
                return Ok(exit);
            }
            ensure!(
                Instant::now() < deadline,
                "the repository has been locked for 12 hours"
            );
            if pause == Duration::from_secs(1) {
                complain(
                    "waiting for another process that has locked the repository (restic list locks)",
                );
            }
            sleep(pause).await;
            pause = (2 * pause).clamp(Duration::from_secs(1), LOCK_PAUSE_MAX);
            attempt(self.command("unlock")?.stdout(Stdio::null())).await?;
        }
    }
}

#[async_trait]
impl Storage for Restic {
    async fn list(&self) -> Result<Vec<Stored>> {
        let (mut command, mut output) = (self.command("snapshots")?, temporary_file()?);
        command
            .args(["--json", "--no-lock"])
            .stdout(output.try_clone()?);
        for state in State::ALL {
            command.args(["--tag", &self.tag(state)]);
        }
        process::run(&mut command).await?.check()?;
        output.rewind()?;
        let snapshots: Option<Vec<Snapshot>> = serde_json::from_reader(BufReader::new(output))
            .context("read restic's list of snapshots")?;
        let mut all = Vec::new();
        for Snapshot { id, time, tags } in snapshots.unwrap_or_default() {
            let run_ms = time.parse::<Timestamp>()?.as_millisecond().cast_unsigned();
            let state = State::ALL
                .into_iter()
                .find(|it| tags.contains(&self.tag(*it)));
            all.extend(state.map(|state| Stored { run_ms, state, id }));
        }
        let finished = all.iter().filter(|it| it.state != State::Pending);
        let parent = finished.max_by_key(|it| it.run_ms).map(|it| it.id.clone());
        *self.parent.lock().expect("no holder panics") = parent;
        Ok(all)
    }

    async fn store(&self, tree: &Path, run_ms: u64, is_partial: bool) -> Result<Exit> {
        let time = Timestamp::from_millisecond(run_ms.cast_signed())?;
        let mut command = self.command("backup")?;
        command.current_dir(tree).env("PWD", tree).env("TZ", "UTC");
        command.args(["--tag", &self.tag(State::Pending)]);
        command.arg(time.strftime("--time=%Y-%m-%d %H:%M:%S%.3f").to_string());
        command.args(is_partial.then_some(format!("--host={PARTIAL_HOST}")));
        command.args((self.version >= VERSION_WITH_SPARSE).then_some("--no-scan"));
        let parent = self.parent.lock().expect("no holder panics").clone();
        command.args(parent.map(|it| format!("--parent={it}")));
        self.run(command.arg(".")).await
    }

    fn status_after_unreadable_files(&self) -> i32 {
        3
    }

    fn is_thinned_by_groups(&self) -> bool {
        true
    }

    async fn read_index(&self, backup: &Stored, output: File) -> Result<Exit> {
        let mut command = self.command("dump")?;
        command.args(["--no-lock", &backup.id, &format!("/{MANIFEST_NAME}")]);
        process::run(command.stdout(output)).await
    }

    async fn confirm(&self, backup: &Stored, state: State) -> Result<()> {
        let mut command = self.command("tag")?;
        command.args(["--set", &self.tag(state), &backup.id]);
        self.run(command.stdout(Stdio::null())).await?.check()?;
        // restic exits with 0 also if it could not change the snapshot.
        let all = self.list().await?;
        ensure!(
            all.iter()
                .any(|it| (it.run_ms, it.state) == (backup.run_ms, state)),
            "restic has not tagged the snapshot {}",
            backup.id
        );
        Ok(())
    }

    async fn discard(&self, backup: &Stored) -> Result<()> {
        let mut command = self.command("forget")?;
        self.run(command.arg(&backup.id).stdout(Stdio::null()))
            .await?
            .check()
    }

    fn resumes(&self) -> bool {
        true
    }

    async fn extract(
        &self,
        backup: &Stored,
        members: Option<&[Vec<u8>]>,
        directory: &Path,
    ) -> Result<Exit> {
        let mut command = self.command("restore")?;
        // A restore must work from a repository that is read-only or full.
        command
            .args(["--no-lock", &backup.id, "--target"])
            .arg(directory);
        command.args((self.version >= VERSION_WITH_SPARSE).then_some("--sparse"));
        command.args(
            members
                .is_none()
                .then_some(format!("--exclude=/{MANIFEST_NAME}")),
        );
        for member in members.unwrap_or_default() {
            command.arg("--include").arg(pattern(member));
        }
        process::run(&mut command).await
    }
}
