//! Loads the records of committed entries in parallel, before apply reads them one by one (ADR 58).
//!
//! It only fills caches, so no outcome depends on it. It runs only while apply is slow.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::operation::{Operation, OperationKind};
use cairn_protocol::messages::query::{QueryKind, Stat};
use futures::future::join_all;

use crate::namespace;
use crate::namespace::command::{Batch, CommandKind};
use crate::store::{Snapshot, Store};

/// Apply takes a fraction of this for a location whose records are cached.
const SLOW_LOCATION: Duration = Duration::from_micros(200);
/// Writes that are prefetched for after a slow one, although the prefetch makes them fast.
const WRITES_AFTER_SLOW: u32 = 32;
/// Writes that are not prefetched for after one whose records were all cached: apply may be slow
/// for another reason, such as a busy processor.
const WRITES_AFTER_CACHED: u32 = 32;
const THREADS_MAX: usize = 16;

/// Decides which writes are prefetched for. Only one write runs at a time.
#[derive(Default)]
pub(super) struct Prefetcher {
    /// The writes that still count as slow.
    slow: AtomicU32,
    /// The slow writes that are still skipped.
    skipped: AtomicU32,
}

impl Prefetcher {
    /// Records how long apply took for these entries.
    pub(super) fn note_write(&self, batches: &[Batch], took: Duration) {
        let mut count = 0;
        visit(batches, &mut |_, _| count += 1);
        let left = match count > 0 && took > SLOW_LOCATION * count {
            true => WRITES_AFTER_SLOW,
            false => self.slow.load(Ordering::Relaxed).saturating_sub(1),
        };
        self.slow.store(left, Ordering::Relaxed);
    }

    /// Returns when the paths that these entries name are cached.
    pub(super) async fn run(&self, store: Arc<Store>, batches: &[Batch]) {
        // What RocksDB has cached depends on real time.
        if self.slow.load(Ordering::Relaxed) == 0 || cfg!(cairn_sim) {
            return;
        }
        if let left @ 1.. = self.skipped.load(Ordering::Relaxed) {
            self.skipped.store(left - 1, Ordering::Relaxed);
            return;
        }
        let mut wanted = Vec::new();
        visit(batches, &mut |session, location| {
            wanted.push((session, location.clone()))
        });
        wanted.dedup();
        if wanted.len() > 2 {
            wanted.retain(|it| {
                let snapshot = store.snapshot().cache_only();
                load(&snapshot, it);
                snapshot.has_missed()
            });
            if wanted.is_empty() {
                self.skipped.store(WRITES_AFTER_CACHED, Ordering::Relaxed);
            }
        }
        if wanted.len() <= 2 {
            return;
        }
        join_all(
            wanted
                .chunks(wanted.len().div_ceil(THREADS_MAX))
                .map(|part| {
                    let (store, part) = (store.clone(), part.to_vec());
                    cairn_daemon::blocking(move || {
                        part.iter().for_each(|it| load(&store.snapshot(), it))
                    })
                }),
        )
        .await;
    }
}

fn load(snapshot: &Snapshot<'_>, (session, location): &(u64, Location)) {
    let superuser = Caller {
        session: *session,
        ..Caller::default()
    };
    let (location, follow) = (location.clone(), false);
    // Apply meets any failure itself.
    drop(namespace::query(
        snapshot,
        &superuser,
        &QueryKind::Stat(Stat { location, follow }),
    ));
}

/// Visits the locations of the common operations, each with its session.
fn visit(batches: &[Batch], each: &mut dyn FnMut(u64, &Location)) {
    for command in batches.iter().flat_map(|it| &it.commands) {
        if let Some(CommandKind::Client(client)) = &command.kind {
            visit_operation(&client.operation, &mut |it| each(client.session, it));
        }
    }
}

fn visit_operation(operation: &Operation, each: &mut dyn FnMut(&Location)) {
    match &operation.kind {
        Some(OperationKind::WriteBehind(it)) => {
            it.steps
                .iter()
                .for_each(|it| visit_operation(&it.operation, each));
        }
        Some(OperationKind::Transaction(it)) => {
            it.operations
                .iter()
                .for_each(|it| visit_operation(it, each));
        }
        Some(OperationKind::Rename(it)) => [&it.source, &it.target].into_iter().for_each(each),
        Some(OperationKind::Link(it)) => [&it.source, &it.location].into_iter().for_each(each),
        Some(OperationKind::Mkdir(it)) => each(&it.location),
        Some(OperationKind::Create(it)) => each(&it.location),
        Some(OperationKind::CreateLeased(it)) => each(&it.create.location),
        Some(OperationKind::Unlink(it)) => each(&it.location),
        Some(OperationKind::Rmdir(it)) => each(&it.location),
        Some(OperationKind::RemoveTree(it)) => each(&it.location),
        Some(OperationKind::SetAttributes(it)) => each(&it.location),
        Some(OperationKind::SetXattr(it)) => each(&it.location),
        Some(OperationKind::Commit(it)) => each(&it.location),
        _ => {}
    }
}
