//! One large content on its way into a file: a task that owns the pipeline, keeps every byte until it is committed, commits at
//! least every 16 MiB, and goes on in another chunk when one is full or fails.
//!
//! Bytes are, in order of the file: `acked` (all replicas have them; the first `committing` of them are in a commit that
//! runs), `sent`, `unsent`. A failure moves them to the right, never loses or reorders them.
//!
//! Only appends are committed before their sync (ADR 53). Any other stream asks for a sync with an
//! empty packet, goes on sending, and commits what that sync covers.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cairn_protocol::checksum::combine;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::operation::{Commit, CommitExtent, CommitPlace, InodeOutcome};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::sleep;

use super::commit::{Doubt, InDoubt};
use super::packet::{PACKET_BYTES, Packet};
use super::pipeline::{Pipeline, PipelineFailure, seal};
use super::placement::{Placement, lost_the_chunk};
use super::unit::{COMMIT_EXTENTS, ChunkEpoch, Unit, extents_of};
use crate::context::Core;
use crate::error::{Error, Result, Subject};
use crate::mutex::lock;
use crate::session::MutateError;

/// Acknowledged bytes are committed when there are this many.
const COMMIT_BYTES: u64 = 16 << 20;
/// Acknowledged bytes of a writer that pauses are committed after this long, so that they do not hold memory.
const COMMIT_IDLE: Duration = Duration::from_millis(100);
/// Pipelines in a row that fail without a single acknowledgement or commit between them, before the writer gives up.
const FAILURES_MAX: u32 = 8;
/// Commands that wait in a stream's channel.
const QUEUE: usize = 4;

/// What a stream writes to.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) inode: InodeId,
    pub(crate) subject: Subject,
    /// `At` the offsets of its units, or `Append`ed wherever the file ends at each commit.
    pub(crate) place: CommitPlace,
    /// Who writes: commits are in his name.
    pub(crate) caller: Caller,
    /// The number of the write lease, or 0. Under a lease every acknowledged byte is committed at once.
    pub(crate) lease: u64,
}

/// Whoever keeps the bytes of a stream until they are committed. Units are committed in order.
pub(crate) trait Follower: Send + Sync {
    /// The version of the file as last heard of.
    fn version(&self) -> u64 {
        0
    }

    /// When the first byte of the next commit was written: as [`Commit::written_ms`].
    fn written_ms(&self) -> u64 {
        0
    }

    /// The next commit's [`Commit::if_version`].
    fn if_version(&self) -> u64 {
        0
    }

    /// The modification time that the next commit is to leave: as [`Commit::mtime_ns`].
    fn mtime_ns(&self) -> u64 {
        0
    }

    /// Units up to `last` are committed, and the file is as that left it.
    fn committed(&self, last: u64, outcome: &InodeOutcome);
}

/// Why a stream ended.
struct StreamFailure {
    error: Error,
    doubt: Option<Doubt>,
}

impl From<Error> for StreamFailure {
    fn from(error: Error) -> Self {
        let doubt = None;
        Self { error, doubt }
    }
}

enum Command {
    Data(Unit),
    Flush(oneshot::Sender<Result<()>>),
}

/// The writer's end of a stream. Dropping it lets the stream commit what it has and give its chunk back.
pub(crate) struct StreamHandle {
    commands: mpsc::Sender<Command>,
    /// Why the stream ended, once it has.
    failed: Arc<Mutex<Option<StreamFailure>>>,
    subject: Subject,
    task: Option<AbortHandle>,
}

impl Drop for StreamHandle {
    fn drop(&mut self) {
        // A bug has ended the writer, and its bytes count as lost: they must not take the place of what is written after them.
        if std::thread::panicking()
            && let Some(task) = &self.task
        {
            task.abort();
        }
    }
}

impl StreamHandle {
    /// Hands a unit over. Waits while the window is full. Cancel-safe in that the unit is handed over wholly or dropped.
    pub(crate) async fn send(&self, unit: Unit) -> Result<()> {
        self.commands
            .send(Command::Data(unit))
            .await
            .map_err(|_| self.error())
    }

    /// Returns once all that was handed over is committed. Cancel-safe.
    pub(crate) async fn flush(&self) -> Result<()> {
        let (answer, answered) = oneshot::channel();
        self.commands
            .send(Command::Flush(answer))
            .await
            .map_err(|_| self.error())?;
        answered.await.map_err(|_| self.error())?
    }

