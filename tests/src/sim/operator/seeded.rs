//! Draws a cluster with uneven hosts, racks and disks, and the steps of its operator.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cairn_protocol::ErrorCode;
use cairn_protocol::messages::admin::DatanodeAdminState as State;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::checks::{DETECTION, reported_margin};
use super::disks::RESERVE_BYTES;
use super::oracle::{Domains, Nodes, Shape, indexes};
use super::{Operator, REPLICAS, options};
use crate::sim::cluster::{Cluster, Stop};
use crate::sim::run::Report;
use crate::sim::trace::Trace;

/// K and K + M.
const CODES: [(u32, u32); 5] = [(2, 3), (2, 4), (3, 5), (4, 6), (6, 9)];

/// Runs the operator of one seed for this many steps.
pub fn run_operator(seed: u64, steps: u32) -> Report {
    let (trace, mut rng) = (Trace::default(), StdRng::seed_from_u64(seed));
    let (count, rack_count) = (rng.random_range(6..=15), rng.random_range(1..=5_usize));
    let (mut hosts, mut racks) = (vec![0], vec![0]);
    for index in 1..count {
        let shares_host = rng.random_bool(0.35);
        hosts.push(if shares_host { hosts[index - 1] } else { index });
        racks.push(if shares_host {
            racks[index - 1]
        } else {
            rng.random_range(0..rack_count)
        });
    }
    let domains = Domains::new(&hosts, &racks);
    let mut shapes = Vec::from(CODES.map(|(needed, width)| Shape { needed, width }));
    shapes.retain(|it| {
        let target = domains.target(*it, (1 << count) - 1);
        target.is_some_and(|it| (0..3).all(|level| it[level] > 0 || domains.0[level].len() == 1))
    });
    let first = *shapes.choose(&mut rng).unwrap_or(&REPLICAS);
    shapes.push(REPLICAS);
    let mut options = options(hosts, racks);
    options.datanode_dead_after = Duration::from_secs(rng.random_range(4..=12));
    options.balance_threshold = if rng.random_bool(0.5) { 10 } else { 100 };
    trace.event(format!("operator {seed}: {options:?}"));
    let mut cluster = match Cluster::new(seed, options, trace.clone()) {
        Ok(cluster) => cluster,
        Err(error) => return Report::new(&trace, Duration::ZERO, Err(error)),
    };
    let largest = if rng.random_bool(0.3) { 14 } else { 40 };
    for machine in &cluster.datanodes {
        machine
            .disk
            .set_capacity(RESERVE_BYTES + (rng.random_range(9..=largest) << 20));
    }
    let result = cluster.found().and_then(|()| {
        let mut operator = Operator::new(&mut cluster, first)?;
        (0..steps).try_for_each(|_| operator.step(&mut rng, &shapes))?;
        operator.finish(&mut rng)
    });
    Report::new(&trace, cluster.now(), result)
}

