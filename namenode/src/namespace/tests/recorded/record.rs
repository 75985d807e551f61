//! Makes a recording from the logs that the namespace tests apply. `scripts/record-logs` runs both steps.
//!
//! 1. While `CAIRN_CAPTURE` names a directory, every [`World`] writes its log there.
//! 2. [`make_a_recording`] keeps the short logs and those that show something new, and adds mutations of their entries
//!    that fail in ways that no test provokes.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::mutate::mutation;
use super::{Entry, Log, Recording, apply, digest, kind};
use crate::namespace::apply_batch;
use crate::namespace::command::{Batch, Outcome};
use crate::namespace::tests::world::World;

/// The first log of a test is kept up to this size even if it shows nothing new, and only such logs are mutated.
const SHORT_LOG_BYTES: usize = 16 << 10;
/// The digest after each entry reads the whole state, so a replay of more entries would take too long.
const ENTRIES_MAX: usize = 1500;
const MUTATIONS_PER_ENTRY: usize = 300;

/// The log of one [`World`], which is written when the world ends.
pub(crate) struct Capture {
    directory: PathBuf,
    entries: Vec<Entry>,
}

impl Capture {
    pub fn if_requested() -> Option<Self> {
        std::env::var_os("CAIRN_CAPTURE").map(|directory| Self {
            directory: directory.into(),
            entries: Vec::new(),
        })
    }

    pub fn push(&mut self, batch: &Batch) {
        self.entries.push(Entry {
            batch: batch.encode_to_vec(),
            ..Entry::default()
        });
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        let thread = std::thread::current();
        let log = Log {
            name: thread
                .name()
                .unwrap_or_default()
                .replace("namespace::tests::", ""),
            entries: std::mem::take(&mut self.entries),
        };
        let (mut file, _) = tempfile::NamedTempFile::new_in(&self.directory)
            .unwrap()
            .keep()
            .unwrap();
        file.write_all(&log.encode_to_vec()).unwrap();
    }
}

/// Each combination of a command, an error code and the wording of the error that has been seen.
#[derive(Clone, Default)]
struct Coverage(BTreeSet<((u32, u32), u32, String)>);

impl Coverage {
    /// Returns whether an outcome was new.
    fn add(&mut self, batch: &Batch, outcomes: &[Outcome]) -> bool {
        let before = self.0.len();
        for (command, outcome) in batch.commands.iter().zip(outcomes) {
            // Paths and numbers make no new wording.
            let words = outcome
                .message
                .split(' ')
                .map(|word| word.trim_end_matches([':', ',']));
            let words = words.filter(|word| (2..40).contains(&word.len()));
            let words = words.filter(|word| {
                word.chars()
                    .all(|char| char.is_ascii_alphabetic() || char == '_')
            });
            self.0.insert((
                kind(command),
                outcome.code,
                words.collect::<Vec<_>>().join(" "),
            ));
        }
        self.0.len() > before
    }
}

/// Fills in the codes and digests. Returns whether the log shows something new, or `None` if it cannot be replayed
/// because its test also wrote to the store directly.
fn complete(log: &mut Log, coverage: &mut Coverage) -> Option<bool> {
    let (mut world, mut seen) = (World::unfounded(), coverage.clone());
    for entry in &mut log.entries {
        let batch = entry.decoded();
        let outcomes = apply(&mut world, &batch).ok()?;
        seen.add(&batch, &outcomes);
        entry.codes = outcomes.iter().map(|outcome| outcome.code).collect();
        entry.digest = digest(&world);
    }
    let is_new = seen.0.len() > coverage.0.len();
    *coverage = seen;
    Some(is_new)
}

/// Returns the log with mutated entries inserted that fail in new ways, if there are any.
fn with_failures(log: &Log, coverage: &mut Coverage, rng: &mut StdRng) -> Option<Log> {
    let batches: Vec<Batch> = log.entries.iter().map(Entry::decoded).collect();
    let mut world = World::unfounded();
    let (mut entries, mut kept) = (Vec::new(), 0);
    for (entry, batch) in log.entries.iter().zip(&batches) {
        for _ in 0..MUTATIONS_PER_ENTRY {
            let Some(mutant) = mutation(batch, &batches, rng) else {
                continue;
            };
            // The transaction is dropped, so an attempt leaves no trace.
            let Ok(outcomes) = apply_batch(&mut world.store.begin(), &mutant, world.index + 1)
            else {
                continue;
            };
            if outcomes.iter().all(|outcome| outcome.code != 0) && coverage.add(&mutant, &outcomes)
            {
                apply(&mut world, &mutant).unwrap();
                entries.push(Entry {
                    batch: mutant.encode_to_vec(),
                    ..Entry::default()
                });
                kept = entries.len();
            }
        }
        if apply(&mut world, batch).is_err() {
            break;
        }
        entries.push(entry.clone());
    }
    entries.truncate(kept);
    let name = format!("{}, mutated", log.name);
    let mut mutated = Log { name, entries };
    complete(&mut mutated, coverage).unwrap();
    (kept > 0).then_some(mutated)
}

#[test]
#[ignore = "a step of scripts/record-logs"]
fn make_a_recording() {
    let directory = std::env::var("CAIRN_CAPTURED").unwrap();
    let read = |file: fs::DirEntry| Log::decode(fs::read(file.path()).unwrap().as_slice()).unwrap();
    let mut captured: Vec<Log> = fs::read_dir(directory)
        .unwrap()
        .map(Result::unwrap)
        .map(read)
        .collect();
    captured.retain(|log| (1..=ENTRIES_MAX).contains(&log.entries.len()));
    captured.sort_by_cached_key(|log| (log.encoded_len(), log.encode_to_vec()));

    let (mut coverage, mut names) = (Coverage::default(), BTreeSet::new());
    let mut logs = Vec::new();
    for mut log in captured {
        let is_wanted = log.encoded_len() <= SHORT_LOG_BYTES && names.insert(log.name.clone());
        if complete(&mut log, &mut coverage).is_some_and(|is_new| is_new || is_wanted) {
            logs.push(log);
        }
    }
    let mut rng = StdRng::seed_from_u64(1);
    let short = logs
        .iter()
        .filter(|log| log.encoded_len() <= SHORT_LOG_BYTES);
    let mutated: Vec<Log> = short
        .filter_map(|log| with_failures(log, &mut coverage, &mut rng))
        .collect();
    logs.extend(mutated);

    for (kind, code, wording) in &coverage.0 {
        println!("command {kind:?}, code {code}: {wording}");
    }
    let entries: usize = logs.iter().map(|log| log.entries.len()).sum();
    println!(
        "{} logs, {entries} entries, {} distinct outcomes",
        logs.len(),
        coverage.0.len()
    );
    let file = File::create_new(std::env::var("CAIRN_RECORDING").unwrap()).unwrap();
    let mut gzip = GzEncoder::new(file, Compression::best());
    gzip.write_all(&Recording { logs }.encode_to_vec()).unwrap();
    gzip.finish().unwrap();
}