    /// The commit in whose midst a stream that followers listen to has ended.
    pub(crate) fn take_doubt(&self) -> Option<Doubt> {
        lock(&self.failed).as_mut()?.doubt.take()
    }

    fn error(&self) -> Error {
        let failed = lock(&self.failed);
        let error = failed.as_ref().map(|failed| failed.error.clone());
        error.unwrap_or_else(|| {
            let closed = cairn_protocol::Failure::new(
                cairn_protocol::ErrorCode::Unavailable,
                "the file system is closed",
            );
            Error::refused(&self.subject, closed)
        })
    }
}

/// Starts a stream; chunks are chosen as `placement` says.
pub(crate) fn start(
    core: &Arc<Core>,
    target: Target,
    placement: Placement,
    follower: Option<Arc<dyn Follower>>,
) -> StreamHandle {
    let (sender, commands) = mpsc::channel(QUEUE);
    let failed = Arc::new(Mutex::new(None));
    let mut handle = StreamHandle {
        commands: sender,
        failed: failed.clone(),
        subject: target.subject.clone(),
        task: None,
    };
    let stream = Stream {
        core: core.clone(),
        target,
        placement,
        follower,
        commands,
        unsent: VecDeque::new(),
        sent: VecDeque::new(),
        acked: VecDeque::new(),
        acked_bytes: 0,
        committing: 0,
        commit: None,
        version_before: 0,
        commit_now: false,
        pipeline: None,
        is_sync_slow: false,
        retiring: Vec::new(),
        flushes: Vec::new(),
        failures: 0,
        closing: false,
    };
    handle.task = core.background.spawn(stream.run(failed));
    handle
}

type CommitResult = std::result::Result<InodeOutcome, MutateError>;
type CommitFuture = BoxFuture<'static, CommitResult>;

struct Stream {
    core: Arc<Core>,
    target: Target,
    placement: Placement,
    follower: Option<Arc<dyn Follower>>,
    commands: mpsc::Receiver<Command>,
    unsent: VecDeque<Unit>,
    sent: VecDeque<Unit>,
    acked: VecDeque<Unit>,
    acked_bytes: u64,
    committing: usize,
    commit: Option<CommitFuture>,
    /// What the follower knew when that was sent.
    version_before: u64,
    /// Commit at the next chance, however little it is.
    commit_now: bool,
    pipeline: Option<Pipeline>,
    /// A pipeline has timed out during a sync. The leader syncs instead, until a chunk is full.
    is_sync_slow: bool,
    /// Chunks that get nothing more, but have bytes that are not yet committed.
    retiring: Vec<Retiring>,
    flushes: Vec<oneshot::Sender<Result<()>>>,
    failures: u32,
    closing: bool,
}

struct Retiring {
    pipeline: Pipeline,
    /// The datanode that failed, or 0; `None` if the chunk can be given back.
    failed: Option<u64>,
}

enum Event {
    Progress(std::result::Result<u64, PipelineFailure>),
    Committed(CommitResult),
    Command(Option<Command>),
    Idle,
}

impl Stream {
    async fn run(mut self, failed: Arc<Mutex<Option<StreamFailure>>>) {
        let Err(mut failure) = self.drive().await else {
            return;
        };
        // Its bytes would else be committed again by whoever keeps them, perhaps after somebody else has written there.
        if let Some(commit) = self.commit.take()
            && let Err(late) = self.committed(commit.await)
            && late.doubt.is_some()
        {
            failure = late;
        }
        let error = failure.error.clone();
        *lock(&failed) = Some(failure);
        self.commands.close();
        for flush in self.flushes.drain(..) {
            // A caller that has gone does not miss the answer.
            let _ = flush.send(Err(error.clone()));
        }
        self.retire(Some(0));
        self.finish_retiring(true);
    }

