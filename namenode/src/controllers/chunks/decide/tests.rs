//! Decisions about chunks whose replicas are in given states.

use cairn_protocol::ids::{DatanodeId, Incarnation};
use cairn_protocol::messages::admin::DatanodeAdminState as Admin;
use cairn_protocol::messages::storage::StorageClass;
use proptest::prelude::{Just, Strategy, prop, prop_oneof, proptest};

use super::{
    Action, Circumstances, GAIN_BYTES_MIN, Health, ReplicaView, Standing, Urgency, decide,
    is_sparse,
};
use crate::redundancy::{Condition, Domains, Place};
use crate::store::records::{ChunkRecord, ChunkState};

fn view(id: u64, standing: Standing) -> ReplicaView {
    ReplicaView {
        datanode: DatanodeId(id),
        incarnation: Incarnation(id * 10),
        condition: Condition {
            standing,
            admin: Admin::InService,
            is_silent: false,
            place: Place {
                rack: id as usize,
                host: id as usize,
            },
        },
        fullness: 0,
        askable: true,
        empty: false,
        short_length: None,
        unreadable: false,
        proven: true,
        is_readopted: false,
    }
}

fn domains(rack_count: u64) -> Domains {
    Domains::of(&Vec::from_iter(
        (0..rack_count).map(|id| (view(id, Standing::Good).site(), StorageClass::Hdd)),
    ))
}

fn record(state: ChunkState) -> ChunkRecord {
    ChunkRecord {
        state: state.into(),
        epoch: 1,
        length: 100,
        live_bytes: 50,
        replication: 3,
        writer: 9,
        ..ChunkRecord::default()
    }
}

fn actions(state: ChunkState, replicas: &[ReplicaView]) -> Vec<Action> {
    decide(&record(state), replicas, Circumstances::default()).actions
}

fn remove(id: u64) -> Action {
    Action::Remove(DatanodeId(id), Incarnation(id * 10))
}

#[test]
fn an_open_chunk_that_lost_a_replica_is_sealed() {
    let good = [
        view(1, Standing::Unconfirmed),
        view(2, Standing::Unconfirmed),
    ];
    assert_eq!(actions(ChunkState::Open, &good), []);
    for standing in [Standing::Away, Standing::Failed] {
        let broken = [view(1, Standing::Unconfirmed), view(2, standing)];
        assert_eq!(actions(ChunkState::Open, &broken), [Action::Seal]);
        assert_eq!(actions(ChunkState::Idle, &broken), [Action::Seal]);
    }
    let mut leaving = good;
    leaving[0].condition.admin = Admin::Decommissioning;
    assert_eq!(actions(ChunkState::Open, &leaving), [Action::Seal]);
    let too_long = Circumstances {
        is_seal_due: true,
        ..Circumstances::default()
    };
    let idle = decide(&record(ChunkState::Idle), &good, too_long);
    assert_eq!(idle.actions, [Action::Seal]);
    let mut abandoned = record(ChunkState::Open);
    abandoned.writer = 0;
    assert_eq!(
        decide(&abandoned, &good, Circumstances::default()).actions,
        [Action::Seal]
    );
}

#[test]
fn an_open_chunk_that_began_with_too_few_replicas_counts_as_under_replicated() {
    let views = [1, 2, 3].map(|id| view(id, Standing::Unconfirmed));
    for state in [ChunkState::Open, ChunkState::Idle] {
        let health = |record: &ChunkRecord, count: usize| {
            decide(record, &views[..count], Circumstances::default()).health
        };
        assert_eq!(health(&record(state), 3), Health::Open);
        assert_eq!(health(&record(state), 2), Health::Under);
        assert_eq!(health(&record(state), 0), Health::Unavailable);
        let mut empty = record(state);
        empty.length = 0;
        assert_eq!(health(&empty, 2), Health::Under, "it will have some");
        assert_eq!(health(&empty, 0), Health::Open);
    }
}

#[test]
fn replicas_that_have_not_confirmed_are_asked_and_not_copied_yet() {
    let mut replicas = [1, 2, 3].map(|id| view(id, Standing::Unconfirmed));
    replicas[2].askable = false;
    let asked = [
        Action::Confirm(DatanodeId(1), Incarnation(10)),
        Action::Confirm(DatanodeId(2), Incarnation(20)),
    ];
    assert_eq!(actions(ChunkState::Sealed, &replicas), asked);
}

