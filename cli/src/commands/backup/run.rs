//! `dfs backup run`: a backup is confirmed only after its index has been read back from the storage.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use cairn_client::FileSystem;
use cairn_fuse_mount::{BackupFiles, MountConfig, SnapshotFs, SnapshotMount};
use cairn_protocol::snapshot::live_inode;
use cairn_transfer::backup::{
    Backup, Description, Index, parse_name, record_failure, temporary_file, time_text,
};
use clap::Args;
use tokio::process::Command;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use super::process;
use super::program::Program;
use super::storage::{State, Storage, StorageChoice, Stored};
use crate::output::escape;
use crate::progress::{Console, Format};
use crate::session::{Session, about, complain, told};

#[derive(Debug, Args)]
pub(super) struct Run {
    /// The name of the job, such as nightly. Its first run creates it.
    #[arg(value_parser = parse_name)]
    job: String,
    /// The directory to back up.
    path: OsString,
    #[command(flatten)]
    storage: StorageChoice,
    /// With PROGRAM, a shell command that prints the stored .cairn-backup.json. Without it, the
    /// backup is listed as unconfirmed.
    #[arg(long, value_name = "COMMAND", conflicts_with = "storage")]
    read_back: Option<OsString>,
    #[command(flatten)]
    program: Program,
}

/// A snapshot that is described and mounted.
struct Source<'a> {
    fs: &'a FileSystem,
    backup: &'a Backup,
    index: Index,
    has_data: bool,
    /// Why the snapshot itself is incomplete.
    gaps: Vec<String>,
    /// The files that have no checksum.
    unreadable: BTreeSet<u64>,
    served: Arc<SnapshotFs>,
    directory: PathBuf,
    mount: SnapshotMount,
}

impl<'a> Source<'a> {
    async fn mount(fs: &'a FileSystem, backup: &'a Backup, config: MountConfig) -> Result<Self> {
        let job = config.mountpoint.file_name().unwrap_or_default().display();
        let memory = config
            .mountpoint
            .with_file_name(format!(".{job}.checksums"));
        let (top, survey, gaps) = backup.survey(&memory).await?;
        let files = BackupFiles::new(survey.index.file()?, survey.moved)?;
        let served = Arc::new(SnapshotFs::new(fs.clone(), top, Some(files)));
        let (shared, directory, runtime) =
            (served.clone(), config.mountpoint.clone(), Handle::current());
        Ok(Self {
            mount: spawn_blocking(move || SnapshotMount::start(shared, config, runtime)).await??,
            fs,
            backup,
            index: survey.index,
            has_data: survey.has_data,
            gaps,
            unreadable: survey.unreadable,
            served,
            directory,
        })
    }

    /// Fails if the program may have seen anything but the snapshot. That explains its own failure too.
    async fn check(&self) -> Result<()> {
        self.backup.check().await?;
        ensure!(
            self.mount.is_in_place(),
            "the snapshot was unmounted while the program ran"
        );
        if let Some((inode, error)) = self.served.failure() {
            let path = self.fs.find_path(live_inode(inode.0).into()).await;
            bail!(about(
                &path.unwrap_or_else(|_| format!("inode {inode}").into()),
                error
            ));
        }
        Ok(())
    }

    fn is_partial(&self) -> bool {
        !(self.gaps.is_empty() && self.unreadable.is_empty() && self.served.damage().is_empty())
    }

    /// Names each file that could not be read, and says what the backup lacks.
    fn describe_gaps(&self) -> Result<String> {
        let (damage, mut gaps, mut first) = (self.served.damage(), self.gaps.clone(), None);
        let inodes = BTreeSet::from_iter(damage.keys().chain(&self.unreadable).copied());
        self.index.find(&inodes, |path, inode| {
            first.get_or_insert_with(|| escape(path));
            complain(match damage.get(&inode) {
                Some(error) => about(path, error),
                None => format!("{}: Input/output error", escape(path)),
            });
        })?;
        gaps.extend(first.map(|path| match inodes.len() {
            1 => format!("{path} cannot be read"),
            count => format!("{path} and {} more files cannot be read", count - 1),
        }));
        Ok(gaps.join("; "))
    }
}

/// Removes the pending backups. One that stays lacks the job's tag or name, and so never counts.
async fn discard_pending(storage: &dyn Storage, all: &[Stored], run_ms: u64) {
    // The retention may have deleted the last complete backup in favour of a killed run's.
    let is_needed =
        storage.is_thinned_by_groups() && all.iter().all(|it| it.state != State::Complete);
    let pending = all.iter().filter(|it| it.state == State::Pending);
    for stored in pending.filter(|it| it.run_ms == run_ms || !is_needed) {
        if let Err(error) = storage.discard(stored).await {
            complain(format!(
                "cannot remove the unfinished backup {}: {}",
                stored.id,
                told(&error)
            ));
        }
    }
}

/// After a disaster, a timer may start the job on an empty directory before anything is restored.
async fn check_continues(
    source: &Source<'_>,
    storage: &dyn Storage,
    earlier: &[Stored],
) -> Result<()> {
    let Some(newest) = earlier.iter().rfind(|it| it.state == State::Complete) else {
        return Ok(());
    };
    let copy = temporary_file()?;
    storage.read_index(newest, copy.try_clone()?).await?;
    match Description::read(copy) {
        Ok(Description::Index(index)) => source.index.check_continues(&index, source.has_data),
        // A damaged backup must not prevent a new one.
        _ => Ok(()),
    }
}

