//! Where a file is shortened after a power loss, and when it must not be (ADR 53).

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use cairn_daemon::disk::sim::SimDisk;
use cairn_daemon::disk::{Caching, Disk, OpenMode};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::admin::DatanodeAdminState;

use super::super::cluster::Stop;
use super::super::faults::data_files;
use super::super::options::Options;
use super::power::cut;
use super::stage::Stage;
use crate::harness::content;

const LOG: &str = "/c0/log";
const RECORD_BYTES: usize = 9_000;
const LOG_BYTES: usize = 3 * RECORD_BYTES;

/// Every chunk is on every datanode, and stays unsealed.
pub(super) fn options() -> Options {
    Options {
        datanodes: 3,
        idle_chunk_max: Duration::from_secs(600),
        sync_interval: Duration::from_secs(10),
        ..Options::plain()
    }
}

/// Flushes three records. Returns each datanode's disk, and the data file on it.
fn write_log(stage: &mut Stage) -> anyhow::Result<Vec<(SimDisk, PathBuf)>> {
    stage.act(|fs| async move {
        fs.create(LOG, 0o644, Default::default()).await?;
        let mut writer = fs.open_append(LOG).await?;
        for record in content(1, LOG_BYTES).chunks(RECORD_BYTES) {
            writer.write(record).await?;
            writer.flush().await?;
        }
        Ok(())
    })?;
    stage.end()?;
    let disks = stage.cluster.datanodes.iter().map(|it| &it.disk);
    Ok(disks
        .map(|it| (it.clone(), data_files(it).remove(0).0))
        .collect())
}

fn truncate(disk: &SimDisk, path: &Path, length: u64) -> std::io::Result<()> {
    disk.open(path, OpenMode::ReadWrite, Caching::Buffered)?
        .set_len(length)
}

/// Waits for many times `datanode_dead_after`, and more than the interval of the syncs.
fn expect_full_size(stage: &mut Stage) -> anyhow::Result<()> {
    stage.pass(12_000)?;
    stage.act(|fs| async move {
        let size = fs.stat(LOG).await?.size;
        ensure!(
            size == LOG_BYTES as u64,
            "I1: the file was shortened to {size} bytes"
        );
        Ok(())
    })
}

/// The longest replica ends inside the second record, so the first one stays. Status and fsck say so.
pub(super) fn keeps_whole_records(stage: &mut Stage) -> anyhow::Result<()> {
    let replicas = write_log(stage)?;
    stage.cluster.stop_all(Stop::Kill);
    for ((disk, path), length) in replicas.iter().zip([0, 17_999, 5_000]) {
        truncate(disk, path, length)?;
    }
    stage.expect(LOG, &content(1, LOG_BYTES)[..RECORD_BYTES]);
    stage.finish()?;
    stage.act(|fs| async move {
        let report = fs.cluster_report(Vec::new()).await?;
        let files = report.background.unwrap_or_default().shortened;
        let files = Vec::from_iter(files.iter().map(|it| (&it.path[..], it.lost_bytes)));
        ensure!(
            files == [(LOG.as_bytes(), 18_000)],
            "the status has {files:?}"
        );
        ensure!(report.status.counts.chunks_lossy == 0);
        let found = fs.fsck_files(&[fs.stat(LOG).await?.inode.into()]).await?;
        ensure!(
            found.len() == 1 && found[0].problem.message.contains("18000"),
            "fsck has {found:?}"
        );
        Ok(())
    })
}

/// The dead datanode has the tail. Until it returns, no append may pile up behind the tail.
pub(super) fn replica_is_away(stage: &mut Stage) -> anyhow::Result<()> {
    write_log(stage)?;
    stage.cluster.stop_datanode(0, Stop::Kill);
    cut(stage, 1..3);
    stage.cluster.start_machine("datanode-1");
    stage.cluster.start_machine("datanode-2");
    expect_full_size(stage)?;
    stage.act(|fs| async move {
        let mut writer = fs.open_append(LOG).await?;
        writer.write(b"more").await?;
        let error = writer.flush().await.err().map(|it| it.to_string());
        ensure!(
            error
                .as_ref()
                .is_some_and(|it| it.contains("no live replica")),
            "{error:?}"
        );
        Ok(())
    })?;
    stage.expect(LOG, &content(1, LOG_BYTES));
    stage.finish()
}

