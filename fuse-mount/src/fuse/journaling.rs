//! Writes the journal on the thread that has read a request, which saves two thread switches.
//!
//! The request is set aside meanwhile. If the disk hangs, it continues as a task without that thread.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use cairn_protocol::repoll::repolled;
use futures::future::BoxFuture;
use tokio::sync::Notify;
use tokio_util::task::TaskTracker;

use crate::journal::writer::JournalWriter;

/// How long a thread waits for another thread's write.
const TURN_WAIT: Duration = Duration::from_micros(200);
/// No request stays aside for longer.
const RESCUE_INTERVAL: Duration = Duration::from_millis(100);

type Request = BoxFuture<'static, ()>;

/// The requests whose threads are writing the journal.
#[derive(Default)]
pub(super) struct WaitingRequests {
    /// Held briefly.
    requests: Mutex<BTreeMap<u64, Request>>,
    count: AtomicU64,
    added: Notify,
}

impl WaitingRequests {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Request>> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_write_due(journal: &JournalWriter) -> bool {
        journal.expects_write(TURN_WAIT)
    }

    /// Returns the request, unless it has become a task. Blocks.
    pub(super) fn write(&self, journal: &Arc<JournalWriter>, request: Request) -> Option<Request> {
        let began = Instant::now();
        let turn = loop {
            match journal.take_turn() {
                Some(turn) => break turn,
                None if began.elapsed() < TURN_WAIT && Self::is_write_due(journal) => {
                    std::thread::yield_now()
                }
                None => return Some(request),
            }
        };
        let number = self.count.fetch_add(1, Ordering::Relaxed);
        self.lock().insert(number, request);
        self.added.notify_one();
        turn.write();
        self.lock().remove(&number)
    }

    /// Runs until the future is dropped.
    pub(super) async fn rescue(&self, tasks: &TaskTracker) {
        loop {
            self.added.notified().await;
            tokio::time::sleep(RESCUE_INTERVAL).await;
            // Under the lock, so that a takeover finds each request on its thread or among the tasks.
            let mut requests = self.lock();
            while let Some((_, request)) = requests.pop_first() {
                tasks.spawn(repolled(request));
            }
        }
    }
}
