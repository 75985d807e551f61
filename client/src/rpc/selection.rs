//! Chooses the order in which a read tries the replicas of a chunk.
//!
//! Among equally near replicas, all clients prefer the same one, by rendezvous hashing of the chunk
//! id. A chunk then occupies the page cache of one datanode instead of all. A client that already
//! has many requests in flight at that datanode spills over to the next. Sequential reads move on to
//! the next replica with each stretch of the chunk, so that one reader uses all of its disks.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use cairn_protocol::limits::STRETCH_BYTES;
use cairn_protocol::messages::common::DatanodeAddress;
use cairn_protocol::messages::query::{ChunkLocation, rendezvous_weight};
use cairn_protocol::rpc::is_own_address;

use super::latencies::Latencies;
use crate::mutex::lock;
use crate::rpc::datanodes::{Datanodes, ReadKind};

/// Requests in flight at one datanode before the next replica takes its turn.
const SPILL_REQUESTS: usize = 16;

/// The replicas of a chunk: the preferred ones, then the doubtful ones, then the bad ones.
#[derive(Debug)]
pub(crate) struct ReplicaSet {
    datanodes: Vec<DatanodeAddress>,
    preferred_count: usize,
    /// Preferred and doubtful ones together.
    usable_count: usize,
}

impl ReplicaSet {
    /// Leaves out replicas without an address. If the namenode does not say which replicas are
    /// equally good, its order stays.
    pub(crate) fn new(chunk: &ChunkLocation, addresses: &BTreeMap<u64, &DatanodeAddress>) -> Self {
        let mut ids = chunk.datanodes.clone();
        let equal_count = ids.len().min(chunk.preferred_count as usize);
        ids[..equal_count].sort_by_key(|&id| Reverse(rendezvous_weight(chunk.chunk, id)));
        let doubtful = match equal_count {
            0 => &[][..],
            count => &chunk.datanodes[count..],
        };
        ids.retain(|id| addresses.contains_key(id));
        ids.sort_by_key(|id| chunk.bad.contains(id));
        let usable = || ids.iter().filter(|id| !chunk.bad.contains(id));
        Self {
            preferred_count: usable().filter(|id| !doubtful.contains(id)).count(),
            usable_count: usable().count(),
            datanodes: ids.iter().map(|id| addresses[id].clone()).collect(),
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &DatanodeAddress> {
        self.datanodes.iter()
    }
}

/// What this client's reads know about datanodes, by id. The locks are held for one look-up.
#[derive(Default)]
pub(crate) struct ReplicaSelector {
    /// Has no entry for an idle datanode.
    in_flight: Mutex<BTreeMap<u64, usize>>,
    latencies: Latencies,
}

/// Counts as a request in flight until it is dropped.
pub(crate) struct RequestGuard<'a> {
    selector: &'a ReplicaSelector,
    datanode: u64,
}

impl ReplicaSelector {
    /// A datanode whose bulk reads take less than `slow_min` never counts as slow.
    pub(crate) fn new(slow_min: Duration) -> Self {
        Self {
            latencies: Latencies::new(slow_min),
            ..Self::default()
        }
    }

    /// Records a reply, and returns the time that it took after it had left the queue.
    pub(crate) fn note_latency(&self, datanode: u64, kind: ReadKind, time: Duration) -> Duration {
        let time = self.silence(datanode, kind, time);
        self.latencies.note(datanode, kind, time);
        time
    }

    /// How much of its wait a read has not spent behind the reader's own earlier ones.
    pub(crate) fn silence(&self, datanode: u64, kind: ReadKind, waited: Duration) -> Duration {
        match kind {
            ReadKind::Sequential => waited.min(self.latencies.since_bulk_reply(datanode)),
            ReadKind::Small | ReadKind::Bulk => waited,
        }
    }

