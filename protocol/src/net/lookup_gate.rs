//! Keeps host name lookups and `fork` apart. `getaddrinfo` takes locks in libc, and a child that
//! inherits one of them can never resolve a name.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::per_process::PerProcess;

/// A lookup that takes longer is presumably waiting for a name server, which needs no lock.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(2);

static GATE: PerProcess<Gate> = PerProcess::new(Gate::default);

#[derive(Default)]
struct Gate {
    counts: Mutex<Counts>,
    /// Notified when a count falls.
    fallen: Condvar,
}

#[derive(Default)]
struct Counts {
    lookups: usize,
    pauses: usize,
}

fn counts() -> MutexGuard<'static, Counts> {
    GATE.get()
        .counts
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
}

/// Runs a lookup once no pause is in effect. Blocks.
pub fn pass<T>(lookup: impl FnOnce() -> T) -> T {
    let fallen = &GATE.get().fallen;
    let open = fallen.wait_while(counts(), |it| it.pauses > 0);
    open.unwrap_or_else(PoisonError::into_inner).lookups += 1;
    let answer = lookup();
    counts().lookups -= 1;
    fallen.notify_all();
    answer
}

/// Holds back new lookups, and waits for those in progress. Call it before a fork. Blocks.
pub fn pause() {
    counts().pauses += 1;
    let fallen = &GATE.get().fallen;
    drop(fallen.wait_timeout_while(counts(), PAUSE_TIMEOUT, |it| it.lookups > 0));
}

/// Ends a pause in the parent. The child has a gate of its own.
pub fn resume() {
    let mut counts = counts();
    counts.pauses = counts.pauses.saturating_sub(1);
    GATE.get().fallen.notify_all();
}