    async fn drive(&mut self) -> std::result::Result<(), StreamFailure> {
        loop {
            // First the commit, which may race with a seal of the namenode's own; finding another chunk can take long.
            self.start_commit();
            if let Some(result) = self
                .commit
                .as_mut()
                .and_then(|commit| commit.now_or_never())
            {
                self.committed(result)?;
            }
            self.push_unsent().await?;
            self.request_sync();
            if self.is_settled() {
                for flush in self.flushes.drain(..) {
                    // A caller that has gone does not miss the answer.
                    let _ = flush.send(Ok(()));
                }
                if self.closing {
                    self.retire(None);
                    self.finish_retiring(true);
                    return Ok(());
                }
            }
            match self.event().await {
                Event::Progress(Ok(acked_to)) => self.acknowledge(acked_to),
                Event::Progress(Err(failure)) => self.recover(failure)?,
                Event::Committed(result) => self.committed(result)?,
                Event::Command(Some(Command::Data(unit))) => self.unsent.push_back(unit),
                Event::Command(Some(Command::Flush(flush))) => self.flushes.push(flush),
                Event::Command(None) => self.closing = true,
                Event::Idle => self.commit_now = true,
            }
        }
    }

    /// Waits for whatever comes first.
    async fn event(&mut self) -> Event {
        let hungry = !self.closing && self.unsent.is_empty();
        let is_quiet = self.pipeline.as_ref().is_none_or(|it| it.in_flight() == 0);
        let idle = self.commit.is_none() && !self.acked.is_empty() && is_quiet;
        let Self {
            pipeline,
            commit,
            commands,
            ..
        } = self;
        let progress = async {
            match pipeline {
                Some(pipeline) => pipeline.progress().await,
                None => std::future::pending().await,
            }
        };
        let committed = async {
            match commit {
                Some(commit) => commit.await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            progress = progress => Event::Progress(progress),
            result = committed => Event::Committed(result),
            command = commands.recv(), if hungry => Event::Command(command),
            () = sleep(COMMIT_IDLE), if idle => Event::Idle,
        }
    }

    /// Nothing is on its way.
    fn is_settled(&self) -> bool {
        self.unsent.is_empty()
            && self.sent.is_empty()
            && self.acked.is_empty()
            && self.commit.is_none()
    }

    /// Sends what waits, as far as window and chunk allow; opens the next chunk when there is none with room.
    async fn push_unsent(&mut self) -> Result<()> {
        while let Some(unit) = self.unsent.front() {
            let (length, syncs_first) = (unit.packet.len(), self.syncs_first());
            let Some(pipeline) = &mut self.pipeline else {
                if self.commit.is_some() || !self.retiring.is_empty() {
                    // What is put aside keeps its window on its datanodes until it is committed: streams that asked for
                    // another one meanwhile would wait for each other. And a commit that nobody polls may be the one that
                    // opens a new session, which finding a chunk would then wait for.
                    self.start_commit();
                    return Ok(());
                }
                let subject = &self.target.subject;
                let opened = self.placement.open(&self.core, subject, length).await?;
                (self.pipeline, self.commit_now) = (Some(opened), false);
                continue;
            };
            if !pipeline.has_room(length) {
                if syncs_first && pipeline.bytes_without_sync() > 0 {
                    pipeline.push(&Packet::default(), true);
                }
                if pipeline.in_flight() > 0 {
                    return Ok(());
                }
                self.is_sync_slow = false;
                self.placement.forgive();
                self.retire(None);
                continue;
            }
            if !pipeline.has_credit(length) {
                return Ok(());
            }
            let offset = pipeline.push(&unit.packet, unit.sync && !self.is_sync_slow);
            let place = ChunkEpoch {
                chunk: pipeline.chunk,
                epoch: pipeline.epoch,
            };
            if let Some(mut unit) = self.unsent.pop_front() {
                (unit.placed, unit.is_synced) = (Some((place, offset)), false);
                self.sent.push_back(unit);
            }
        }
        Ok(())
    }

    /// Whether the pipeline must sync a unit before its commit.
    fn syncs_first(&self) -> bool {
        self.target.place == CommitPlace::At && self.target.lease == 0 && !self.is_sync_slow
    }

    /// Asks for the sync that the next commit needs, if it is time to.
    fn request_sync(&mut self) {
        let syncs_first = self.syncs_first();
        let Some(pipeline) = self
            .pipeline
            .as_mut()
            .filter(|it| syncs_first && it.bytes_without_sync() > 0)
        else {
            return;
        };
        let is_awaited = (!self.flushes.is_empty() || self.closing) && self.unsent.is_empty();
        let is_urgent = self.commit_now || self.core.memory.is_short_of(PACKET_BYTES);
        if pipeline.bytes_without_sync() >= COMMIT_BYTES
            || is_awaited
            || (is_urgent && !pipeline.is_syncing())
        {
            pipeline.push(&Packet::default(), true);
            self.commit_now = false;
        }
    }

    /// The acknowledged units that may be committed.
    fn committable(&self) -> impl Iterator<Item = &Unit> {
        let waits = self.syncs_first() && self.pipeline.is_some();
        self.acked
            .iter()
            .take_while(move |unit| unit.is_synced || !waits)
    }

    fn acknowledge(&mut self, acked_to: u64) {
        while let Some(unit) = self.sent.pop_front_if(|unit| {
            unit.placed
                .is_some_and(|(_, offset)| offset + unit.packet.len() <= acked_to)
        }) {
            if !self.syncs_first() {
                self.placement.note_progress();
                self.failures = 0;
            }
            self.acked_bytes += unit.packet.len();
            self.acked.push_back(unit);
        }
        // A pipeline opens only after all units of the one before it are committed or taken back.
        let synced_to = self.pipeline.as_ref().map_or(0, Pipeline::synced_to);
        for unit in self
            .acked
            .iter_mut()
            .rev()
            .take_while(|unit| !unit.is_synced)
        {
            unit.is_synced = unit.placed.is_some_and(|(_, offset)| offset < synced_to);
        }
    }

    /// After a pipeline has failed: what may be committed will be, and the rest goes into another chunk.
    fn recover(&mut self, failure: PipelineFailure) -> Result<()> {
        let Some(pipeline) = &self.pipeline else {
            return Ok(());
        };
        tracing::debug!(
            chunk = pipeline.chunk, datanode = failure.datanode, error = %failure.failure,
            "pipeline failed"
        );
        let (acked_to, was_syncing) = (pipeline.acked_to(), pipeline.is_syncing());
        self.acknowledge(acked_to);
        // An acknowledgement without a sync does not survive the datanode's restart.
        self.take_back(self.committable().count());
        self.is_sync_slow |= was_syncing && failure.may_be_slow_sync();
        self.placement.note_end(&failure);
        self.retire(Some(failure.datanode));
        self.commit_now = true;
        self.count_failure(|subject| Error::refused(subject, failure.failure))
    }

    fn count_failure(&mut self, error: impl FnOnce(&Subject) -> Error) -> Result<()> {
        self.failures += 1;
        if self.failures < FAILURES_MAX {
            Ok(())
        } else {
            Err(error(&self.target.subject))
        }
    }

    /// Has everything sent again but the first `kept` acknowledged units.
    fn take_back(&mut self, kept: usize) {
        for unit in self.acked.drain(kept..).chain(self.sent.drain(..)).rev() {
            self.unsent.push_front(unit);
        }
        self.acked_bytes = self.acked.iter().map(|unit| unit.packet.len()).sum();
    }

    /// Starts a commit of what is acknowledged, if it is time to.
    fn start_commit(&mut self) {
        let waiting = !self.flushes.is_empty() || self.closing;
        let all_acked = self.sent.is_empty() && self.unsent.is_empty();
        let memory_is_short = self.core.memory.is_short_of(PACKET_BYTES);
        let due = self.commit_now
            || self.syncs_first()
            || self.target.lease != 0
            || self.acked_bytes >= COMMIT_BYTES
            || (waiting && all_acked)
            || memory_is_short;
        if self.commit.is_some() || self.committable().next().is_none() || !due {
            return;
        }
        let (extents, count) = self.commit_extents();
        self.committing = count;
        self.commit_now = false;
        self.version_before = self.follower.as_ref().map_or(0, |told| told.version());
        let commit = Commit {
            location: Location::inode(self.target.inode),
            extents,
            place: self.target.place as i32,
            lease: self.target.lease,
            written_ms: self.follower.as_ref().map_or(0, |told| told.written_ms()),
            mtime_ns: self.follower.as_ref().map_or(0, |told| told.mtime_ns()),
            if_version: self.follower.as_ref().map_or(0, |it| it.if_version()),
            ..Commit::default()
        };
        let sessions = self.core.sessions.clone();
        let Target {
            subject, caller, ..
        } = self.target.clone();
        self.commit = Some(Box::pin(async move {
            sessions.commit(&subject, commit, caller).await
        }));
    }

    /// The extents of the next commit, and of how many units they are. Neighbours in file and chunk are one extent.
    fn commit_extents(&self) -> (Vec<CommitExtent>, usize) {
        let first = self.acked.front().and_then(|unit| unit.pieces.first());
        let base = match self.target.place {
            CommitPlace::At | CommitPlace::Rewrite => 0,
            CommitPlace::Append => first.map_or(0, |piece| piece.offset_in_file),
        };
        let mut extents: Vec<CommitExtent> = Vec::new();
        let mut count = 0;
        for unit in self.committable() {
            let Some((place, offset_in_chunk)) = unit.placed else {
                break;
            };
            // A unit is never cut: at most one of its pieces continues what is there.
            if extents.len() + unit.pieces.len() > COMMIT_EXTENTS && !extents.is_empty() {
                break;
            }
            let ChunkEpoch { chunk, epoch } = place;
            for mut next in extents_of(&unit.pieces, chunk, epoch, offset_in_chunk) {
                next.offset_in_file -= base;
                next.synced = unit.is_synced;
                match extents.last_mut() {
                    Some(last) if follows(last, &next) => {
                        last.crc32c = combine(last.crc32c, next.crc32c, next.length);
                        last.length += next.length;
                        last.synced = next.synced;
                    }
                    _ => extents.push(next),
                }
            }
            count += 1;
        }
        (extents, count)
    }

    fn committed(&mut self, result: CommitResult) -> std::result::Result<(), StreamFailure> {
        self.commit = None;
        let count = std::mem::take(&mut self.committing);
        match result {
            Ok(outcome) => {
                self.placement.note_progress();
                self.failures = 0;
                let mut last = None;
                for unit in self.acked.drain(..count) {
                    self.acked_bytes -= unit.packet.len();
                    last = Some(unit.number);
                }
                if let (Some(follower), Some(last)) = (&self.follower, last) {
                    follower.committed(last, &outcome);
                }
                self.finish_retiring(false);
                Ok(())
            }
            Err(MutateError { error, .. }) if lost_the_chunk(&error) => {
                // Everything uncommitted goes into a new chunk, in order; whichever chunk it was, this is rare.
                self.take_back(0);
                self.retire(Some(0));
                self.finish_retiring(true);
                Ok(self.count_failure(|_| error)?)
            }
            Err(MutateError { error, unanswered }) => {
                let last = count
                    .checked_sub(1)
                    .and_then(|index| self.acked.get(index))
                    .filter(|_| self.follower.is_some());
                let doubt = unanswered.zip(last).map(|(unanswered, last)| Doubt {
                    sent: InDoubt::Mutation(unanswered),
                    version_before: self.version_before,
                    last: last.number,
                });
                Err(StreamFailure { error, doubt })
            }
        }
    }

    /// Puts the current chunk aside.
    fn retire(&mut self, failed: Option<u64>) {
        if let Some(pipeline) = self.pipeline.take() {
            self.retiring.push(Retiring { pipeline, failed });
            self.commit_now = true;
            self.finish_retiring(false);
        }
    }

    /// Gives back or seals the chunks in which nothing waits for a commit any more; with `all`, every one.
    fn finish_retiring(&mut self, all: bool) {
        let waits = |chunk: u64| {
            self.acked
                .iter()
                .any(|unit| unit.placed.is_some_and(|(place, _)| place.chunk == chunk))
        };
        let (stay, go): (Vec<_>, Vec<_>) = std::mem::take(&mut self.retiring)
            .into_iter()
            .partition(|retiring| !all && waits(retiring.pipeline.chunk));
        self.retiring = stay;
        for Retiring { pipeline, failed } in go {
            let core = self.core.clone();
            let subject = self.target.subject.clone();
            self.core.background.spawn(async move {
                match failed {
                    None => pipeline.give_back(&core, &subject).await,
                    Some(datanode) => {
                        seal(&core, &subject, pipeline.chunk, pipeline.epoch, datanode).await;
                    }
                }
            });
        }
    }
}

/// True if `next` begins where `last` ends, in the file and in the same chunk.
fn follows(last: &CommitExtent, next: &CommitExtent) -> bool {
    last.chunk == next.chunk
        && last.epoch == next.epoch
        && last.offset_in_chunk + last.length == next.offset_in_chunk
        && last.offset_in_file + last.length == next.offset_in_file
}
