//! Storage policies, stripes (I15), and the hold of the newest backup on converted chunks.

use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::operation::{Commit, OperationKind};
use cairn_protocol::messages::query::{Extents, QueryKind, QueryResult};
use cairn_protocol::messages::storage::{Code, StoragePolicy};
use cairn_protocol::{ErrorCode, level};

use super::cluster::{Cluster, piece};
use super::world::{GRACE_NS, user};
use crate::namespace::command::{
    AllocateStripe, BeginBackup, BeginRecovery, CommandKind, DeclareLost, DropChunk, EndBackup,
    EndRecovery, RaiseLevel, Repoint, SealStripe, SetStoragePolicy,
};
use crate::namespace::effective_policy;
use crate::namespace::invariants::check_all;
use crate::store::Read;

const LENGTH: u64 = 10_000;
const REFUSED: Result<u64, ErrorCode> = Err(ErrorCode::PreconditionFailed);

fn run(cluster: &mut Cluster, kind: CommandKind) -> Result<u64, ErrorCode> {
    let outcome = cluster.world.command(kind);
    assert_eq!(check_all(&cluster.world.store.snapshot()).unwrap(), []);
    ErrorCode::from_number(outcome.code).map_or(Ok(outcome.id), Err)
}

fn raise(cluster: &mut Cluster, level: u32) {
    run(cluster, CommandKind::RaiseLevel(RaiseLevel { level })).unwrap();
}

/// Also returns the sealed chunk of `/f`.
fn with_file(level: u32) -> (Cluster, u64) {
    let mut cluster = Cluster::new();
    raise(&mut cluster, level);
    cluster
        .mutate(1, OperationKind::Create(super::world::create("/f")), None)
        .unwrap();
    let grant = cluster.allocate(1, 0).unwrap();
    let commit = Commit {
        location: Location::path("/f"),
        extents: vec![piece(&grant, 0, 0, &[7; LENGTH as usize])],
        ..Commit::default()
    };
    cluster
        .mutate(1, OperationKind::Commit(commit), None)
        .unwrap();
    cluster.seal(1, grant.chunk, grant.epoch).unwrap();
    (cluster, grant.chunk)
}

fn allocate(cluster: &mut Cluster, datanodes: &[u64]) -> Result<u64, ErrorCode> {
    let code = Code { data: 2, parity: 1 };
    run(
        cluster,
        CommandKind::AllocateStripe(AllocateStripe {
            code,
            length: LENGTH,
            datanodes: datanodes.to_vec(),
            class: 0,
        }),
    )
}

fn seal(cluster: &mut Cluster, chunk: u64, count: u64) -> Result<u64, ErrorCode> {
    let confirmed = (1..=count)
        .map(|it| cluster.chunk(chunk + it).unwrap().replicas[0].incarnation)
        .collect();
    run(
        cluster,
        CommandKind::SealStripe(SealStripe {
            chunk,
            trailer_crc: 5,
            confirmed,
        }),
    )
}

fn repoint(
    cluster: &mut Cluster,
    source_chunk: u64,
    target_chunk: u64,
    length: u64,
) -> Result<u64, ErrorCode> {
    run(
        cluster,
        CommandKind::Repoint(Repoint {
            source_chunk,
            target_chunk,
            length,
            limit: 10,
            ..Repoint::default()
        }),
    )
}

fn drop_chunk(cluster: &mut Cluster, chunk: u64) -> Result<u64, ErrorCode> {
    cluster.world.now_ns += 2 * GRACE_NS;
    run(cluster, CommandKind::DropChunk(DropChunk { chunk }))
}

fn end_backup(cluster: &mut Cluster, backup: u64, hold_ms: Option<u64>, releases_converted: bool) {
    run(
        cluster,
        CommandKind::EndBackup(EndBackup {
            backup,
            hold_ms,
            releases_converted,
        }),
    )
    .unwrap();
}

fn take_expired_backup(cluster: &mut Cluster) {
    let backup = run(
        cluster,
        CommandKind::BeginBackup(BeginBackup { hold_ms: 1 }),
    )
    .unwrap();
    end_backup(cluster, backup, Some(1), false);
    end_backup(cluster, backup, None, false);
}

