//! The ordered log of pending operations, and its batches.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::Ordering;

use cairn_client::Error;
use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::operation::{OperationKind, SetAttributes, Step};
use cairn_protocol::messages::trash::DeletionOrigin;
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

/// Most operations in one batch.
pub(super) const BATCH_MAX: usize = 512;

/// Most queued operations. Beyond that, local changes wait until some are flushed.
pub(crate) const PENDING_MAX: usize = 8192;

/// Why the flush of an operation failed.
#[derive(Debug)]
pub(crate) enum FlushError {
    /// The namenode refused the operation.
    Refused(Error),
    /// The session ended before the operation was sent.
    NotSent,
    /// The session ended after the operation was sent. If it was applied, its Raft log index is
    /// greater than `after`.
    Unknown { after: u64 },
}

/// Receives the result of flushing one operation. If it is dropped, the outcome is unknown.
pub(super) type Completion = oneshot::Sender<Result<(), FlushError>>;

/// An operation that was applied locally and is not yet flushed.
#[derive(Debug)]
pub(super) struct PendingOp {
    number: u64,
    pub(super) step: Step,
    pub(super) completion: Option<Completion>,
    /// Directories in which later operations depend on this one, because it frees a name or gives a
    /// file another one.
    sources: Vec<InodeId>,
    origin: Option<DeletionOrigin>,
}

/// Keeps the flusher from lingering while a caller waits.
pub(crate) struct FlushNow<'a>(&'a WriteBehind);

impl Drop for FlushNow<'_> {
    fn drop(&mut self) {
        self.0.hurried.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The operations that are flushed in one request.
pub(crate) struct Batch {
    pub(crate) session: u64,
    pub(crate) steps: Vec<Step>,
    waiting: Vec<PendingOp>,
}

impl Batch {
    /// Returns the origin of each operation, up to the last one that deletes a name.
    pub(crate) fn origins(&self) -> Vec<DeletionOrigin> {
        let last = self.waiting.iter().rposition(|it| it.origin.is_some());
        let operations = &self.waiting[..last.map_or(0, |index| index + 1)];
        operations
            .iter()
            .map(|it| it.origin.unwrap_or_default())
            .collect()
    }

    /// Whether a caller waits for the result of the first operation, and so handles its failure.
    pub(crate) fn has_waiter(&self) -> bool {
        self.waiting
            .first()
            .is_some_and(|it| it.completion.is_some())
    }

    /// Returns the directories in which no more names may be removed if the batch fails with
    /// `refusal`. Such a name may be the last one of a file that did not get its new name, or refer
    /// to another file than the mount assumed.
    pub(crate) fn sources(&self, refusal: ErrorCode) -> BTreeSet<InodeId> {
        let is_as_wanted = |it: &PendingOp| {
            let unlinks = matches!(it.step.operation.kind, Some(OperationKind::Unlink(_)));
            unlinks && refusal == ErrorCode::NotFound
        };
        let missed = self.waiting.iter().filter(|it| !is_as_wanted(it));
        missed.flat_map(|it| &it.sources).copied().collect()
    }

    /// Keeps the first half of the operations and returns the rest.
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
    /// Keeps the flusher from lingering until the guard is dropped.
    pub(crate) fn flush_now(&self) -> FlushNow<'_> {
        self.hurried.fetch_add(1, Ordering::SeqCst);
        self.hurry.notify_one();
        FlushNow(self)
    }

    /// Whether a caller waits for a flush or a full batch is pending.
    pub(crate) fn is_flush_due(&self) -> bool {
        self.hurried.load(Ordering::SeqCst) > 0 || self.lock().log.pending.len() >= BATCH_MAX
    }

    /// Takes the next operations to flush, in order. Returns `None` if there are none.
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

    /// Records that a batch was sent (`true`) or that its reply has arrived (`false`).
    pub(crate) fn set_in_flight(&self, is_in_flight: bool) {
        self.lock().log.in_flight_since = is_in_flight.then(Instant::now);
    }

    /// Returns when the batch in flight was sent, or `None` if there is none.
    pub(crate) fn in_flight_since(&self) -> Option<Instant> {
        self.lock().log.in_flight_since
    }

    /// Records that the cluster has applied a batch.
    pub(crate) fn flushed(&self, batch: Batch) {
        let mut last = 0;
        for waiting in batch.waiting {
            last = waiting.number;
            if let Some(completion) = waiting.completion {
                // The caller may have stopped waiting.
                let _ = completion.send(Ok(()));
            }
        }
        self.mark_flushed(last);
        self.update_unflushed_flag();
    }

    /// Records that a batch has failed for good. Each operation's error goes to the caller that
    /// waits for it, or else becomes a write-back error.
    pub(crate) fn failed(&self, batch: Batch, error: &Error) {
        let mut last = 0;
        for (waiting, step) in batch.waiting.into_iter().zip(&batch.steps) {
            last = waiting.number;
            match waiting.completion {
                Some(completion) => {
                    let _ = completion.send(Err(FlushError::Refused(error.clone())));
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

    /// Fails a batch whose session has ended ([`WriteBehind::end`]). If the batch was sent, its
    /// outcome is unknown, and `sent_after` is the last Raft log index known at that time.
    pub(crate) fn lost(&self, batch: Batch, sent_after: Option<u64>) {
        for completion in batch.waiting.into_iter().filter_map(|it| it.completion) {
            let error = match sent_after {
                Some(after) => FlushError::Unknown { after },
                None => FlushError::NotSent,
            };
            let _ = completion.send(Err(error));
        }
    }

    pub(super) fn mark_flushed(&self, last: u64) {
        self.flushed.send_if_modified(|flushed| {
            let grows = *flushed < last;
            *flushed = (*flushed).max(last);
            grows
        });
        self.settled.notify_waiters();
    }

    /// Waits until all earlier operations are flushed. Returns false if there is a failure that had
    /// not been reported before the call. Cancel-safe.
    pub(crate) async fn wait_flushed(&self) -> bool {
        let (last, heard) = {
            let state = self.lock();
            (state.log.last, state.errors.failures_reported)
        };
        self.wait_step(last).await;
        let mut state = self.lock();
        // All concurrent waiters see the failure.
        state.errors.failures_reported = state.errors.failures;
        let is_clean = state.errors.failures == heard;
        drop(state);
        self.update_unflushed_flag();
        is_clean
    }

    /// Like [`Self::wait_flushed`], but leaves failures for another caller to report. Cancel-safe.
    pub(crate) async fn wait_all_flushed(&self) {
        let last = self.lock().log.last;
        self.wait_step(last).await;
    }

    pub(super) async fn wait_step(&self, step: u64) {
        if *self.flushed.borrow() < step {
            let _hurry = self.flush_now();
            self.work.notify_one();
            let mut flushed = self.flushed.subscribe();
            // The sender lives in self.
            let _ = flushed.wait_for(|&flushed| flushed >= step).await;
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
        self.set_unflushed(true);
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
            origin: None,
        });
        self.touch();
        number
    }

    /// Appends an operation that changes the names of a file. See [`Batch::sources`].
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

    /// Sets the origin of the last queued operation.
    pub(super) fn set_origin(&mut self, origin: DeletionOrigin) {
        if let Some(last) = self.log.pending.back_mut() {
            last.origin = Some(origin);
        }
    }

    /// Merges an attribute change into the last queued operation, if that sets attributes of the
    /// same inode. Returns whether it did.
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
        // Keep both times as they were applied locally: "now" is the time of the call that set it.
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
