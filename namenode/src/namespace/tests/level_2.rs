//! The commands of feature level 2: raising the level, backup holds, pausing, and recovery.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::{ChunkId, DatanodeId};

use super::world::World;
use crate::namespace::command::{
    AdoptReplica, AdvanceSynced, AllocateCompactionChunk, Batch, BeginBackup, BeginRecovery,
    CommandKind, DropChunk, EndBackup, EndRecovery, RaiseLevel, RegisterDatanode, SealOpenChunk,
    SetPaused,
};
use crate::namespace::invariants::check_all;
use crate::namespace::{apply_batch, succeeds};
use crate::store::records::{ChunkRecord, ClusterRecord};
use crate::store::{self, Read};

const HOUR_NS: u64 = 3600 * 1_000_000_000;
const REFUSED: Result<u64, ErrorCode> = Err(ErrorCode::PreconditionFailed);

fn run(world: &mut World, kind: CommandKind) -> Result<u64, ErrorCode> {
    let outcome = world.command(kind);
    assert_eq!(check_all(&world.store.snapshot()).unwrap(), []);
    ErrorCode::from_number(outcome.code).map_or(Ok(outcome.id), Err)
}

fn raise(level: u32) -> CommandKind {
    CommandKind::RaiseLevel(RaiseLevel { level })
}

fn datanode(uuid: u8, datanode: u64) -> RegisterDatanode {
    RegisterDatanode {
        uuid: vec![uuid; 16],
        datanode,
        ..RegisterDatanode::default()
    }
}

/// With datanode 1.
fn world_at_level_2() -> World {
    let mut world = World::new();
    run(&mut world, raise(2)).unwrap();
    run(&mut world, CommandKind::RegisterDatanode(datanode(1, 0))).unwrap();
    world
}

fn cluster(world: &World) -> ClusterRecord {
    world.store.snapshot().cluster_record().unwrap()
}

fn record(world: &World, chunk: u64) -> ChunkRecord {
    let found = store::CHUNKS.get(&world.store.snapshot(), ChunkId(chunk));
    found.unwrap().unwrap()
}

/// An open chunk of 100 bytes on datanode 1. No file uses it, so it dies when it is sealed.
fn open_chunk(world: &mut World) -> u64 {
    let allocate = AllocateCompactionChunk {
        replication: 1,
        datanodes: vec![1],
        ..Default::default()
    };
    let chunk = run(world, CommandKind::AllocateCompactionChunk(allocate)).unwrap();
    let synced = AdvanceSynced {
        chunk,
        synced_length: 100,
        confirmed_incarnations: vec![1, record(world, chunk).replicas[0].incarnation],
    };
    run(world, CommandKind::AdvanceSynced(synced)).unwrap();
    chunk
}

/// Also lets its grace pass.
fn seal(world: &mut World, chunk: u64) {
    let seal = SealOpenChunk { chunk, epoch: 1 };
    run(world, CommandKind::SealOpenChunk(seal)).unwrap();
    world.now_ns += HOUR_NS;
}

fn drop_chunk(world: &mut World, chunk: u64) -> Result<u64, ErrorCode> {
    run(world, CommandKind::DropChunk(DropChunk { chunk }))
}

fn recover(world: &mut World, now_us: u64) {
    let begin = BeginRecovery {
        key_secret: vec![9; 32],
        metadata_time_ms: 5,
        now_us,
    };
    run(world, CommandKind::BeginRecovery(begin)).unwrap();
}

#[test]
fn a_cluster_is_founded_at_level_1_and_its_level_only_rises() {
    assert_eq!(
        run(&mut World::unfounded(), raise(2)),
        Err(ErrorCode::Unavailable)
    );
    let mut world = World::new();
    let pause = || CommandKind::SetPaused(SetPaused { paused: true });
    assert_eq!(cluster(&world).feature_level, 1);
    assert_eq!(run(&mut world, pause()), Err(ErrorCode::NotSupported));
    run(&mut world, raise(2)).unwrap();
    run(&mut world, raise(1)).unwrap();
    assert_eq!(cluster(&world).feature_level, 2);
    run(&mut world, pause()).unwrap();
}

#[test]
fn an_unknown_level_stops_the_member_instead_of_giving_an_outcome() {
    let world = World::new();
    let batch = Batch {
        commands: vec![raise(cairn_protocol::level::SUPPORTED + 1).into()],
        ..Batch::default()
    };
    let error = apply_batch(&mut world.store.begin(), &batch, 9).unwrap_err();
    assert!(error.to_string().contains("upgrade it"), "{error}");
}

