//! Where the fragments of a stripe may be: one on a datanode, and at most M on a host or in a rack.

use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::storage::Code;

use crate::redundancy::Place;

/// A datanode with its failure domains.
pub(crate) type Site = (DatanodeId, Place);

/// The kinds of failure domain of which the cluster has several. Dead datanodes count, so that
/// losing a rack does not lift the limit on racks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Domains {
    pub has_hosts: bool,
    pub has_racks: bool,
}

/// By how many fragments each limit is exceeded, the most harmful first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Excess {
    datanode: usize,
    host: usize,
    rack: usize,
}

impl Excess {
    pub fn is_zero(self) -> bool {
        self == Self::default()
    }

    /// Whether no limit is exceeded by more than in `other`.
    pub fn is_within(self, other: Self) -> bool {
        self.datanode <= other.datanode && self.host <= other.host && self.rack <= other.rack
    }
}

impl Domains {
    pub fn of(mut places: impl Iterator<Item = Place> + Clone) -> Self {
        let first = places.next().unwrap_or_default();
        Self {
            has_hosts: places.clone().any(|it| it.host != first.host),
            has_racks: places.any(|it| it.rack != first.rack),
        }
    }

    /// The excess of a fragment at `site`, if the other fragments are at `others`.
    pub fn excess(self, code: Code, (id, place): Site, others: &[Site]) -> Excess {
        let over = |count: usize| (count + 1).saturating_sub(code.parity as usize);
        Excess {
            datanode: others.iter().filter(|it| it.0 == id).count(),
            host: over(
                others
                    .iter()
                    .filter(|it| self.has_hosts && it.1.host == place.host)
                    .count(),
            ),
            rack: over(
                others
                    .iter()
                    .filter(|it| self.has_racks && it.1.rack == place.rack)
                    .count(),
            ),
        }
    }

    /// How many fragments fit on these sites, up to K + M.
    pub fn capacity(self, code: Code, sites: impl Iterator<Item = Site>) -> usize {
        let mut chosen = Vec::new();
        for site in sites {
            if chosen.len() == code.width() {
                break;
            }
            chosen.extend(self.excess(code, site, &chosen).is_zero().then_some(site));
        }
        chosen.len()
    }
}
