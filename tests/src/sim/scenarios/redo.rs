//! Kills mounts between a sync and its commit, together with other machines (ADR 73).
//!
//! The oracle is a list of each file's contents. A reader must see the one of the last successful
//! `fsync`, or a later one.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use cairn_client::{ClusterConfig, FileSystem};
use cairn_daemon::disk::Disk;
use cairn_daemon::disk::sim::SimDisk;
use cairn_fuse_mount::{JournalStore, MountedFs, NewAttributes, Outcome, replay};
use cairn_protocol::ids::InodeId;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio::time::sleep;

use super::super::cluster::Stop;
use super::super::held::mounted::{Descriptor, Mode, Mounted, PROGRAM};
use super::removed::os;
use super::stage::Stage;

const FILES: usize = 2;
const LIMIT: Duration = Duration::from_secs(60);

/// What happens in one round, besides the death of the mount.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Nothing,
    /// Another client reads while the mount works.
    Reader,
    /// All machines lose power. The datanodes stay off for longer than a session lasts.
    PowerLoss,
    /// A datanode dies with the mount, and the reader does not wait for it.
    DatanodeDies,
    /// A datanode dies while the mount works, so the leader replays notes of a living writer.
    PipelineBreaks,
    LeaderDies,
    /// The mount is cut off until its delegations end, and then goes on.
    Partition,
    /// One datanode returns first, on a disk from before the last syncs.
    OlderDisk,
}

const FAULTS: [Fault; 8] = [
    Fault::Reader,
    Fault::PowerLoss,
    Fault::Nothing,
    Fault::DatanodeDies,
    Fault::PipelineBreaks,
    Fault::LeaderDies,
    Fault::Partition,
    Fault::OlderDisk,
];

/// The contents that a file has had, and the index of the last one that was synced.
#[derive(Default)]
struct History {
    contents: Vec<Vec<u8>>,
    synced: Option<usize>,
}

#[derive(Default)]
struct Round {
    name: String,
    directory: Cell<InodeId>,
    histories: [RefCell<History>; FILES],
    /// The syncs that have returned without a commit.
    logged_syncs: Cell<u32>,
    must_die: Cell<bool>,
    /// The mount waits with its death until it has bytes that are synced and not committed.
    must_leave_notes: bool,
    is_dead: Cell<bool>,
    /// The mount died with bytes that were synced and not committed.
    has_left_notes: Cell<bool>,
}

pub(super) fn run(stage: &mut Stage) -> anyhow::Result<()> {
    let mut rng = StdRng::seed_from_u64(stage.cluster.rng.next_u64());
    let mut rounds_with_notes = 0;
    for fault in FAULTS {
        let round = Rc::new(Round {
            name: format!("{fault:?}"),
            must_leave_notes: rounds_with_notes == 0 && Some(&fault) == FAULTS.last(),
            ..Round::default()
        });
        run_round(stage, &round, fault, &mut rng).with_context(|| round.name.clone())?;
        rounds_with_notes += u32::from(round.has_left_notes.get());
    }
    ensure!(rounds_with_notes > 0, "no mount died before a commit");
    stage.finish()
}

fn run_round(
    stage: &mut Stage,
    round: &Rc<Round>,
    fault: Fault,
    rng: &mut StdRng,
) -> anyhow::Result<()> {
    let disk = SimDisk::new();
    disk.sync_dir(Path::new("/"))?;
    let store = || JournalStore::simulated(Arc::new(disk.mount()), Path::new("/"), 0);
    let config = stage.cluster.client_config(&round.name);
    let work = work(config, store(), round.clone(), rng.next_u64());
    stage.cluster.client(&round.name, work);
    let has_logged = |_: &_, _| round.logged_syncs.get() >= 3;
    stage
        .cluster
        .run_until(LIMIT, "a logged sync", has_logged)?;
    let victim = rng.random_range(0..stage.cluster.datanodes.len());
    let older = stage.cluster.datanodes[victim].image()?;
    stage.pass(rng.random_range(1..300))?;
    match fault {
        Fault::Reader => read(stage, round)?,
        Fault::PipelineBreaks => stage.cluster.stop_datanode(victim, Stop::PowerLoss),
        Fault::Partition => {
            stage.cut_off(&round.name, &[], true);
            stage.pass(rng.random_range(2000..5000))?;
            stage.cut_off(&round.name, &[], false);
        }
        _ => {}
    }
    if matches!(fault, Fault::PipelineBreaks | Fault::Partition) {
        stage.pass(rng.random_range(1..3000))?;
    }
    round.must_die.set(true);
    stage
        .cluster
        .run_until(LIMIT, "the mount's end", |_, _| round.is_dead.get())?;
    disk.kill();
    strike(stage, fault, victim, &older)?;
    // Otherwise the session expires.
    if rng.random_bool(0.5) {
        let store = store();
        stage.act(|fs| async move {
            for journal in store.journals()? {
                let report = replay(&fs, &journal?).await?.report;
                ensure!(report.is_none(), "a conflict without another writer");
            }
            Ok(())
        })?;
    }
    read(stage, round)?;
    stage.cluster.start_all();
    stage.pass(2500)
}

