//! `dfs backup restore`: runs the program in a private mount, and publishes what the index confirms.

use std::ffi::OsString;
use std::fs::{DirBuilder, File};
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use cairn_daemon::disk::{Disk, RealDisk};
use cairn_fuse_mount::{AccessTimes, Mount, MountConfig, OwnerTranslation};
use cairn_protocol::checksum::crc32c;
use cairn_protocol::snapshot::export_inode;
use cairn_transfer::backup::{self, Description, parse_name, temporary_file};
use clap::Args;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::process::Exit;
use super::program::Program;
use super::storage::{Storage, StorageChoice, Stored};
use crate::cluster;
use crate::global::Global;
use crate::output::escape;
use crate::progress::{Console, Format};
use crate::session::{Session, complain, told};

/// How long processes that the program has left may keep the mount.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(60);
const UNMOUNT_POLL: Duration = Duration::from_millis(20);

#[derive(Debug, Args)]
#[command(
    override_usage = "dfs backup restore [OPTIONS] <JOB> <PATH> <--restic|--tar <DIR>>\n       \
    dfs backup restore [OPTIONS] --manifest <FILE> <PATH> -- <PROGRAM>..."
)]
pub(super) struct Restore {
    /// The job, unless --manifest is given, and the directory that stands for the top of its backup.
    /// What is restored must not exist there, or be an empty directory.
    #[arg(value_name = "[JOB] PATH", required = true, num_args = 1..=2)]
    operands: Vec<OsString>,
    #[command(flatten)]
    storage: StorageChoice,
    /// Restore this backup instead of the newest complete one: its time, the id of restic's
    /// snapshot, or the name of the archive.
    #[arg(long, value_name = "BACKUP", requires = "storage")]
    from: Option<String>,
    /// Restore only this file or directory of the backup, to the same place below PATH. Repeatable.
    #[arg(long, value_name = "PART")]
    only: Vec<OsString>,
    /// With PROGRAM, a local copy of the backup's file .cairn-backup.json.
    #[arg(
        long,
        value_name = "FILE",
        required_unless_present = "storage",
        conflicts_with = "storage"
    )]
    manifest: Option<PathBuf>,
    #[command(flatten)]
    program: Program,
}

/// A program visits each file about once.
const CACHE_BYTES: usize = 32 << 20;

/// The `statfs` magic of tmpfs.
const TMPFS: u32 = 0x0102_1994;

/// With a journal, a mount commits many small files at once. A restore that is killed runs its program
/// again, so this one is never replayed.
struct ScratchJournal(PathBuf);

impl ScratchJournal {
    fn add_to(config: &mut MountConfig) -> Result<Self> {
        let path = config.mountpoint.with_extension("journal");
        let _ = std::fs::remove_dir_all(&path);
        let made = DirBuilder::new().mode(0o700).create(&path);
        made.with_context(|| path.display().to_string())?;
        let is_in_memory = rustix::fs::statfs(&path)?.f_type as u32 == TMPFS;
        config.has_plain_journal = !is_in_memory && !RealDisk.encryption(&path).is_verified();
        config.journal = Some(path.clone());
        Ok(Self(path))
    }
}

impl Drop for ScratchJournal {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Unmounts if this command is interrupted.
struct Mounted(Option<Mount>);

impl Drop for Mounted {
    fn drop(&mut self) {
        if let Some(mount) = &self.0 {
            let _ = tokio::task::block_in_place(|| mount.detach());
        }
    }
}

/// Reads a copy of the file, which may be a pipe, or change meanwhile.
pub(super) fn read_manifest(path: &Path) -> Result<Description> {
    let read = || {
        let mut copy = temporary_file()?;
        std::io::copy(&mut File::open(path)?, &mut copy)?;
        Description::read(copy)
    };
    read().with_context(|| path.display().to_string())
}

type Origin = Option<(Box<dyn Storage>, Stored)>;

impl Restore {
    /// The backup's description, where it is stored unless a program of the operator's knows that, and the target.
    async fn find(&self) -> Result<(Description, Origin, &OsString)> {
        match (&self.operands[..], &self.manifest) {
            ([path], Some(manifest)) => Ok((read_manifest(manifest)?, None, path)),
            ([job, path], None) => {
                let job = parse_name(&job.to_string_lossy()).map_err(|it| anyhow!(it))?;
                let (storage, stored, description) =
                    self.storage.fetch(&job, self.from.as_deref()).await?;
                Ok((description, Some((storage, stored)), path))
            }
            (_, Some(_)) => bail!("with --manifest, name only the directory to restore into"),
            (_, None) => bail!("name the job, and then the directory to restore into"),
        }
    }

