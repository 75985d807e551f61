//! Chooses datanodes for replicas: by rack first, then by host and class, then by free space and load.
//!
//! A large cluster is sampled. Only if the sample holds no ideal datanode are all of them compared,
//! so sampling never worsens the spread.

use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::storage::StorageClass;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::datanode::Datanode;
use super::registry::Registry;
use crate::redundancy::Place;

/// The most datanodes that are sampled for one replica.
const SAMPLES_MAX: usize = 32;
/// Sampling stops at this many ideal datanodes.
const CANDIDATES: usize = 4;

/// Why no datanode was chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// All that are in the best places are busy. Waiting is better than a worse place.
    Busy,
    /// None is eligible.
    NoTarget,
}

/// What a replica needs of its datanode.
pub(crate) struct Requirements<'a> {
    /// The datanode's free bytes, or `None` if it is not eligible.
    pub free_bytes: &'a dyn Fn(&Datanode) -> Option<u64>,
    pub is_busy: &'a dyn Fn(&Datanode) -> bool,
    /// The class to prefer among equally good places.
    pub class: StorageClass,
}

/// Chooses `count` datanodes in pipeline order, the first one on `host` if possible.
pub(crate) fn choose(
    registry: &Registry,
    count: usize,
    host: &str,
    requirements: &Requirements<'_>,
    rng: &mut StdRng,
) -> Result<Vec<DatanodeId>, Refusal> {
    let (mut chosen, mut places) = (Vec::new(), Vec::new());
    let local = registry
        .targets_on(host)
        .filter(|it| requirements.has_class(registry, it))
        .filter_map(|it| requirements.candidate(it));
    let mut local = draw(&Vec::from_iter(local), rng);
    while chosen.len() < count {
        let others = Requirements {
            free_bytes: &|it| (requirements.free_bytes)(it).filter(|_| !chosen.contains(&it.id)),
            ..*requirements
        };
        let next = match local.take() {
            Some(local) => local,
            None => choose_next(registry, &places, &others, rng)?,
        };
        chosen.push(next.id);
        places.push(next.place);
    }
    Ok(chosen)
}

/// Chooses one datanode, as far from the replicas at `places` as possible.
pub(crate) fn choose_next<'a>(
    registry: &'a Registry,
    places: &[Place],
    requirements: &Requirements<'_>,
    rng: &mut StdRng,
) -> Result<&'a Datanode, Refusal> {
    let mut candidates = sample(registry, places, requirements, rng);
    if candidates.is_empty() {
        let eligible = registry
            .targets()
            .filter(|it| (requirements.free_bytes)(it).is_some());
        let eligible = Vec::from_iter(eligible.map(|it| {
            (
                (
                    it.place.crowding(places),
                    !requirements.has_class(registry, it),
                ),
                it,
            )
        }));
        let least = eligible
            .iter()
            .map(|it| it.0)
            .min()
            .ok_or(Refusal::NoTarget)?;
        let best = eligible.iter().filter(|it| it.0 == least);
        candidates.extend(best.filter_map(|it| requirements.candidate(it.1)));
    }
    draw(&candidates, rng).ok_or(Refusal::Busy)
}

/// A datanode with its free bytes.
type Candidate<'a> = (&'a Datanode, u64);

impl Requirements<'_> {
    /// In a cluster with one class, every datanode has the preferred one.
    fn has_class(&self, registry: &Registry, datanode: &Datanode) -> bool {
        let topology = registry.topology();
        [0, topology.targets.len()].contains(&topology.ssd_count)
            || self.class.admits(datanode.class())
    }

    fn candidate<'a>(&self, datanode: &'a Datanode) -> Option<Candidate<'a>> {
        let free_bytes = (self.free_bytes)(datanode)?;
        (!(self.is_busy)(datanode)).then_some((datanode, free_bytes))
    }
}

/// Some candidates whose place no other datanode can beat.
fn sample<'a>(
    registry: &'a Registry,
    places: &[Place],
    requirements: &Requirements<'_>,
    rng: &mut StdRng,
) -> Vec<Candidate<'a>> {
    let topology = registry.topology();
    if topology.targets.len() <= SAMPLES_MAX {
        return Vec::new();
    }
    // Among more racks than replicas, one is empty.
    let racks = topology.target_racks.iter().take(places.len() + 1);
    let in_rack = |rack: &usize| places.iter().filter(|it| it.rack == *rack).count();
    let ideal = (racks.map(in_rack).min().unwrap_or(0), 0);
    (0..SAMPLES_MAX)
        .filter_map(|_| registry.get(topology.targets.choose(rng)?.1))
        .filter(|it| it.place.crowding(places) == ideal && requirements.has_class(registry, it))
        .filter_map(|it| requirements.candidate(it))
        .take(CANDIDATES)
        .collect()
}

/// Draws two candidates, weighted by free space, and takes the less loaded one.
fn draw<'a>(candidates: &[Candidate<'a>], rng: &mut StdRng) -> Option<&'a Datanode> {
    let weight = |candidate: &Candidate<'_>| u128::from(candidate.1.max(1));
    let two = (0..2).filter_map(|_| candidates.choose_weighted(rng, weight).ok());
    two.min_by_key(|(datanode, free)| (datanode.load(), u64::MAX - free))
        .map(|it| it.0)
}