/// Traps 2, 5 and 11.
#[test]
fn a_stripe_is_used_only_after_its_seal_and_is_dropped_as_a_whole() {
    let (mut cluster, source) = with_file(level::STORAGE);
    let cluster = &mut cluster;
    assert_eq!(
        allocate(cluster, &[1, 2, 2]),
        Err(ErrorCode::InvalidArgument)
    );
    assert_eq!(allocate(cluster, &[1, 2, 99]), Err(ErrorCode::NotFound));
    let [abandoned, unused, stripe] = [(); 3].map(|()| allocate(cluster, &[1, 2, 3]).unwrap());
    assert_eq!(repoint(cluster, source, stripe, LENGTH), REFUSED);
    assert_eq!(repoint(cluster, source, stripe + 1, 1), REFUSED);
    assert_eq!(
        [2, 3, 3].map(|count| seal(cluster, stripe, count)),
        [REFUSED, Ok(0), REFUSED]
    );
    seal(cluster, unused, 3).unwrap();
    repoint(cluster, source, stripe, LENGTH).unwrap();

    let decided_on = vec![
        1,
        cluster.chunk(stripe + 1).unwrap().replicas[0].incarnation,
    ];
    let lost = DeclareLost {
        chunk: stripe + 1,
        epoch: 1,
        held_length: 1,
        decided_on,
    };
    assert_eq!(run(cluster, CommandKind::DeclareLost(lost)), REFUSED);
    let drops = [stripe, stripe + 1, abandoned, unused, source].map(|it| drop_chunk(cluster, it));
    assert_eq!(drops, [REFUSED, REFUSED, Ok(0), Ok(0), Ok(0)]);
    assert!((abandoned..stripe).all(|it| cluster.chunk(it).is_none()));

    let page = |limit, without_locations| {
        let query = Extents {
            location: Location::path("/f"),
            offset: 0,
            length: LENGTH,
            limit,
            without_locations,
        };
        let Ok(QueryResult::LocatedExtents(page)) =
            cluster.world.query(&user(0), &QueryKind::Extents(query))
        else {
            panic!("no extents")
        };
        let extents = page.extents.iter().map(|it| {
            (
                it.extent.chunk - stripe,
                it.extent.length,
                it.extent.crc_known,
            )
        });
        (Vec::from_iter(extents), page.more)
    };
    assert_eq!(
        page(2, false),
        (vec![(1, 8192, false), (2, 1808, false)], false)
    );
    assert_eq!(page(1, false), (vec![(1, 8192, false)], true));
    assert_eq!(page(1, true), (vec![(0, LENGTH, true)], false));
}

#[test]
fn the_newest_backup_holds_converted_chunks_until_it_is_replaced_or_released() {
    for (first_level, is_released) in [
        (level::HADOOP, true),
        (level::STORAGE, true),
        (level::STORAGE, false),
    ] {
        let (mut cluster, source) = with_file(first_level);
        let cluster = &mut cluster;
        take_expired_backup(cluster);
        raise(cluster, level::STORAGE);
        let stripe = allocate(cluster, &[1, 2, 3]).unwrap();
        seal(cluster, stripe, 3).unwrap();
        repoint(cluster, source, stripe, LENGTH).unwrap();
        assert_eq!(drop_chunk(cluster, source), REFUSED);
        let storage = |it: &Cluster| {
            it.world
                .store
                .snapshot()
                .cluster_record()
                .unwrap()
                .storage()
        };
        let newest = storage(cluster).newest_backup.unwrap();
        match is_released {
            true => end_backup(cluster, newest.backup, None, true),
            false => take_expired_backup(cluster),
        }
        assert_eq!(drop_chunk(cluster, source), Ok(0));
        assert!(storage(cluster).reclaimed_ms >= newest.begun_ms);
    }
}

#[test]
fn the_owner_of_a_directory_sets_its_policy_from_level_12() {
    let (mut cluster, _) = with_file(level::HADOOP);
    let policy = Some(StoragePolicy::default());
    let set = |uid, path: &str, policy| {
        CommandKind::SetStoragePolicy(SetStoragePolicy {
            caller: user(uid),
            path: path.into(),
            policy,
        })
    };
    assert_eq!(
        run(&mut cluster, set(0, "/", policy)),
        Err(ErrorCode::NotSupported)
    );
    raise(&mut cluster, level::STORAGE);
    assert_eq!(
        run(&mut cluster, set(77, "/", policy)),
        Err(ErrorCode::NotPermitted)
    );
    assert_eq!(
        run(&mut cluster, set(0, "/f", policy)),
        Err(ErrorCode::NotADirectory)
    );
    let before = cluster.world.stat(&user(0), "/");
    for policy in [policy, None] {
        run(&mut cluster, set(0, "/", policy)).unwrap();
        let found = effective_policy(&cluster.world.store.snapshot(), &user(0), b"/f").unwrap();
        assert_eq!((found.policy, found.is_own), (policy, false));
        assert_eq!(cluster.world.stat(&user(0), "/"), before);
    }
}

#[test]
fn an_interrupted_backup_does_not_replace_the_newest_one_in_a_recovery() {
    let (mut cluster, source) = with_file(level::STORAGE);
    let cluster = &mut cluster;
    take_expired_backup(cluster);
    let stripe = allocate(cluster, &[1, 2, 3]).unwrap();
    seal(cluster, stripe, 3).unwrap();
    repoint(cluster, source, stripe, LENGTH).unwrap();
    cluster.world.now_ns += GRACE_NS;
    run(
        cluster,
        CommandKind::BeginBackup(BeginBackup { hold_ms: 1 }),
    )
    .unwrap();
    let begin = BeginRecovery {
        key_secret: vec![9; 32],
        metadata_time_ms: 5,
        now_us: 1000,
    };
    run(cluster, CommandKind::BeginRecovery(begin)).unwrap();
    run(cluster, CommandKind::EndRecovery(EndRecovery {})).unwrap();
    assert_eq!(drop_chunk(cluster, source), REFUSED);
}
