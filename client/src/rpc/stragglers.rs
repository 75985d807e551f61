//! The datanodes that have lately held up this client's pipelines, and that new ones leave out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use cairn_protocol::messages::common::DatanodeAddress;
use cairn_protocol::messages::operation::ChunkGrant;
use tokio::time::Instant;

use crate::mutex::lock;

const AVOID_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Stragglers {
    /// Each with the time at which it was found.
    all: Mutex<Vec<(DatanodeAddress, Instant)>>,
    /// When a datanode could not be replaced, by its id, the replication and whether it was silent.
    /// Held during a trial allocation, so that the client's pipelines share its result.
    pub(crate) failed_trials: tokio::sync::Mutex<BTreeMap<(u64, usize, bool), Instant>>,
}

impl Stragglers {
    pub(crate) fn current(&self) -> Vec<DatanodeAddress> {
        let mut all = lock(&self.all);
        all.retain(|(_, found)| found.elapsed() < AVOID_FOR);
        all.iter().map(|it| it.0.clone()).collect()
    }

    /// Whether the datanode became a straggler after this time.
    pub(crate) fn is_newer(&self, datanode: u64, time: Instant) -> bool {
        lock(&self.all).iter().any(|(it, found)| {
            it.datanode == datanode && *found > time && found.elapsed() < AVOID_FOR
        })
    }

    pub(crate) fn add(&self, datanode: &DatanodeAddress, keeps_others: bool) {
        let mut all = lock(&self.all);
        all.retain(|(it, _)| keeps_others && it.datanode != datanode.datanode);
        all.push((datanode.clone(), Instant::now()));
    }
}

/// Whether a chunk has all its replicas, and no avoided datanode would add a rack or a host to it.
pub(crate) fn is_as_safe(
    grant: &ChunkGrant,
    replication: usize,
    avoided: &[DatanodeAddress],
) -> bool {
    let is_spread = |domain: fn(&DatanodeAddress) -> &str| {
        let used = BTreeSet::from_iter(grant.targets.iter().map(|it| domain(&it.datanode)));
        used.len() == grant.targets.len() || avoided.iter().all(|it| used.contains(domain(it)))
    };
    grant.targets.len() >= replication && is_spread(|it| &it.rack) && is_spread(|it| &it.host)
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::common::ReplicaTarget;

    use super::*;

    /// The host `a1` is in the rack `a`.
    fn is_safe(hosts: &str, avoided: &str) -> bool {
        let on = |host: &str| DatanodeAddress {
            host: host.to_owned(),
            rack: host[..1].to_owned(),
            ..DatanodeAddress::default()
        };
        let targets = hosts.split(' ').map(|host| ReplicaTarget {
            datanode: on(host),
            ..ReplicaTarget::default()
        });
        is_as_safe(
            &ChunkGrant {
                targets: targets.collect(),
                ..ChunkGrant::default()
            },
            3,
            &[on(avoided)],
        )
    }

    #[test]
    fn avoiding_a_datanode_costs_no_replica_rack_or_host() {
        assert!(
            is_safe("a1 b1 c1", "d1") && is_safe("a1 a2 b1", "b2") && is_safe("a1 a1 a1", "a1")
        );
        assert!(!is_safe("a1 b1", "a2"));
        assert!(!is_safe("a1 a2 b1", "c1"));
        assert!(!is_safe("a1 a1 a2", "a3"));
    }
}
