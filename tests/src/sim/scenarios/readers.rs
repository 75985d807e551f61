//! Readers that cache directories under shared delegations, beside a writer. Whenever a reader
//! holds a directory, its cached view must contain every acknowledged write (I11).

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::ensure;
use cairn_client::{FileSystem, SharedDelegations};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::operation::IfExists;
use tokio::time::{Instant, sleep, timeout};

use super::super::cluster::Stop;
use super::holders::hold;
use super::stage::Stage;

/// Each step writes to fresh directories, because a recalled one is not granted again for 30 s.
const DIRECTORY_COUNT: usize = 16;
const READER_COUNT: usize = 2;
const CHECK_INTERVAL: Duration = Duration::from_millis(5);
const LIST_TIMEOUT: Duration = Duration::from_millis(50);
const LIMIT: Duration = Duration::from_secs(40);

/// A directory with one file. Each write adds one entry or one byte.
#[derive(Default)]
struct Directory {
    inode: Cell<u64>,
    file: Cell<u64>,
    /// The number of entries plus the file's size, after the last acknowledged write.
    acknowledged: Cell<u64>,
    /// Which readers held it and had it cached at their last check.
    is_cached: [Cell<bool>; READER_COUNT],
}

#[derive(Default)]
struct Model {
    directories: [Directory; DIRECTORY_COUNT],
    /// No write has gone to the directories from this one on.
    first_fresh: Cell<usize>,
    /// The reader no longer polls or returns anything, but its session lives on.
    is_hung: [Cell<bool>; READER_COUNT],
    is_over: Cell<bool>,
}

/// Creates the directories and starts the readers. Returns the names of their machines.
fn start(stage: &mut Stage) -> anyhow::Result<(Rc<Model>, Vec<String>)> {
    let model = Rc::<Model>::default();
    let created = model.clone();
    stage.act(|fs| async move {
        for (index, directory) in created.directories.iter().enumerate() {
            let path = format!("/cached-{index}");
            directory
                .inode
                .set(fs.mkdir(path.as_str(), 0o755).await?.inode);
            let path = format!("{path}/file");
            let (file, _) = fs.create(path.as_str(), 0o644, IfExists::Fail).await?;
            directory.file.set(file.inode);
            directory.acknowledged.set(1);
        }
        Ok(())
    })?;
    let readers = (0..READER_COUNT).map(|reader| {
        let model = model.clone();
        stage.begin(move |fs| read(fs, model, reader))
    });
    let readers = readers.collect();
    Ok((model, readers))
}

async fn read(fs: FileSystem, model: Rc<Model>, reader: usize) -> anyhow::Result<()> {
    let shared = SharedDelegations::new(fs.clone());
    let hangs = async {
        while !model.is_hung[reader].get() && !model.is_over.get() {
            sleep(CHECK_INTERVAL).await;
        }
    };
    let requests = async {
        tokio::select! {
            biased;
            () = hangs => {}
            () = shared.run() => {}
        }
    };
    let ((), checked) = tokio::join!(requests, check(&fs, &shared, &model, reader));
    checked
}

