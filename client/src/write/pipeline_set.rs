//! The open pipelines of one stream: which gets the next packet, and when another is added (ADR 58).
//!
//! Each gets a run of one window, and then the least busy one is next. Further pipelines only add
//! speed. They open beside the running ones, with one attempt, and their failure to open fails nothing.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use cairn_protocol::messages::common::DatanodeAddress;
use futures::FutureExt;
use futures::future::{BoxFuture, select_all};
use tokio::sync::OwnedSemaphorePermit;

use super::pipeline::{Pipeline, PipelineFailure};
use super::placement::Placement;
use crate::context::Core;
use crate::error::Subject;

/// Bounds the time that the windows of all pipelines take to drain, if they share one slow link.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(8);

pub(super) struct PipelineSet {
    pub(super) open: Vec<Pipeline>,
    count_max: usize,
    run_bytes: u64,
    /// The chunk of the current run, and the bytes that the run may still take.
    run: Option<(u64, u64)>,
    sent_bytes: u64,
    opening: Option<BoxFuture<'static, Option<Pipeline>>>,
    /// One for each pipeline but the first, including the one that is being opened.
    permits: Vec<OwnedSemaphorePermit>,
    /// False from a failure until the next commit.
    pub(super) may_grow: bool,
}

pub(super) enum PipelineEvent {
    /// With the index in [`PipelineSet::open`].
    Progress(usize, Result<u64, PipelineFailure>),
    /// An attempt to add a pipeline has ended.
    Opened,
}

impl PipelineSet {
    pub(super) fn new(count_max: usize, window_bytes: usize) -> Self {
        Self {
            open: Vec::new(),
            count_max,
            run_bytes: window_bytes as u64,
            run: None,
            sent_bytes: 0,
            opening: None,
            permits: Vec::new(),
            may_grow: true,
        }
    }

    pub(super) fn is_opening(&self) -> bool {
        self.opening.is_some()
    }

    pub(super) fn is_quiet(&self) -> bool {
        self.open.iter().all(|it| it.in_flight() == 0)
    }

    /// The pipeline for the next packet, which may lack the credit for it. `None` if all are full.
    pub(super) fn choose(&mut self, length: u64) -> Option<&mut Pipeline> {
        let has_idle = self
            .open
            .iter()
            .any(|it| it.in_flight() == 0 && it.has_room(length));
        let (chunk, left) = self.run.unwrap_or_default();
        // A slow pipeline gets only half a run while another has nothing to do.
        let may_end = has_idle && left <= self.run_bytes / 2;
        let continues =
            |it: &Pipeline| it.chunk == chunk && left > 0 && (!may_end || it.has_credit(length));
        let usable = self.open.iter_mut().filter(|it| it.has_room(length));
        usable.min_by_key(|it| (!continues(it), it.bytes_in_flight()))
    }

    pub(super) fn note_sent(&mut self, chunk: u64, length: u64) {
        let run = self.run.filter(|it| it.0 == chunk && it.1 > 0);
        let left = run.map_or(self.run_bytes, |it| it.1);
        self.run = Some((chunk, left.saturating_sub(length)));
        self.sent_bytes += length;
    }

    /// Starts to open another pipeline, if the stream is long and keeps all of its own busy.
    pub(super) fn grow(&mut self, core: &Arc<Core>, subject: &Subject, placement: &Placement) {
        let count = self.open.len();
        if count >= self.count_max
            || !self.may_grow
            || self.is_opening()
            || self.sent_bytes < 2 * self.run_bytes
        {
            return;
        }
        let chunk_size = core.namenode.settings().chunk_size;
        // The leader grants less than a chunk if a datanode is nearly full.
        let allows_another = |it: &Pipeline| {
            let delay = it.delay().map(|delay| delay * (count as u32 + 1));
            it.capacity() >= chunk_size && delay.is_some_and(|it| it < DRAIN_TIME_MAX)
        };
        if !self.open.iter().all(allows_another) {
            return;
        }
        let Ok(permit) = core.memory.extra_pipelines.clone().try_acquire_owned() else {
            return;
        };
        self.permits.push(permit);
        let (core, subject, mut placement) = (core.clone(), subject.clone(), placement.clone());
        // A short stream fills the chunks that others have left, instead of leaving more.
        placement.whole = self.sent_bytes >= chunk_size;
        placement.crowded = self.most_used(core.datanodes.host());
        self.opening = Some(async move { placement.open_once(&core, &subject).await }.boxed());
    }

    /// The remote datanode that is in the most pipelines, if they show that a chunk can do without it.
    fn most_used(&self, host: &str) -> Option<DatanodeAddress> {
        let all = || self.open.iter().flat_map(|it| &it.datanodes);
        let count = |id| all().filter(|it| it.datanode == id).count();
        let distinct = BTreeSet::from_iter(all().map(|it| it.datanode)).len();
        let most = all().max_by_key(|it| (it.host != host, count(it.datanode)))?;
        (distinct > self.open.first()?.datanodes.len()).then(|| most.clone())
    }

    pub(super) fn remove(&mut self, index: usize) -> Pipeline {
        let pipeline = self.open.remove(index);
        self.return_permits();
        pipeline
    }

    fn return_permits(&mut self) {
        let count = self.open.len() + usize::from(self.is_opening());
        self.permits.truncate(count.saturating_sub(1));
    }

    /// Drives all pipelines until one has news. Cancel-safe.
    pub(super) async fn event(&mut self) -> PipelineEvent {
        let Self { open, opening, .. } = self;
        let progress = async {
            match open.as_mut_slice() {
                [] => pending().await,
                [only] => (0, only.progress().await),
                all => {
                    let all = select_all(all.iter_mut().map(|it| Box::pin(it.progress())));
                    all.map(|(result, index, _)| (index, result)).await
                }
            }
        };
        let opened = async {
            match opening {
                Some(opening) => opening.await,
                None => pending().await,
            }
        };
        let opened = tokio::select! {
            biased;
            opened = opened => opened,
            (index, result) = progress => return PipelineEvent::Progress(index, result),
        };
        self.opening = None;
        self.may_grow &= opened.is_some();
        self.open.extend(opened);
        self.return_permits();
        PipelineEvent::Opened
    }

    /// Lets an attempt end in the background, and returns its chunk.
    pub(super) fn abandon_opening(&mut self, core: &Arc<Core>, subject: &Subject) {
        if let Some(opening) = self.opening.take() {
            let (own, subject) = (core.clone(), subject.clone());
            core.background.spawn(async move {
                if let Some(pipeline) = opening.await {
                    pipeline.give_back(&own, &subject).await;
                }
            });
        }
        self.return_permits();
    }
}
