//! Replays logs that released software recorded, and compares the state after every entry (I7 across releases).
//!
//! A failure here means that apply writes other bytes than a release did. Namenodes of the two versions would diverge,
//! so the change needs a new feature level (ADR 11). A recording is never made again; a new level adds its own.

mod mutate;
pub(super) mod record;

use std::collections::BTreeSet;
use std::io::Read as _;

use cairn_protocol::ErrorCode;
use cairn_protocol::checksum::Crc32c;
use cairn_protocol::messages::operation::Operation;
use flate2::read::GzDecoder;
use prost::Message;

use super::world::World;
use crate::namespace::apply_batch;
use crate::namespace::command::{Batch, Command, CommandKind, Outcome};
use crate::store::{AppliedState, KeyKind, Read, StoreError, StoreOptions};

/// The contents of a file in `namenode/recordings`, which is compressed with gzip.
#[derive(Clone, PartialEq, Message)]
struct Recording {
    #[prost(message, repeated, tag = "1")]
    logs: Vec<Log>,
}

/// A Raft log from index 1, for an empty store.
#[derive(Clone, PartialEq, Message)]
struct Log {
    /// The test that it came from.
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    entries: Vec<Entry>,
}

#[derive(Clone, PartialEq, Message)]
struct Entry {
    /// An encoded [`Batch`].
    #[prost(bytes = "vec", tag = "1")]
    batch: Vec<u8>,
    /// The error code of each command, or 0.
    #[prost(uint32, repeated, tag = "2")]
    codes: Vec<u32>,
    /// The [`digest`] of the state after the entry.
    #[prost(fixed32, tag = "3")]
    digest: u32,
}

impl Entry {
    fn decoded(&self) -> Batch {
        Batch::decode(self.batch.as_slice()).unwrap()
    }
}

fn recording(level: u32) -> Recording {
    let path = format!("recordings/level-{level}.pb.gz");
    let mut bytes = Vec::new();
    let file = std::fs::File::open(path).unwrap();
    GzDecoder::new(file).read_to_end(&mut bytes).unwrap();
    Recording::decode(bytes.as_slice()).unwrap()
}

/// The batches of each log of a recording.
pub(super) fn batches(level: u32) -> impl Iterator<Item = Vec<Batch>> {
    let logs = recording(level).logs.into_iter();
    logs.map(|log| log.entries.iter().map(Entry::decoded).collect())
}

/// Applies and commits the next entry.
fn apply(world: &mut World, batch: &Batch) -> Result<Vec<Outcome>, StoreError> {
    world.index += 1;
    let mut txn = world.store.begin();
    let outcomes = apply_batch(&mut txn, batch, world.index)?;
    txn.commit(AppliedState {
        index: world.index,
        ..AppliedState::default()
    })?;
    Ok(outcomes)
}

/// The CRC32C of every key and value that apply wrote. These include the stored outcomes with their error texts.
fn digest(world: &World) -> u32 {
    let mut crc = Crc32c::new();
    let mut bytes = Vec::new();
    let visit = &mut |key: &[u8], value: &[u8]| {
        if key[0] != KeyKind::Format as u8 && key[0] != KeyKind::Applied as u8 {
            bytes.extend_from_slice(&(key.len() as u64).to_be_bytes());
            bytes.extend_from_slice(key);
            bytes.extend_from_slice(&(value.len() as u64).to_be_bytes());
            bytes.extend_from_slice(value);
        }
        Ok(true)
    };
    world.store.snapshot().scan(&[], &[0xFF], visit).unwrap();
    crc.update(&bytes);
    crc.value()
}

/// The field numbers that identify a command: its own, and that of its operation if a client sent it.
fn kind(command: &Command) -> (u32, u32) {
    let first_field =
        |bytes: Vec<u8>| prost::encoding::decode_key(&mut bytes.as_slice()).map_or(0, |key| key.0);
    let operation = match &command.kind {
        Some(CommandKind::Client(client)) => &client.operation,
        _ => &Operation::default(),
    };
    (
        first_field(command.encode_to_vec()),
        first_field(operation.encode_to_vec()),
    )
}

#[test]
fn the_logs_of_level_1_replay_to_the_recorded_states() {
    replay(1);
}

#[test]
fn the_logs_of_level_2_replay_to_the_recorded_states() {
    replay(2);
}

#[test]
fn the_logs_of_level_3_replay_to_the_recorded_states() {
    replay(3);
}

