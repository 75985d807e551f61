//! Replicas that are not what they were: stale, short, damaged, or all of them without power.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use cairn_client::WriteOptions;
use cairn_daemon::disk::sim::SimDisk;
use cairn_daemon::disk::{Caching, Disk, OpenMode};
use cairn_namenode::store::Read;
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::query::rendezvous_weight;

use super::super::cluster::Stop;
use super::super::faults::data_files;
use super::stage::Stage;
use crate::harness::content;

/// What a datanode counts when it finds a bit changed.
const BAD_BLOCKS: &str = "dfs_datanode_bad_blocks_total";
/// Of so many readers one asks the datanode whose replica is rotten.
const READERS_MAX: usize = 30;

/// A client appends to a chunk while one of its replicas is cut off; the others are sealed and copied without it. When it
/// comes back, with bytes that were never committed, nobody may read them.
pub(super) fn stale_replica_returns(stage: &mut Stage) -> anyhow::Result<()> {
    let first = write(stage, "/c0/first", 1, 30_000)?;
    let stale = stage.holders()[0];
    let name = stage.cluster.datanodes[stale].name.clone();
    stage.cut_off(&name, &[], true);
    let [old] = stage.replicas_on(stale)?[..] else {
        bail!("one chunk was written to");
    };
    // Long enough to be held for dead, and for copies to be made elsewhere.
    write(stage, "/c0/second", 2, 40_000)?;
    stage.pass(6_000)?;
    write(stage, "/c0/third", 3, 50_000)?;
    let record = stage.chunks()?.remove(&old.chunk);
    let record = record.context("the chunk is still there")?;
    ensure!(
        !old.is_listed(&record) && stage.replicas_on(stale)?.contains(&old),
        "{old:?} is not stale"
    );
    stage.cut_off(&name, &[], false);
    // Only the stale one and one more are left: what is read is right or refused.
    stage.act(move |fs| async move {
        let read = fs.read_file("/c0/first").await?;
        ensure!(read == first, "a stale replica was read");
        Ok(())
    })?;
    let others: Vec<usize> = stage
        .holders()
        .into_iter()
        .filter(|other| *other != stale)
        .collect();
    for other in others.iter().take(1) {
        stage.cluster.stop_datanode(*other, Stop::Kill);
    }
    stage.pass(3_000)?;
    stage.finish()?;
    stage.pass(5_000)?;
    // It may count again only if it missed no committed byte.
    let record = &stage.chunks()?[&old.chunk];
    if old.is_listed(record) && old.length == record.length {
        return Ok(());
    }
    stage.was_replaced(stale, old)
}

/// A replica of an idle chunk loses its unsynced bytes. Before anybody misses it the chunk is handed on; then it comes back, too short.
pub(super) fn short_replica_is_handed_on(stage: &mut Stage) -> anyhow::Result<()> {
    flush(stage, "/c0/first", 1, 30_000)?;
    // Until its writer has gone, and given the chunk back.
    stage.end()?;
    let idle = stage.chunk_of("/c0/first")?;
    let before = stage.chunks()?[&idle].epoch;
    let short = stage.holders()[0];
    let name = stage.cluster.datanodes[short].name.clone();
    let machine = &stage.cluster.datanodes[short];
    machine.disk.crash_losing_everything_unsynced();
    machine.running.borrow_mut().take();
    stage.cluster.sim.crash(name.clone());
    stage.cluster.power_losses.borrow_mut().push(short);
    // The next writer gets the same chunk, and begins where the short replica does not end.
    write(stage, "/c0/file-2", 2, 10_000)?;
    let after = stage.chunks()?[&idle].epoch;
    ensure!(after > before, "no writer got chunk {idle}");
    stage.cluster.start_machine(&name);
    for number in 3..6 {
        write(stage, &format!("/c0/file-{number}"), number, 10_000)?;
    }
    for other in stage
        .holders()
        .into_iter()
        .filter(|other| *other != short)
        .take(1)
    {
        stage.cluster.stop_datanode(other, Stop::Kill);
    }
    stage.pass(500)?;
    stage.finish()
}

/// A stream over several chunks is synced; then the power fails everywhere, at once.
pub(super) fn power_loss_after_sync(stage: &mut Stage) -> anyhow::Result<()> {
    let bytes = content(7, (3 << 20) + 123_457);
    let written = bytes.clone();
    stage.act(move |fs| async move {
        fs.create("/c0/stream", 0o644, Default::default()).await?;
        let mut writer = fs.open_append("/c0/stream").await?;
        writer.write_bytes(written.slice(..1_500_000)).await?;
        writer.flush().await?;
        writer.write_bytes(written.slice(1_500_000..)).await?;
        writer.sync().await?;
        std::mem::forget(writer);
        Ok(())
    })?;
    stage.expect("/c0/stream", &bytes);
    write(stage, "/c0/small", 8, 4_000)?;
    stage.cluster.stop_all(Stop::PowerLoss);
    stage.pass(200)?;
    stage.cluster.start_all();
    stage.leader()?;
    stage.finish()
}

