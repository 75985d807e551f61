//! Stops the worker threads and suspends the waits for locks, for a takeover.
//!
//! A thread that is blocked on the device returns only with a request. So a child process sends one
//! marked request for each thread, and the thread that replies to it parks. No other request checks
//! for a pause.

use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use cairn_protocol::messages::lock::LockMode;
use fuser::RequestId;
use tokio_util::sync::CancellationToken;

use super::workers::THREADS;
use crate::caller::Thread;
use crate::errno::{Errno, Outcome};
use crate::fs::MountedFs;
use crate::locks::owners::LockCall;
use crate::record::Waiter;

/// The first argument of the child.
pub(crate) const PARK: &str = "--park-mount";
/// Marks the requests. In this namespace the kernel checks no permission first.
pub(super) const PARK_XATTR: &str = "system.cairn.park";

/// The child's work.
pub(crate) fn park_workers(mountpoint: &Path) {
    for _ in 0..THREADS {
        let _ = rustix::fs::getxattr(mountpoint, PARK_XATTR, &mut [0u8; 0]);
    }
}

/// Where threads and lock requests wait during a pause.
#[derive(Debug, Default)]
pub(super) struct Gate {
    state: Mutex<State>,
    opened: Condvar,
}

#[derive(Debug, Default)]
struct State {
    is_closed: bool,
    /// How often the gate has opened.
    openings: u64,
    parked: usize,
    waiters: BTreeMap<u64, (Waiter, CancellationToken)>,
}

impl Gate {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn close(&self) {
        self.lock().is_closed = true;
    }

    pub(super) fn open(&self) {
        let mut state = self.lock();
        (state.is_closed, state.parked) = (false, 0);
        state.openings += 1;
        self.opened.notify_all();
    }

    /// Blocks while the gate is closed.
    pub(super) fn pass(&self) {
        let mut state = self.lock();
        if state.is_closed {
            state.parked += 1;
            let openings = state.openings;
            drop(self.opened.wait_while(state, |it| it.openings == openings));
        }
    }

    pub(super) fn are_all_parked(&self) -> bool {
        self.lock().parked == THREADS
    }

    /// The suspended requests, in the kernel's order, except those that are about to fail.
    pub(super) fn waiters(&self) -> Vec<Waiter> {
        let state = self.lock();
        let waiting = state
            .waiters
            .values()
            .filter(|(_, interrupted)| !interrupted.is_cancelled());
        waiting.map(|(waiter, _)| waiter.clone()).collect()
    }

    /// Carries out a blocking lock request. A pause withdraws it from the cluster, and either this
    /// process or its successor repeats it.
    pub(super) async fn wait_for_lock(
        &self,
        fs: &MountedFs,
        RequestId(request): RequestId,
        call: LockCall,
        thread: Thread,
        interrupted: &CancellationToken,
    ) -> Outcome<()> {
        loop {
            if call.mode != LockMode::Unlocked && *fs.paused.borrow() {
                let waiter = Waiter {
                    request,
                    thread: thread.0,
                    lock: call.export(),
                };
                self.lock()
                    .waiters
                    .insert(request, (waiter, interrupted.clone()));
                let resumed = interrupted.run_until_cancelled(fs.wait_paused(false)).await;
                self.lock().waiters.remove(&request);
                resumed.ok_or(Errno::EINTR)?;
                continue;
            }
            let withdrawn = interrupted.child_token();
            let mut attempt = pin!(fs.set_lock(call, thread, Some(&withdrawn)));
            if let Some(outcome) = fs.unless_paused(&mut attempt).await {
                return outcome;
            }
            withdrawn.cancel();
            match attempt.await {
                Err(Errno::EINTR)
                    if call.mode != LockMode::Unlocked && !interrupted.is_cancelled() => {}
                outcome => return outcome,
            }
        }
    }
}
