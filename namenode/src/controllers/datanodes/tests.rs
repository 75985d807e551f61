//! The registry, placement and the outbox, without a store or a network.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_protocol::ids::{ChunkId, DatanodeId, Incarnation};
use cairn_protocol::messages::datanode::{
    DeleteReplica, InstructionKind, RegisterDatanodeRequest, ReplicaReportRequest, SealReplica,
    VerifyReplica, VolumeReport,
};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::time::Instant;

use super::ReplicaId;
use super::outbox::{Lane, Outbox, QUICK_MAX};
use super::placement::{Refusal, Requirements, choose};
use super::registry::{Event, PAGE_TIMEOUT, REPORTS_MAX, Registry};
use super::space::{Space, placeable_bytes};
use super::topology::Topology;
use crate::redundancy::Standing;
use crate::store::records::{DatanodeRecord, ReplicaRecord};

const DEAD_AFTER: Duration = Duration::from_secs(30);
const FIRST: DatanodeId = DatanodeId(1);
const ANY: Requirements<'static> = Requirements {
    class: cairn_protocol::messages::storage::StorageClass::Any,
    free_bytes: &|_| Some(1),
    is_busy: &|_| false,
};

pub(crate) fn registration(nonce: u8) -> RegisterDatanodeRequest {
    RegisterDatanodeRequest {
        boot_nonce: vec![nonce; 16],
        volumes: vec![VolumeReport {
            capacity_bytes: 1 << 40,
            available_bytes: 1 << 40,
            ..VolumeReport::default()
        }],
        ..RegisterDatanodeRequest::default()
    }
}

pub(crate) fn page(datanode: u64, first_chunk: u64, last_chunk: u64) -> ReplicaReportRequest {
    ReplicaReportRequest {
        datanode,
        boot_nonce: vec![1; 16],
        first_chunk,
        last_chunk,
        ..ReplicaReportRequest::default()
    }
}

/// Datanodes 0 and up, each at the rack and host that `place` gives.
fn cluster(count: u64, place: impl Fn(u64) -> (u64, u64)) -> Registry {
    let mut registry = Registry::default();
    for id in 0..count {
        let (rack, host) = place(id);
        let record = DatanodeRecord {
            rack: format!("/r{rack}"),
            host: format!("h{host}"),
            ..DatanodeRecord::default()
        };
        registry.register(
            (DatanodeId(id), record),
            &registration(1),
            false,
            Instant::now(),
        );
    }
    registry
}

fn place(
    registry: &Registry,
    count: usize,
    host: &str,
    requirements: &Requirements<'_>,
    seed: u64,
) -> Result<Vec<u64>, Refusal> {
    let chosen = choose(
        registry,
        count,
        host,
        requirements,
        &mut StdRng::seed_from_u64(seed),
    )?;
    Ok(chosen.iter().map(|id| id.0).collect())
}

#[test]
fn replicas_go_to_different_racks_and_then_to_different_hosts() {
    for count in [12, 100] {
        let registry = cluster(count, |id| (id % 2, id / 2));
        for seed in 0..200 {
            let chosen = place(&registry, 4, "", &ANY, seed).unwrap();
            assert_eq!(chosen.iter().filter(|id| *id % 2 == 0).count(), 2);
            assert_eq!(BTreeSet::from_iter(chosen.iter().map(|id| id / 2)).len(), 4);
        }
    }
}

#[test]
fn a_small_rack_is_found_and_waited_for_while_it_is_busy_but_not_while_it_is_full() {
    let registry = cluster(200, |id| (id.min(1), id));
    let busy = Requirements {
        is_busy: &|it| it.id.0 == 0,
        ..ANY
    };
    let full = Requirements {
        free_bytes: &|it| (it.id.0 != 0).then_some(1),
        ..ANY
    };
    for seed in 0..20 {
        assert!(place(&registry, 2, "", &ANY, seed).unwrap().contains(&0));
        assert_eq!(place(&registry, 2, "", &busy, seed), Err(Refusal::Busy));
        assert!(!place(&registry, 2, "", &full, seed).unwrap().contains(&0));
    }
}