#[test]
fn a_lost_replica_is_copied_from_a_good_one() {
    let replicas = [
        view(1, Standing::Good),
        view(2, Standing::Away),
        view(3, Standing::Good),
    ];
    assert_eq!(
        actions(ChunkState::Sealed, &replicas),
        [Action::Copy(Urgency::Degraded)]
    );
    let none = [view(1, Standing::Away), view(2, Standing::Away)];
    let decision = decide(&record(ChunkState::Sealed), &none, Circumstances::default());
    assert_eq!(decision.actions, [], "nowhere to copy from");
    assert_eq!(decision.health, Health::Unavailable);
    let mut away = replicas;
    away[1].condition.admin = Admin::Maintenance;
    assert_eq!(actions(ChunkState::Sealed, &away), [], "it comes back");
}

fn without_target(replicas: &[ReplicaView]) -> Vec<Action> {
    let nowhere = Circumstances {
        no_target: true,
        ..Circumstances::default()
    };
    decide(&record(ChunkState::Sealed), replicas, nowhere).actions
}

#[test]
fn a_failed_replica_stays_until_there_are_enough_without_it() {
    let mut replicas = [1, 2, 3, 4].map(|id| view(id, Standing::Good));
    replicas[0].condition.standing = Standing::Failed;
    assert_eq!(
        actions(ChunkState::Sealed, &replicas[..3]),
        [Action::Copy(Urgency::Degraded)]
    );
    assert_eq!(actions(ChunkState::Sealed, &replicas), [remove(1)]);
    replicas[0].empty = true;
    assert_eq!(
        actions(ChunkState::Sealed, &replicas[..3]),
        [remove(1), Action::Copy(Urgency::Degraded)],
        "nothing is lost with one that is gone"
    );
    let replicas = [view(1, Standing::Failed), view(2, Standing::Away)];
    assert_eq!(without_target(&replicas), []);
}

#[test]
fn where_no_copy_can_be_made_a_failed_replica_goes_once_a_good_one_was_read() {
    let mut replicas = [1, 2, 3].map(|id| view(id, Standing::Good));
    replicas[0].condition.standing = Standing::Failed;
    (replicas[1].proven, replicas[2].proven) = (false, false);
    let verify = Action::Verify(DatanodeId(2), Incarnation(20));
    assert_eq!(
        without_target(&replicas),
        [verify, Action::Copy(Urgency::Degraded)]
    );
    replicas[2].proven = true;
    assert_eq!(
        without_target(&replicas),
        [remove(1), Action::Copy(Urgency::Degraded)]
    );
}

#[test]
fn without_a_good_replica_a_copy_is_made_of_what_the_bad_ones_have() {
    let mut replicas = [1, 2].map(|id| view(id, Standing::Failed));
    assert_eq!(
        actions(ChunkState::Sealed, &replicas),
        [Action::Copy(Urgency::LastReplica)]
    );
    assert_eq!(without_target(&replicas), [Action::Rewrite]);
    let in_vain = Circumstances {
        is_uncopyable: true,
        ..Circumstances::default()
    };
    let again = decide(&record(ChunkState::Sealed), &replicas, in_vain);
    assert_eq!(again.actions, [Action::Rewrite], "none has all of it");
    replicas[1].unreadable = true;
    assert_eq!(without_target(&replicas), [], "its next start may read it");
    replicas[1].unreadable = false;
    replicas[0].empty = true;
    replicas[1].empty = true;
    assert_eq!(actions(ChunkState::Sealed, &replicas), []);
    assert_eq!(without_target(&replicas), []);
}

#[test]
fn no_copy_is_tried_where_no_replica_can_have_the_end() {
    let mut replicas = [1, 2, 3].map(|id| view(id, Standing::Failed));
    replicas[0].empty = true;
    (replicas[1].short_length, replicas[2].unreadable) = (Some(40), true);
    let decision = decide(
        &record(ChunkState::Sealed),
        &replicas,
        Circumstances::default(),
    );
    assert_eq!(decision.actions, [], "and nothing is taken for lost");
    assert_eq!(decision.health, Health::Unavailable);
    replicas[2].unreadable = false;
    assert_eq!(
        actions(ChunkState::Sealed, &replicas),
        [Action::Copy(Urgency::LastReplica)]
    );
    replicas[2].askable = false;
    assert_eq!(
        actions(ChunkState::Sealed, &replicas),
        [],
        "it cannot be read"
    );
}

