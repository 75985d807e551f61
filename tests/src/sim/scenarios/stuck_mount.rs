//! A mount that holds `/held` and cannot flush its changes, or only slowly (ADR 56).

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::ensure;
use cairn_client::{ClusterConfig, FileSystem};
use cairn_fuse_mount::MountedFs;
use cairn_protocol::ids::InodeId;
use tokio::time::{Instant, sleep};

use super::super::held::mounted::{Descriptor, Mode, Mounted, PROGRAM};
use super::super::options::Options;
use super::liveness::{SESSION_TTL, datanodes, in_time};
use super::removed::os;
use super::stage::Stage;

/// The name of its machine and its client.
pub(super) const MOUNT: &str = "mount";

pub(super) fn options() -> Options {
    Options {
        datanodes: 3,
        ..super::liveness::options()
    }
}

/// The steps of a story, in order.
#[derive(Default)]
pub(super) struct Cues {
    is_ready: Cell<bool>,
    /// It still reaches the namenodes after it was cut off.
    pub(super) has_contact: Cell<bool>,
    pub(super) is_cut_off: Cell<bool>,
    /// It has written a file that it cannot store.
    pub(super) is_stuck: Cell<bool>,
    /// Another client has changed its directory.
    pub(super) is_visited: Cell<bool>,
    has_seen_visit: Cell<bool>,
    pub(super) is_healed: Cell<bool>,
}

async fn until(cue: impl Fn() -> bool) {
    while !cue() {
        sleep(Duration::from_millis(50)).await;
    }
}

impl Cues {
    /// A stuck mount that is in contact must have read and listed its directory.
    pub(super) fn check_reads(&self, stage: &mut Stage) -> anyhow::Result<()> {
        stage
            .cluster
            .run_until(2 * SESSION_TTL, "the stuck mount reads", |_, _| {
                !self.has_contact.get() || self.has_seen_visit.get()
            })
    }
}

pub(super) fn start(stage: &mut Stage, mode: Mode) -> anyhow::Result<Rc<Cues>> {
    let (config, cues) = (stage.cluster.client_config(MOUNT), Rc::new(Cues::default()));
    stage
        .cluster
        .client(MOUNT, work(config, mode, cues.clone()));
    stage
        .cluster
        .run_until(SESSION_TTL, "the mount starts", |_, _| cues.is_ready.get())?;
    Ok(cues)
}

async fn write(
    mount: &MountedFs,
    directory: InodeId,
    name: &str,
    text: &str,
) -> anyhow::Result<()> {
    let file = os(Descriptor::create(mount, directory, name).await)?;
    let written = file.write(text).await;
    Ok(os(written.and(file.close().await))?)
}

async fn names(mount: &MountedFs, directory: InodeId) -> anyhow::Result<Vec<String>> {
    let handle = mount.open_directory(directory);
    let entries = os(mount.read_directory(handle, 0, true).await)?;
    mount.close_directory(handle);
    Ok(entries
        .iter()
        .map(|it| String::from_utf8_lossy(&it.name).into_owned())
        .collect())
}

async fn hold(config: &ClusterConfig, mode: Mode) -> anyhow::Result<(Mounted, InodeId)> {
    let mounted = Mounted::start(config, mode).await?;
    sleep(Duration::from_secs(1)).await;
    let mount = &*mounted.mount;
    let held = InodeId(os(mount.mkdir(PROGRAM, InodeId::ROOT, b"held", 0o755).await)?.inode);
    for name in ["doomed", "old", "renamed"] {
        write(mount, held, name, name).await?;
    }
    os(mount.sync_directory(held).await)?;
    ensure!(mount.is_delegated(held), "the mount holds nothing");
    Ok((mounted, held))
}

async fn work(config: ClusterConfig, mode: Mode, cues: Rc<Cues>) -> anyhow::Result<()> {
    let (mounted, held) = hold(&config, mode).await?;
    let (mount, text) = (&*mounted.mount, "stuck".repeat(1000));
    cues.is_ready.set(true);
    until(|| cues.is_cut_off.get() || cues.is_healed.get()).await;
    if !cues.is_cut_off.get() {
        ensure!(mounted.leave().await, "the mount cannot leave");
        return Ok(());
    }
    if cues.has_contact.get() {
        // Until a new leader knows the space, a write can outlast the time in which its data may
        // join the journal.
        let began = Instant::now();
        in_time("the free space", mounted.fs.statfs()).await?;
        if began.elapsed() > Duration::from_millis(200) {
            sleep(Duration::from_secs(3)).await;
        }
    }
    let writes = async {
        let written = write(mount, held, "stuck", &text).await;
        if mode == Mode::Journal {
            write(mount, held, "junk", "junk").await?;
            let (from, to) = ((held, &b"renamed"[..]), (held, &b"twice"[..]));
            os(mount
                .rename(
                    from,
                    to,
                    cairn_protocol::messages::operation::RenameMode::Replace,
                )
                .await)?;
        }
        written
    };
    let reads = async {
        sleep(Duration::from_millis(100)).await;
        cues.is_stuck.set(true);
        until(|| cues.is_visited.get()).await;
        if !cues.has_contact.get() {
            return Ok(());
        }
        os(mount.lookup(held, b"visit").await)?;
        ensure!(
            mount.lookup(held, b"doomed").await.is_err(),
            "a removed file is found"
        );
        if mode == Mode::Journal {
            ensure!(os(mount.lookup(held, b"stuck").await)?.size == text.len() as u64);
            os(mount.unlink(held, b"junk").await)?;
            let names = names(mount, held).await?;
            ensure!(names == ["old", "stuck", "twice", "visit"], "{names:?}");
        }
        cues.has_seen_visit.set(true);
        Ok(())
    };
    let (written, read) = tokio::join!(writes, reads);
    read?;
    until(|| cues.is_healed.get()).await;
    if written.is_ok() {
        let began = Instant::now();
        while let Err(errno) = mount.sync_directory(held).await {
            ensure!(
                began.elapsed() < 4 * SESSION_TTL,
                "the mount stays stuck: {errno:?}"
            );
        }
        ensure!(
            mounted.fs.read_file("/held/stuck").await? == text,
            "an acknowledged file is lost"
        );
    }
    ensure!(
        written.is_ok() || mode != Mode::Journal || !cues.has_contact.get(),
        "{written:?}"
    );
    mounted.leave().await;
    Ok(())
}

