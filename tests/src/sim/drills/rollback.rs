//! A namenode is restored from an older copy of its directory.
//!
//! Raft is safe only if no election depends on what that namenode has forgotten. Other faults may cause an election at any time, so
//! the namenode stays off until all others have applied an entry that is newer than its whole log. The leader still believes that it
//! has the entries that it acknowledged.

use std::time::Duration;

use cairn_client::FileSystem;
use cairn_namenode::namespace::query;
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::query::{QueryKind, Stat};
use rand::RngExt;
use rand::rngs::StdRng;

use super::insist;
use crate::sim::cluster::{Cluster, Stop};
use crate::sim::image::Image;
use crate::sim::options::Options;

/// The operator creates it once the namenode is off.
const MARKER: &str = "/rollback-marker";

pub(super) struct Rollback {
    namenode: usize,
    copy_at: Duration,
    stop_at: Duration,
    /// The log and the state.
    copy: Option<(Image, Image)>,
    phase: Phase,
}

enum Phase {
    Running,
    /// Waits until the others have applied the marker.
    Stopped,
    Restored,
    /// Another fault started the namenode too early.
    Abandoned,
}

impl Rollback {
    pub(super) fn draw(rng: &mut StdRng, options: &Options, window: Duration) -> Self {
        let copy_at = window.mul_f64(rng.random_range(0.0..0.3));
        Self {
            namenode: rng.random_range(0..options.namenodes),
            copy_at,
            stop_at: copy_at + window.mul_f64(rng.random_range(0.05..0.5)),
            copy: None,
            phase: Phase::Running,
        }
    }

    pub(super) fn happened(&self) -> bool {
        matches!(self.phase, Phase::Restored)
    }

    pub(super) fn advance(&mut self, cluster: &mut Cluster, now: Duration) -> anyhow::Result<()> {
        if now <= self.copy_at {
            return Ok(());
        }
        let machine = cluster.namenodes[self.namenode].clone();
        let Some((log, state)) = &self.copy else {
            // RocksDB's threads would change the files during the copy.
            cluster.stop_namenode(self.namenode, Stop::Kill);
            self.copy = Some((machine.log_image()?, machine.state_image()?));
            cluster.start_machine(&machine.name);
            return Ok(());
        };
        let others = || (0..cluster.options.namenodes).filter(|it| *it != self.namenode);
        match &self.phase {
            Phase::Running if now >= self.stop_at => {
                cluster.stop_namenode(self.namenode, Stop::Kill);
                create_marker(cluster);
                self.phase = Phase::Stopped;
            }
            Phase::Stopped if cluster.sim.is_host_running(&*machine.name) => {
                self.phase = Phase::Abandoned;
            }
            Phase::Stopped if others().all(|it| has_marker(cluster, it)) => {
                machine.restore_log(log)?;
                machine.restore_state(state)?;
                let event = format!("{} is rolled back", machine.name);
                cluster.trace.event(event);
                cluster.start_machine(&machine.name);
                self.phase = Phase::Restored;
            }
            _ => {}
        }
        Ok(())
    }
}

fn create_marker(cluster: &mut Cluster) {
    let config = cluster.client_config("restoring-operator");
    cluster.client("restoring-operator", async move {
        insist(async || {
            let fs = FileSystem::connect(config.clone()).await?;
            match fs.mkdir(MARKER, 0o755).await {
                Err(error) if error.code() != ErrorCode::AlreadyExists => Err(error),
                _ => Ok(()),
            }
        })
        .await;
        Ok(())
    });
}

fn has_marker(cluster: &Cluster, namenode: usize) -> bool {
    let (location, follow) = (Location::path(MARKER), false);
    let stat = QueryKind::Stat(Stat { location, follow });
    let store = cluster.store(namenode);
    store.is_some_and(|store| query(&store.snapshot(), &Caller::default(), &stat).is_ok())
}
