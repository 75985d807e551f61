//! Creates the namenodes of a new cluster from generated table files, for benchmarks whose state is
//! too large to build through the Raft log.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use cairn_daemon::identity::{DataDir, Uuid};

use crate::config::NamenodeConfig;
use crate::consensus::log_store::LogStore;
use crate::consensus::offline;
use crate::consensus::state::State;
use crate::server::{Doors, KIND, LAYOUT};
use crate::store::{Read, Txn};

/// The initial state of a cluster, which must be the same for all of its namenodes.
pub struct Preload<'a> {
    /// The id and address of each namenode.
    pub voters: &'a [(u64, String)],
    /// Files from [`crate::store::bulk::write_table`]. They are hard-linked and stay unchanged.
    pub tables: &'a [PathBuf],
    /// Founds the cluster and writes the remaining rows, as the log entry with the given index.
    pub found: &'a dyn Fn(&mut Txn, u64) -> anyhow::Result<()>,
}

impl Preload<'_> {
    /// Creates the directory of namenode `id` at `path`, which must not exist. Blocks the task.
    pub async fn create(&self, id: u64, path: &Path) -> anyhow::Result<()> {
        ensure!(!path.exists(), "{} already exists", path.display());
        let config = NamenodeConfig::new(path.to_owned());
        let Doors { disk, log, .. } = Doors::real(&config);
        let mut directory = DataDir::open(disk.clone(), path, KIND, LAYOUT, &mut rand::rng())?;
        let state = State::open(disk.clone(), path, config.store_options())?;
        let mut links = Vec::new();
        for table in self.tables {
            let link = path.join(format!("{}.sst", links.len()));
            std::fs::hard_link(table, &link)
                .with_context(|| format!("link {}", table.display()))?;
            links.push(link);
        }
        state.store().ingest(links)?;
        let mut log = LogStore::open(disk, &path.join("log"), log)?;
        offline::restart_group(&mut log, &state, id, self.voters, self.found).await?;
        let cluster = state.store().snapshot().cluster_record()?.cluster_id;
        directory.join_node(id)?;
        directory.join_cluster(Uuid(cluster.as_slice().try_into()?))?;
        Ok(())
    }
}