/// Stores the tree, reads its index back, and confirms it as complete or as partial.
async fn store(source: &Source<'_>, storage: &dyn Storage) -> Result<()> {
    let (run_ms, was_partial) = (source.backup.run_ms(), source.is_partial());
    let mut exit = storage
        .store(&source.directory, run_ms, was_partial)
        .await?;
    source.check().await?;
    let tolerated = Some(storage.status_after_unreadable_files());
    let is_stored = |exit: &process::Exit| match exit.status.code() {
        code if code == tolerated && !source.served.damage().is_empty() => Ok(()),
        _ => exit.check(),
    };
    is_stored(&exit)?;
    if source.is_partial() && !was_partial && storage.is_thinned_by_groups() {
        discard_pending(storage, &storage.list().await?, run_ms).await;
        exit = storage.store(&source.directory, run_ms, true).await?;
        source.check().await?;
        is_stored(&exit)?;
    }
    let all = storage.list().await?;
    let own = all
        .iter()
        .rfind(|it| (it.run_ms, it.state) == (run_ms, State::Pending));
    let (own, copy) = (
        own.context("the storage does not have this run's backup")?,
        temporary_file()?,
    );
    let exit = storage.read_index(own, copy.try_clone()?).await?;
    let checked = exit.check().and_then(|()| source.index.check_copy(copy));
    checked.context("read the index back")?;
    if !source.is_partial() {
        return storage.confirm(own, State::Complete).await;
    }
    let gaps = source.describe_gaps()?;
    storage.confirm(own, State::Partial).await?;
    bail!(
        "{gaps}. The rest is stored as the partial backup {}",
        own.name()
    )
}

impl Run {
    pub(super) async fn run(self, session: &mut Session) -> Result<()> {
        let (fs, path) = (&session.fs, session.path(&self.path)?);
        let (_lock, config) = self
            .program
            .reserve(&self.job, &format!("the job {}", self.job))?;
        let error = match self.back_up(fs, &path, config).await {
            Ok(run_ms) => {
                // The id that restic has printed is void, because the confirming tag changes it.
                if self.storage.is_made() {
                    let (shown, time) = (escape(&path), time_text(run_ms));
                    writeln!(session.out, "confirmed the backup {time} of {shown}")?;
                }
                return Ok(());
            }
            Err(error) => error,
        };
        if let Err(unrecorded) = record_failure(fs, &self.job, &told(&error)).await {
            complain(told(&unrecorded));
        }
        Err(error).with_context(|| format!("the backup of {} has failed", escape(&path)))
    }

    /// Returns the time that names the backup.
    async fn back_up(&self, fs: &FileSystem, path: &[u8], config: MountConfig) -> Result<u64> {
        // A failure to open the storage counts only once the job exists, so that its alert can fire.
        let opened = match self.storage.is_made() {
            true => Some(self.storage.open(&self.job).await),
            false => None,
        };
        let stored = opened.iter().flatten().flat_map(|it| &it.1);
        let confirmed = Vec::from_iter(
            stored
                .filter(|it| it.state == State::Complete)
                .map(|it| it.run_ms),
        );
        let console = Console::new(true, Format::Silent);
        let backup = Backup::begin(fs, &self.job, path, &confirmed, &*console).await?;
        let attempt = async {
            let Some((storage, earlier)) = opened.transpose()? else {
                return self
                    .run_program(&Source::mount(fs, &backup, config).await?)
                    .await;
            };
            discard_pending(&*storage, &earlier, backup.run_ms()).await;
            let source = Source::mount(fs, &backup, config).await?;
            if backup.is_first() {
                check_continues(&source, &*storage, &earlier).await?;
            }
            let stored = store(&source, &*storage).await;
            if stored.is_err()
                && backup.is_current().await
                && let Ok(all) = storage.list().await
            {
                discard_pending(&*storage, &all, backup.run_ms()).await;
            }
            stored
        };
        let Err(error) = attempt.await else {
            let run_ms = backup.run_ms();
            let is_confirmed = self.storage.is_made() || self.read_back.is_some();
            return backup.succeed(is_confirmed).await.map(|()| run_ms);
        };
        if let Err(left) = backup.abandon().await {
            complain(told(&left));
        }
        Err(error)
    }

    /// The program may overwrite its last backup, so it does not run if this one cannot be complete.
    async fn run_program(&self, source: &Source<'_>) -> Result<()> {
        ensure!(!source.is_partial(), source.describe_gaps()?);
        let exit = self.program.run_in(&source.directory).await?;
        source.check().await?;
        ensure!(!source.is_partial(), source.describe_gaps()?);
        exit.check()?;
        ensure!(
            source.served.has_served_index(),
            "the program has not read .cairn-backup.json, so no restore could use its copy: give it `.` as its source"
        );
        ensure!(
            source.served.has_served_data() || !source.has_data || !source.backup.is_first(),
            "the program has read no file, although this is the job's first backup"
        );
        let Some(script) = &self.read_back else {
            return Ok(());
        };
        let (mut command, copy) = (Command::new("/bin/sh"), temporary_file()?);
        let exit = process::run(command.arg("-c").arg(script).stdout(copy.try_clone()?)).await?;
        let checked = exit.check().and_then(|()| source.index.check_copy(copy));
        checked.context("read the index back")
    }
}
