//! Keeps ranges of chunks, which never change, on a local disk (ADR 32).
//!
//! The cache sits below the extent map, so a read reaches it only after a namenode has checked the
//! permission and named the range. Every failure is a miss.
//!
//! | module | job |
//! |---|---|
//! | `directory` | the private directory, its size and eviction |
//! | `segment` | the format of one file |

mod directory;
mod segment;
#[cfg(test)]
mod tests;

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};

use self::directory::CacheDirectory;
use crate::mutex::lock;

/// Threads that may wait for the cache disk.
const THREADS_MAX: usize = 32;
/// An operation that takes longer suspends the cache.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The length of a suspension, and the least time between two warnings.
const PAUSE: Duration = Duration::from_secs(60);

pub(crate) struct DiskCache {
    directory: Arc<CacheDirectory>,
    threads: Arc<Semaphore>,
    /// The cluster requires encryption, which this disk lacks.
    is_barred: AtomicBool,
    suspended_at: Mutex<Option<Instant>>,
    warned_at: Mutex<Option<Instant>>,
}

impl DiskCache {
    /// Fails if the path cannot be a private directory. A full or failing disk only gets a warning.
    pub(crate) async fn open(path: &Path, capacity: u64, cluster: [u8; 16]) -> io::Result<Self> {
        let cache = Self {
            directory: Arc::new(CacheDirectory::new(
                &std::path::absolute(path)?,
                capacity,
                cluster,
            )),
            threads: Arc::new(Semaphore::new(THREADS_MAX)),
            is_barred: AtomicBool::new(false),
            suspended_at: Mutex::default(),
            warned_at: Mutex::default(),
        };
        let created = cache.run(|directory| match directory.create() {
            Err(error) if is_wrong_path(&error) => Ok(Err(error)),
            created => created.map(|_| Ok(())),
        });
        created.await.transpose()?;
        cache.trim_soon();
        Ok(cache)
    }

    /// The bytes of each range of a chunk, if all of them are cached and intact. Cancel-safe.
    pub(crate) async fn read(&self, ranges: Vec<(u64, Range<u64>)>) -> Vec<Option<Bytes>> {
        let count = ranges.len();
        let read = self.run(|directory| {
            Ok(Vec::from_iter(
                ranges
                    .into_iter()
                    .map(|(chunk, range)| directory.read(chunk, range)),
            ))
        });
        match read.await {
            Some(results) => results
                .into_iter()
                .map(|it| it.inspect_err(|error| self.warn(error)).ok()?)
                .collect(),
            None => vec![None; count],
        }
    }

    /// Stores verified bytes, each with its chunk and offset. Cancel-safe.
    pub(crate) async fn write(&self, pieces: Vec<(u64, u64, Bytes)>) {
        let write = self.run(move |directory| {
            pieces
                .iter()
                .try_for_each(|(chunk, offset, bytes)| directory.write(*chunk, *offset, bytes))
        });
        write.await;
        self.trim_soon();
    }

    /// A barred cache misses every read, stores nothing, and has none of this cluster's files.
    #[cfg(feature = "internal")]
    pub(crate) async fn set_barred(&self, is_barred: bool) {
        if self.is_barred.swap(is_barred, Ordering::Relaxed) || !is_barred {
            return;
        }
        // Holding every thread, this waits for the writes that have begun.
        let threads = self.threads.clone().acquire_many_owned(THREADS_MAX as u32);
        let (threads, directory) = (timeout(TIMEOUT, threads).await, self.directory.clone());
        spawn_blocking(move || {
            if let Err(error) = directory.clear() {
                tracing::warn!(directory = ?directory.path(), %error, "cannot empty the disk cache");
            }
            drop(threads);
        });
    }

    /// A scan of a large cache takes seconds, so no read waits for it.
    fn trim_soon(&self) {
        if self.directory.is_trim_due()
            && let Ok(thread) = self.threads.clone().try_acquire_owned()
        {
            let directory = self.directory.clone();
            spawn_blocking(move || {
                // Writes report a failure once they depend on the trim.
                let _ = directory.trim();
                drop(thread);
            });
        }
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&CacheDirectory) -> io::Result<T> + Send + 'static,
    ) -> Option<T> {
        if self.is_barred.load(Ordering::Relaxed)
            || lock(&self.suspended_at).is_some_and(|at| at.elapsed() < PAUSE)
        {
            return None;
        }
        let (directory, threads) = (self.directory.clone(), self.threads.clone());
        let done = timeout(TIMEOUT, async move {
            let thread = threads.acquire_owned().await.map_err(io::Error::other)?;
            spawn_blocking(move || {
                let _thread = thread;
                work(&directory)
            })
            .await?
        });
        let result = done.await.unwrap_or_else(|_| {
            *lock(&self.suspended_at) = Some(Instant::now());
            Err(io::ErrorKind::TimedOut.into())
        });
        result.inspect_err(|error| self.warn(error)).ok()
    }

    fn warn(&self, error: &io::Error) {
        let mut warned_at = lock(&self.warned_at);
        if warned_at.is_none_or(|at| at.elapsed() >= PAUSE) {
            *warned_at = Some(Instant::now());
            let directory = self.directory.path();
            tracing::warn!(?directory, %error, "the disk cache failed; reading from datanodes");
        }
    }
}

fn is_wrong_path(error: &io::Error) -> bool {
    use io::ErrorKind::{
        AlreadyExists, InvalidFilename, NotADirectory, NotFound, PermissionDenied,
    };
    matches!(
        error.kind(),
        AlreadyExists | InvalidFilename | NotADirectory | NotFound | PermissionDenied
    )
}
