//! Finds the ancestors and the children of a process through `/proc`.
//!
//! It reads only `status` and `stat`, which need no permission to trace the process.

use std::fs;
use std::num::NonZeroUsize;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use cairn_daemon::blocking;
use lru::LruCache;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::{Instant, timeout};

use super::{Thread, process_ids};

/// How long a thread's ancestors are cached. No thread id is reused that soon.
const TTL: Duration = Duration::from_secs(1);
const THREADS_MAX: NonZeroUsize = NonZeroUsize::new(4096).unwrap();
const DEPTH_MAX: usize = 256;
/// A read of `stat` blocks while its process is in an `exec`, which may wait for this mount.
const STAT_TIMEOUT: Duration = Duration::from_secs(1);

/// The time since the boot in hundredths of a second, as `/proc` gives the start of a process.
pub(crate) fn uptime_ticks() -> u64 {
    let now = clock_gettime(ClockId::Boottime);
    now.tv_sec as u64 * 100 + now.tv_nsec as u64 / 10_000_000
}

/// The process id that the kernel has assigned last.
pub(crate) fn last_process_id() -> Option<u32> {
    let load = fs::read_to_string("/proc/loadavg").ok()?;
    load.split_whitespace().nth(4)?.parse().ok()
}

/// A thread's process.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) id: u32,
    parent: u32,
    /// The thread has released its memory, and closes its files next.
    pub(crate) is_exiting: bool,
    started_ticks: OnceLock<u64>,
}

impl Process {
    /// Returns `None` if `/proc` does not show the thread.
    pub(crate) fn of(thread: Thread) -> Option<Self> {
        if thread.0 == 0 {
            return None;
        }
        // The name of a program need not be UTF-8.
        let status = fs::read(format!("/proc/{}/status", thread.0)).ok()?;
        let status = String::from_utf8_lossy(&status);
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name));
        Some(Self {
            id: field("Tgid:")?.trim().parse().ok()?,
            parent: field("PPid:")?.trim().parse().ok()?,
            is_exiting: field("VmSize:").is_none(),
            started_ticks: OnceLock::new(),
        })
    }

    /// A process of which only the id is known.
    fn hidden(id: u32) -> Self {
        Self {
            id,
            parent: 0,
            is_exiting: false,
            started_ticks: OnceLock::new(),
        }
    }

    /// Whether it is known to have started before this time.
    pub(crate) async fn is_older_than(&self, ticks: u64) -> bool {
        if self.started_ticks.get().is_none() {
            let path = format!("/proc/{}/stat", self.id);
            let stat = timeout(STAT_TIMEOUT, blocking(move || fs::read(path))).await;
            let stat = stat.ok().and_then(Result::ok).unwrap_or_default();
            if let Some(started) = start_time(&String::from_utf8_lossy(&stat)) {
                self.started_ticks.get_or_init(|| started);
            }
        }
        self.started_ticks.get().is_some_and(|&it| it < ticks)
    }

    /// Lists its children. Few kernels have `/proc/PID/task/TID/children`, so this examines other
    /// processes: all, or those whose ids were assigned after both `after` and its own.
    pub(crate) async fn children(&self, after: Option<u32>) -> Vec<Self> {
        let parent = self.id;
        let range = after.zip(last_process_id()).map(|(after, last)| {
            match is_assigned_in(parent, (after, last)) {
                true => (parent, last),
                false => (after, last),
            }
        });
        if range.is_some_and(|(after, last)| after == last) {
            return Vec::new();
        }
        blocking(move || {
            process_ids()
                .filter(|&id| range.is_none_or(|range| is_assigned_in(id, range)))
                .filter_map(|id| Self::of(Thread(id)))
                .filter(|it| it.parent == parent)
                .collect()
        })
        .await
    }
}

/// The kernel assigns ids in rising order, and starts over at its limit.
fn is_assigned_in(id: u32, (after, last): (u32, u32)) -> bool {
    id != after && id.wrapping_sub(after) <= last.wrapping_sub(after)
}

/// Field 22 of proc_pid_stat(5). The second field is the name, which may contain anything.
fn start_time(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(") ")?;
    fields.split_whitespace().nth(22 - 3)?.parse().ok()
}

/// A process, its parent, and so on.
type Chain = Arc<[Process]>;

/// The ancestors of recent callers. The lock is never held while `/proc` is read.
#[derive(Debug)]
pub(crate) struct Ancestry(Mutex<LruCache<u32, (Instant, Chain)>>);

impl Default for Ancestry {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(THREADS_MAX)))
    }
}

impl Ancestry {
    /// Returns `None` if `/proc` does not show the thread. All callers outside the mount's PID
    /// namespace count as the one process 0.
    pub(crate) fn of(&self, thread: Thread) -> Option<Chain> {
        if thread.0 == 0 {
            return Some(Arc::new([Process::hidden(0)]));
        }
        let cached = self.lock().get(&thread.0).cloned();
        if let Some((_, chain)) = cached.filter(|it| it.0.elapsed() < TTL) {
            return Some(chain);
        }
        let parent = |it: &Process| {
            let id = it.parent;
            (id != 0).then(|| Process::of(Thread(id)).unwrap_or_else(|| Process::hidden(id)))
        };
        let chain: Chain = std::iter::successors(Some(Process::of(thread)?), parent)
            .take(DEPTH_MAX)
            .collect();
        self.lock().put(thread.0, (Instant::now(), chain.clone()));
        Some(chain)
    }

    fn lock(&self) -> MutexGuard<'_, LruCache<u32, (Instant, Chain)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::{is_assigned_in, start_time};

    #[test]
    fn a_range_of_ids_may_wrap_around() {
        let assigned = |range| [5, 10, 11, 20, 21].map(|id| is_assigned_in(id, range));
        assert_eq!(assigned((10, 20)), [false, false, true, true, false]);
        assert_eq!(assigned((20, 10)), [true, true, false, false, true]);
        assert_eq!(assigned((10, 10)), [false; 5]);
    }

    #[test]
    fn the_start_time_follows_any_name() {
        let stat = format!("7 (a) b) S {} 4711 0\n", ["1"; 18].join(" "));
        assert_eq!(start_time(&stat), Some(4711));
        assert_eq!(start_time(""), None);
    }
}
