//! The ordered log of pending operations, and its batches.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::Ordering;

use cairn_client::Error;
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::operation::{OperationKind, SetAttributes, Step};
use futures::StreamExt;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{State, WriteBehind};

/// Operations that were applied locally, in order.
#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) pending: VecDeque<PendingOp>,
    /// Sequence number of the newest operation.
    pub(super) last: u64,
    /// When the batch in flight was sent.
    in_flight_since: Option<Instant>,
}

/// Steps that are told at once.
pub(super) const BATCH_MAX: usize = 512;

/// Steps that wait. Beyond that nothing more is done here until some are told.
pub(crate) const PENDING_MAX: usize = 8192;

/// Why a step was not told.
#[derive(Debug)]
pub(crate) enum FlushError {
    /// It was refused.
    Refused(Error),
    /// The session ended before it was sent.
    NotSent,
    /// The session ended after it was sent, and it happened or not: in an entry of the log after this one.
    Unknown { after: u64 },
}

/// Hears what became of a step. Dropped without a word, that is not known.
pub(super) type Completion = oneshot::Sender<Result<(), FlushError>>;

/// Something that was done and is to be told.
#[derive(Debug)]
pub(super) struct PendingOp {
    number: u64,
    pub(super) step: Step,
    pub(super) completion: Option<Completion>,
    /// Directories in which later steps count on this one: that a name is free, or that a file has another one.
    sources: Vec<InodeId>,
}

/// Somebody waits.
pub(crate) struct FlushNow<'a>(&'a WriteBehind);

impl Drop for FlushNow<'_> {
    fn drop(&mut self) {
        self.0.hurried.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Steps for one message.
pub(crate) struct Batch {
    pub(crate) session: u64,
    pub(crate) steps: Vec<Step>,
    waiting: Vec<PendingOp>,
}

impl Batch {
    /// Whether somebody hears what becomes of the first step, and sees to it.
    pub(crate) fn has_waiter(&self) -> bool {
        self.waiting
            .first()
            .is_some_and(|it| it.completion.is_some())
    }

    /// Directories in which no name may be taken away any more if these steps are refused so: it may be the last one of a file that
    /// has not got its new one, or mean another file than was thought.
    pub(crate) fn sources(&self, refusal: ErrorCode) -> BTreeSet<InodeId> {
        let is_as_wanted = |it: &PendingOp| {
            let unlinks = matches!(it.step.operation.kind, Some(OperationKind::Unlink(_)));
            unlinks && refusal == ErrorCode::NotFound
        };
        let missed = self.waiting.iter().filter(|it| !is_as_wanted(it));
        missed.flat_map(|it| &it.sources).copied().collect()
    }

    /// Keeps the first half of the steps.
    pub(crate) fn split_off_rest(&mut self) -> Self {
        let half = self.steps.len() / 2;
        Self {
            session: self.session,
            steps: self.steps.split_off(half),
            waiting: self.waiting.split_off(half),
        }
    }
}

impl WriteBehind {
    /// Until it is dropped nothing waits for company.
    pub(crate) fn flush_now(&self) -> FlushNow<'_> {
        self.hurried.fetch_add(1, Ordering::SeqCst);
        self.hurry.notify_one();
        FlushNow(self)
    }

    /// True if somebody waits, or if there is enough to tell.
    pub(crate) fn is_flush_due(&self) -> bool {
        self.hurried.load(Ordering::SeqCst) > 0 || self.lock().log.pending.len() >= BATCH_MAX
    }

    /// The next steps to tell, in order; `None` if there are none.
    pub(crate) fn take_batch(&self) -> Option<Batch> {
        let mut state = self.lock();
        let count = state.log.pending.len().min(BATCH_MAX);
        if count == 0 {
            return None;
        }
        let waiting: Vec<PendingOp> = state.log.pending.drain(..count).collect();
        let steps = waiting.iter().map(|waiting| waiting.step.clone()).collect();
        Some(Batch {
            session: state.tenure.session,
            steps,
            waiting,
        })
    }

    /// The cluster is told something, or (`false`) has answered.
    pub(crate) fn set_in_flight(&self, tells: bool) {
        self.lock().log.in_flight_since = tells.then(Instant::now);
    }

    /// Since when the cluster does not answer to what it is told; `None` if nothing is on its way.
    pub(crate) fn in_flight_since(&self) -> Option<Instant> {
        self.lock().log.in_flight_since
    }

    /// A batch has happened.
    pub(crate) fn flushed(&self, batch: Batch) {
        let mut last = 0;
        for waiting in batch.waiting {
            last = waiting.number;
            if let Some(told) = waiting.completion {
                // Whoever has gone does not miss the answer.
                let _ = told.send(Ok(()));
            }
        }
        self.mark_flushed(last);
    }

    /// One step of a batch has not happened, and will not.
    pub(crate) fn failed(&self, batch: Batch, error: &Error) {
        let mut last = 0;
        for (waiting, step) in batch.waiting.into_iter().zip(&batch.steps) {
            last = waiting.number;
            match waiting.completion {
                Some(told) => {
                    let _ = told.send(Err(FlushError::Refused(error.clone())));
                }
                None => {
                    let mut state = self.lock();
                    state.errors.failures += 1;
                    state.errors.failed_inodes.insert_step(step);
                }
            }
        }
        self.mark_flushed(last);
    }

    /// The session that a batch was for is over ([`WriteBehind::end`]): it was not sent, or nobody knows what became of it (`sent_after`: the last
    /// entry of the log that was known then).
    pub(crate) fn lost(&self, batch: Batch, sent_after: Option<u64>) {
        for told in batch.waiting.into_iter().filter_map(|it| it.completion) {
            let untold = match sent_after {
                Some(after) => FlushError::Unknown { after },
                None => FlushError::NotSent,
            };
            let _ = told.send(Err(untold));
        }
    }

    pub(super) fn mark_flushed(&self, last: u64) {
        self.flushed.send_if_modified(|told| {
            let grows = *told < last;
            *told = (*told).max(last);
            grows
        });
        self.settled.notify_waiters();
    }

    /// Returns when all that was done before is told; false if something could not be, of which nobody was told before.
    /// Cancel-safe.
    pub(crate) async fn wait_flushed(&self) -> bool {
        let (last, heard) = {
            let state = self.lock();
            (state.log.last, state.errors.failures_reported)
        };
        self.wait_step(last).await;
        let mut state = self.lock();
        // All who wait at the same time hear of it.
        state.errors.failures_reported = state.errors.failures;
        state.errors.failures == heard
    }

    /// The same for those whom a failure does not concern. Cancel-safe.
    pub(crate) async fn wait_all_flushed(&self) {
        let last = self.lock().log.last;
        self.wait_step(last).await;
    }

    pub(super) async fn wait_step(&self, step: u64) {
        if *self.flushed.borrow() < step {
            let _hurry = self.flush_now();
            self.work.notify_one();
            let mut told = self.flushed.subscribe();
            // The sender lives in self.
            let _ = told.wait_for(|&told| told >= step).await;
        }
    }
}

