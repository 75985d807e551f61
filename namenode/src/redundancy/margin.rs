//! How many further datanodes, hosts and racks a chunk can lose and still be read (ADR 40).

use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::storage::FaultTolerance;

use super::{Condition, Place, Site, Target};
use crate::store::records::{ChunkRecord, ReplicaRecord};

/// The fragments of the widest code.
pub(super) const PIECES_MAX: usize = 16;
/// Further replicas are ignored, which can only understate a margin.
const REPLICAS_MAX: usize = u64::BITS as usize;

/// A number of losses of each kind. Data survives any one of them, not their sum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Margin {
    pub datanodes: u8,
    pub hosts: u8,
    pub racks: u8,
}

impl Margin {
    /// The margin of data that any `needed` distinct pieces restore; `None` if it has fewer.
    ///
    /// Each replica comes with the index of its piece. A replicated chunk is one piece.
    pub fn of(
        needed: usize,
        replicas: impl Iterator<Item = (usize, Site)> + Clone,
    ) -> Option<Self> {
        let losses = |domain: fn(Site) -> u64| {
            survivable_losses(
                needed,
                replicas.clone().map(|(piece, site)| (piece, domain(site))),
            )
        };
        Some(Self {
            datanodes: losses(|(id, _)| id.0)?,
            hosts: losses(|(_, place)| place.host as u64)?,
            racks: losses(|(_, place)| place.rack as u64)?,
        })
    }

    /// The lower number of each kind.
    pub fn least(self, other: Self) -> Self {
        Self {
            datanodes: self.datanodes.min(other.datanodes),
            hosts: self.hosts.min(other.hosts),
            racks: self.racks.min(other.racks),
        }
    }

    pub fn reaches(self, target: Self) -> bool {
        self.least(target) == target
    }

    /// Whether one loss is fatal, of a kind that the target survives.
    pub fn is_at_risk(self, target: Self) -> bool {
        !self.reaches(target.least(Self {
            datanodes: 1,
            hosts: 1,
            racks: 1,
        }))
    }

    /// A lower bound of what is left without these datanodes, wherever the replicas are.
    pub fn without(self, lost: &[Site]) -> Option<Self> {
        let left = |margin: u8, domain: fn(&Site) -> u64| {
            let count = std::collections::BTreeSet::from_iter(lost.iter().map(domain)).len();
            margin.checked_sub(count.try_into().ok()?)
        };
        let hosts = left(self.hosts, |it| it.1.host as u64);
        let racks = left(self.racks, |it| it.1.rack as u64);
        Some(Self {
            datanodes: left(self.datanodes, |it| it.0.0).max(hosts).max(racks)?,
            hosts: hosts.unwrap_or(0),
            racks: racks.unwrap_or(0),
        })
    }
}

impl From<Margin> for FaultTolerance {
    fn from(margin: Margin) -> Self {
        let mut wire = Self::default();
        [wire.datanodes, wire.hosts, wire.racks] =
            [margin.datanodes, margin.hosts, margin.racks].map(u32::from);
        wire
    }
}

fn survivable_losses(needed: usize, replicas: impl Iterator<Item = (usize, u64)>) -> Option<u8> {
    // For each piece, one bit for every domain that holds it.
    let (mut pieces, mut piece_count) = ([0_u64; PIECES_MAX], 0);
    let (mut domains, mut domain_count) = ([0; REPLICAS_MAX], 0);
    for (piece, domain) in replicas.take(REPLICAS_MAX) {
        let known = domains[..domain_count].iter().position(|it| *it == domain);
        let bit = known.unwrap_or(domain_count);
        domains[bit] = domain;
        *pieces.get_mut(piece)? |= 1 << bit;
        (domain_count, piece_count) = (domain_count.max(bit + 1), piece_count.max(piece + 1));
    }
    fewest_fatal_losses(&pieces[..piece_count], needed, 0, 0).checked_sub(1)
}

/// The size of the smallest superset of `lost` that leaves fewer than `needed` pieces.
///
/// Among pieces that have one domain left, the fullest domains are the worst to lose. The search
/// branches only on the pieces from `start` on that have several, at most M + 1 levels deep.
fn fewest_fatal_losses(pieces: &[u64], needed: usize, lost: u64, start: usize) -> u8 {
    let left = pieces.iter().map(|it| it & !lost);
    let (mut count, mut losses) = (
        left.clone().filter(|it| *it != 0).count(),
        lost.count_ones() as u8,
    );
    if count < needed {
        return losses;
    }
    let (mut loads, mut domain_count) = ([0_u8; REPLICAS_MAX], 0);
    for only in left.clone().filter(|it| it.is_power_of_two()) {
        let domain = only.trailing_zeros() as usize;
        loads[domain] += 1;
        domain_count = domain_count.max(domain + 1);
    }
    while count >= needed
        && let Some(load @ 1..) = loads[..domain_count].iter_mut().max()
    {
        (count, losses) = (count - usize::from(std::mem::take(load)), losses + 1);
    }
    let duplicated = left
        .enumerate()
        .skip(start)
        .filter(|it| it.1.count_ones() > 1);
    duplicated
        .map(|(index, domains)| fewest_fatal_losses(pieces, needed, lost | domains, index + 1))
        .fold(if count < needed { losses } else { u8::MAX }, u8::min)
}

