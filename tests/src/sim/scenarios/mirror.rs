//! A mirror between two clusters: rounds under faults, lost chunks, and a promotion in mid-round.
//!
//! The source changes only between rounds, so a new snapshot of the target must equal what the
//! source has then. Trees are compared by reading all their bytes, without the engine.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use cairn_client::{ClusterConfig, FileSystem, InodeKind, RenameMode, WriteOptions};
use cairn_transfer::Observer;
use cairn_transfer::location::ClusterPath;
use cairn_transfer::mirror::round::{Mirroring, RoundOptions};
use cairn_transfer::mirror::site::Site;
use cairn_transfer::mirror::switch;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{Rng, RngExt, SeedableRng};
use tokio::time::timeout;

use super::stage::Stage;
use crate::sim::cluster::{Stop, connect};

const TOP: &str = "/data";
/// Never changes, so rounds skip it.
const QUIET: &str = "/quiet";
const EAST: &str = "east-";
const FAULTY_ROUNDS: usize = 8;
const DEADLINE: Duration = Duration::from_secs(120);

/// The mode, the modification time and, for a file, the bytes of each path below the top.
type Tree = BTreeMap<String, (u32, u64, Option<Bytes>)>;

struct Log;

impl Observer for Log {
    fn warn(&self, text: &str) {
        tracing::info!(text, "mirror reported");
    }
}

struct Story<'a> {
    stage: &'a mut Stage,
    source: Tree,
    /// What each snapshot of the target must have.
    snapshots: BTreeMap<String, Tree>,
}

pub(super) fn rounds_and_promotion(stage: &mut Stage) -> Result<()> {
    stage.cluster.add_site(EAST);
    stage.cluster.found()?;
    let mut story = Story {
        stage,
        source: Tree::new(),
        snapshots: BTreeMap::new(),
    };
    story.act(async |[west, _]| {
        let fs = connect(&west, 10).await?;
        fs.mkdir_all(format!("{TOP}{QUIET}"), 0o755).await?;
        fs.write_file(
            format!("{TOP}{QUIET}/file"),
            "quiet".into(),
            &WriteOptions::default(),
        )
        .await?;
        Ok(())
    })?;
    story.act(async |[west, east]| {
        switch::init(site(&west).await?, connect(&east, 10).await?, &top()).await
    })?;
    story.change(20)?;
    let began = story.stage.cluster.now();
    story.act(round)?;
    let span = story.stage.cluster.now() - began;
    story.check()?;
    for index in 0..FAULTY_ROUNDS {
        story.change(6)?;
        story.faulty_round(index, span)?;
        story.check()?;
    }

    story.act(round)?;
    story.lose_target_chunks()?;
    story.change(6)?;
    story.act(round)?;
    ensure!(story.check()? == story.source, "the target is behind");

    story.change(12)?;
    story.begin(round);
    story.stage.cluster.run_for(span)?;
    let options = story.stage.cluster.options.clone();
    (0..options.namenodes).for_each(|it| story.stage.cluster.stop_namenode(it, Stop::PowerLoss));
    (0..options.datanodes).for_each(|it| story.stage.cluster.stop_datanode(it, Stop::PowerLoss));
    story.act(async |[_, east]| switch::promote(site(&east).await?, false).await)?;
    let promoted = story.act(async |[_, east]| {
        let fs = connect(&east, 10).await?;
        let tree = read_tree(&fs, TOP).await?;
        fs.mkdir(format!("{TOP}/writable"), 0o755).await?;
        Ok(tree)
    })?;
    ensure!(
        story.check()? == promoted,
        "the promoted tree is not the last snapshot"
    );
    Ok(())
}

