//! Finds a chunk to append to, whatever datanodes do meanwhile: allocates, opens the pipeline, and goes around those that
//! fail.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use cairn_protocol::messages::common::DatanodeAddress;
use cairn_protocol::messages::operation::{ChunkGrant, OperationKind, ReturnChunk};
use cairn_protocol::{ErrorCode, Failure};

use super::monitor::Monitor;
use super::pipeline::{Pipeline, PipelineFailure, allocate, seal};
use crate::context::Core;
use crate::error::{Error, Result, Subject};
use crate::rpc::retry::Backoff;
use crate::rpc::stragglers::is_as_safe;

/// A writer that has seen this many datanodes fail forgets them and asks without exclusions.
const EXCLUDED_MAX: usize = 16;

/// Fewest replicas that a chunk is written with because datanodes failed; files that want fewer get what they want.
const DEGRADED_MIN: u32 = 2;

/// A writer that has left this many pipelines without an acknowledgement stays in the next one.
const DEPARTURES_MAX: u32 = 3;

/// What chunks a writer wants.
#[derive(Clone, Debug)]
pub(crate) struct Placement {
    /// Replicas; 0 means the cluster's default.
    pub(crate) replication: u32,
    /// A chunk of its own, for a large stream; else any with room.
    pub(crate) whole: bool,
    pub(crate) window_bytes: usize,
    /// A datanode that the writer keeps busy already. Only stragglers are avoided before it.
    pub(super) crowded: Option<DatanodeAddress>,
    excluded: BTreeSet<u64>,
    /// One of them said that it is full, which the leader may not know yet.
    is_full: bool,
    /// Pipelines that were left for a straggler since the last acknowledgement.
    departures: u32,
}

impl Placement {
    pub(crate) fn new(replication: u32, whole: bool, window_bytes: usize) -> Self {
        Self {
            replication,
            whole,
            window_bytes,
            crowded: None,
            excluded: BTreeSet::new(),
            is_full: false,
            departures: 0,
        }
    }

    /// Leaves a datanode out of the next pipelines.
    pub(crate) fn exclude(&mut self, failure: &PipelineFailure) {
        if failure.is_straggler {
            // An exclusion could cost a replica later. The client's stragglers never do.
            self.departures += 1;
            return;
        }
        if self.excluded.len() >= EXCLUDED_MAX {
            self.forgive();
        }
        if failure.datanode != 0 {
            self.excluded.insert(failure.datanode);
            self.is_full |= failure.failure.code == ErrorCode::NoSpace;
        }
    }

    /// The same after a pipeline worked for a while.
    pub(crate) fn note_end(&mut self, failure: &PipelineFailure) {
        let ended = [ErrorCode::Sealed, ErrorCode::StaleEpoch];
        if ended.contains(&failure.failure.code) {
            // The namenodes have ended the chunk, and nobody has failed: there may be more datanodes again.
            self.forgive();
        } else {
            self.exclude(failure);
        }
    }

    /// Records that a pipeline has acknowledged bytes.
    pub(crate) fn note_progress(&mut self) {
        self.departures = 0;
    }

    /// Gives datanodes that failed long ago another chance.
    pub(crate) fn forgive(&mut self) {
        self.excluded.clear();
        self.is_full = false;
    }

    /// A pipeline with room for `room` bytes. Tries for the client's patience. Not cancel-safe: a chunk may then stay open
    /// until the session ends.
    pub(crate) async fn open(
        &mut self,
        core: &Arc<Core>,
        subject: &Subject,
        room: u64,
    ) -> Result<Pipeline> {
        let patience = core.config.timeouts.patience;
        let mut backoff = Backoff::new(&core.namenode.randomness, patience);
        let mut whole = self.whole;
        let wanted = self.wanted(core);
        let mut replication = wanted;
        // Why there are not as many as the file asks for. That we would make do with fewer explains nothing.
        let mut too_few = None;
        loop {
            let grant = match self.allocate(core, subject, replication, whole).await {
                Ok(grant) => grant,
                Err(error) if self.may_degrade(core, &error) && replication > DEGRADED_MIN => {
                    replication -= 1;
                    too_few.get_or_insert(error);
                    continue;
                }
                Err(error) => {
                    let reason = too_few.take().filter(|first| first.code() == error.code());
                    if !self.may_ask_again(core, &error) || !backoff.pause().await {
                        return Err(reason.unwrap_or(error));
                    }
                    replication = wanted;
                    continue;
                }
            };
            if grant.capacity - grant.start < room {
                if grant.start == 0 {
                    let message = format!("{room} bytes, a chunk takes {}", grant.capacity);
                    return Err(Error::invalid(subject, message));
                }
                let (chunk, epoch, length) = (grant.chunk, grant.epoch, grant.start);
                let back = OperationKind::ReturnChunk(ReturnChunk {
                    chunk,
                    epoch,
                    length,
                });
                match core.sessions.mutate(subject, back).await {
                    // Taken from a client that slept, or even dropped: that is no reason to give its bytes up.
                    Err(error) if lost_the_chunk(&error) || error.code() == ErrorCode::NotFound => {
                    }
                    returned => drop(returned?),
                }
                whole = true;
                continue;
            }
            match self.connect(core, subject, &grant).await {
                Ok(pipeline) => return Ok(pipeline),
                Err(_) if backoff.pause().await => {}
                Err(failure) => return Err(Error::refused(subject, failure)),
            }
        }
    }

