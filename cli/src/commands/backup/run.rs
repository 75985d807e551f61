//! `dfs backup run`: a run counts only if the program, the mount and the snapshot all held.

use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use cairn_client::FileSystem;
use cairn_fuse_mount::{MountConfig, SnapshotFs, SnapshotMount};
use cairn_protocol::snapshot::live_inode;
use cairn_transfer::backup::Backup;
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;

use super::program::Program;
use crate::output::escape;
use crate::progress::{Console, Format};
use crate::session::{about, complain, told};

pub(super) async fn run(fs: &FileSystem, job: &str, path: &[u8], program: &Program) -> Result<()> {
    let (_lock, config) = program.reserve(job, &format!("the job {job}"))?;
    let console = Console::new(true, Format::Silent);
    let backup = Backup::begin(fs, job, path, &*console).await?;
    let Err(error) = attempt(fs, &backup, config, program, &console).await else {
        return backup.succeed().await;
    };
    if let Err(left) = backup.abandon().await {
        complain(told(&left));
    }
    Err(error).with_context(|| format!("the backup of {} has failed", escape(path)))
}

async fn attempt(
    fs: &FileSystem,
    backup: &Backup,
    config: MountConfig,
    program: &Program,
    console: &Console,
) -> Result<()> {
    let (top, manifest, count) = backup.survey(console).await?;
    let snapshot = Arc::new(SnapshotFs::new(fs.clone(), top, Some(manifest.into())));
    let (served, directory, runtime) = (
        snapshot.clone(),
        config.mountpoint.clone(),
        Handle::current(),
    );
    let mount = spawn_blocking(move || SnapshotMount::start(served, config, runtime)).await??;
    let exited = program.run_in(&directory).await;
    // These causes explain a failure of the program too.
    backup.check().await?;
    ensure!(
        mount.is_in_place(),
        "the snapshot was unmounted while the program ran"
    );
    if let Some((inode, error)) = snapshot.failure() {
        let path = fs.find_path(live_inode(inode.0).into()).await;
        bail!(about(
            &path.unwrap_or_else(|_| format!("inode {inode}").into()),
            error
        ));
    }
    exited?;
    let (examined, count) = (snapshot.examined_count(), count + 1);
    ensure!(
        examined >= count,
        "the program has read the extended attributes of only {examined} of {count} files and directories, \
         so no restore could use its copy: give it `.` as its source, exclude nothing, and let it store all \
         extended attributes"
    );
    Ok(())
}
