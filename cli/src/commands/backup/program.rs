//! A backup program of the operator's choice, and the mount point in which a program runs.

use std::ffi::OsString;
use std::fs::{DirBuilder, File, TryLockError};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use cairn_fuse_mount::{MountConfig, check_mountpoint};
use clap::Args;
use tokio::process::Command;

use super::process::{self, Exit};

#[derive(Debug, Args)]
pub(super) struct Program {
    /// The local directory that holds the mount points, their locks and their scratch files.
    #[arg(
        long,
        value_name = "DIR",
        env = "CAIRN_BACKUP_MOUNTS",
        default_value = "/run/cairn-backup"
    )]
    mounts: PathBuf,
    /// Another program and its arguments, after `--`. The tree is its working directory, so name other
    /// files by their absolute paths.
    #[arg(
        last = true,
        value_name = "PROGRAM",
        required_unless_present = "storage",
        conflicts_with = "storage"
    )]
    words: Vec<OsString>,
}

impl Program {
    /// The mount point of this name, which is the caller's while the file stays open.
    pub(super) fn reserve(&self, name: &str, work: &str) -> Result<(File, MountConfig)> {
        let mounts = &self.mounts;
        let failed = || {
            format!(
                "prepare a mount point in {} (see --mounts)",
                mounts.display()
            )
        };
        let mut private = DirBuilder::new();
        private.recursive(true).mode(0o700);
        private.create(mounts).with_context(failed)?;
        let lock = File::create(mounts.join(format!(".{name}.lock"))).with_context(failed)?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => bail!("{work} is already running on this machine"),
            locked => locked.with_context(failed)?,
        }
        let mountpoint = std::fs::canonicalize(mounts)
            .with_context(failed)?
            .join(name);
        // This fails on the mount of a killed run, which the check clears.
        let _ = private.create(&mountpoint);
        check_mountpoint(&mountpoint)?;
        let mut config = MountConfig::new(mountpoint, format!("cairn-backup:{name}"));
        config.allow_other = rustix::process::geteuid().is_root();
        // Only the program uses it, in a directory of its own.
        config.is_unshared = true;
        Ok((lock, config))
    }

    pub(super) async fn run_in(&self, directory: &Path) -> Result<Exit> {
        let mut program = PathBuf::from(&self.words[0]);
        // A relative path must not find a program among the users' files.
        if program.components().count() > 1 {
            program = std::path::absolute(program)?;
        }
        let mut command = Command::new(program);
        command
            .args(&self.words[1..])
            .current_dir(directory)
            .env("PWD", directory);
        process::run(&mut command).await
    }
}