/// Small synced appends fill the journals twice; then every datanode loses all that it has not synced.
pub(super) fn journals_are_replayed(stage: &mut Stage) -> anyhow::Result<()> {
    // The journals start after a heartbeat.
    stage.pass(1_000)?;
    let (bytes, is_synced) = (content(9, 23 * 4_000), Rc::new(Cell::new(false)));
    let (written, synced) = (bytes.clone(), is_synced.clone());
    stage.begin(move |fs| async move {
        fs.create("/c0/log", 0o644, Default::default()).await?;
        let mut writer = fs.open_append("/c0/log").await?;
        for piece in written.chunks(4_000) {
            writer.write(piece).await?;
            writer.sync().await?;
        }
        synced.set(true);
        std::mem::forget(writer);
        // The end of the session could seal the chunk, which syncs its files.
        tokio::time::sleep(Duration::from_secs(3)).await;
        Ok(())
    });
    let limit = Duration::from_secs(30);
    stage
        .cluster
        .run_until(limit, "the syncs", |_, _| is_synced.get())?;
    stage.expect("/c0/log", &bytes);
    for index in 0..stage.cluster.datanodes.len() {
        stage.cluster.stop_datanode(index, Stop::Kill);
        let disk = &stage.cluster.datanodes[index].disk;
        disk.crash_losing_everything_unsynced();
        ensure!(disk.exists("/volume-0/JOURNAL".as_ref())?, "no journal");
    }
    stage.pass(200)?;
    stage.cluster.start_all();
    stage.finish()
}

/// Files are written without a sync and a snapshot is taken; then the power fails everywhere, at once.
pub(super) fn power_loss_after_snapshot(stage: &mut Stage) -> anyhow::Result<()> {
    snapshot_and_power_loss(stage, false)
}

/// The same, but the leader dies as soon as it has applied the snapshot, so the next one answers a retry.
pub(super) fn power_loss_after_retried_snapshot(stage: &mut Stage) -> anyhow::Result<()> {
    snapshot_and_power_loss(stage, true)
}

fn snapshot_and_power_loss(stage: &mut Stage, leader_dies: bool) -> anyhow::Result<()> {
    for (path, len) in [("/c0/small", 4_000), ("/c0/large", (2 << 20) + 77)] {
        flush(stage, path, len as u64, len)?;
    }
    let (leader, limit) = (stage.leader()?, Duration::from_secs(30));
    let is_answered = Rc::new(Cell::new(false));
    let answered = is_answered.clone();
    stage.begin(|fs| async move {
        fs.allow_snapshots("/c0").await?;
        fs.create_snapshot("/c0", "s").await?;
        answered.set(true);
        Ok(())
    });
    if leader_dies {
        stage
            .cluster
            .run_until(limit, "the snapshot", |cluster, _| {
                let record = cluster
                    .store(leader)
                    .and_then(|it| it.snapshot().cluster_record().ok());
                record
                    .and_then(|it| it.snapshots)
                    .is_some_and(|it| it.newest > 0)
            })?;
        ensure!(!is_answered.get(), "the first request was answered");
        stage.cluster.stop_namenode(leader, Stop::PowerLoss);
    }
    stage
        .cluster
        .run_until(limit, "the answer", |_, _| is_answered.get())?;
    stage.models.clients.borrow_mut()[0].take_snapshot("s".to_owned());
    stage.cluster.stop_all(Stop::PowerLoss);
    stage.pass(200)?;
    stage.cluster.start_all();
    stage.leader()?;
    stage.finish()
}

/// Small writes, each synced on its way and acknowledged with its commit; then the power fails everywhere, at once. Others wrote to
/// the same chunk before and did not sync, and one of them does so only now.
pub(super) fn power_loss_after_small_syncs(stage: &mut Stage) -> anyhow::Result<()> {
    let before = flush(stage, "/c0/before", 3, 20_000)?;
    // Its chunk waits for its next writer.
    stage.pass(6_000)?;
    let mut bytes = vec![0; 200_000];
    let pieces: Vec<(usize, Bytes)> = (0..30_u64)
        .map(|round| {
            let at = (round * 7919 % 48) as usize * 4096;
            (at, content(round, 4096))
        })
        .collect();
    for (at, piece) in &pieces {
        bytes[*at..at + 4096].copy_from_slice(piece);
    }
    bytes.truncate(pieces.iter().map(|(at, _)| at + 4096).max().unwrap_or(0));
    stage.act(move |fs| async move {
        let (attributes, _) = fs.create("/c0/database", 0o644, Default::default()).await?;
        let database = fs.open_file(attributes.inode.into()).await?;
        for (at, piece) in pieces {
            database.write(at as u64, piece).await?;
            database.sync().await?;
        }
        fs.sync("/c0/before").await?;
        Ok(())
    })?;
    stage.expect("/c0/database", &bytes);
    stage.expect("/c0/before", &before);
    stage.cluster.stop_all(Stop::PowerLoss);
    stage.pass(200)?;
    stage.cluster.start_all();
    stage.leader()?;
    stage.finish()
}