impl State {
    pub(super) fn push(
        &mut self,
        operation: OperationKind,
        inode: InodeId,
        at_ns: u64,
        caller: Option<Caller>,
        completion: Option<Completion>,
    ) -> u64 {
        self.log.last += 1;
        let step = Step {
            operation: operation.into(),
            inode: inode.0,
            at_ns,
            caller,
        };
        let number = self.log.last;
        self.log.pending.push_back(PendingOp {
            number,
            step,
            completion,
            sources: Vec::new(),
        });
        self.touch();
        number
    }

    /// A step that changes the names of a file; see [`Batch::sources`].
    pub(super) fn push_naming(
        &mut self,
        operation: OperationKind,
        at_ns: u64,
        sources: Vec<InodeId>,
    ) -> u64 {
        let number = self.push(operation, InodeId(0), at_ns, None, None);
        if let Some(waiting) = self.log.pending.back_mut() {
            waiting.sources = sources;
        }
        number
    }

    /// Makes one change of attributes of two in a row.
    pub(super) fn merge(&mut self, set: &SetAttributes, at_ns: u64) -> bool {
        let Some(PendingOp { step, .. }) = self.log.pending.back_mut() else {
            return false;
        };
        let Some(OperationKind::SetAttributes(before)) = &mut step.operation.kind else {
            return false;
        };
        if before.location != set.location {
            return false;
        }
        before.mode = set.mode.or(before.mode);
        before.uid = set.uid.or(before.uid);
        before.gid = set.gid.or(before.gid);
        // Both as they are known here: "now" was when it was said.
        if set.atime_now || set.atime_ns.is_some() {
            (before.atime_now, before.atime_ns) = (set.atime_now, set.atime_ns);
        } else if before.atime_now {
            (before.atime_now, before.atime_ns) = (false, Some(step.at_ns));
        }
        if set.mtime_now || set.mtime_ns.is_some() {
            (before.mtime_now, before.mtime_ns) = (set.mtime_now, set.mtime_ns);
        } else if before.mtime_now {
            (before.mtime_now, before.mtime_ns) = (false, Some(step.at_ns));
        }
        step.at_ns = at_ns;
        true
    }
}