#[test]
fn placement_visits_a_few_datanodes_of_a_thousand() {
    let registry = cluster(1000, |id| (id % 25, id));
    let visits = Cell::new(0);
    let counting = Requirements {
        free_bytes: &|_| Some(visits.replace(visits.get() + 1)),
        ..ANY
    };
    for seed in 0..100 {
        assert_eq!(place(&registry, 3, "", &counting, seed).unwrap().len(), 3);
    }
    assert_eq!(visits.get(), 100 * 3 * 4);
}

#[test]
fn the_first_replica_is_on_the_writers_host_if_it_has_a_datanode() {
    let registry = cluster(3, |id| (id, id));
    for seed in 0..50 {
        let chosen = place(&registry, 2, "h1", &ANY, seed).unwrap();
        assert!(chosen[0] == 1 && chosen[1] != 1);
        assert_eq!(
            place(&registry, 3, "elsewhere", &ANY, seed).unwrap().len(),
            3
        );
    }
    assert_eq!(place(&registry, 4, "", &ANY, 0), Err(Refusal::NoTarget));
}

#[test]
fn more_free_space_and_less_load_attract_more_chunks() {
    let mut registry = cluster(4, |_| (0, 0));
    registry.get_mut(DatanodeId(3)).unwrap().count_copies(5);
    let uneven = Requirements {
        free_bytes: &|it| Some(if it.id.0 == 0 { 10 } else { 1 }),
        ..ANY
    };
    let mut counts = [0; 4];
    for seed in 0..4000 {
        counts[place(&registry, 1, "", &uneven, seed).unwrap()[0] as usize] += 1;
    }
    assert!(
        counts[0] > counts[1] + counts[2] && counts[3] < counts[1],
        "{counts:?}"
    );
}

fn standing(registry: &Registry) -> Standing {
    registry
        .condition(&ReplicaRecord {
            datanode: 1,
            incarnation: 5,
        })
        .standing
}

fn unregistered(replica_count: u64, now: Instant) -> Registry {
    let mut registry = Registry::default();
    let record = DatanodeRecord {
        replica_count,
        ..DatanodeRecord::default()
    };
    registry.refresh(BTreeMap::from([(FIRST, record)]), now);
    registry.take_events();
    registry
}

#[test]
fn a_datanode_has_a_full_timeout_after_an_election_and_after_a_stall() {
    let start = Instant::now();
    let mut registry = unregistered(0, start);
    registry.expire(start + DEAD_AFTER, DEAD_AFTER, 0);
    registry.renew_all(start + DEAD_AFTER * 10);
    registry.expire(start + DEAD_AFTER * 11, DEAD_AFTER, 0);
    assert_eq!(standing(&registry), Standing::Unconfirmed);
    for _ in 0..2 {
        registry.expire(start + DEAD_AFTER * 12, DEAD_AFTER, 0);
    }
    assert_eq!(standing(&registry), Standing::Away);
    assert_eq!(registry.take_events(), [Event::Changed(FIRST)]);
}

#[test]
fn a_dead_datanode_is_awaited_for_as_long_as_it_needs_to_start() {
    let start = Instant::now();
    for (replica_count, seconds) in [(10_000, 100), (300_000, 600)] {
        let mut registry = unregistered(replica_count, start);
        for (seconds, is_awaited) in [(seconds, true), (seconds + 1, false)] {
            registry.expire(start + Duration::from_secs(seconds), DEAD_AFTER, 600_000);
            assert_eq!(registry.get(FIRST).unwrap().is_awaited(), is_awaited);
            assert_eq!(registry.take_events(), [Event::Changed(FIRST)]);
        }
    }
}

#[test]
fn a_new_process_has_verified_nothing() {
    let mut registry = cluster(2, |_| (0, 0));
    registry.update_evidence(FIRST, |it| it.verify(Incarnation(5)));
    for (nonce, expected) in [(1, Standing::Good), (2, Standing::Unconfirmed)] {
        registry.register(
            (FIRST, DatanodeRecord::default()),
            &registration(nonce),
            false,
            Instant::now(),
        );
        assert_eq!(standing(&registry), expected);
    }
}

#[test]
fn a_few_datanodes_report_at_a_time_and_a_silent_one_loses_its_turn() {
    let (mut registry, now) = (cluster(100, |id| (0, id)), Instant::now());
    let admit = |registry: &mut Registry, now| {
        (0..100)
            .filter_map(|id| registry.admit_report(DatanodeId(id), now))
            .count()
    };
    assert_eq!(admit(&mut registry, now), 0, "the census is running");
    registry.expect(BTreeMap::new());
    assert_eq!(admit(&mut registry, now), REPORTS_MAX);
    registry.complete_page(&page(1, 0, u64::MAX), now).unwrap();
    assert_eq!(admit(&mut registry, now), 1);
    assert_eq!(admit(&mut registry, now + PAGE_TIMEOUT), REPORTS_MAX);
}