/// The faults that accompany the mount's death.
fn strike(
    stage: &mut Stage,
    fault: Fault,
    victim: usize,
    older: &crate::sim::image::Image,
) -> anyhow::Result<()> {
    let beyond_session = 2 * stage.cluster.options.session_ttl.as_millis() as u64;
    match fault {
        Fault::DatanodeDies => stage.cluster.stop_datanode(victim, Stop::PowerLoss),
        Fault::LeaderDies => {
            let leader = stage.leader()?;
            stage.cluster.stop_namenode(leader, Stop::PowerLoss);
        }
        Fault::PowerLoss | Fault::OlderDisk => {
            stage.cluster.stop_all(Stop::PowerLoss);
            for index in 0..stage.cluster.namenodes.len() {
                let name = stage.cluster.namenodes[index].name.clone();
                stage.cluster.start_machine(&name);
            }
            if fault == Fault::OlderDisk {
                let machine = stage.cluster.datanodes[victim].clone();
                machine.restore(older)?;
                stage.cluster.start_machine(&machine.name);
            }
            stage.pass(beyond_session)?;
            stage.cluster.start_all();
        }
        _ => {}
    }
    Ok(())
}

/// Has another client read all files.
fn read(stage: &mut Stage, round: &Rc<Round>) -> anyhow::Result<()> {
    let round = round.clone();
    stage.act(|fs| async move {
        for (number, history) in round.histories.iter().enumerate() {
            let Some(synced) = history.borrow().synced else {
                continue;
            };
            let path = format!("/{}/{number}", round.name);
            let found = fs.read_file(path.as_str()).await?;
            let contents = &history.borrow().contents;
            let index = contents.iter().rposition(|it| *it == found);
            ensure!(
                index >= Some(synced),
                "I1: {path} has content {index:?}, but content {synced} was synced"
            );
        }
        Ok(())
    })
}

async fn work(
    config: ClusterConfig,
    store: JournalStore,
    round: Rc<Round>,
    seed: u64,
) -> anyhow::Result<()> {
    let mounted = Mounted::start_with(&config, Mode::Journal, &store).await?;
    let mount = &*mounted.mount;
    sleep(Duration::from_millis(500)).await;
    let made = mount.mkdir(PROGRAM, InodeId::ROOT, round.name.as_bytes(), 0o755);
    let directory = InodeId(os(made.await)?.inode);
    round.directory.set(directory);
    let mut files = Vec::new();
    for number in 0..FILES {
        files.push(os(Descriptor::create(
            mount,
            directory,
            &number.to_string(),
        )
        .await)?);
    }
    let programs = (0..FILES).map(|number| {
        let rng = StdRng::seed_from_u64(seed + number as u64);
        program(&mounted.fs, mount, &files[number], (&round, number), rng)
    });
    let has_notes = || files.iter().any(|it| has_logged_bytes(&mounted.fs, it));
    let death = async {
        while !round.must_die.get() || (round.must_leave_notes && !has_notes()) {
            sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        biased;
        () = death => {}
        // A program ends at its first error.
        _ = async { futures::future::join_all(programs).await; std::future::pending::<()>().await } => {}
    }
    round.has_left_notes.set(has_notes());
    mounted.die().await;
    round.is_dead.set(true);
    Ok(())
}

fn has_logged_bytes(fs: &FileSystem, file: &Descriptor<'_>) -> bool {
    let file = fs.opened_file(file.inode);
    file.is_some_and(|it| it.has_logged_bytes())
}

/// Overwrites, extends, shortens and reads one file, with a sync after each change.
async fn program(
    fs: &FileSystem,
    mount: &MountedFs,
    file: &Descriptor<'_>,
    (round, number): (&Round, usize),
    mut rng: StdRng,
) -> Outcome<()> {
    let (history, mut content) = (&round.histories[number], Vec::new());
    loop {
        let offset = rng.random_range(0..=content.len());
        let mut bytes = vec![0; rng.random_range(8..3000)];
        rng.fill_bytes(&mut bytes);
        let choice = rng.random_range(0..100);
        if choice < 3 {
            let read = mount.read(file.inode, 0, content.len() + 1).await?;
            assert!(read == content, "a mount reads what it has written");
            continue;
        }
        if choice < 15 {
            // They share a log entry, which takes the file's version beyond the log's index.
            for mode in 0o640..0o660 {
                let mut new = NewAttributes::default();
                new.change.mode = Some(mode);
                mount.set_attributes(PROGRAM, file.inode, new).await?;
                let other = format!("{number}-{}", rng.next_u64());
                if mode % 2 == 0 {
                    let parent = round.directory.get();
                    mount
                        .mkdir(PROGRAM, parent, other.as_bytes(), 0o755)
                        .await?;
                }
            }
        }
        if choice % 20 == 4 {
            let offset = if rng.random() { offset } else { 0 };
            content.truncate(offset);
            history.borrow_mut().contents.push(content.clone());
            let size = NewAttributes {
                size: Some(offset as u64),
                is_open: true,
                ..NewAttributes::default()
            };
            mount.set_attributes(PROGRAM, file.inode, size).await?;
        } else {
            content.resize(content.len().max(offset + bytes.len()), 0);
            content[offset..][..bytes.len()].copy_from_slice(&bytes);
            history.borrow_mut().contents.push(content.clone());
            mount.write(file.inode, offset as u64, bytes.into()).await?;
        }
        file.sync().await?;
        let last = history.borrow().contents.len() - 1;
        history.borrow_mut().synced = Some(last);
        let is_logged = u32::from(has_logged_bytes(fs, file));
        round.logged_syncs.update(|it| it + is_logged);
        sleep(Duration::from_millis(rng.random_range(0..20))).await;
    }
}