    /// One attempt at a pipeline that the writer can do without. It never has fewer replicas than
    /// the file asks for. Not cancel-safe.
    pub(super) async fn open_once(
        mut self,
        core: &Arc<Core>,
        subject: &Subject,
    ) -> Option<Pipeline> {
        let grant = self
            .allocate(core, subject, self.wanted(core), self.whole)
            .await;
        self.connect(core, subject, &grant.ok()?).await.ok()
    }

    fn wanted(&self, core: &Core) -> u32 {
        match self.replication {
            0 => core.namenode.settings().replication,
            replication => replication,
        }
    }

    /// Opens the pipeline of a grant, or seals its chunk.
    async fn connect(
        &mut self,
        core: &Arc<Core>,
        subject: &Subject,
        grant: &ChunkGrant,
    ) -> std::result::Result<Pipeline, Failure> {
        let monitor = match grant.targets.len() > 1 && self.departures < DEPARTURES_MAX {
            true => Monitor::start(core, grant, self.excluded.iter().copied().collect()),
            false => Monitor::default(),
        };
        match Pipeline::open(core, grant, self.window_bytes, monitor).await {
            Ok(pipeline) => {
                core.has_written.store(true, Ordering::Relaxed);
                Ok(pipeline)
            }
            Err(failure) => {
                tracing::debug!(
                    chunk = grant.chunk, datanode = failure.datanode, error = %failure.failure,
                    "pipeline refused"
                );
                self.exclude(&failure);
                seal(core, subject, grant.chunk, grant.epoch, failure.datanode).await;
                Err(failure.failure)
            }
        }
    }

    /// Allocates a chunk without the client's stragglers, unless that makes it less safe.
    async fn allocate(
        &self,
        core: &Core,
        subject: &Subject,
        replication: u32,
        whole: bool,
    ) -> Result<ChunkGrant> {
        let excluded = Vec::from_iter(self.excluded.iter().copied());
        let mut avoided = core.stragglers.current();
        if avoided.is_empty() {
            avoided.extend(self.crowded.clone());
        }
        if !avoided.is_empty() {
            let both = avoided
                .iter()
                .map(|it| it.datanode)
                .chain(excluded.clone())
                .collect();
            match allocate(core, subject, replication, whole, both).await {
                Ok(grant) if is_as_safe(&grant, replication as usize, &avoided) => {
                    return Ok(grant);
                }
                Ok(grant) => seal(core, subject, grant.chunk, grant.epoch, 0).await,
                Err(error)
                    if matches!(
                        error.code(),
                        ErrorCode::NotEnoughDatanodes | ErrorCode::NoSpace
                    ) => {}
                Err(error) => return Err(error),
            }
        }
        allocate(core, subject, replication, whole, excluded).await
    }

    /// True if a chunk with fewer replicas is better than none: datanodes failed while we wrote. Each commit asks for the
    /// file's own replication, so the namenode adds what is missing when it can. A cluster that never had enough is told
    /// to whoever asks instead, and one that is full says so.
    fn may_degrade(&self, core: &Core, error: &Error) -> bool {
        error.code() == ErrorCode::NotEnoughDatanodes && self.has_failed_us(core) && !self.is_full
    }

    fn has_failed_us(&self, core: &Core) -> bool {
        core.has_written.load(Ordering::Relaxed) || !self.excluded.is_empty()
    }

    /// True if another allocation may succeed where this one did not.
    fn may_ask_again(&mut self, core: &Core, error: &Error) -> bool {
        match error.code() {
            // Perhaps those that failed us are the only ones there are; perhaps they come back.
            ErrorCode::NotEnoughDatanodes => {
                let again = self.has_failed_us(core);
                self.forgive();
                again
            }
            ErrorCode::NoSpace if !self.excluded.is_empty() => {
                self.forgive();
                true
            }
            // A session writes to many chunks at once; some will be done soon.
            ErrorCode::Overloaded => true,
            // A chunk that may have been allocated under a session that is over harms nobody.
            ErrorCode::OutcomeUnknown => true,
            _ => false,
        }
    }
}

/// True if a commit failed because the chunk is no longer ours to append to: the bytes, which we still have, go into
/// another one.
pub(crate) fn lost_the_chunk(error: &Error) -> bool {
    matches!(error, Error::Refused { .. })
        && matches!(
            error.code(),
            ErrorCode::StaleEpoch
                | ErrorCode::Sealed
                | ErrorCode::WrongLength
                | ErrorCode::NoReplica
        )
}
