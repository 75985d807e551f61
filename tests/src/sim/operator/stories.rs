//! Sequences that every operator meets. Each cluster holds both replicas and stripes.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::oracle::{Nodes, Shape, indexes};
use super::{Operator, options};
use crate::sim::cluster::Cluster;
use crate::sim::options::Options;

const RS_6_3: Shape = Shape {
    needed: 6,
    width: 9,
};
const RS_2_1: Shape = Shape {
    needed: 2,
    width: 3,
};
const RACKS: [Nodes; 3] = [0o007, 0o070, 0o700];

pub(crate) fn three_racks() -> Options {
    options((0..9).collect(), (0..9).map(|it| it / 3).collect())
}

pub(crate) fn uneven_hosts() -> Options {
    options(vec![0, 0, 0, 1, 2], vec![0; 5])
}

pub(crate) fn three_hosts() -> Options {
    options(vec![0, 1, 2], vec![0; 3])
}

/// Deleted files return their space to a full cluster, also while one of its datanodes is down.
pub(crate) fn full_cluster_deletes(cluster: &mut Cluster) -> Result<()> {
    let mut operator = Operator::new(cluster, RS_2_1)?;
    for down in [0, 0b100] {
        operator.fill_and_delete(8 << 20, down)?;
        operator.settle()?;
    }
    Ok(())
}

/// A repaired rack returns, one datanode after another, and regains its spread without copies.
pub(crate) fn rack_returns(cluster: &mut Cluster) -> Result<()> {
    let mut operator = Operator::new(cluster, RS_6_3)?;
    let held: u64 = indexes(RACKS[0])
        .map(|it| operator.disks[it].used_bytes())
        .sum();
    operator.stop(RACKS[0]);
    operator.pass(Duration::from_secs(40))?;
    let before = operator.written_bytes;
    for index in indexes(RACKS[0]) {
        operator.start(1 << index);
        operator.pass(Duration::from_secs(2))?;
    }
    operator.settle()?;
    let copied = operator.written_bytes - before;
    ensure!(
        copied * 20 < held,
        "{copied} of the rack's {held} bytes were copied"
    );
    operator.stop(RACKS[1]);
    operator.read_all()
}

/// A repaired rack returns only after a second one is lost.
pub(crate) fn returned_rack_is_needed(cluster: &mut Cluster) -> Result<()> {
    let mut operator = Operator::new(cluster, RS_6_3)?;
    operator.stop(RACKS[0]);
    operator.pass(Duration::from_secs(40))?;
    operator.stop(RACKS[1]);
    ensure!(
        !operator.is_readable(operator.running)?,
        "the first rack is not needed"
    );
    operator.pass(Duration::from_secs(10))?;
    operator.start(RACKS[0]);
    operator.settle().map(drop)
}

/// Data that was repaired or written on one host spreads when the others return.
pub(crate) fn hosts_return(cluster: &mut Cluster) -> Result<()> {
    let mut operator = Operator::new(cluster, RS_2_1)?;
    for host in [0b01000, 0b10000] {
        operator.stop(host);
        operator.pass(Duration::from_secs(20))?;
    }
    operator.write("/hot", 100_000)?;
    operator.status()?;
    operator.start(0b11000);
    operator.settle()?;
    operator.stop(0b00111);
    operator.read_all()
}

/// Each disk is replaced as soon as the previous datanode is ready.
pub(crate) fn disks_are_replaced(cluster: &mut Cluster) -> Result<()> {
    let mut operator = Operator::new(cluster, RS_2_1)?;
    (0..5).try_for_each(|index| operator.replace_disk(index))?;
    operator.read_all()?;
    operator.settle().map(drop)
}