    /// Bad replicas come last, and before them those that just failed or are slow, then doubtful
    /// ones. Of the others, a local replica comes first.
    pub(crate) fn order<'a>(
        &self,
        datanodes: &Datanodes,
        replicas: &'a ReplicaSet,
        kind: ReadKind,
        offset_in_chunk: u64,
    ) -> Vec<&'a DatanodeAddress> {
        let stretch = match kind {
            ReadKind::Sequential => offset_in_chunk / STRETCH_BYTES,
            ReadKind::Small | ReadKind::Bulk => 0,
        };
        let host = datanodes.host();
        let preferred = replicas.datanodes[..replicas.preferred_count].iter();
        let responsive = preferred.filter(|it| !datanodes.is_avoided(&it.address));
        let slow = self
            .latencies
            .slow_among(responsive.map(|it| it.datanode), kind);
        self.order_by(replicas, host, stretch as usize, |it| {
            slow.contains(&it.datanode) || datanodes.is_avoided(&it.address)
        })
    }

    fn order_by<'a>(
        &self,
        replicas: &'a ReplicaSet,
        host: &str,
        stretch: usize,
        is_avoided: impl Fn(&DatanodeAddress) -> bool,
    ) -> Vec<&'a DatanodeAddress> {
        let mut ordered: Vec<_> = replicas.iter().enumerate().collect();
        ordered[..replicas.preferred_count].rotate_left(stretch % replicas.preferred_count.max(1));
        ordered.sort_by_cached_key(|&(index, datanode)| {
            let is_bad = index >= replicas.usable_count;
            let doubt = (index + 1).saturating_sub(replicas.preferred_count);
            let is_remote = host.is_empty() || datanode.host != host;
            let requests = lock(&self.in_flight).get(&datanode.datanode).copied();
            let load = requests.unwrap_or(0) / SPILL_REQUESTS;
            (
                is_bad,
                is_avoided(datanode),
                doubt,
                is_remote,
                load,
                !is_own_address(&datanode.address),
            )
        });
        ordered.into_iter().map(|(_, datanode)| datanode).collect()
    }

    pub(crate) fn begin_request(&self, datanode: u64) -> RequestGuard<'_> {
        *lock(&self.in_flight).entry(datanode).or_default() += 1;
        RequestGuard {
            selector: self,
            datanode,
        }
    }
}

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        let mut in_flight = lock(&self.selector.in_flight);
        match in_flight.get_mut(&self.datanode) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(in_flight.remove(&self.datanode)),
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::common::DatanodeAddress;
    use cairn_protocol::messages::query::ChunkLocation;

    use super::{ReplicaSelector, ReplicaSet, SPILL_REQUESTS};

    fn replicas(chunk: u64, ids: &[u64], preferred_count: u32, bad: &[u64]) -> ReplicaSet {
        let address = |&datanode: &u64| DatanodeAddress {
            datanode,
            host: format!("host{datanode}"),
            ..DatanodeAddress::default()
        };
        let addresses: Vec<_> = ids.iter().map(address).collect();
        let location = ChunkLocation {
            chunk,
            datanodes: ids.to_vec(),
            preferred_count,
            bad: bad.to_vec(),
            ..ChunkLocation::default()
        };
        ReplicaSet::new(&location, &ids.iter().copied().zip(&addresses).collect())
    }

    fn order(selector: &ReplicaSelector, replicas: &ReplicaSet, host: &str) -> Vec<u64> {
        let ordered = selector.order_by(replicas, host, 0, |_| false);
        ordered.iter().map(|it| it.datanode).collect()
    }

    #[test]
    fn the_choice_depends_on_the_chunk_alone_and_spreads_evenly() {
        let selector = ReplicaSelector::default();
        let mut firsts = [0; 3];
        for chunk in 1..=3000 {
            let chosen = order(&selector, &replicas(chunk, &[1, 2, 3], 3, &[]), "");
            let shuffled = replicas(chunk, &[3, 1, 2], 3, &[]);
            assert_eq!(order(&selector, &shuffled, ""), chosen);
            firsts[chosen[0] as usize - 1] += 1;
        }
        assert_eq!(firsts, [1003, 1021, 976]);
    }

    #[test]
    fn doubtful_and_bad_replicas_stay_last_even_if_they_are_local() {
        let selector = ReplicaSelector::default();
        for chunk in 1..20 {
            let set = replicas(chunk, &[1, 2, 3, 4, 5], 2, &[5]);
            for host in ["", "host4", "host5"] {
                assert_eq!(order(&selector, &set, host)[2..], [3, 4, 5]);
            }
            assert_eq!(order(&selector, &set, "host2")[0], 2);
        }
    }

    #[test]
    fn successive_stretches_go_to_different_good_replicas() {
        let (selector, set) = (
            ReplicaSelector::default(),
            replicas(7, &[1, 2, 3, 4], 3, &[]),
        );
        let first = |stretch| selector.order_by(&set, "", stretch, |_| false)[0].datanode;
        let mut firsts = [0, 1, 2].map(first);
        assert_eq!([3, 4, 5].map(first), firsts);
        firsts.sort_unstable();
        assert_eq!(firsts, [1, 2, 3]);
    }

    #[test]
    fn the_order_of_an_old_namenode_stays() {
        let selector = ReplicaSelector::default();
        for chunk in 1..20 {
            let set = replicas(chunk, &[3, 1, 2], 0, &[]);
            assert_eq!(order(&selector, &set, ""), [3, 1, 2]);
            assert_eq!(order(&selector, &set, "host2"), [2, 3, 1]);
        }
    }

    #[test]
    fn reads_spill_over_under_load_and_return_afterwards() {
        let selector = ReplicaSelector::default();
        let set = replicas(7, &[1, 2, 3], 2, &[]);
        let idle = order(&selector, &set, "");
        let begin = |_| selector.begin_request(idle[0]);
        let mut requests: Vec<_> = (0..SPILL_REQUESTS).map(begin).collect();
        assert_eq!(order(&selector, &set, ""), [idle[1], idle[0], 3]);
        requests.pop();
        assert_eq!(order(&selector, &set, ""), idle);
    }
}