impl Operator<'_> {
    fn all(&self) -> Nodes {
        (1 << self.ids.len()) - 1
    }

    fn step(&mut self, rng: &mut StdRng, shapes: &[Shape]) -> Result<()> {
        let domains = &self.domains.0[rng.random_range(0..3_usize)];
        let (domain, index) = (
            *domains.choose(rng).context("no domain")?,
            rng.random_range(0..self.ids.len()),
        );
        match rng.random_range(0..16) {
            0..=2 => self.stop(domain),
            3 => self.start(domain),
            4..=5 => self.start(self.all()),
            6..=7 => self.stop_if_permitted(domain | 1 << index)?,
            8 => self.maintain(domain)?,
            9 => self.recommission(self.in_maintenance | domain)?,
            10 if self.members.count_ones() > 4 => {
                // The leader may act on the lower target before the reply arrives.
                let members = std::mem::take(&mut self.members);
                let is_leaving = self.set_state(index, State::Decommissioning)?;
                self.members = members & !(Nodes::from(is_leaving) << index);
                self.in_maintenance &= self.members;
            }
            11..=12 => {
                self.start(self.all());
                self.settle()?;
                if self.is_readable(self.running & !(1 << index))? {
                    self.replace_disk(index)?;
                }
            }
            13 => {
                if rng.random_bool(0.5) {
                    self.back_up()?;
                }
                self.set_policy(*shapes.choose(rng).context("no shape")?)?;
            }
            _ => {
                self.start(domain);
                self.pass(Duration::from_millis(rng.random_range(0..1500)))?;
                let leader = self.wait("a leader", Cluster::leader)?;
                self.cluster.stop_namenode(leader, Stop::Kill);
                self.cluster.start_machine(&format!("namenode-{leader}"));
            }
        }
        if rng.random_bool(0.5) {
            return self.settle().map(drop);
        }
        self.pass(Duration::from_millis(rng.random_range(0..9000)))?;
        self.status().map(drop)
    }

    fn back_up(&mut self) -> Result<()> {
        self.cluster.trace.event("backup");
        Ok(self.call(async |fs| {
            let backup = fs.begin_backup().await?.backup;
            fs.end_backup(backup, Some(Duration::from_secs(60))).await
        })??)
    }

    /// Returns whether the leader accepted the change.
    fn set_state(&mut self, index: usize, state: State) -> Result<bool> {
        let id = self.ids[index];
        let result = self.call(async move |fs| fs.set_datanode_state(id, state).await)?;
        self.cluster
            .trace
            .event(format!("{state:?} datanode-{index}: {result:?}"));
        match result {
            Err(error) if error.code() == ErrorCode::PreconditionFailed => Ok(false),
            result => Ok(result.map(|()| true)?),
        }
    }

    fn recommission(&mut self, nodes: Nodes) -> Result<()> {
        for index in indexes(nodes & (self.in_maintenance | !self.members)) {
            ensure!(
                self.set_state(index, State::InService)?,
                "recommissioning was refused"
            );
            self.detected = self.cluster.now() + DETECTION;
        }
        self.members |= nodes;
        self.in_maintenance &= !nodes;
        Ok(())
    }

    fn maintain(&mut self, nodes: Nodes) -> Result<()> {
        let mut accepted = 0;
        for index in indexes(nodes & self.members & !self.in_maintenance) {
            accepted |= Nodes::from(self.set_state(index, State::Maintenance)?) << index;
        }
        self.in_maintenance |= accepted;
        self.stop_with_permission(accepted)
    }

    fn stop_if_permitted(&mut self, nodes: Nodes) -> Result<()> {
        let ids = Vec::from_iter(indexes(nodes).map(|it| self.ids[it]));
        let risks = self.call(async move |fs| fs.ok_to_stop(&ids).await)??.risks;
        self.cluster
            .trace
            .event(format!("ok-to-stop {nodes:b}: {risks:?}"));
        if !risks.is_empty() {
            self.cluster.trace.tally("stops refused");
            return Ok(());
        }
        self.cluster.trace.tally("stops permitted");
        let is_change = nodes & self.running != 0;
        self.stop_with_permission(nodes)?;
        if is_change && self.files.len() < 10 {
            self.write("/hot", 50_000).context("check 4")?;
        }
        Ok(())
    }

    /// Check 4.
    fn stop_with_permission(&mut self, nodes: Nodes) -> Result<()> {
        let was_readable = nodes & self.running != 0 && self.is_readable(self.running)?;
        self.stop(nodes);
        if was_readable {
            self.read_all().context("check 4")?;
        }
        Ok(())
    }

    /// Heals the cluster, perhaps fills it, and then destroys as much as the leader says that it survives.
    fn finish(&mut self, rng: &mut StdRng) -> Result<()> {
        self.start(self.all());
        self.recommission(self.in_maintenance)?;
        if rng.random_bool(0.3) {
            // The hold of a backup ends meanwhile.
            self.pass(Duration::from_secs(60))?;
            self.settle()?;
            self.fill_and_delete(2 << 20, 0)?;
        }
        let margin =
            reported_margin(&self.settle()?).context("a healed cluster reports no margin")?;
        let level = rng.random_range(0..3_usize);
        self.stop(
            self.domains.0[level]
                .sample(rng, margin[level] as usize)
                .sum(),
        );
        self.read_all().context("check 2")
    }
}