#[test]
fn the_end_is_lost_only_when_every_replica_is_known_to_lack_it() {
    let mut replicas = [1, 2, 3].map(|id| view(id, Standing::Failed));
    for (replica, length) in replicas.iter_mut().zip([40, 70, 0]) {
        replica.short_length = Some(length);
    }
    let lost = [Action::DeclareLost(70)];
    assert_eq!(actions(ChunkState::Sealed, &replicas), lost);
    for standing in [Standing::Away, Standing::Unconfirmed, Standing::Failed] {
        let mut other = replicas;
        (other[1].condition.standing, other[1].short_length) = (standing, None);
        let decided = actions(ChunkState::Sealed, &other);
        assert!(
            !decided
                .iter()
                .any(|action| matches!(action, Action::DeclareLost(_)))
        );
    }
    for replica in &mut replicas {
        replica.short_length = Some(0);
    }
    // Nothing of this chunk was synced, so all of it can be lost.
    assert_eq!(
        actions(ChunkState::Sealed, &replicas),
        [Action::DeclareLost(0)]
    );
}

#[test]
fn a_decommissioning_datanode_is_a_source_until_the_others_are_enough() {
    let mut replicas = [1, 2, 3].map(|id| view(id, Standing::Good)).to_vec();
    replicas[0].condition.admin = Admin::Decommissioning;
    assert_eq!(
        actions(ChunkState::Sealed, &replicas),
        [Action::Copy(Urgency::Leaving)]
    );
    replicas.push(view(4, Standing::Unconfirmed));
    let confirm = Action::Confirm(DatanodeId(4), Incarnation(40));
    assert_eq!(actions(ChunkState::Sealed, &replicas), [confirm]);
    replicas[3].condition.standing = Standing::Good;
    assert_eq!(actions(ChunkState::Sealed, &replicas), [remove(1)]);
}

#[test]
fn the_surplus_replica_in_the_most_crowded_place_goes() {
    let mut replicas = [1, 2, 3, 4].map(|id| view(id, Standing::Good));
    replicas[1].condition.place.rack = 1;
    assert_eq!(actions(ChunkState::Sealed, &replicas), [remove(2)]);
}

#[test]
fn a_leaving_replica_stays_while_it_is_the_only_one_of_a_needed_rack() {
    let mut replicas = [1, 2, 3, 4].map(|id| view(id, Standing::Good));
    replicas[0].condition.admin = Admin::Decommissioning;
    replicas[3].condition.place.rack = 3;
    for (rack_count, expected) in [(3, Action::Copy(Urgency::Spread)), (2, remove(1))] {
        let circumstances = Circumstances {
            domains: domains(rack_count),
            ..Circumstances::default()
        };
        assert_eq!(
            decide(&record(ChunkState::Sealed), &replicas, circumstances).actions,
            [expected]
        );
    }
}

#[test]
fn neither_a_silent_nor_an_unread_returned_replica_justifies_a_removal() {
    let mut replicas = [1, 2, 3, 4].map(|id| view(id, Standing::Good));
    replicas[0].proven = false;
    assert_eq!(
        actions(ChunkState::Sealed, &replicas),
        [Action::Verify(DatanodeId(1), Incarnation(10))]
    );
    let mut absent = replicas;
    absent[0].is_readopted = true;
    absent[3].condition.standing = Standing::Away;
    assert!(matches!(
        actions(ChunkState::Sealed, &absent)[..],
        [Action::Verify(..)]
    ));
    replicas[0].proven = true;
    assert_eq!(actions(ChunkState::Sealed, &replicas), [remove(4)]);
    replicas[1].condition.is_silent = true;
    assert_eq!(actions(ChunkState::Sealed, &replicas), []);
}

#[test]
fn dead_chunks_are_left_to_reclaim() {
    let mut dead = record(ChunkState::Sealed);
    dead.live_bytes = 0;
    let decision = decide(
        &dead,
        &[view(1, Standing::Failed)],
        Circumstances::default(),
    );
    assert_eq!((decision.health, decision.actions), (Health::Dead, vec![]));
}

