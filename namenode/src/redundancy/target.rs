//! The margin that a chunk should have in a topology, and the placements that give it.
//!
//! A stripe survives `n` losses if no domain has more than `M / n` of its fragments. Such limits can
//! be met one fragment at a time, so placement and moves need no search.

use cairn_protocol::messages::storage::{Code, StorageClass};

use super::margin::PIECES_MAX;
use super::{Margin, Site};
use crate::store::records::ChunkRecord;

/// The largest M.
const PARITY_MAX: usize = 4;

/// How many fragments fit on some datanodes, by the limit per rack and per host. Limit 0 is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Capacity([[u8; PARITY_MAX + 1]; PARITY_MAX + 1]);

impl Capacity {
    fn of(sites: impl Iterator<Item = Site> + Clone) -> Self {
        use std::array::from_fn;
        Self(from_fn(|rack| {
            from_fn(|host| count_fitting((rack, host), sites.clone(), PIECES_MAX) as u8)
        }))
    }

    fn at(&self, (rack, host): (usize, usize)) -> usize {
        self.0[rack.min(PARITY_MAX)][host.min(PARITY_MAX)].into()
    }
}

/// By how many one more fragment would exceed a limit, beside `count` others.
fn over(limit: usize, count: usize) -> usize {
    match limit {
        0 => 0,
        _ => (count + 1).saturating_sub(limit),
    }
}

fn count_fitting(
    (per_rack, per_host): (usize, usize),
    sites: impl Iterator<Item = Site>,
    most: usize,
) -> usize {
    let mut chosen = Vec::new();
    for (_, place) in sites {
        let (in_rack, on_host) = place.crowding(&chosen);
        chosen.extend((over(per_rack, in_rack) + over(per_host, on_host) == 0).then_some(place));
        if chosen.len() == most {
            break;
        }
    }
    chosen.len()
}

/// All that targets depend on. It stops changing once a cluster has 16 racks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Domains {
    all: Capacity,
    classes: [Capacity; 2],
}

impl Domains {
    /// `members` includes dead datanodes, so that losing a rack does not lower a target.
    pub fn of(members: &[(Site, StorageClass)]) -> Self {
        let capacity = |class: StorageClass| {
            Capacity::of(
                members
                    .iter()
                    .filter(move |it| class.admits(it.1))
                    .map(|it| it.0),
            )
        };
        Self {
            all: capacity(StorageClass::Any),
            classes: [StorageClass::Ssd, StorageClass::Hdd].map(capacity),
        }
    }

    /// The target of a replicated or coded chunk.
    pub fn target(&self, record: &ChunkRecord) -> Target {
        record.stripe.map_or_else(
            || self.replicated(record.replication),
            |it| self.coded(it.code),
        )
    }

    pub fn replicated(&self, replication: u32) -> Target {
        let losses = |domains: usize| domains.min(replication as usize).saturating_sub(1) as u8;
        Target {
            needed: 1,
            margin: Margin {
                datanodes: losses(usize::MAX),
                hosts: losses(self.all.at((0, 1))),
                racks: losses(self.all.at((1, 0))),
            },
        }
    }

    /// Racks rank before hosts. A stripe leaves its class of datanode only to survive one loss.
    pub fn coded(&self, code: Code) -> Target {
        let is_possible = |target: &Target| {
            let fits = |it: &Capacity| it.at(target.limits()) >= code.width();
            let mut classes = self
                .classes
                .iter()
                .filter(|it| it.at((0, 0)) >= code.width());
            fits(&self.all)
                && (target.margin.racks.max(target.margin.hosts) <= 1 || classes.all(fits))
        };
        let descending = || (0..=code.parity as u8).rev();
        let mut targets = descending()
            .flat_map(|racks| descending().map(move |hosts| Target::coded(code, hosts, racks)));
        targets
            .find(is_possible)
            .unwrap_or(Target::coded(code, 0, 0))
    }

    /// The least that a new stripe must survive: one host and one rack, where there are several.
    pub fn minimum(&self, code: Code) -> Target {
        let Margin { hosts, racks, .. } = self.replicated(2).margin;
        Target::coded(code, hosts, racks)
    }
}

/// What one chunk should survive.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Target {
    /// K, or 1 for a replicated chunk.
    pub needed: usize,
    pub margin: Margin,
}

impl Target {
    fn coded(code: Code, hosts: u8, racks: u8) -> Self {
        Self {
            needed: code.data as usize,
            margin: Margin {
                datanodes: code.parity as u8,
                hosts,
                racks,
            },
        }
    }

    /// The most fragments in one rack, and on one host.
    fn limits(self) -> (usize, usize) {
        let limit = |losses| usize::from(self.margin.datanodes.checked_div(losses).unwrap_or(0));
        (limit(self.margin.racks), limit(self.margin.hosts))
    }

    /// The excess of a fragment at `site`, if the other fragments are at `others`.
    pub fn excess(self, (id, place): Site, others: &[Site]) -> Excess {
        let (per_rack, per_host) = self.limits();
        let in_rack = others.iter().filter(|it| it.1.rack == place.rack).count();
        let on_host = others.iter().filter(|it| it.1.host == place.host).count();
        let over_parity =
            |limit: usize, count| over(limit.min(1) * usize::from(self.margin.datanodes), count);
        Excess([
            others.iter().filter(|it| it.0 == id).count(),
            over_parity(per_host, on_host),
            over_parity(per_rack, in_rack),
            over(per_rack, in_rack),
            over(per_host, on_host),
        ])
    }

    /// How many fragments fit on these datanodes, up to K + M.
    pub fn capacity(self, sites: impl Iterator<Item = Site>) -> usize {
        count_fitting(
            self.limits(),
            sites,
            self.needed + usize::from(self.margin.datanodes),
        )
    }
}

/// By how many fragments each limit is exceeded, the most harmful first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Excess([usize; 5]);

impl Excess {
    pub fn is_zero(self) -> bool {
        self == Self::default()
    }

    /// Whether no limit is exceeded by more than in `other`.
    pub fn is_within(self, other: Self) -> bool {
        self.0.iter().zip(other.0).all(|(own, other)| *own <= other)
    }
}

#[cfg(test)]
mod tests {
    use super::{Domains, Margin, StorageClass};
    use crate::redundancy::Place;

    #[test]
    fn the_target_is_the_best_that_the_topology_allows() {
        // Datanodes in all, per host, per rack and of class ssd; then the hosts and racks survived.
        for ((count, per_host, per_rack, ssds), replicated, coded) in [
            ((9, 9, 9, 0), (0, 0), (0, 0)),
            ((9, 1, 3, 0), (2, 2), (3, 1)),
            ((9, 3, 9, 0), (2, 0), (1, 0)),
            ((10, 1, 9, 0), (2, 1), (3, 0)),
            ((30, 1, 3, 0), (2, 2), (3, 3)),
            ((30, 1, 3, 9), (2, 2), (3, 1)),
        ] {
            let domains = Domains::of(&Vec::from_iter((0..count).map(|id| {
                let place = Place {
                    host: id / per_host,
                    rack: id / per_rack,
                };
                (
                    ((id as u64).into(), place),
                    if id < ssds {
                        StorageClass::Ssd
                    } else {
                        StorageClass::Hdd
                    },
                )
            })));
            let pair = |it: Margin| (it.hosts, it.racks);
            assert_eq!(pair(domains.replicated(3).margin), replicated);
            assert_eq!(pair(domains.coded("rs-6-3".parse().unwrap()).margin), coded);
        }
    }
}
