//! What survives a power loss of all datanodes, and what their writers learn of it (ADR 53).

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::ensure;
use cairn_client::{Error, FileSystem, Place, Writer};
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::operation::RenameMode;
use tokio::time::sleep;

use super::super::cluster::Stop;
use super::super::held::mounted::{Mode, Mounted};
use super::super::options::Options;
use super::removed::{self, os};
use super::stage::Stage;
use crate::harness::content;

const HOLDER: u64 = 7;
const PAUSE: Duration = Duration::from_millis(1);

/// Every chunk is on every datanode, and none is ever declared dead.
pub(super) fn options() -> Options {
    Options {
        datanodes: 3,
        datanode_dead_after: Duration::from_secs(600),
        trash_retention: Duration::from_secs(600),
        ..Options::plain()
    }
}

/// Stops the datanodes, which lose all that they have not synced.
pub(super) fn cut(stage: &mut Stage, datanodes: std::ops::Range<usize>) {
    for index in datanodes {
        stage.cluster.stop_datanode(index, Stop::Kill);
        stage.cluster.datanodes[index]
            .disk
            .crash_losing_everything_unsynced();
    }
}

fn power_cycle(stage: &mut Stage) {
    cut(stage, 0..3);
    stage.cluster.start_all();
}

/// Lets an actor cause a fault between two of its calls.
#[derive(Clone, Default)]
struct Trigger(Rc<Cell<bool>>);

impl Trigger {
    async fn pull(&self) {
        self.0.set(true);
        while self.0.get() {
            sleep(PAUSE).await;
        }
    }
}

fn act(
    stage: &mut Stage,
    fault: fn(&mut Stage),
    actor: impl AsyncFnOnce(FileSystem, Trigger) -> anyhow::Result<()> + 'static,
) -> anyhow::Result<()> {
    let trigger = Trigger::default();
    let own = trigger.clone();
    stage.begin(|fs| async move { actor(fs, own).await });
    let limit = Duration::from_secs(60);
    stage
        .cluster
        .run_until(limit, "the trigger", |_, _| trigger.0.get())?;
    fault(stage);
    trigger.0.set(false);
    stage.end()
}

/// Creates a file that holds `synced tail`, of which the second word is only flushed.
async fn open_log(fs: &FileSystem, path: &str) -> anyhow::Result<Writer> {
    fs.write_file(path, "synced".into(), &Default::default())
        .await?;
    let mut writer = fs.open_append(path).await?;
    writer.write(b" tail").await?;
    writer.flush().await?;
    Ok(writer)
}

async fn expect(fs: &FileSystem, path: &str, wanted: &str) -> anyhow::Result<()> {
    let found = fs.read_file(path).await?;
    ensure!(
        found == wanted,
        "I1: {path} holds {found:?}, not {wanted:?}"
    );
    Ok(())
}

fn expect_error<T>(result: Result<T, Error>, wanted: ErrorCode) -> anyhow::Result<()> {
    let found = result.err();
    ensure!(
        found.as_ref().map(Error::code) == Some(wanted),
        "expected {wanted:?}, got {found:?}"
    );
    Ok(())
}

/// Each change makes the tail durable, and is durable itself. The first row is the control.
pub(super) fn changes_follow_the_tail(stage: &mut Stage) -> anyhow::Result<()> {
    for (change, name, wanted) in [
        ("nothing", "log", "synced"),
        ("close", "log", "synced tail"),
        ("record", "log", "synced tail!"),
        ("overwrite", "log", "Synced tail"),
        ("overwrite-synced", "other", "Old"),
        ("grow", "log", "synced tail\0\0"),
        ("fill-hole", "log", "synced tail!\0"),
        ("punch", "log", "\0ynced tail"),
        ("rename", "other", "synced tail"),
        ("clone", "other", "osynced tail"),
        ("concat", "other", "oldsynced tail"),
        ("snapshot", ".snapshot/s/log", "synced tail"),
    ] {
        act(stage, power_cycle, async move |fs, trigger| {
            let directory = &format!("/{change}");
            let (log, other) = (&format!("{directory}/log"), &format!("{directory}/other"));
            fs.mkdir(directory, 0o755).await?;
            fs.write_file(other, "old".into(), &Default::default())
                .await?;
            let writer = open_log(&fs, log).await?;
            match change {
                "close" => _ = writer.close().await?,
                "record" => _ = fs.record_append(log, "!".into()).await?,
                "overwrite" => _ = fs.write_at(log, 0, "S".into()).await?,
                "overwrite-synced" => _ = fs.write_at(other, 0, "O".into()).await?,
                "grow" => _ = fs.truncate(log, 13).await?,
                "fill-hole" => {
                    let file = fs
                        .open_file(fs.truncate(log, 13).await?.inode.into())
                        .await?;
                    file.write(11, "!".into()).await?;
                    file.flush().await?;
                }
                "punch" => _ = fs.punch_hole(log, 0, 1, false).await?,
                "rename" => _ = fs.rename(log, other, RenameMode::Replace).await?,
                "clone" => _ = fs.clone_range(log, 0, 11, other, 1).await?,
                "concat" => _ = fs.concat(other, [Place::from(log)]).await?,
                "snapshot" => {
                    fs.allow_snapshots(directory).await?;
                    fs.create_snapshot(directory, "s").await?;
                }
                _ => {}
            }
            trigger.pull().await;
            expect(&fs, &format!("{directory}/{name}"), wanted).await
        })?;
    }
    stage.finish()
}