#[test]
fn the_logs_of_level_4_replay_to_the_recorded_states() {
    replay(4);
}

#[test]
fn the_logs_of_levels_5_to_8_replay_to_the_recorded_states() {
    replay(8);
}

#[test]
fn the_logs_of_level_9_replay_to_the_recorded_states() {
    replay(9);
}

#[test]
fn the_logs_of_level_10_replay_to_the_recorded_states() {
    replay(10);
}

#[test]
fn the_logs_of_level_11_replay_to_the_recorded_states() {
    replay(11);
}

#[test]
fn the_logs_of_level_12_replay_to_the_recorded_states() {
    replay(12);
}

#[test]
fn the_logs_of_level_13_replay_to_the_recorded_states() {
    replay(13);
}

#[test]
fn the_logs_of_level_14_and_later_replay_to_the_recorded_states() {
    (14..=cairn_protocol::level::RECORDED).for_each(replay);
}

#[test]
fn outcomes_and_stored_bytes_do_not_depend_on_the_record_cache() {
    for level in [1, 4, 8, cairn_protocol::level::RECORDED] {
        let logs = recording(level).logs;
        let log = logs.iter().max_by_key(|log| log.entries.len()).unwrap();
        // The cache holds no record, about eight, or all of them.
        let [uncached, evicting, warm] = [0, 32 << 10, 256 << 20].map(|cache_bytes| {
            let mut world = World::unfounded_with(StoreOptions {
                cache_bytes,
                ..StoreOptions::small()
            });
            let run = |entry: &Entry| apply(&mut world, &entry.decoded()).unwrap();
            let outcomes: Vec<_> = log.entries.iter().map(run).collect();
            (outcomes, world.dump())
        });
        assert!(uncached == evicting && uncached == warm, "{}", log.name);
    }
}

fn replay(level: u32) {
    for log in recording(level).logs {
        let mut world = World::unfounded();
        for entry in &log.entries {
            let batch = entry.decoded();
            let outcomes = apply(&mut world, &batch).unwrap();
            let codes: Vec<u32> = outcomes.iter().map(|outcome| outcome.code).collect();
            assert!(
                codes == entry.codes && digest(&world) == entry.digest,
                "entry {} of `{}` was recorded with the codes {:?}, and differs from level {level}:\n{batch:?}\n{outcomes:?}",
                world.index,
                log.name,
                entry.codes
            );
        }
    }
}

#[test]
fn the_logs_of_level_1_cover_every_command_and_error_code() {
    let (mut succeeded, mut codes) = (BTreeSet::new(), BTreeSet::new());
    for entry in recording(1).logs.iter().flat_map(|log| &log.entries) {
        for (command, &code) in entry.decoded().commands.iter().zip(&entry.codes) {
            if code == 0 {
                succeeded.insert(kind(command));
            }
            codes.insert(code);
        }
    }
    let commands = succeeded.iter().filter(|(_, operation)| *operation == 0);
    assert_eq!(
        (commands.clone().count(), succeeded.len() - commands.count()),
        (24, 28),
        "{succeeded:?}"
    );
    // Apply returns none of the others at level 1.
    let expected = (1..=16).chain([21, 22, 25, 30, 31, 33, 36, 40, 41, 43, 44, 51]);
    let missing: Vec<_> = expected
        .filter(|code| !codes.contains(code))
        .map(ErrorCode::from_number)
        .collect();
    assert_eq!(missing, []);
}

#[test]
fn the_logs_of_level_17_cover_its_new_commands_and_operations() {
    let mut commands = BTreeSet::from([670, 700, 701, 702, 730, 731]);
    let mut operations = BTreeSet::from_iter(73..=77);
    for entry in recording(17).logs.iter().flat_map(|log| &log.entries) {
        for (command, &code) in entry.decoded().commands.iter().zip(&entry.codes) {
            if code == 0 {
                commands.remove(&kind(command).0);
                operations.remove(&kind(command).1);
            }
        }
    }
    assert_eq!((commands, operations), Default::default());
}

#[test]
fn the_logs_of_level_2_cover_its_new_commands() {
    let mut missing = BTreeSet::from_iter(26..=33);
    for entry in recording(2).logs.iter().flat_map(|log| &log.entries) {
        for (command, &code) in entry.decoded().commands.iter().zip(&entry.codes) {
            if code == 0 {
                missing.remove(&kind(command).0);
            }
        }
    }
    assert_eq!(missing, BTreeSet::new());
}
