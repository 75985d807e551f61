//! Verifies sealed replicas, slowly and forever, so that a bad one is found while good ones exist.
//! The next heartbeat reports a bad replica, and the leader has it replaced.
//!
//! Each volume has its own scrub, which resumes from a saved cursor after a restart.

mod cursor;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use cairn_daemon::blocking;
use cairn_daemon::clock::Clock;
use cairn_protocol::ids::ChunkId;

use self::cursor::Cursor;
use crate::chunk_store::Volume;
use crate::error::DatanodeError;
use crate::metrics::Metrics;
use crate::replicas::Replicas;

/// Bytes read between two pauses.
const STEP_BYTES: u64 = 1 << 20;
/// A step counts as at least this many bytes, for its seek. Otherwise many small chunks would keep
/// the disk busy.
const SEEK_BYTES: u64 = 256 << 10;
/// The pause when there is nothing to verify, and the longest one otherwise.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The shortest time between two saves of a cursor.
const SAVE_INTERVAL: Duration = Duration::from_millis(250);
/// Where a pass begins.
const TOP: ChunkId = ChunkId(u64::MAX);

/// Bytes per second; 0 turns the scrub off.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScrubRate {
    PerVolume(u64),
    Total(u64),
}

/// The scrubs of all volumes.
pub(crate) struct Scrubber {
    replicas: Replicas,
    metrics: Arc<Metrics>,
    rate: ScrubRate,
    clock: Clock,
    /// Each volume's [`Cursor::oldest_ms`], once its cursor is loaded.
    oldest_ms: Vec<watch::Sender<Option<u64>>>,
    /// Held during a pause if the volumes share one rate, so that their pauses add up.
    pausing: Mutex<()>,
}

impl Scrubber {
    pub(crate) fn new(
        replicas: Replicas,
        metrics: Arc<Metrics>,
        rate: ScrubRate,
        clock: Clock,
    ) -> Self {
        let volumes = replicas.volumes().iter();
        Self {
            oldest_ms: volumes.map(|_| watch::Sender::new(None)).collect(),
            replicas,
            metrics,
            rate,
            clock,
            pausing: Mutex::new(()),
        }
    }

    /// The longest time that a sealed replica has gone without a scrub; `None` if there is none.
    pub(crate) fn oldest_unscrubbed_ms(&self) -> Option<u64> {
        let volumes = self.replicas.volumes().iter().zip(&self.oldest_ms);
        let in_use = volumes.filter(|(volume, _)| volume.next_to_scrub(TOP).is_some());
        let oldest_ms = in_use.filter_map(|(_, time)| *time.borrow()).min()?;
        Some(self.now_ms().saturating_sub(oldest_ms))
    }

    pub(crate) async fn run(
        self: Arc<Self>,
        mut rng: StdRng,
        stop: CancellationToken,
    ) -> Result<(), DatanodeError> {
        let scrubs =
            join_all((0..self.oldest_ms.len()).map(|index| self.scrub(index, rng.random())));
        // A scrub changes nothing but its cursor, so it can stop anywhere.
        tokio::select! {
            biased;
            () = stop.cancelled() => Ok(()),
            _ = scrubs => Ok(()),
        }
    }

    async fn scrub(&self, index: usize, random: u32) {
        let volume = &self.replicas.volumes()[index];
        let (opened, now_ms) = (Arc::clone(volume), self.now_ms());
        let mut cursor = blocking(move || resume(&opened, now_ms, random)).await;
        let (ScrubRate::PerVolume(rate) | ScrubRate::Total(rate)) = self.rate;
        let mut save_at = Instant::now();
        loop {
            self.oldest_ms[index].send_replace(Some(cursor.oldest_ms()));
            let next = volume.next_to_scrub(cursor.chunk());
            let Some(chunk) = next.or_else(|| volume.next_to_scrub(TOP)) else {
                cursor = Cursor::new(TOP, self.now_ms());
                sleep(PAUSE_MAX).await;
                continue;
            };
            let mut pause = PAUSE_MAX;
            if rate > 0 && !volume.is_hanging() {
                cursor.move_to(chunk, self.now_ms());
                let bytes = self.step(&mut cursor).await.max(SEEK_BYTES);
                pause = pause.min(Duration::from_secs_f64(bytes as f64 / rate as f64));
            }
            if Instant::now() >= save_at {
                save_at = Instant::now() + SAVE_INTERVAL;
                save(Arc::clone(volume), cursor.clone()).await;
            }
            let _turn = match self.rate {
                ScrubRate::Total(1..) if !volume.is_hanging() => Some(self.pausing.lock().await),
                _ => None,
            };
            sleep(pause).await;
        }
    }

    /// Verifies the bytes at the cursor, and returns their number.
    async fn step(&self, cursor: &mut Cursor) -> u64 {
        let chunk = cursor.chunk();
        let step = self.replicas.verify_step(chunk, cursor.offset, STEP_BYTES);
        // One replica that was deleted or cannot be read must not stop the scrub of the others.
        let step = step.await.unwrap_or_default();
        self.metrics.scrubbed(step.checked_bytes);
        match step.next {
            Some(offset) => cursor.offset = offset,
            None => cursor.finish_replica(self.now_ms()),
        }
        step.checked_bytes
    }

    fn now_ms(&self) -> u64 {
        self.clock.now_ns() / 1_000_000
    }
}

/// Loads a volume's cursor. If it cannot be saved, each start picks a random replica instead, so
/// that restarts do not verify the same ones again and again. Blocks.
fn resume(volume: &Volume, now_ms: u64, random: u32) -> Cursor {
    if volume.next_to_scrub(TOP).is_none() {
        return Cursor::new(TOP, now_ms);
    }
    let path = volume.path();
    let cursor = Cursor::load(volume.disk(), path).unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(volume = %path.display(), %error, "cannot read the scrub cursor; starting a new pass");
        }
        Cursor::new(TOP, now_ms)
    });
    let Err(error) = cursor.save(volume.disk(), path) else {
        return cursor;
    };
    tracing::warn!(volume = %path.display(), %error, "cannot save the scrub cursor; starting at a random replica");
    let replicas = volume.list();
    let first = replicas.get(random as usize % replicas.len().max(1));
    Cursor::new(first.map_or(TOP, |it| it.chunk), cursor.oldest_ms())
}

async fn save(volume: Arc<Volume>, cursor: Cursor) {
    if let Err(error) = blocking(move || cursor.save(volume.disk(), volume.path())).await {
        tracing::debug!(%error, "cannot save the scrub cursor");
    }
}