/// The end of a lease makes the file durable, whether its holder closes it or another client recovers it.
pub(super) fn leases_end_with_a_sync(stage: &mut Stage) -> anyhow::Result<()> {
    for (path, holder) in [("/closed", HOLDER), ("/recovered", 0)] {
        act(stage, power_cycle, async move |fs, trigger| {
            let mut appender = fs.appender(
                fs.create_leased(path, &Default::default(), HOLDER, 0)
                    .await?,
            )?;
            appender.write(b"flushed").await?;
            appender.flush().await?;
            fs.release_lease(path, holder, 0, None).await?;
            trigger.pull().await;
            expect(&fs, path, "flushed").await
        })?;
    }
    stage.finish()
}

/// A writer of a new file sends its bytes again. One that has flushed them fails, and adds nothing.
pub(super) fn writers_outlive_the_cut(stage: &mut Stage) -> anyhow::Result<()> {
    act(stage, power_cycle, async |fs, trigger| {
        let (closing, mut flushing) = (
            open_log(&fs, "/closing").await?,
            open_log(&fs, "/flushing").await?,
        );
        let mut appender = fs.appender(
            fs.create_leased("/leased", &Default::default(), HOLDER, 0)
                .await?,
        )?;
        appender.write(b"tail").await?;
        appender.flush().await?;
        let created = fs
            .write_file("/open", "synced".into(), &Default::default())
            .await?;
        let file = fs.open_file(created.inode.into()).await?;
        file.append(" tail".into()).await?;
        let (bytes, mut new) = (
            content(1, 3 << 20),
            fs.create_writer("/new", Default::default())?,
        );
        new.write(&bytes[..3 << 19]).await?;
        // The first packet is then acknowledged, but not yet synced.
        sleep(90 * PAUSE).await;
        trigger.pull().await;

        new.write(&bytes[3 << 19..]).await?;
        new.close().await?;
        ensure!(fs.read_file("/new").await? == bytes, "the new file differs");
        expect_error(closing.close().await, ErrorCode::DataLost)?;
        expect(&fs, "/flushing", "synced").await?;
        flushing.write(b"more").await?;
        expect_error(flushing.flush().await, ErrorCode::DataLost)?;
        expect_error(appender.sync().await, ErrorCode::DataLost)?;
        expect_error(
            fs.release_lease("/leased", HOLDER, 0, None).await,
            ErrorCode::LockLost,
        )?;
        expect_error(file.sync().await, ErrorCode::DataLost)?;
        file.write(11, "at the old end".into()).await?;
        expect_error(file.flush().await, ErrorCode::PreconditionFailed)?;
        file.append(" anew".into()).await?;
        file.sync().await?;
        expect(&fs, "/open", "synced anew").await?;
        expect(&fs, "/flushing", "synced").await?;
        expect(&fs, "/leased", "").await
    })?;
    stage.finish()
}

/// A snapshot right after the restart waits for the shortening, and a deleted file is shortened too.
pub(super) fn snapshots_and_trash_stay_readable(stage: &mut Stage) -> anyhow::Result<()> {
    act(stage, power_cycle, async |fs, trigger| {
        fs.mkdir("/d", 0o755).await?;
        fs.allow_snapshots("/d").await?;
        let _writers = [
            open_log(&fs, "/d/log").await?,
            open_log(&fs, "/deleted").await?,
        ];
        fs.unlink("/deleted").await?;
        trigger.pull().await;
        fs.create_snapshot("/d", "s").await?;
        expect(&fs, "/d/.snapshot/s/log", "synced").await?;
        let entry = fs.list_trash("/deleted", true).await?.entries[0].id;
        fs.restore_trash_entry(entry, "/deleted").await?;
        expect(&fs, "/deleted", "synced").await
    })?;
    stage.finish()
}

/// What has left a mount's journal is durable. The mount sees a shortening in a directory that it holds.
pub(super) fn mount_outlives_the_cut(stage: &mut Stage) -> anyhow::Result<()> {
    let config = stage.cluster.client_config("mount");
    act(stage, power_cycle, async move |fs, trigger| {
        let mounted = Mounted::start(&config, Mode::Journal).await?;
        let mount = &mounted.mount;
        let directory = removed::delegated_directory(mount).await?;
        let (inode, handle) = removed::write(mount, directory, b"log").await?;
        let inode = InodeId(inode);
        os(mount.flush_for(inode, handle, 0).await)?;
        os(mount.sync_names().await)?;
        os(mount.append_cached(inode, 10, " tail".into()).await)?;
        ensure!(os(mount.attributes(inode).await)?.size == 15);
        trigger.pull().await;

        while os(mount.attributes(inode).await)?.size != 10 {
            sleep(50 * PAUSE).await;
        }
        ensure!(os(mount.read(inode, 0, 99).await)? == "some bytes");
        ensure!(
            mount.sync_before_close(inode, handle).await.is_err(),
            "the close hides the loss"
        );
        mounted.die().await;
        expect(&fs, "/work/log", "some bytes").await
    })?;
    stage.finish()
}

/// A sync would wait until the silent datanode is declared dead.
pub(super) fn close_waits_for_no_repair(stage: &mut Stage) -> anyhow::Result<()> {
    let silence = |stage: &mut Stage| stage.cut_off("datanode-0", &[], true);
    act(stage, silence, async |fs, trigger| {
        let writer = open_log(&fs, "/c0/log").await?;
        trigger.pull().await;
        Ok(writer.close().await.map(drop)?)
    })?;
    power_cycle(stage);
    stage.expect("/c0/log", b"synced tail");
    stage.finish()
}
