//! `dfs backup restore`: runs the program in a mount that translates the backup's owners.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cairn_client::FileSystem;
use cairn_fuse_mount::{AccessTimes, Mount, MountConfig, OwnerTranslation};
use cairn_protocol::checksum::crc32c;
use cairn_transfer::backup::{MANIFEST_BYTES_MAX, Manifest, Restore};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::program::Program;
use crate::cluster;
use crate::global::Global;
use crate::output::escape;
use crate::progress::{Console, Format};

/// How long processes that the program has left may keep the mount.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(60);
const UNMOUNT_POLL: Duration = Duration::from_millis(20);

/// Unmounts if this command is interrupted.
struct Mounted(Option<Mount>);

impl Drop for Mounted {
    fn drop(&mut self) {
        if let Some(mount) = &self.0 {
            let _ = tokio::task::block_in_place(|| mount.detach());
        }
    }
}

fn read_manifest(path: &Path) -> Result<Manifest> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(MANIFEST_BYTES_MAX + 1)
        .read_to_end(&mut bytes)?;
    Manifest::decode(&bytes)
}

pub(super) async fn restore(
    (fs, global): (&FileSystem, &Global),
    manifest: &Path,
    path: &[u8],
    program: &Program,
) -> Result<()> {
    let manifest = read_manifest(manifest).with_context(|| manifest.display().to_string())?;
    let (shown, console) = (escape(path), Console::new(true, Format::Silent));
    // No job's name starts with an underscore.
    let name = format!("_restore-{:08x}", crc32c(path));
    let (_lock, mut config) = program.reserve(&name, &format!("a restore to {shown}"))?;
    let restore = Restore::begin(fs, manifest, path, console).await?;
    let ((users, groups), directory) = (restore.ids(), restore.directory());
    (config.owners, config.access_times) =
        (Some(OwnerTranslation { users, groups }), AccessTimes::Off);
    let restored = async {
        if !restore.is_published() {
            write(global, config, &restore, program).await?;
        }
        restore.finish().await
    };
    let failed = || {
        format!(
            "the restore is incomplete, and its files wait in {}",
            escape(&directory)
        )
    };
    let is_whole = restored.await.with_context(failed)?;
    ensure!(
        is_whole,
        "{shown} has all its files, but lacks the settings above"
    );
    Ok(())
}

/// Succeeds only if everything that the program has written is stored.
async fn write(
    global: &Global,
    config: MountConfig,
    restore: &Restore,
    program: &Program,
) -> Result<()> {
    let (client, runtime) = (
        cluster::connect(global, "dfs backup restore", |_| {}).await?,
        Handle::current(),
    );
    restore.admit(&client).await?;
    let (top, directory) = (config.mountpoint.clone(), restore.directory());
    let mut mounted = Mounted(Some(
        spawn_blocking(move || Mount::start(client, config, runtime)).await??,
    ));
    let exited = program
        .run_in(&top.join(OsStr::from_bytes(&directory[1..])))
        .await;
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
    exited.and(finished)
}