#[test]
fn a_hold_keeps_exactly_the_chunks_that_existed_during_the_backup() {
    let mut world = world_at_level_2();
    let (dead_before, older) = (open_chunk(&mut world), open_chunk(&mut world));
    seal(&mut world, dead_before);
    let begin = CommandKind::BeginBackup(BeginBackup { hold_ms: 1 });
    let backup = run(&mut world, begin).unwrap();
    let during = open_chunk(&mut world);
    seal(&mut world, during);
    assert_eq!(drop_chunk(&mut world, during), REFUSED);
    assert_eq!(cluster(&world).last_backup_ms, 0);

    let end = |hold_ms| {
        CommandKind::EndBackup(EndBackup {
            releases_converted: false,
            backup,
            hold_ms,
        })
    };
    run(&mut world, end(Some(1000))).unwrap();
    assert_eq!(
        cluster(&world).last_backup_ms,
        cluster(&world).holds[0].begun_ms
    );
    let newer = open_chunk(&mut world);
    seal(&mut world, newer);
    seal(&mut world, older);
    let drops = [dead_before, older, during, newer].map(|chunk| drop_chunk(&mut world, chunk));
    assert_eq!(drops, [Ok(0), REFUSED, REFUSED, Ok(0)]);

    run(&mut world, end(None)).unwrap();
    assert_eq!(run(&mut world, end(Some(1000))), REFUSED);
    assert_eq!(drop_chunk(&mut world, older), Ok(0));
}

#[test]
fn the_number_of_holds_is_limited() {
    let mut world = world_at_level_2();
    let begin = CommandKind::BeginBackup(BeginBackup { hold_ms: 1 });
    let outcomes = world.batch(vec![begin.into(); 65]);
    assert!(outcomes[..64].is_sorted_by(|a, b| a.id < b.id));
    assert_eq!(outcomes[64].code, ErrorCode::PreconditionFailed as u32);
}

#[test]
fn no_chunk_is_dropped_during_a_pause_or_a_recovery() {
    let mut world = world_at_level_2();
    let chunk = open_chunk(&mut world);
    seal(&mut world, chunk);
    let pause = |paused| CommandKind::SetPaused(SetPaused { paused });
    run(&mut world, pause(true)).unwrap();
    assert_eq!(drop_chunk(&mut world, chunk), REFUSED);
    run(&mut world, pause(false)).unwrap();
    recover(&mut world, 1000);
    assert_eq!(drop_chunk(&mut world, chunk), REFUSED);
    run(&mut world, CommandKind::EndRecovery(EndRecovery {})).unwrap();
    assert_eq!(drop_chunk(&mut world, chunk), Ok(0));
}

#[test]
fn a_recovered_cluster_succeeds_earlier_ones_only_and_reuses_no_id() {
    let original = cluster(&world_at_level_2());
    let [first, second] = [1000, 2000].map(|now_us| {
        let mut world = world_at_level_2();
        recover(&mut world, now_us);
        assert_eq!(open_chunk(&mut world), now_us);
        cluster(&world)
    });
    assert_ne!(first.keys[0].secret, original.keys[0].secret);
    assert!(succeeds(&first, &original.cluster_id) && succeeds(&second, &first.cluster_id));
    assert!(!succeeds(&first, &second.cluster_id) && !succeeds(&original, &first.cluster_id));
    assert!(!succeeds(&second, &[0; 16]) && !succeeds(&second, &[]));
}

#[test]
fn recovery_adopts_unknown_datanodes_and_replicas_that_cover_the_chunk() {
    let mut world = world_at_level_2();
    let chunk = open_chunk(&mut world);
    seal(&mut world, chunk);
    let adopt = |datanode, epoch, length, sealed| {
        CommandKind::AdoptReplica(AdoptReplica {
            chunk,
            datanode,
            incarnation: 1,
            epoch,
            length,
            sealed,
        })
    };
    assert_eq!(run(&mut world, adopt(1, 1, 150, true)), REFUSED);
    recover(&mut world, 1000);
    let join = |uuid, id| CommandKind::AdoptDatanode(datanode(uuid, id));
    assert_eq!(run(&mut world, join(7, 7)), Ok(7));
    assert_eq!(run(&mut world, join(8, 7)), REFUSED, "the id is taken");

    assert_eq!(run(&mut world, adopt(7, 1, 99, true)), REFUSED);
    run(&mut world, adopt(7, 2, 170, false)).unwrap();
    let seal_of = |world: &World| (record(world, chunk).epoch, record(world, chunk).length);
    assert_eq!(seal_of(&world), (2, 100));
    run(&mut world, adopt(1, 2, 150, true)).unwrap();
    assert_eq!(seal_of(&world), (2, 150));
    assert_eq!(run(&mut world, adopt(1, 2, 150, true)), REFUSED);
    let adopted = store::DATANODES.get(&world.store.snapshot(), DatanodeId(7));
    assert_eq!(adopted.unwrap().unwrap().replica_count, 1);
}
