//! A table file of a namenode is damaged. The namenode must exit or refuse to start, twice, and then an operator replaces it. The
//! clients' models notice any wrong answer that it gives in the meantime.

use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use anyhow::ensure;
use cairn_client::FileSystem;
use cairn_namenode::store::{KeyKind, Store, StoreError, StoreOptions, scan_kind};
use cairn_protocol::ids::NamenodeId;
use rand::RngExt;
use rand::rngs::StdRng;

use super::insist;
use crate::sim::cluster::{Cluster, Stop};
use crate::sim::image::Image;
use crate::sim::options::Options;

/// Tables that are never empty. A namenode reads them at different times: while it opens, in apply, or for a query.
const KINDS: [KeyKind; 5] = [
    KeyKind::Cluster,
    KeyKind::Inode,
    KeyKind::Dirent,
    KeyKind::Datanode,
    KeyKind::DatanodeUuid,
];
/// Covers the scrub, an attempt to hand leadership over, and the delay before the exit.
const EXITS_WITHIN: Duration = Duration::from_secs(12);
/// The second exit shows that a restart does not hide the damage.
const EXITS: u32 = 2;

pub(super) struct Damage {
    namenode: usize,
    kind: KeyKind,
    at: Duration,
    phase: Phase,
}

enum Phase {
    Sound,
    Damaged {
        id: NamenodeId,
        exits: u32,
        directory: PathBuf,
        running_since: Duration,
    },
    /// The flag is set once the operator has replaced it.
    Emptied(Rc<Cell<bool>>),
}

impl Damage {
    pub(super) fn draw(rng: &mut StdRng, options: &Options, window: Duration) -> Self {
        Self {
            namenode: rng.random_range(0..options.namenodes),
            kind: KINDS[rng.random_range(0..KINDS.len())],
            at: window.mul_f64(rng.random_range(0.05..0.7)),
            phase: Phase::Sound,
        }
    }

    pub(super) fn is_over(&self) -> bool {
        matches!(&self.phase, Phase::Emptied(replaced) if replaced.get())
    }

    pub(super) fn advance(&mut self, cluster: &mut Cluster, now: Duration) -> anyhow::Result<()> {
        match &mut self.phase {
            Phase::Sound if now >= self.at => self.inflict(cluster, now)?,
            Phase::Sound | Phase::Emptied(_) => {}
            Phase::Damaged {
                id,
                exits,
                directory,
                running_since,
            } => {
                let machine = cluster.namenodes[self.namenode].clone();
                if !cluster.sim.is_host_running(&*machine.name) {
                    *running_since = now;
                }
                let name = &machine.name;
                let is_due = now > *running_since + EXITS_WITHIN;
                // A snapshot from the leader may have replaced the damaged state.
                let is_replaced = is_due
                    && cluster
                        .store(self.namenode)
                        .is_some_and(|it| it.path() != directory);
                ensure!(
                    !is_due || is_replaced,
                    "{name} keeps running with a damaged table"
                );
                if !machine.has_exited.take() && !is_replaced {
                    return Ok(());
                }
                cluster.trace.event(format!("{name} exits: it is damaged"));
                cluster.stop_namenode(self.namenode, Stop::Kill);
                (*exits, *running_since) = (*exits + 1, now);
                if *exits == EXITS {
                    machine.restore_log(&Image::default())?;
                    machine.restore_state(&Image::default())?;
                    machine.is_damaged.set(false);
                    self.phase = Phase::Emptied(replace(cluster, name, *id));
                }
                cluster.start_machine(name);
            }
        }
        Ok(())
    }

    /// Does nothing while the namenode is off or has not applied the registration of a datanode.
    fn inflict(&mut self, cluster: &mut Cluster, now: Duration) -> anyhow::Result<()> {
        let (Some(id), Some(store)) = (cluster.id(self.namenode), cluster.store(self.namenode))
        else {
            return Ok(());
        };
        if count(&store, self.kind)? == 0 {
            return Ok(());
        }
        store.flush()?;
        let directory = store.path().to_owned();
        drop(store);
        cluster.stop_namenode(self.namenode, Stop::Kill);
        split_tables(&directory)?;
        damage_table(&directory, self.kind)?;
        let machine = cluster.namenodes[self.namenode].clone();
        machine.is_damaged.set(true);
        let event = format!("table {:?} of {} is damaged", self.kind, machine.name);
        cluster.trace.event(event);
        cluster.start_machine(&machine.name);
        self.phase = Phase::Damaged {
            id,
            exits: 0,
            directory,
            running_since: now,
        };
        Ok(())
    }
}

/// Tries to give each table a file of its own. A compaction only moves a file that overlaps no other, so this writes a key again first.
fn split_tables(directory: &Path) -> anyhow::Result<()> {
    let store = Store::open(directory, StoreOptions::small())?;
    let applied = store.applied()?.unwrap_or_default();
    store.begin().commit(applied)?;
    Ok(store.compact()?)
}

/// Damages the first block of the file that holds this table. File names depend on the timing of RocksDB's threads, so the file is
/// found by its effect. If the table does not begin a file, as in some young states, damages every file.
fn damage_table(directory: &Path, kind: KeyKind) -> anyhow::Result<()> {
    for path in table_files(directory)? {
        flip_first_bit(&path)?;
        let store = Store::open(directory, StoreOptions::small());
        let is_hit = match store {
            Ok(store) => count(&store, kind).is_err(),
            // Opening reads the format and the cluster record. Either prevents the start.
            Err(_) => kind == KeyKind::Cluster,
        };
        if is_hit {
            return Ok(());
        }
        flip_first_bit(&path)?;
    }
    for path in table_files(directory)? {
        flip_first_bit(&path)?;
    }
    Ok(())
}

fn table_files(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        files.push(entry?.path());
    }
    files.retain(|path| path.extension().is_some_and(|extension| extension == "sst"));
    Ok(files)
}

fn flip_first_bit(path: &Path) -> std::io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, 0)?;
    file.write_all_at(&[byte[0] ^ 1], 0)
}

fn count(store: &Store, kind: KeyKind) -> Result<usize, StoreError> {
    let mut count = 0;
    scan_kind(&store.snapshot(), kind, &mut |_, _| {
        count += 1;
        Ok(true)
    })?;
    Ok(count)
}

/// Runs `dfs namenode add ADDRESS --replace ID`, as the damaged namenode advises.
fn replace(cluster: &mut Cluster, name: &str, old: NamenodeId) -> Rc<Cell<bool>> {
    let (config, trace) = (cluster.client_config("repairer"), cluster.trace.clone());
    let (address, replaced) = (format!("{name}:9000"), Rc::new(Cell::new(false)));
    let flag = replaced.clone();
    cluster.client("repairer", async move {
        insist(async || {
            let fs = FileSystem::connect(config.clone()).await?;
            let added = fs.add_namenode(address.as_str(), Some(old)).await;
            added.inspect_err(|error| trace.event(format!("not replaced yet: {error}")))
        })
        .await;
        trace.event(format!("{address} is replaced"));
        flag.set(true);
        Ok(())
    });
    replaced
}