#[test]
fn a_misplaced_chunk_gets_a_copy_and_then_loses_a_crowded_replica_whatever_balancing_wants() {
    let mut replicas = [1, 2, 3, 4].map(|id| view(id, Standing::Good));
    replicas[1].condition.place.rack = 1;
    let decide = |count: usize, rack_count| {
        let circumstances = Circumstances {
            domains: domains(rack_count),
            origin: Some(DatanodeId(3)),
            ..Circumstances::default()
        };
        let decision = decide(
            &record(ChunkState::Sealed),
            &replicas[..count],
            circumstances,
        );
        (decision.is_misplaced, decision.actions)
    };
    assert_eq!(decide(3, 2), (false, vec![]));
    assert_eq!(decide(3, 9), (true, vec![Action::Copy(Urgency::Spread)]));
    assert_eq!(decide(4, 9), (false, vec![remove(2)]));
}

#[test]
fn repair_waits_for_a_restart_only_while_two_replicas_are_good() {
    let awaited = Circumstances {
        awaited: 2,
        ..Circumstances::default()
    };
    for (second, expected) in [
        (Standing::Good, Action::Delay),
        (Standing::Away, Action::Copy(Urgency::LastReplica)),
    ] {
        let replicas = [
            view(1, Standing::Good),
            view(2, second),
            view(3, Standing::Away),
        ];
        let decision = decide(&record(ChunkState::Sealed), &replicas, awaited);
        assert_eq!(
            (decision.health, decision.actions),
            (Health::Under, vec![expected])
        );
    }
}

#[test]
fn only_sealed_chunks_with_much_to_gain_are_compacted() {
    let sparse = |state, length, live_bytes| {
        is_sparse(&ChunkRecord {
            length,
            live_bytes,
            ..record(state)
        })
    };
    let half = 2 * GAIN_BYTES_MIN;
    assert!(sparse(ChunkState::Sealed, 2 * half, half));
    assert!(!sparse(ChunkState::Sealed, 2 * half, half + 1));
    assert!(!sparse(ChunkState::Sealed, 2 * half, 0));
    assert!(!sparse(ChunkState::Open, 2 * half, half));
    assert!(!sparse(ChunkState::Idle, 2 * half, half));
    assert!(!sparse(ChunkState::Sealed, GAIN_BYTES_MIN, 1));
}

fn any_view() -> impl Strategy<Value = (Standing, Admin)> {
    let standing = prop_oneof![
        Just(Standing::Good),
        Just(Standing::Unconfirmed),
        Just(Standing::Away),
        Just(Standing::Failed),
    ];
    let admin = prop_oneof![
        3 => Just(Admin::InService),
        1 => Just(Admin::Decommissioning),
        1 => Just(Admin::Maintenance),
    ];
    (standing, admin)
}

proptest! {
    /// I9, whatever is known of the replicas.
    #[test]
    fn what_is_removed_never_leaves_fewer_verified_replicas_than_asked(
        views in prop::collection::vec(any_view(), 0..8),
        replication in 1u32..5,
        no_target in prop::bool::ANY,
        proven in prop::bool::ANY,
    ) {
        let replicas: Vec<ReplicaView> = views
            .iter()
            .zip(1..)
            .map(|((standing, admin), id)| {
                let mut view = view(id, *standing);
                (view.condition.admin, view.proven) = (*admin, proven);
                view
            })
            .collect();
        let record = ChunkRecord { replication, ..record(ChunkState::Sealed) };
        let circumstances = Circumstances { no_target, ..Circumstances::default() };
        let removed: Vec<u64> = decide(&record, &replicas, circumstances)
            .actions
            .iter()
            .filter_map(|action| match action {
                Action::Remove(datanode, _) => Some(datanode.0),
                _ => None,
            })
            .collect();
        let left: Vec<&ReplicaView> = replicas
            .iter()
            .filter(|replica| !removed.contains(&replica.datanode.0))
            .collect();
        let counting = left
            .iter()
            .filter(|replica| replica.is(Standing::Good) && replica.condition.admin == Admin::InService)
            .count();
        let lost_one = replicas
            .iter()
            .any(|replica| removed.contains(&replica.datanode.0) && replica.condition.standing != Standing::Failed);
        assert!(!lost_one || counting >= replication as usize);
        assert!(removed.is_empty() || counting >= replication as usize || (no_target && proven));
        assert!(removed.is_empty() || left.iter().any(|replica| replica.condition.standing == Standing::Good));
    }
}
