//! Tracks the programs that held locks through a dead mount at this mount point (ADR 63).
//!
//! The kernel tells this mount nothing about their files, so it looks for them in `/proc`.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cairn_daemon::blocking;

use crate::caller::{process_ids, references};
use crate::inode::open_list::Locker;

/// The lockers of dead mounts, each with the device of its mount.
type LostLocks = [(String, Locker)];

#[derive(Clone, Debug, Default)]
struct State {
    locks: Arc<LostLocks>,
    /// The processes that have one of the locked files open. Once it is empty, it stays so.
    processes: BTreeSet<u32>,
}

/// The mutex is never held while `/proc` is read.
#[derive(Debug, Default)]
pub(crate) struct StrandedHolders(Mutex<State>);

impl StrandedHolders {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Finds the processes that held these locks. Blocks.
    pub(crate) fn start(&self, locks: Vec<(String, Locker)>) {
        if !locks.is_empty() {
            let processes = find_holders(&locks);
            let locks = locks.into();
            *self.lock() = State { locks, processes };
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().processes.is_empty()
    }

    /// Whether any of these processes had not closed its file at the last refresh.
    pub(crate) fn has_any(&self, mut processes: impl Iterator<Item = u32>) -> bool {
        let state = self.lock();
        processes.any(|it| state.processes.contains(&it))
    }

    /// Notices the files that were closed, and the children that have inherited them.
    pub(crate) async fn refresh(&self) {
        if self.is_empty() {
            return;
        }
        let State { locks, processes } = self.lock().clone();
        let changed = blocking(move || {
            let is_current = processes.iter().all(|&it| is_holder(it, &locks));
            (!is_current).then(|| find_holders(&locks))
        });
        if let Some(processes) = changed.await {
            self.lock().processes = processes;
        }
    }
}

fn find_holders(locks: &LostLocks) -> BTreeSet<u32> {
    process_ids().filter(|&it| is_holder(it, locks)).collect()
}

/// A process whose files are not visible counts until it exits, if it has requested a lock.
fn is_holder(process: u32, locks: &LostLocks) -> bool {
    match references(process) {
        Ok(files) => files.iter().any(|file| {
            let mut locks = locks.iter();
            locks.any(|(device, it)| it.inode == file.inode && *device == file.device)
        }),
        Err(error) => {
            let mut requesters = locks.iter().flat_map(|it| it.1.processes).flatten();
            error.kind() == ErrorKind::PermissionDenied && requesters.any(|it| it == process)
        }
    }
}
