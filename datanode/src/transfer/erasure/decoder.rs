//! Serves reads of fragments that this datanode does not hold.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use cairn_daemon::cache::ExpiringCache;
use cairn_protocol::ids::ChunkId;
use cairn_protocol::limits::BUFFER_BYTES;
use cairn_protocol::messages::stripe::LocateStripeRequest;
use cairn_protocol::rpc::Peers;
use cairn_protocol::stripe::CELL_BYTES;
use cairn_protocol::{ErrorCode, Failure, Method};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::reader::{Environment, FragmentReader};
use crate::cluster::Cluster;
use crate::report::Leader;
use crate::transfer::Transfer;

/// The buffers of all reads together. One read takes up to K + M of them.
const BUFFERS_MAX: usize = 96;
/// A read that waits longer for its buffers fails with `Overloaded`.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long locations are used. This is well below the life of their tokens.
const LOCATION_TTL: Duration = Duration::from_secs(60);
/// Each cached fragment takes up to 20 KiB.
const CACHED_MAX: usize = 512;

/// Reads fragments from other datanodes. No lock is held across an await.
pub(crate) struct Decoder {
    environment: Arc<Environment>,
    cluster: Arc<Cluster>,
    /// Remembers which namenode answered last.
    namenodes: Mutex<Leader>,
    /// Each with the time at which it expires.
    readers: Mutex<BTreeMap<ChunkId, (Instant, Arc<FragmentReader>)>>,
    buffers: Semaphore,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Decoder {
    pub fn new(transfer: &Transfer, datanodes: Peers, namenodes: Leader) -> Self {
        let environment = Environment {
            peers: datanodes,
            changes: transfer.replicas.changes().clone(),
            metrics: transfer.metrics.clone(),
            avoided: ExpiringCache::default(),
        };
        Self {
            environment: Arc::new(environment),
            cluster: transfer.cluster.clone(),
            namenodes: Mutex::new(namenodes),
            readers: Mutex::default(),
            buffers: Semaphore::new(BUFFERS_MAX),
        }
    }

    /// Exactly these ranges of a fragment, joined and verified. Each cell is decoded once.
    pub async fn read(&self, fragment: ChunkId, ranges: &[Range<u64>]) -> Result<Bytes, Failure> {
        let cached = lock(&self.readers).get(&fragment).cloned();
        if let Some((_, reader)) = cached.filter(|it| Instant::now() < it.0) {
            match self.read_with(&reader, ranges).await {
                // The other fragments may have moved.
                Err(failure) if failure.code != ErrorCode::Overloaded => {
                    lock(&self.readers).remove(&fragment)
                }
                result => return result,
            };
        }
        self.read_with(&*self.locate(fragment).await?, ranges).await
    }

    async fn locate(&self, fragment: ChunkId) -> Result<Arc<FragmentReader>, Failure> {
        let mut namenodes = lock(&self.namenodes).clone();
        namenodes.learn(&self.cluster.known()?.namenodes);
        let reply = namenodes
            .call(
                Method::LocateStripe,
                &LocateStripeRequest {
                    fragment: fragment.0,
                },
            )
            .await;
        *lock(&self.namenodes) = namenodes;
        let location = reply.map_err(|error| match error.code() {
            ErrorCode::NoReplica => error.failure,
            _ => Failure::new(
                ErrorCode::Unavailable,
                format!("locate fragment {fragment}: {error}"),
            ),
        })?;
        let reader = Arc::new(FragmentReader::new(
            self.environment.clone(),
            location,
            fragment.0,
        )?);
        let mut readers = lock(&self.readers);
        if readers.len() >= CACHED_MAX {
            let oldest = readers.values().map(|it| it.0).min();
            readers.retain(|_, it| Some(it.0) > oldest);
        }
        readers.insert(fragment, (Instant::now() + LOCATION_TTL, reader.clone()));
        Ok(reader)
    }

    async fn read_with(
        &self,
        reader: &FragmentReader,
        ranges: &[Range<u64>],
    ) -> Result<Bytes, Failure> {
        let (stripe, body) = (reader.stripe(), reader.stripe().body_len());
        if ranges.iter().any(|it| it.end > stripe.fragment_len()) {
            return Err(Failure::new(
                ErrorCode::InvalidArgument,
                "a read beyond the fragment",
            ));
        }
        let buffers = timeout(
            QUEUE_TIMEOUT,
            self.buffers.acquire_many(stripe.code.width() as u32),
        );
        let _buffers = buffers.await.map_err(|_| {
            Failure::new(ErrorCode::Overloaded, "too many reads wait to be decoded")
        })?;
        let runs = cell_runs(ranges, body);
        if let ([range], [run]) = (ranges, &runs[..])
            && range.end <= body
        {
            let cells = reader.cells(run.clone()).await?;
            return Ok(
                cells.slice((range.start - run.start) as usize..(range.end - run.start) as usize)
            );
        }
        let mut output = vec![0; ranges.iter().map(|it| (it.end - it.start) as usize).sum()];
        for run in runs {
            scatter(run.start, &reader.cells(run).await?, ranges, &mut output);
        }
        scatter(body, reader.trailer().await?.bytes(), ranges, &mut output);
        Ok(output.into())
    }
}

/// The cells of the body that `ranges` touch, as runs that each fit one request.
fn cell_runs(ranges: &[Range<u64>], body: u64) -> Vec<Range<u64>> {
    let in_body = ranges.iter().filter(|it| it.start < body);
    let cells = in_body.flat_map(|it| it.start / CELL_BYTES..it.end.min(body).div_ceil(CELL_BYTES));
    let mut runs = Vec::<Range<u64>>::new();
    for cell in BTreeSet::from_iter(cells) {
        let (start, end) = (cell * CELL_BYTES, body.min((cell + 1) * CELL_BYTES));
        match runs.last_mut() {
            Some(run) if run.end == start && end - run.start <= BUFFER_BYTES as u64 => {
                run.end = end
            }
            _ => runs.push(start..end),
        }
    }
    runs
}

/// Copies the fragment's `bytes` at `offset` to their places in the joined `ranges`.
fn scatter(offset: u64, bytes: &[u8], ranges: &[Range<u64>], output: &mut [u8]) {
    let mut position = 0;
    for range in ranges {
        let (start, end) = (
            range.start.max(offset),
            range.end.min(offset + bytes.len() as u64),
        );
        if start < end {
            let part = &bytes[(start - offset) as usize..(end - offset) as usize];
            output[(position + start - range.start) as usize..][..part.len()].copy_from_slice(part);
        }
        position += range.end - range.start;
    }
}