/// The power fails on all datanodes at once. Of one chunk the bytes of one file are left, and those of another nowhere.
pub(super) fn lose_the_end(
    stage: &mut Stage,
    (kept, content): (&'static str, Bytes),
    lost: &'static str,
) -> anyhow::Result<()> {
    stage.taint(lost);
    stage.models.allows_gaps = true;
    super::power::cut(stage, 0..stage.cluster.datanodes.len());
    stage.cluster.power_losses.borrow_mut().extend([0, 1]);
    stage.cluster.start_all();
    stage.act(move |fs| async move {
        ensure!(fs.read_file(kept).await? == content, "synced bytes differ");
        loop {
            let status = fs.status().await?;
            let counts = &status.counts;
            let alive = status.datanodes.iter().all(|datanode| datanode.alive);
            if alive && counts.chunks_lossy == 1 && counts.chunks_unavailable == 0 {
                break;
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        let Err(error) = fs.read_file(lost).await else {
            anyhow::bail!("bytes that no disk has were read")
        };
        ensure!(error.code() == ErrorCode::DataLost, "{error}");
        ensure!(fs.read_file(kept).await? == content, "synced bytes differ");
        Ok(())
    })?;
    stage.finish()
}

/// One bit of an open replica changes. No reader may get it, no copy may keep it.
pub(super) fn bit_rot_in_an_unsealed_replica(stage: &mut Stage) -> anyhow::Result<()> {
    let bytes = write(stage, "/c0/first", 1, 150_000)?;
    let mut replicas = Vec::new();
    for holder in stage.holders() {
        let [replica] = stage.replicas_on(holder)?[..] else {
            bail!("one chunk was written to");
        };
        replicas.push((holder, replica));
    }
    // The bit changes in the replica that readers prefer.
    let replicas = replicas.into_iter();
    let preferred = replicas.max_by_key(|(_, it)| rendezvous_weight(it.chunk.0, it.datanode.0));
    let (rotten, old) = preferred.context("the chunk has a replica")?;
    ensure!(stage.cluster.rot(rotten), "no bit was flipped");
    for _ in 0..READERS_MAX {
        if stage.cluster.counted(BAD_BLOCKS) > 0 {
            break;
        }
        let bytes = bytes.clone();
        stage.act(move |fs| async move {
            ensure!(
                fs.read_file("/c0/first").await? == bytes,
                "rotten bytes were read"
            );
            Ok(())
        })?;
    }
    write(stage, "/c0/second", 2, 20_000)?;
    stage.finish()?;
    // Old replicas are deleted, and what is left is equal byte by byte.
    stage.pass(5_000)?;
    ensure!(
        stage.cluster.counted(BAD_BLOCKS) > 0,
        "nobody found the bit"
    );
    stage.was_replaced(rotten, old)?;
    replicas_are_equal(stage)
}

fn replicas_are_equal(stage: &Stage) -> anyhow::Result<()> {
    let mut seen: BTreeMap<PathBuf, Vec<u8>> = BTreeMap::new();
    for machine in &stage.cluster.datanodes {
        for (path, len) in data_files(&machine.disk) {
            let bytes = bytes_of(&machine.disk, &path, len)?;
            let chunk: PathBuf = path.components().skip(2).collect();
            let first = seen.entry(chunk).or_insert_with(|| bytes.clone());
            ensure!(*first == bytes, "replicas of {} differ", path.display());
        }
    }
    Ok(())
}

fn bytes_of(disk: &SimDisk, path: &std::path::Path, len: u64) -> anyhow::Result<Vec<u8>> {
    let file = disk.open(path, OpenMode::Read, Caching::Buffered)?;
    let mut bytes = vec![0; usize::try_from(len)?];
    let read = file.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Writes a file and expects it from now on.
pub(super) fn write(stage: &mut Stage, path: &str, seed: u64, len: usize) -> anyhow::Result<Bytes> {
    write_with(stage, path, content(seed, len), WriteOptions::default())
}

/// Like [`write`], but the bytes are only flushed.
pub(super) fn flush(
    stage: &mut Stage,
    path: &'static str,
    seed: u64,
    len: usize,
) -> anyhow::Result<Bytes> {
    stage.act(move |fs| async move {
        fs.create(path, 0o644, Default::default()).await?;
        let mut writer = fs.open_append(path).await?;
        writer.write(&content(seed, len)).await?;
        Ok(writer.flush().await?)
    })?;
    stage.expect(path, &content(seed, len));
    Ok(content(seed, len))
}

pub(super) fn write_with(
    stage: &mut Stage,
    path: &str,
    bytes: Bytes,
    options: WriteOptions,
) -> anyhow::Result<Bytes> {
    let (target, written) = (path.to_owned(), bytes.clone());
    stage.act(move |fs| async move {
        fs.write_file(target.as_str(), written, &options).await?;
        Ok(())
    })?;
    stage.expect(path, &bytes);
    Ok(bytes)
}
