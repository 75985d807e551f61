//! A mount removes a closed file whose bytes are still on their way.

use std::io;
use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use cairn_client::FileSystem;
use cairn_fuse_mount::{Errno, MountedFs};
use cairn_protocol::ids::InodeId;
use tokio::time::sleep;

use super::super::cluster::connect;
use super::super::held::mounted::{Mode, Mounted, PROGRAM};
use super::stage::Stage;

/// The mount's machine.
const HOLDER: &str = "holder";
const CONTENT: &[u8] = b"some bytes";
/// Between two looks.
const PAUSE: Duration = Duration::from_millis(20);

/// A recall and the fsync of another file both wait for those bytes, and then succeed.
pub(super) fn fsync_meets_a_removed_file(stage: &mut Stage) -> anyhow::Result<()> {
    let config = stage.cluster.client_config(HOLDER);
    let other = stage.cluster.client_config("visitor");
    let datanodes = stage.cluster.datanodes.iter();
    let datanodes: Vec<String> = datanodes.map(|it| it.name.clone()).collect();
    stage.cluster.client(HOLDER, async move {
        let mounted = Mounted::start(&config, Mode::Journal).await?;
        let visitor = connect(&other, 10).await?;
        remove_and_sync(&mounted, &visitor, &datanodes).await?;
        ensure!(mounted.leave().await, "the unmount tells of a loss");
        Ok(visitor.close().await?)
    });
    stage.end()?;
    stage.finish()
}

async fn remove_and_sync(
    Mounted { mount, .. }: &Mounted,
    visitor: &FileSystem,
    datanodes: &[String],
) -> anyhow::Result<()> {
    let directory = delegated_directory(mount).await?;
    let (kept, kept_handle) = write(mount, directory, b"kept").await?;
    os(mount.sync_for(InodeId(kept), kept_handle).await)?;
    for datanode in datanodes {
        turmoil::hold(HOLDER, datanode.as_str());
    }
    let (removed, handle) = write(mount, directory, b"removed").await?;
    os(mount.release_for(InodeId(removed), handle).await)?;
    os(mount.unlink(InodeId(directory), b"removed").await)?;
    let meanwhile = async {
        mount.look_after_open_files().await;
        let listed = tokio::time::timeout(50 * PAUSE, visitor.list_all("/work")).await;
        ensure!(
            listed.is_err(),
            "the directory was returned ahead of a closed file's data"
        );
        for datanode in datanodes {
            turmoil::release(HOLDER, datanode.as_str());
        }
        Ok(())
    };
    let (synced, staged) = tokio::join!(mount.sync_for(InodeId(kept), kept_handle), meanwhile);
    staged?;
    ensure!(visitor.list_all("/work").await?.len() == 1, "not removed");
    os(synced).context("fsync of the file that is kept")?;
    let file = visitor.open_file(InodeId(kept)).await?;
    ensure!(file.read(0, 100).await? == CONTENT, "other bytes");
    Ok(os(mount.release_for(InodeId(kept), kept_handle).await)?)
}

/// Makes `/work`. Nothing is delegated to a mount before it hears of changes.
pub(super) async fn delegated_directory(mount: &MountedFs) -> io::Result<u64> {
    loop {
        sleep(10 * PAUSE).await;
        let made = os(mount.mkdir(PROGRAM, InodeId::ROOT, b"work", 0o755).await)?;
        if mount.is_delegated(InodeId(made.inode)) {
            return Ok(made.inode);
        }
        os(mount.rmdir(InodeId::ROOT, b"work").await)?;
    }
}

/// Makes a file with bytes and leaves it open: its inode and handle.
pub(super) async fn write(
    mount: &MountedFs,
    directory: u64,
    name: &[u8],
) -> io::Result<(u64, u64)> {
    let inode = os(mount
        .create(PROGRAM, InodeId(directory), name, 0o644, true)
        .await)?
    .inode;
    let handle = mount.new_handle();
    mount.opened_as(InodeId(inode), handle);
    let bytes = Bytes::from_static(CONTENT);
    os(mount.write(InodeId(inode), 0, bytes).await)?;
    Ok((inode, handle))
}

pub(super) fn os<T>(outcome: Result<T, Errno>) -> io::Result<T> {
    outcome.map_err(|errno| io::Error::from_raw_os_error(errno.0))
}
