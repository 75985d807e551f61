//! Merges the small extents of files that clients have read (ADR 57).
//!
//! A file waits until it has not changed for a while. Its runs then become batches of the conversion
//! queue, one at a time in the whole cluster, and none while space is short.

use std::collections::BTreeMap;

use cairn_daemon::blocking;
use cairn_protocol::ids::{ChunkId, InodeId};
use cairn_protocol::messages::query::LocatedExtents;
use cairn_protocol::snapshot::is_read_only;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::Jobs;
use super::convert::{Batch, Merge};
use super::rewrite::copy_piece;
use crate::controllers::term::lock;
use crate::namespace::command::{CommandKind, MergeExtents, SealOpenChunk};
use crate::namespace::fragments::{self, Runs};
use crate::store::records::{ChunkState, ClusterRecord};
use crate::store::{CHUNKS, StoreError, inode};

/// A file that does not fit is queued when it is read again.
const FILES_MAX: usize = 1024;
/// The pause after a search is this many times as long as the search.
const REST_FACTOR: u32 = 4;

/// A file that was found to be fragmented.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    version: u64,
    due: Instant,
    /// Where the search continues.
    offset: u64,
}

pub(super) type Requests = BTreeMap<InodeId, Request>;

impl Jobs {
    /// Queues the file of a page of extents, if that page is fragmented.
    pub fn note_read(&self, page: &LocatedExtents) {
        let (id, version) = (InodeId(page.attributes.inode), page.attributes.version);
        let mut requests = lock(&self.fragmented);
        let is_new = match requests.get(&id) {
            Some(known) => known.version < version,
            None => requests.len() < FILES_MAX && !is_read_only(id.0),
        };
        if is_new {
            let due = Instant::now() + self.chunks.term.options.compaction_rest;
            requests.insert(
                id,
                Request {
                    version,
                    due,
                    offset: 0,
                },
            );
        }
    }

    /// Whether copies that free nothing must wait.
    pub fn is_space_short(&self) -> bool {
        self.chunks
            .with(|inventory, _| inventory.garbage.urgent_percent.is_some())
    }
}

pub(crate) async fn run(jobs: &Jobs) -> Result<!, StoreError> {
    let term = &jobs.chunks.term;
    loop {
        let next = {
            let requests = lock(&jobs.fragmented);
            let due = requests.iter().filter(|it| it.1.due <= Instant::now());
            due.min_by_key(|it| it.1.due).map(|(id, it)| (*id, *it))
        };
        let Some((id, request)) = next else {
            sleep(term.options.interval).await;
            continue;
        };
        let cluster = term.cluster()?;
        let is_allowed = !jobs.is_space_short() && !jobs.chunks.datanodes.is_halted()?;
        let offset = match is_allowed {
            true => step(jobs, &cluster, id, request).await?,
            false => None,
        };
        let mut requests = lock(&jobs.fragmented);
        if requests
            .get(&id)
            .is_some_and(|it| it.version == request.version)
        {
            // The other files that are due go first.
            let due = Instant::now();
            match offset {
                Some(offset) => requests.insert(
                    id,
                    Request {
                        due,
                        offset,
                        ..request
                    },
                ),
                None => requests.remove(&id),
            };
        }
    }
}

/// Merges the next runs, and returns the offset of the rest. A file that has changed has none.
async fn step(
    jobs: &Jobs,
    cluster: &ClusterRecord,
    id: InodeId,
    Request {
        version, offset, ..
    }: Request,
) -> Result<Option<u64>, StoreError> {
    let (term, begun) = (&jobs.chunks.term, Instant::now());
    let (store, chunk_size) = (
        term.store(),
        cluster.settings.as_ref().map_or(0, |it| it.chunk_size),
    );
    let search = move || {
        let read = store.snapshot();
        let file = inode::get(&read, id)?.unwrap_or_default();
        if file.version != version || file.nlink == 0 || file.tail.is_some() {
            return Ok((Runs::default(), 0));
        }
        fragments::find(&read, &file, offset, chunk_size).map(|it| (it, file.replication))
    };
    let (Runs { runs, next }, replication) = blocking(search).await?;
    sleep(begun.elapsed() * REST_FACTOR).await;
    let (mut batch, mut ranges) = (Batch::default(), Vec::new());
    for run in &runs {
        let bytes: u64 = run.iter().map(|it| it.length).sum();
        ranges.extend([run[0].offset_in_file, run[0].offset_in_file + bytes]);
        for extent in run {
            let known = batch.sources.iter().position(|it| it.0.0 == extent.chunk);
            let index = known.unwrap_or_else(|| {
                batch.sources.push((ChunkId(extent.chunk), 0));
                batch.sources.len() - 1
            });
            batch.sources[index].1 += extent.length;
            let piece = extent.offset_in_chunk..extent.offset_in_chunk + extent.length;
            batch.pieces.push(copy_piece(index as u32, &piece));
        }
    }
    for &(chunk, _) in &batch.sources {
        let record = CHUNKS
            .get(&term.store().snapshot(), chunk)?
            .unwrap_or_default();
        (batch.target.layout, batch.target.replication) = (record.layout(), replication);
        let seal = SealOpenChunk {
            chunk: chunk.0,
            epoch: record.epoch,
        };
        if record.state() != ChunkState::Sealed
            && !term.try_commit(CommandKind::SealOpenChunk(seal)).await
        {
            return Ok(next);
        }
    }
    if runs.is_empty() {
        return Ok(next);
    }
    if !jobs.conversions.claim(batch.sources.iter().map(|it| it.0)) {
        // Another job is moving some of the bytes.
        sleep(term.options.interval).await;
        return Ok(Some(offset));
    }
    let (sender, ended) = oneshot::channel();
    batch.policy_changes = cluster.storage().policy_changes;
    batch.merge = Some(Merge {
        command: MergeExtents {
            inode: id.0,
            version,
            chunk: 0,
            ranges,
        },
        deadline: Instant::now() + term.options.retry_after * 2,
        _ended: sender,
    });
    jobs.conversions.submit(batch);
    let _ = ended.await;
    Ok(next)
}