/// One replica of a chunk or of one of its fragments.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Holding {
    pub piece: usize,
    pub datanode: DatanodeId,
    pub condition: Condition,
}

impl Holding {
    fn located(&self) -> (usize, Site) {
        (self.piece, (self.datanode, self.condition.place))
    }
}

/// All replicas of a replicated chunk or of a stripe, with the margin that they should give.
#[derive(Clone, Debug)]
pub(crate) struct Holdings {
    pub target: Target,
    pub replicas: Vec<Holding>,
}

impl Holdings {
    /// `pieces` has the records of a stripe's fragments, or that of a replicated chunk.
    pub fn of(
        target: Target,
        pieces: &[ChunkRecord],
        condition: impl Fn(&ReplicaRecord) -> Condition,
    ) -> Self {
        let mut replicas = Vec::new();
        for (piece, record) in pieces.iter().enumerate() {
            replicas.extend(record.replicas.iter().map(|it| Holding {
                piece,
                datanode: it.datanode.into(),
                condition: condition(it),
            }));
        }
        Self { target, replicas }
    }

    /// The margin that only some of the replicas give.
    pub fn margin_of(&self, counts: impl Fn(&Holding) -> bool) -> Option<Margin> {
        Margin::of(
            self.target.needed,
            self.replicas
                .iter()
                .filter(|it| counts(it))
                .map(Holding::located),
        )
    }

    pub fn margin(&self) -> Option<Margin> {
        self.margin_of(|it| it.condition.is_live())
    }

    pub fn is_at_risk(&self) -> bool {
        self.margin()
            .is_some_and(|it| it.is_at_risk(self.target.margin))
    }

    /// Whether the replicas that stay reach the target.
    pub fn is_spread(&self) -> bool {
        let margin = self.margin_of(|it| it.condition.is_staying());
        margin.is_some_and(|it| it.reaches(self.target.margin))
    }

    /// Tests whether one more replica of a replicated chunk, at some place, would raise its margin.
    pub fn spread_test(&self) -> impl Fn(Place) -> bool {
        let (margin, target) = (
            self.margin_of(|it| it.condition.is_staying())
                .unwrap_or_default(),
            self.target.margin,
        );
        let staying = self.replicas.iter().filter(|it| it.condition.is_staying());
        let places = Vec::from_iter(staying.map(|it| it.condition.place));
        move |place| {
            let (in_rack, on_host) = place.crowding(&places);
            (in_rack == 0 && margin.racks < target.racks)
                || (on_host == 0 && margin.hosts < target.hosts)
        }
    }

    /// Whether a replica of `piece` at `site` would bring those that `count` closer to the target.
    fn is_raised_by(&self, (piece, site): (usize, Site), counts: fn(&Condition) -> bool) -> bool {
        let is_other =
            |it: &&Holding| counts(&it.condition) && (it.piece, it.datanode) != (piece, site.0);
        let margin = |added| {
            let others = self.replicas.iter().filter(is_other).map(Holding::located);
            Margin::of(self.target.needed, others.chain(added))
                .map(|it| it.least(self.target.margin))
        };
        margin(None) != margin(Some((piece, site)))
    }

    /// Whether the margin needs an intact replica, listed or not, which then must stay (I9). That is
    /// judged both with and without the replicas that may soon be gone.
    pub fn needs(&self, replica: (usize, Site)) -> bool {
        self.is_raised_by(replica, Condition::is_dependable)
            || self.is_raised_by(replica, Condition::is_live)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::{prop, proptest};

    use super::{Margin, Site};
    use crate::redundancy::Place;

    fn site(id: usize) -> Site {
        (
            (id as u64).into(),
            Place {
                host: id / 2,
                rack: id / 3,
            },
        )
    }

    proptest! {
        #[test]
        fn the_margin_is_what_trying_every_set_of_losses_finds(
            replicas in prop::collection::vec((0..6_usize, 0..8_usize), 0..14),
            needed in 1..5_usize,
            down in prop::collection::vec(0..8_usize, 0..3),
        ) {
            let expected = [1, 2, 3].map(|size| {
                let is_fatal = |lost: &u32| {
                    let left = replicas.iter().filter(|it| lost >> (it.1 / size) & 1 == 0);
                    BTreeSet::from_iter(left.map(|it| it.0)).len() < needed
                };
                let fewest = (0..256).filter(is_fatal).map(u32::count_ones).min();
                (fewest.unwrap() as u8).checked_sub(1)
            });
            let without = |down: &[usize]| {
                let left = replicas.iter().filter(|it| !down.contains(&it.1));
                Margin::of(needed, left.map(|it| (it.0, site(it.1))))
            };
            let margin = without(&[]);
            let found = margin.map(|it| [it.datanodes, it.hosts, it.racks].map(Some));
            assert_eq!(found.unwrap_or_default(), expected);
            let sites = Vec::from_iter(down.iter().copied().map(site));
            if let Some(bound) = margin.and_then(|it| it.without(&sites)) {
                assert!(without(&down).unwrap().reaches(bound));
            }
        }
    }
}