    pub(super) async fn run(self, session: &mut Session, global: &Global) -> Result<()> {
        let (description, origin, path) = self.find().await?;
        let (path, summary) = (session.path(path)?, description.summary());
        let (shown, console) = (escape(&path), Console::new(true, Format::Silent));
        // No job's name starts with an underscore.
        let name = format!("_restore-{:08x}", crc32c(&path));
        let (_lock, config) = self
            .program
            .reserve(&name, &format!("a restore to {shown}"))?;
        let only = Vec::from_iter(self.only.iter().map(|it| it.as_bytes().to_vec()));
        let restore =
            backup::Restore::begin(&session.fs, description, (&path, &only), console).await?;
        let private = escape(restore.private_directory());
        let restored = async {
            if restore.needs_program() {
                let exit = self.write(global, config, &restore, &origin).await?;
                match exit.check() {
                    Err(error) if restore.has_index() && !exit.was_killed() => {
                        // If the storage has gone away, what is missing is not lost.
                        if let Some((storage, _)) = &origin {
                            storage.list().await?;
                        }
                        complain(format!(
                            "{}; the index decides what is restored",
                            told(&error)
                        ));
                    }
                    checked => checked?,
                }
            }
            restore.finish().await
        };
        let shown = match &only[..] {
            [] => shown,
            parts => {
                let parts = Vec::from_iter(parts.iter().map(|it| escape(it)));
                format!("{} in {shown}", parts.join(", "))
            }
        };
        let failed = || format!("the restore is incomplete, and its files wait in {private}");
        let fault_count = restored.await.with_context(failed)?;
        ensure!(
            fault_count == 0,
            "{shown} is restored from {summary}, except for what is named above (faults: {fault_count}); \
             --only restores a missing path from this or another backup"
        );
        if origin.is_some() {
            writeln!(session.out, "restored {shown} from {summary}")?;
        }
        Ok(())
    }

    /// Runs the program. Succeeds only if everything that it has written is stored.
    async fn write(
        &self,
        global: &Global,
        mut config: MountConfig,
        restore: &backup::Restore,
        origin: &Origin,
    ) -> Result<Exit> {
        let client = cluster::connect(global, "dfs backup restore", |_| {}).await?;
        let resumes = origin.as_ref().is_none_or(|it| it.0.resumes());
        let (top, runtime) = (config.mountpoint.clone(), Handle::current());
        let ((name, inode), (users, groups)) =
            (restore.admit(&client, resumes).await?, restore.ids());
        let directory = top.join(name);
        config.owners = Some(OwnerTranslation { users, groups });
        config.directory = Some(restore.private_directory().to_vec());
        (config.access_times, config.cache_bytes) = (AccessTimes::Off, CACHE_BYTES);
        let _journal = ScratchJournal::add_to(&mut config)?;
        let mut mounted = Mounted(Some(
            spawn_blocking(move || Mount::start(client, config, runtime)).await??,
        ));
        // The mount has found its directory by a path, which another user may be able to change.
        let shown = tokio::fs::symlink_metadata(&directory).await?;
        ensure!(
            shown.ino() == export_inode(inode.0),
            "the private directory has been replaced"
        );
        let exit = match origin {
            Some((storage, stored)) => storage.extract(stored, restore.members(), &directory).await,
            None => self.program.run_in(&directory).await,
        };
        // An fsync of the top reports every write that has failed after its close.
        let synced = spawn_blocking(move || File::open(top)?.sync_all()).await?;
        let mount = mounted.0.take().expect("only the drop takes it otherwise");
        tokio::task::block_in_place(|| mount.detach())?;
        let ended = timeout(UNMOUNT_TIMEOUT, async {
            while !mount.has_ended() {
                sleep(UNMOUNT_POLL).await;
            }
        });
        ended
            .await
            .ok()
            .context("a process that the program has started still uses the mount")?;
        let finished = mount.finish().await;
        synced.context("store the restored files")?;
        finished.and(exit)
    }
}
