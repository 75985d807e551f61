//! Replicas stay in three racks through a decommission, and return there after a rack's outage.

use anyhow::{Context, bail, ensure};
use cairn_namenode::store::records::ChunkRecord;
use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::admin::DatanodeAdminState;
use futures::FutureExt;

use super::super::cluster::Stop;
use super::super::options::Options;
use super::super::spread;
use super::replicas::write;
use super::stage::Stage;

const LOST_RACK: [usize; 2] = [2, 3];

pub(super) fn options() -> Options {
    Options {
        datanodes: 7,
        racks: vec![0, 0, 1, 1, 2, 2, 2],
        ..Options::plain()
    }
}

pub(super) fn rack_spread(stage: &mut Stage) -> anyhow::Result<()> {
    stage.pass(1_000)?;
    write(stage, "/c0/before", 1, 12 << 20)?;
    require_spread(stage, "writing")?;

    // The fuller datanode of the first rack has more replicas than its neighbour can copy at once.
    let fuller = usize::from(stage.replicas_on(1)?.len() > stage.replicas_on(0)?.len());
    let leaving = id_of(stage, fuller)?;
    stage.act(move |fs| async move {
        fs.set_datanode_state(leaving, DatanodeAdminState::Decommissioning)
            .await?;
        Ok(())
    })?;
    let mut absent = vec![leaving.0];
    wait_until_replaced(stage, &absent)?;
    require_spread(stage, "a decommission")?;

    for index in LOST_RACK {
        absent.push(id_of(stage, index)?.0);
        stage.cluster.stop_datanode(index, Stop::Kill);
    }
    wait_until_replaced(stage, &absent)?;
    write(stage, "/c0/during", 2, 3 << 20)?;
    let misplaced = spread::misplaced(&mut stage.cluster)?;
    ensure!(!misplaced.is_empty(), "the outage misplaced no chunk");
    stage.cluster.start_all();
    spread::wait_until_restored(&mut stage.cluster)?;
    stage.finish()?;
    require_spread(stage, "the removal of surplus replicas")
}

/// Does not wait, so that a later move cannot hide a wrong placement.
fn require_spread(stage: &mut Stage, after: &str) -> anyhow::Result<()> {
    let misplaced = spread::misplaced(&mut stage.cluster)?;
    ensure!(
        misplaced.is_empty(),
        "misplaced after {after}: {misplaced:?}"
    );
    Ok(())
}

/// Waits until every chunk in use has all its replicas on other datanodes than these.
fn wait_until_replaced(stage: &mut Stage, absent: &[u64]) -> anyhow::Result<()> {
    let is_replaced = |record: &ChunkRecord| {
        let others = record
            .replicas
            .iter()
            .filter(|it| !absent.contains(&it.datanode));
        record.live_bytes == 0 || others.count() >= record.replication as usize
    };
    for _ in 0..4_000 {
        if stage.chunks()?.values().all(is_replaced) {
            return Ok(());
        }
        stage.pass(10)?;
    }
    bail!("the replicas of datanodes {absent:?} were not replaced")
}

fn id_of(stage: &Stage, datanode: usize) -> anyhow::Result<DatanodeId> {
    let running = stage.cluster.datanodes[datanode].running.borrow();
    let running = running.as_ref().context("the datanode runs")?;
    let id = running.registered().now_or_never();
    id.context("the datanode has registered")
}