impl Story<'_> {
    /// Starts a client that may connect once to each cluster. Returns where its result will be.
    fn begin<T: 'static>(
        &mut self,
        program: impl AsyncFnOnce([ClusterConfig; 2]) -> Result<T> + 'static,
    ) -> Rc<RefCell<Option<Result<T>>>> {
        let cluster = &mut self.stage.cluster;
        let name = format!("operator-{}", cluster.clients.len());
        let mut configs = [(); 2].map(|()| cluster.client_config(&name));
        configs[1].namenodes = cluster.addresses(EAST);
        let result = Rc::new(RefCell::new(None));
        let slot = result.clone();
        cluster.client(&name, async move {
            slot.replace(Some(Box::pin(program(configs)).await));
            Ok(())
        });
        result
    }

    fn act<T: 'static>(
        &mut self,
        program: impl AsyncFnOnce([ClusterConfig; 2]) -> Result<T> + 'static,
    ) -> Result<T> {
        let result = self.begin(program);
        self.stage
            .cluster
            .run_until(DEADLINE, "the operator", |_, _| result.borrow().is_some())?;
        result.take().context("a result")?
    }

    fn change(&mut self, count: usize) -> Result<()> {
        let mut rng = StdRng::seed_from_u64(self.stage.cluster.rng.next_u64());
        self.source = self.act(async move |[west, _]| {
            let fs = connect(&west, 10).await?;
            for _ in 0..count {
                change(&fs, &mut rng).await?;
            }
            let tree = read_tree(&fs, TOP).await?;
            fs.close().await?;
            Ok(tree)
        })?;
        Ok(())
    }

    /// The fault comes at a random moment of a round, which takes about `span`.
    fn faulty_round(&mut self, index: usize, span: Duration) -> Result<()> {
        let (fault, site) = (index / 2 % 4, index % 2);
        let moment = span.mul_f64(self.stage.cluster.rng.random_range(0.2..1.2));
        let life = if fault == 0 { moment } else { DEADLINE };
        let result = self.begin(async move |both| timeout(life, round(both)).await?);
        let cluster = &mut self.stage.cluster;
        cluster.run_for(moment)?;
        let (namenodes, datanodes) = (cluster.options.namenodes, cluster.options.datanodes);
        let leader = (site * namenodes..(site + 1) * namenodes)
            .find(|it| cluster.leads(*it))
            .unwrap_or(0);
        let datanode = site * datanodes + cluster.rng.random_range(0..datanodes);
        match fault {
            1 => cluster.stop_namenode(leader, Stop::PowerLoss),
            2 => cluster.stop_datanode(datanode, Stop::PowerLoss),
            3 => {
                let name = cluster.namenodes[leader].name.clone();
                self.stage.cut_off(&name, &[], true);
            }
            _ => {}
        }
        self.stage.pass(1_000)?;
        self.stage.cluster.heal(&[]);
        self.stage.cluster.run_clients(DEADLINE, "a round")?;
        let is_complete = matches!(result.take(), Some(Ok(())));
        self.stage
            .cluster
            .trace
            .event(format!("round {index} is complete: {is_complete}"));
        Ok(())
    }

    fn lose_target_chunks(&mut self) -> Result<()> {
        let cluster = &mut self.stage.cluster;
        for index in cluster.options.datanodes..cluster.datanodes.len() {
            cluster.stop_datanode(index, Stop::Kill);
            cluster.datanodes[index].disk.wipe();
        }
        cluster.start_all();
        cluster.run_for(2 * cluster.options.datanode_dead_after)
    }

    /// Compares every snapshot of the target, and returns the newest.
    fn check(&mut self) -> Result<Tree> {
        let mut found = self.act(async |[_, east]| {
            let (fs, mut found) = (connect(&east, 10).await?, Vec::new());
            for snapshot in fs.list_snapshots(TOP).await?.snapshots {
                let path = format!("{TOP}/.snapshot/{}", String::from_utf8(snapshot.name)?);
                found.push((read_tree(&fs, &path).await?, path));
            }
            Ok(found)
        })?;
        for (tree, name) in &found {
            let expected = &*self
                .snapshots
                .entry(name.clone())
                .or_insert_with(|| self.source.clone());
            let differing = tree
                .keys()
                .chain(expected.keys())
                .find(|it| tree.get(*it) != expected.get(*it));
            ensure!(
                differing.is_none(),
                "{name} differs from its source at {differing:?}"
            );
        }
        Ok(found.pop().context("the target has no snapshot")?.0)
    }
}

fn top() -> ClusterPath {
    ClusterPath {
        cluster: None,
        path: TOP.into(),
    }
}

async fn site(config: &ClusterConfig) -> Result<Site> {
    Site::new(connect(config, 10).await?, &top(), Arc::new(Log)).await
}

async fn round([west, east]: [ClusterConfig; 2]) -> Result<()> {
    let mut mirroring = Mirroring::new(RoundOptions {
        discards: false,
        bandwidth: None,
    });
    mirroring
        .round(&site(&west).await?, &site(&east).await?)
        .await
        .map(drop)
}

/// The paths below `top`, with the empty one for itself, and whether each is a directory.
async fn paths(fs: &FileSystem, top: &str) -> Result<BTreeMap<String, bool>> {
    let (mut all, mut unlisted) = (BTreeMap::new(), vec![String::new()]);
    while let Some(directory) = unlisted.pop() {
        let mut entries = fs.list(format!("{top}{directory}"), false)?;
        while let Some(entry) = entries.next().await? {
            let path = format!("{directory}/{}", str::from_utf8(&entry.name)?);
            match entry.kind() {
                InodeKind::Directory => unlisted.push(path),
                _ => drop(all.insert(path, false)),
            }
        }
        all.insert(directory, true);
    }
    Ok(all)
}

async fn read_tree(fs: &FileSystem, top: &str) -> Result<Tree> {
    let mut tree = Tree::new();
    for (path, is_directory) in paths(fs, top).await? {
        let full = format!("{top}{path}");
        let attributes = fs.stat(full.as_str()).await?;
        let bytes = match is_directory {
            true => None,
            false => Some(fs.read_file(full).await?),
        };
        tree.insert(path, (attributes.mode, attributes.mtime_ns, bytes));
    }
    Ok(tree)
}

async fn change(fs: &FileSystem, rng: &mut StdRng) -> Result<()> {
    let mut all = paths(fs, TOP).await?;
    all.retain(|path, _| !path.starts_with(QUIET));
    let [parent, directory, file] = [true, true, false].map(|is_directory| {
        let fitting = all.iter().filter(|it| *it.1 == is_directory);
        fitting.choose(rng).map(|it| format!("{TOP}{}", it.0))
    });
    let new = format!("{}/{:08x}", parent.context("the top")?, rng.next_u32());
    let mut bytes = vec![0; rng.random_range(1..20_000)];
    rng.fill_bytes(&mut bytes);
    match (rng.random_range(0..10), directory, file) {
        (0 | 1, ..) => drop(fs.mkdir(new, 0o750).await?),
        (2 | 3, Some(old), _) | (4, _, Some(old)) if !new.starts_with(&old) => {
            drop(fs.rename(old, new, RenameMode::NoReplace).await?)
        }
        (5, _, Some(old)) => drop(fs.unlink(old).await?),
        (6, _, Some(old)) => drop(fs.link(old, new).await?),
        (7 | 8, _, Some(old)) => {
            let file = fs.open_file(fs.stat(old).await?.inode.into()).await?;
            file.write(rng.random_range(0..20_000), bytes.into())
                .await?;
            file.flush().await?;
        }
        _ => drop(
            fs.write_file(new, bytes.into(), &WriteOptions::default())
                .await?,
        ),
    }
    Ok(())
}