/// The dead datanode never returns. A closed file shares the chunk.
pub(super) fn replica_is_written_off(stage: &mut Stage) -> anyhow::Result<()> {
    const CLOSED: &str = "/c0/closed";
    stage.act(|fs| async move {
        fs.write_file(CLOSED, "closed".into(), &Default::default())
            .await?;
        Ok(())
    })?;
    stage.end()?;
    write_log(stage)?;
    ensure!(stage.chunk_of(LOG)? == stage.chunk_of(CLOSED)?);
    cut(stage, 0..3);
    stage.cluster.start_machine("datanode-1");
    stage.cluster.start_machine("datanode-2");
    expect_full_size(stage)?;
    stage.act(|fs| async move {
        for path in [CLOSED, LOG] {
            let found = fs.fsck_files(&[fs.stat(path).await?.inode.into()]).await?;
            ensure!(
                found[0].problem.severe == (path == LOG),
                "fsck has {found:?}"
            );
        }
        let renamed = fs.rename(LOG, CLOSED, Default::default()).await;
        ensure!(renamed.is_err_and(|it| it.code() == ErrorCode::DataLost));
        ensure!(
            fs.release_lease(LOG, 0, 0, None).await.is_err(),
            "it counts as closed"
        );
        for dead in fs.status().await?.datanodes.iter().filter(|it| !it.alive) {
            fs.set_datanode_state(
                dead.address.datanode.into(),
                DatanodeAdminState::Decommissioning,
            )
            .await?;
        }
        while fs.stat(LOG).await?.size > 0 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        ensure!(fs.read_file(CLOSED).await? == "closed");
        Ok(())
    })
}

/// The datanode starts without the volume that has the tail.
pub(super) fn volume_is_away(stage: &mut Stage) -> anyhow::Result<()> {
    let (disk, path) = write_log(stage)?.remove(0);
    let volume = PathBuf::from_iter(path.components().take(2));
    stage.cluster.stop_datanode(0, Stop::Kill);
    disk.fail_reads(&volume);
    cut(stage, 1..3);
    stage.cluster.start_all();
    expect_full_size(stage)?;
    stage.cluster.stop_datanode(0, Stop::Kill);
    disk.repair_reads(&volume);
    stage.expect(LOG, &content(1, LOG_BYTES));
    stage.finish()
}

/// A healthy volume without the replica's files proves nothing.
pub(super) fn disk_is_replaced(stage: &mut Stage) -> anyhow::Result<()> {
    let (disk, path) = write_log(stage)?.remove(0);
    cut(stage, 0..3);
    disk.remove_file(&path)?;
    disk.remove_file(&path.with_extension("sum"))?;
    stage.cluster.start_all();
    expect_full_size(stage)
}

/// The datanodes have synced the tail by themselves, and then the same bit flips in every replica.
pub(super) fn bits_rot(stage: &mut Stage) -> anyhow::Result<()> {
    let replicas = write_log(stage)?;
    let chunk = stage.chunk_of(LOG)?;
    for (machine, (disk, path)) in stage.cluster.datanodes.iter().zip(replicas) {
        if let Some(datanode) = &*machine.running.borrow() {
            datanode.store().sync(chunk, LOG_BYTES as u64)?;
        }
        disk.flip_bit(&path, LOG_BYTES as u64 - 1)?;
    }
    stage.cluster.stop_all(Stop::Kill);
    stage.cluster.start_all();
    expect_full_size(stage)
}

/// No client syncs the file, but the leader does in time. Then all disks lose synced bytes.
pub(super) fn old_data_is_lost(stage: &mut Stage) -> anyhow::Result<()> {
    let replicas = write_log(stage)?;
    stage.pass(11_000)?;
    let chunk = stage.chunk_of(LOG)?;
    ensure!(
        stage.chunks()?[&chunk].synced_length == LOG_BYTES as u64,
        "the synced length lags"
    );
    stage.cluster.stop_all(Stop::Kill);
    for (disk, path) in replicas {
        let sum = path.with_extension("sum");
        let length = disk.open(&sum, OpenMode::Read, Caching::Buffered)?.len()?;
        truncate(&disk, &sum, length * 2 / 3)?;
    }
    stage.cluster.start_all();
    expect_full_size(stage)?;
    ensure!(
        stage.chunks()?[&chunk].lost_bytes > 0,
        "no loss was declared"
    );
    Ok(())
}
