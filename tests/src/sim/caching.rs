//! Readers that cache listings as a mount does, beside a writer.
//!
//! A cached listing must contain every write that the reader's subscription has passed. Under a
//! shared delegation it must contain every write that any client has seen (I11).

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use cairn_client::{CacheScope, FileSystem, IfExists, InodeId, SharedDelegations, WatchEvent};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio::time::sleep;

use super::cluster::{Cluster, connect};
use super::trace::Trace;

/// Enough that some are still shared late in a run: a recalled one is not granted again for 30 s.
const DIRECTORY_COUNT: usize = 16;
const READER_COUNT: usize = 2;
const PAUSE: Duration = Duration::from_millis(10);

/// A directory that only gains entries.
#[derive(Default)]
struct Directory {
    inode: Cell<u64>,
    /// For each acknowledged entry, a log index by which it existed.
    writes: RefCell<Vec<u64>>,
    /// The most entries that any client knows of.
    visible: Cell<usize>,
}

type Directories = Rc<[Directory; DIRECTORY_COUNT]>;

/// One reader's cache of a directory.
#[derive(Default)]
struct View {
    entries: Cell<Option<usize>>,
    invalidations: Cell<u64>,
}

impl View {
    fn invalidate(&self) {
        self.entries.set(None);
        self.invalidations.set(self.invalidations.get() + 1);
    }
}

struct Reader {
    scope: CacheScope,
    shared: SharedDelegations,
    fs: FileSystem,
    directories: Directories,
    views: [View; DIRECTORY_COUNT],
    /// The position of the watch, while there is one.
    reached: Cell<Option<u64>>,
}

/// Creates the directories and starts the clients. Returns their names, readers first. No other
/// client may be running yet.
pub(super) fn begin(
    cluster: &mut Cluster,
    rng: &mut StdRng,
    stop: &Rc<Cell<bool>>,
) -> anyhow::Result<Vec<String>> {
    let directories = Directories::default();
    let (config, created) = (cluster.client_config("cache-setup"), directories.clone());
    cluster.client("cache-setup", async move {
        let fs = connect(&config, 10).await?;
        for (index, directory) in created.iter().enumerate() {
            directory
                .inode
                .set(fs.mkdir(format!("/cached-{index}"), 0o755).await?.inode);
        }
        Ok(fs.close().await?)
    });
    cluster.run_clients(Duration::from_secs(30), "setup of cached directories")?;
    let mut names: Vec<_> = (0..READER_COUNT)
        .map(|index| format!("cache-reader-{index}"))
        .collect();
    names.push("cache-writer".to_owned());
    for (index, name) in names.iter().enumerate() {
        let (config, trace) = (cluster.client_config(name), cluster.trace.clone());
        let (directories, stop) = (directories.clone(), stop.clone());
        let rng = StdRng::seed_from_u64(rng.next_u64());
        cluster.client(name, async move {
            let fs = connect(&config, 10).await?;
            if index < READER_COUNT {
                Reader::new(fs.clone(), directories)
                    .run(&trace, &stop)
                    .await;
            } else {
                write(&fs, &directories, rng, &stop).await;
            }
            // The session may have expired during the faults.
            let _ = fs.close().await;
            Ok(())
        });
    }
    Ok(names)
}

async fn write(fs: &FileSystem, directories: &Directories, mut rng: StdRng, stop: &Cell<bool>) {
    while !stop.get() {
        sleep(Duration::from_millis(rng.random_range(0..600))).await;
        let index = rng.random_range(0..DIRECTORY_COUNT);
        let path = format!("/cached-{index}/{}", rng.next_u64());
        if let Ok((file, _)) = fs.create(path, 0o644, IfExists::Fail).await {
            let Directory {
                writes, visible, ..
            } = &directories[index];
            writes.borrow_mut().push(file.version);
            visible.set(visible.get().max(writes.borrow().len()));
        }
    }
}

impl Reader {
    fn new(fs: FileSystem, directories: Directories) -> Self {
        Self {
            scope: CacheScope::new(&fs),
            shared: SharedDelegations::new(fs.clone()),
            fs,
            directories,
            views: Default::default(),
            reached: Cell::new(None),
        }
    }

    async fn run(&self, trace: &Trace, stop: &Cell<bool>) {
        let checks = async {
            while !stop.get() {
                self.check(trace);
                sleep(PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            () = checks => {}
            () = self.shared.run() => {}
            () = self.follow() => {}
            () = self.fill() => {}
        }
    }

    fn each(&self) -> impl Iterator<Item = (InodeId, &Directory, &View)> {
        self.directories
            .iter()
            .zip(&self.views)
            .map(|(it, view)| (InodeId(it.inode.get()), it, view))
    }

    async fn follow(&self) {
        loop {
            if let Ok(mut watch) = self.scope.watch(true).await {
                self.views.iter().for_each(View::invalidate);
                while let Ok(WatchEvent::Changes(sets)) = watch.next().await {
                    for (inode, _, view) in self.each() {
                        if sets
                            .iter()
                            .flat_map(|set| &set.changes)
                            .any(|it| it.parent == inode.0)
                        {
                            view.invalidate();
                        }
                    }
                    self.reached.set(Some(watch.index()));
                }
            }
            self.reached.set(None);
            sleep(PAUSE).await;
        }
    }

    async fn fill(&self) {
        loop {
            for (inode, directory, view) in self.each() {
                sleep(PAUSE).await;
                self.shared.request(inode);
                let invalidations = view.invalidations.get();
                if view.entries.get().is_none()
                    && let Ok(listing) = self.fs.list_page(inode, "", 0, true).await
                {
                    let count = listing.entries.len();
                    directory.visible.set(directory.visible.get().max(count));
                    view.entries
                        .set((view.invalidations.get() == invalidations).then_some(count));
                }
            }
        }
    }

    fn check(&self, trace: &Trace) {
        let has_reached =
            |index| self.reached.get() >= Some(index) && self.scope.is_complete(index);
        for (inode, directory, view) in self.each() {
            let Some(cached) = view.entries.get() else {
                continue;
            };
            let passed = directory
                .writes
                .borrow()
                .iter()
                .filter(|&&index| has_reached(index))
                .count();
            if cached < passed {
                trace.violation(format!("directory {inode} is cached with {cached} entries, but the watch has passed {passed}"));
            }
            let granted = self
                .shared
                .held(inode)
                .inspect(|&index| self.scope.hurry(index));
            if granted.is_some_and(has_reached) {
                trace.tally("shared listings checked");
                let visible = directory.visible.get();
                if cached < visible {
                    trace.violation(format!("I11: directory {inode} is held with {cached} entries, but {visible} are visible"));
                }
            }
        }
    }
}