async fn check(
    fs: &FileSystem,
    shared: &SharedDelegations,
    model: &Model,
    reader: usize,
) -> anyhow::Result<()> {
    // The index of the grant under which each directory was listed, and what the listing showed.
    let mut views = [None::<(u64, u64)>; DIRECTORY_COUNT];
    while !model.is_over.get() {
        for (directory, view) in model.directories.iter().zip(&mut views) {
            let inode = InodeId(directory.inode.get());
            shared.request(inode);
            let held = shared.held(inode);
            let cached = view.filter(|&(index, _)| Some(index) == held);
            directory.is_cached[reader].set(cached.is_some());
            if let Some((_, seen)) = cached {
                let acknowledged = directory.acknowledged.get();
                ensure!(
                    seen >= acknowledged,
                    "I11: directory {inode} is held with {seen} writes, {acknowledged} are acknowledged"
                );
            } else if let Some(index) = held
                && let Ok(Ok(listing)) =
                    timeout(LIST_TIMEOUT, fs.list_page(inode, "", 0, true)).await
            {
                let entries = listing.entries.iter();
                let sizes = entries.filter_map(|entry| Some(entry.attributes.as_ref()?.size));
                *view = Some((index, sizes.map(|size| 1 + size).sum::<u64>()));
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
    Ok(())
}

/// Waits until every reader has every fresh directory cached.
fn await_caches(stage: &mut Stage, model: &Model) -> anyhow::Result<()> {
    let fresh = &model.directories[model.first_fresh.get()..];
    let flags = || fresh.iter().flat_map(|directory| &directory.is_cached);
    flags().for_each(|flag| flag.set(false));
    let cluster = &mut stage.cluster;
    cluster.run_until(LIMIT, "full caches", |_, _| flags().all(Cell::get))
}

/// Starts to extend the file of one fresh directory and to add a name to another. The result
/// receives how long both took together.
fn begin_writes(stage: &mut Stage, model: &Rc<Model>) -> Rc<Cell<Option<Duration>>> {
    let first = model.first_fresh.replace(model.first_fresh.get() + 2);
    let took = Rc::new(Cell::new(None));
    let (model, result) = (model.clone(), took.clone());
    stage.begin(move |fs| async move {
        let began = Instant::now();
        let extended = &model.directories[first];
        fs.truncate(InodeId(extended.file.get()), 1).await?;
        extended.acknowledged.set(2);
        let path = format!("/cached-{}/new", first + 1);
        fs.create(path.as_str(), 0o644, IfExists::Fail).await?;
        model.directories[first + 1].acknowledged.set(2);
        took.set(Some(began.elapsed()));
        Ok(())
    });
    result
}

fn await_writes(stage: &mut Stage, took: &Cell<Option<Duration>>) -> anyhow::Result<Duration> {
    let cluster = &mut stage.cluster;
    cluster.run_until(LIMIT, "the writes", |_, _| took.get().is_some())?;
    Ok(took.get().unwrap_or_default())
}

/// Readers that answer delay a writer by a few round trips. One that is cut off or hangs delays it
/// once, and never uses what it cached afterwards.
pub(super) fn cut_off_and_hung(stage: &mut Stage) -> anyhow::Result<()> {
    let (model, readers) = start(stage)?;
    let write = |stage: &mut Stage, limit_ms: u128| -> anyhow::Result<()> {
        let took = begin_writes(stage, &model);
        let took = await_writes(stage, &took)?;
        ensure!(took.as_millis() < limit_ms, "the writes took {took:?}");
        Ok(())
    };
    await_caches(stage, &model)?;
    write(stage, 500)?;
    // The reader returns while its session lives, and after its session has ended.
    for absence_ms in [0, 9_000] {
        await_caches(stage, &model)?;
        hold(stage, &readers[0], true);
        write(stage, 2_500)?;
        stage.pass(absence_ms)?;
        hold(stage, &readers[0], false);
        stage.pass(1_000)?;
    }
    await_caches(stage, &model)?;
    model.is_hung[1].set(true);
    write(stage, 2_500)?;
    stage.pass(1_000)?;
    model.is_over.set(true);
    stage.finish()
}

/// The leader dies before, during and after the delay of a revocation, and the reader's messages
/// arrive late.
pub(super) fn revocation_and_leader_change(stage: &mut Stage) -> anyhow::Result<()> {
    let (model, readers) = start(stage)?;
    for (step, delay_ms) in [20, 700, 1_790, 1_840].into_iter().enumerate() {
        await_caches(stage, &model)?;
        let (reader, leader) = (&readers[step % READER_COUNT], stage.leader()?);
        hold(stage, reader, true);
        let took = begin_writes(stage, &model);
        stage.pass(delay_ms)?;
        stage.cluster.stop_namenode(leader, Stop::Kill);
        stage.pass(1_200)?;
        hold(stage, reader, false);
        let name = stage.cluster.namenodes[leader].name.clone();
        stage.cluster.start_machine(&name);
        await_writes(stage, &took)?;
        stage.pass(1_000)?;
    }
    model.is_over.set(true);
    stage.finish()
}