#[test]
fn a_report_survives_a_repeated_page_but_not_a_lost_one() {
    let mut registry = cluster(2, |_| (0, 0));
    for (first, last) in [(0, 4), (10, u64::MAX), (5, 9), (5, 9), (10, u64::MAX)] {
        assert!(!registry.get(FIRST).unwrap().report.is_complete());
        registry
            .complete_page(&page(1, first, last), Instant::now())
            .unwrap();
    }
    assert!(registry.get(FIRST).unwrap().report.is_complete());
}

#[test]
fn a_cluster_with_datanodes_away_writes_two_replicas_but_never_one() {
    for (wanted, available, member_count, expected) in [
        (3, 3, 3, 3),
        (3, 2, 3, 2),
        (3, 1, 3, 3),
        (3, 2, 2, 3),
        (1, 0, 1, 1),
        (5, 4, 6, 4),
    ] {
        let topology = Topology {
            member_count,
            ..Topology::default()
        };
        assert_eq!(topology.initial_replicas(wanted, available), expected);
    }
}

#[test]
fn each_replica_needs_a_datanode_of_its_own() {
    assert_eq!(placeable_bytes(&[30; 4], 3), 40);
    assert_eq!(placeable_bytes(&[1000, 20, 10], 2), 30);
    assert_eq!(placeable_bytes(&[1000, 10, 0], 3), 0);
    assert_eq!(placeable_bytes(&[1000, 10], 3), 0);
}

#[test]
fn fullness_is_relative_to_what_replicas_may_use() {
    let space = |used_bytes, available_bytes| {
        Space::of(&[VolumeReport {
            used_bytes,
            available_bytes,
            ..VolumeReport::default()
        }])
    };
    assert_eq!(space(25, 75).permille(), Some(250));
    assert_eq!(space(0, 0).permille(), None);
    assert_eq!(space(u64::MAX, u64::MAX).permille(), Some(500));
    assert_eq!(space(20, 80).permille_at(30), 300);
}

const DELETE: InstructionKind = InstructionKind::Delete(DeleteReplica {});

fn replica(number: u64) -> ReplicaId {
    ReplicaId {
        chunk: ChunkId(number),
        datanode: FIRST,
        incarnation: Incarnation(number),
    }
}

#[test]
fn a_datanode_has_one_bounded_request_per_lane() {
    let (mut outbox, now) = (Outbox::default(), Instant::now());
    (0..300).for_each(|number| outbox.push(replica(number), DELETE));
    outbox.push(replica(1), InstructionKind::Verify(VerifyReplica {}));
    let batches = outbox.take(now);
    let sizes = Vec::from_iter(batches.iter().map(|it| (it.lane, it.instructions.len())));
    assert_eq!(sizes, [(Lane::Quick, QUICK_MAX), (Lane::Slow, 1)]);
    assert!(outbox.take(now).is_empty());
    outbox.complete(&batches[0]);
    assert_eq!(outbox.take(now)[0].instructions.len(), 300 - QUICK_MAX);
    assert_eq!(outbox.count(), 0);
}

#[test]
fn a_failed_request_is_repeated_without_what_was_superseded() {
    let (mut outbox, now) = (Outbox::default(), Instant::now());
    let later = now + Duration::from_secs(5);
    let seal = InstructionKind::Seal(SealReplica::default());
    (1..=2).for_each(|number| outbox.push(replica(number), seal.clone()));
    let batch = outbox.take(now).pop().unwrap();
    outbox.push(replica(2), DELETE);
    outbox.retry(batch, later);
    assert!(outbox.take(now).is_empty());
    assert_eq!(
        outbox.take(later)[0].instructions,
        [(replica(1), seal), (replica(2), DELETE)]
    );
    outbox.push(replica(3), DELETE);
    let discarded = outbox.discard(FIRST);
    assert!(discarded.iter().map(|it| it.chunk).eq([ChunkId(3)]));
    assert_eq!(outbox.count(), 0);
}
