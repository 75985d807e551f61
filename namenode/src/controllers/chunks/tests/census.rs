//! What a new leader learns from its census and from digests.

use cairn_protocol::ErrorCode;
use cairn_protocol::digest::report_pages;
use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::datanode::{ReplicaReportRequest, ReplicaState};

use super::{CHUNK, LENGTH, World, incarnation, replica_on, sealed};
use crate::controllers::chunks::census::Census;
use crate::controllers::chunks::tracker::Tally;
use crate::redundancy::Standing;
use crate::store::Read;
use crate::store::records::ChunkState;

impl World {
    /// A leader with which four datanodes have registered, and the number of chunks that it must examine.
    fn elected(state: ChunkState, holders: &[u64]) -> (Self, u64) {
        let mut world = Self::new(4);
        world.put(state, holders);
        (world.inventory, world.registry) = Default::default();
        (1..=4).for_each(|id| world.register_only(id));
        world.step();
        let suspects = world.census();
        (world, suspects)
    }

    fn census(&mut self) -> u64 {
        let snapshot = self.store.snapshot();
        self.inventory.agenda.begin_census();
        let mut census = Census::new(&self.registry, &snapshot.cluster_record().unwrap(), true);
        let suspects = census.step(&snapshot).unwrap();
        assert!(census.is_done());
        self.registry.expect(census.into_expected());
        self.inventory.agenda.add_backlog(suspects.clone());
        suspects.len()
    }

    /// The report of a datanode that holds these replicas.
    fn report(&mut self, id: u64, replicas: &[ReplicaState]) -> ReplicaReportRequest {
        let digests = self
            .registry
            .admit_report(DatanodeId(id), self.now)
            .unwrap();
        let [page] = report_pages(replicas, &digests).try_into().unwrap();
        ReplicaReportRequest {
            datanode: id,
            boot_nonce: vec![1; 16],
            ..page
        }
    }

    fn standing_after(&mut self, page: &ReplicaReportRequest) -> Standing {
        self.registry.complete_page(page, self.now).unwrap();
        let datanode = self.registry.get(DatanodeId(page.datanode)).unwrap();
        datanode.condition(incarnation(page.datanode)).standing
    }
}

#[test]
fn a_healthy_chunk_is_verified_without_being_listed_or_examined() {
    let (mut world, suspects) = World::elected(ChunkState::Sealed, &[1, 2, 3]);
    let page = world.report(1, &[sealed(1)]);
    assert_eq!((suspects, page.replicas.len()), (0, 0));
    assert_eq!(world.standing_after(&page), Standing::Good);
}

#[test]
fn a_replica_that_differs_in_any_way_is_listed_and_not_verified() {
    for replicas in [
        vec![],
        vec![sealed(2)],
        vec![ReplicaState {
            length: LENGTH - 1,
            ..sealed(1)
        }],
        vec![ReplicaState {
            epoch: 1,
            ..sealed(1)
        }],
        vec![ReplicaState {
            sealed: false,
            ..sealed(1)
        }],
        vec![ReplicaState {
            bad: true,
            ..sealed(1)
        }],
    ] {
        let (mut world, _) = World::elected(ChunkState::Sealed, &[1, 2, 3]);
        let page = world.report(1, &replicas);
        assert_eq!(page.replicas, replicas);
        assert_eq!(world.standing_after(&page), Standing::Unconfirmed);
    }
}

#[test]
fn a_digest_does_not_verify_an_unsealed_chunk_a_failed_replica_or_a_datanode_that_was_dead() {
    let (mut world, suspects) = World::elected(ChunkState::Idle, &[1, 2, 3]);
    assert_eq!(
        (suspects, world.report(1, &[sealed(1)]).matched),
        (1, vec![])
    );
    let (mut world, _) = World::elected(ChunkState::Sealed, &[1, 2, 3]);
    let pages = [1, 2].map(|id| world.report(id, &[sealed(id)]));
    world.refuses(1, ErrorCode::ChecksumMismatch, sealed(1));
    assert_eq!(world.standing_after(&pages[0]), Standing::Failed);
    world.kill(2);
    world.register_only(2);
    assert_eq!(world.standing_after(&pages[1]), Standing::Unconfirmed);
    assert_eq!(world.report(2, &[sealed(2)]).replicas, [sealed(2)]);
}

#[test]
fn repair_and_deletion_begin_when_the_digests_have_arrived() {
    let (mut world, _) = World::elected(ChunkState::Sealed, &[1, 2]);
    world.inventory.deletions.push(replica_on(4));
    world.step();
    assert_eq!(world.queued(), []);
    for (id, deletes) in [(1, false), (4, true)] {
        let page = world.report(id, &[sealed(id)]);
        world.standing_after(&page);
        world.now += world.options.interval;
        world.step();
        assert_eq!(
            (world.queued(), world.orders().contains_key(&4)),
            (vec![CHUNK], deletes)
        );
    }
}

#[test]
fn a_new_rack_makes_a_census_find_the_chunks_that_could_use_it() {
    let (mut world, _) = World::elected(ChunkState::Sealed, &[1, 2, 3]);
    (1..=3).for_each(|id| world.says(id, sealed(id)));
    world.step();
    assert!(!world.inventory.agenda.is_census_due());
    world.change_datanode(4, |it| it.rack = "/new".to_owned());
    world.step();
    assert!(world.inventory.agenda.is_census_due());
    assert_eq!(world.census(), 1);
    world.step();
    assert_eq!(world.inventory.tracker.total(Tally::Misplaced).chunks, 1);
    assert_eq!(world.queued(), [CHUNK]);
}

#[test]
fn only_a_last_replica_is_confirmed_before_its_datanode_has_reported() {
    for (holders, asked) in [(vec![1], 1), (vec![1, 2], 0)] {
        let (mut world, _) = World::elected(ChunkState::Sealed, &holders);
        world.step();
        assert_eq!(world.orders().len(), asked);
    }
}