/// Reads, removes and creates in the mount's directory.
pub(super) async fn visit(fs: &FileSystem, cues: &Cues) -> anyhow::Result<()> {
    let term = in_time("the status", fs.status_summary()).await?.term;
    if let Err(error) = in_time("a stat below the mount", fs.stat("/held/old")).await {
        // A new leader must wait out a lease that its predecessor may have renewed.
        ensure!(fs.status_summary().await?.term != term, "{error:#}");
    }
    ensure!(in_time("a read below the mount", fs.read_file("/held/old")).await? == "old");
    in_time("a removal below the mount", fs.unlink("/held/doomed")).await?;
    in_time("a mkdir below the mount", fs.mkdir("/held/visit", 0o755)).await?;
    cues.is_visited.set(true);
    Ok(())
}

/// The journal waits for space, or else for a second datanode.
pub(super) fn journal_waits(stage: &mut Stage, is_full: bool) -> anyhow::Result<()> {
    let cues = start(stage, Mode::Journal)?;
    for index in 0..3 {
        match is_full {
            true => stage.cluster.datanodes[index].disk.set_full(0),
            false if index > 0 => stage
                .cluster
                .stop_datanode(index, super::super::cluster::Stop::Kill),
            false => {}
        }
    }
    cues.has_contact.set(true);
    cues.is_cut_off.set(true);
    stage.pass(500)?;
    let of_visitor = cues.clone();
    stage.act(|fs| async move { visit(&fs, &of_visitor).await })?;
    cues.check_reads(stage)?;
    for machine in &stage.cluster.datanodes {
        machine.disk.set_capacity(stage.cluster.options.disk_bytes);
    }
    cues.is_healed.set(true);
    stage.finish()
}

/// A holder whose flush outlasts `session_ttl` keeps its delegation, and at once returns another
/// directory that the flush does not concern.
pub(super) fn slow_holder(stage: &mut Stage) -> anyhow::Result<()> {
    const FILES: usize = 2000;
    let (config, cues) = (stage.cluster.client_config(MOUNT), Rc::new(Cues::default()));
    let (of_mount, links, ttl) = (
        cues.clone(),
        datanodes(stage),
        stage.cluster.options.session_ttl,
    );
    stage.cluster.client(MOUNT, async move {
        let (mounted, held) = hold(&config, Mode::Journal).await?;
        let (mount, tenure) = (&*mounted.mount, mounted.fs.tenure());
        let busy = InodeId(os(mount.mkdir(PROGRAM, InodeId::ROOT, b"busy", 0o755).await)?.inode);
        for number in 0..3 {
            write(mount, busy, &format!("first-{number}"), "text").await?;
        }
        os(mount.sync_directory(busy).await)?;
        ensure!(mount.is_delegated(held) && mount.is_delegated(busy));
        of_mount.is_ready.set(true);
        until(|| of_mount.is_cut_off.get()).await;
        for number in 3..FILES {
            write(mount, busy, &number.to_string(), "text").await?;
        }
        of_mount.is_stuck.set(true);
        until(|| of_mount.is_visited.get()).await;
        ensure!(
            mounted.fs.tenure() == tenure,
            "a holder that made progress was revoked"
        );
        mounted.leave().await;
        Ok(())
    });
    stage
        .cluster
        .run_until(SESSION_TTL, "the mount starts", |_, _| cues.is_ready.get())?;
    for datanode in links {
        stage
            .cluster
            .sim
            .set_link_latency(MOUNT, datanode, Duration::from_millis(450));
    }
    cues.is_cut_off.set(true);
    stage
        .cluster
        .run_until(SESSION_TTL, "the mount writes", |_, _| cues.is_stuck.get())?;
    stage.act(move |fs| async move {
        let began = Instant::now();
        fs.stat("/held/old").await?;
        ensure!(
            began.elapsed() < ttl / 2,
            "an idle directory waited for the flush"
        );
        ensure!(
            fs.stat("/busy").await?.size == FILES as u64,
            "files are missing"
        );
        ensure!(
            began.elapsed() > ttl * 3 / 2,
            "the flush was too quick to test anything"
        );
        cues.is_visited.set(true);
        Ok(())
    })?;
    stage.finish()
}
