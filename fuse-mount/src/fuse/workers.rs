//! Decides whether a FUSE worker thread polls, sleeps or blocks between two requests.
//!
//! Most of a small request's time goes to waking a thread on an idle CPU. So during a burst of
//! requests, one thread polls for the next instead of blocking. The threads that exist only for
//! disk reads sleep away from the device, because the kernel wakes a thread for each request as
//! long as any is blocked on it.

use std::os::fd::OwnedFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::Semaphore;

/// Most threads that may be away from the device. This also bounds the concurrent small reads of
/// local replicas.
const AWAY_MAX: usize = 16;
/// Two threads are never away.
pub(crate) const THREADS: usize = AWAY_MAX + 2;

/// Replies that are closer together than this form a burst, during which a thread polls.
const BURST: Duration = Duration::from_micros(400);
/// How long a thread polls: as long as Linux polls before it halts a virtual CPU, where it does.
const LOOK: Duration = Duration::from_micros(200);
/// How long a spare thread sleeps. An unmount waits for this.
const NAP: Duration = Duration::from_millis(30);
/// All threads are needed for this long after a disk read.
const READING: Duration = Duration::from_millis(200);

/// The state that the worker threads share.
#[derive(Debug)]
pub(crate) struct Workers {
    /// The device to poll. Unset before the mount, and with a single CPU, which the program needs.
    device: OnceLock<OwnedFd>,
    /// One permit for each thread that may block on a disk or sleep.
    away: Semaphore,
    cpus: usize,
    is_looking: AtomicBool,
    /// The origin of the next two fields, which are in microseconds.
    start: Instant,
    answered_at: AtomicU64,
    needed_until: AtomicU64,
}

impl Workers {
    /// Creates the state for a machine with this many CPUs.
    pub(crate) fn new(cpus: usize) -> Self {
        Self {
            device: OnceLock::new(),
            away: Semaphore::new(AWAY_MAX),
            cpus,
            is_looking: AtomicBool::new(false),
            start: Instant::now(),
            answered_at: AtomicU64::new(0),
            needed_until: AtomicU64::new(0),
        }
    }

    /// Sets the device to poll for requests.
    pub(crate) fn listen_at(&self, device: OwnedFd) {
        if self.cpus > 1 {
            self.device.get_or_init(|| device);
        }
    }

    /// Runs `read`, which may block on a disk. Returns `None` if too few threads would be left to
    /// take requests, or if `read` finds nothing.
    pub(crate) fn with_disk<T>(&self, read: impl FnOnce() -> Option<T>) -> Option<T> {
        let read = self.away.try_acquire().ok().map(|_away| read());
        if !matches!(read, Some(None)) {
            let until = micros(self.start.elapsed() + READING);
            self.needed_until.store(until, Ordering::Relaxed);
        }
        read.flatten()
    }

    /// Blocks until this thread should take its next request. Call this after a reply, with no lock
    /// held.
    pub(crate) fn rest(&self) {
        let now = micros(self.start.elapsed());
        let before = self.answered_at.swap(now, Ordering::Relaxed);
        if now.saturating_sub(before) > micros(BURST) {
            return;
        }
        if self.is_one_too_many(now)
            && let Ok(_away) = self.away.try_acquire()
        {
            return thread::sleep(NAP);
        }
        // Do not poll during disk reads, when the CPUs have other work.
        if let Some(device) = self.device.get()
            && !self.are_all_needed(now)
            && !self.is_looking.swap(true, Ordering::Relaxed)
        {
            look_for_request(device);
            self.is_looking.store(false, Ordering::Relaxed);
        }
    }

    fn are_all_needed(&self, now: u64) -> bool {
        now < self.needed_until.load(Ordering::Relaxed)
    }

    /// Whether this thread is spare. One thread for each CPU stays at the device.
    fn is_one_too_many(&self, now: u64) -> bool {
        let there = THREADS - AWAY_MAX + self.away.available_permits();
        there > self.cpus && !self.are_all_needed(now)
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Polls until a request arrives or [`LOOK`] has passed, yielding the CPU to any other thread.
fn look_for_request(device: &OwnedFd) {
    let until = Instant::now() + LOOK;
    let mut requests = [PollFd::new(device, PollFlags::IN)];
    while poll(&mut requests, Some(&Timespec::default())) == Ok(0) && Instant::now() < until {
        thread::yield_now();
    }
}

#[cfg(test)]
mod tests {
    use super::{AWAY_MAX, READING, THREADS, Workers, micros};

    /// Counts the threads that sleep if all that may sleep do.
    fn napping(workers: &Workers, now: u64) -> usize {
        let nap = || {
            workers
                .is_one_too_many(now)
                .then(|| workers.away.try_acquire().ok())
        };
        std::iter::from_fn(|| nap().flatten())
            .collect::<Vec<_>>()
            .len()
    }

    #[test]
    fn a_thread_for_each_cpu_stays_and_never_fewer_than_two() {
        for (cpus, there) in [(1, 2), (2, 2), (8, 8), (64, THREADS)] {
            assert_eq!(THREADS - napping(&Workers::new(cpus), 0), there);
        }
    }

    #[test]
    fn nobody_naps_while_reads_want_threads() {
        let workers = Workers::new(2);
        assert_eq!(workers.with_disk(|| None::<()>), None);
        assert_eq!(napping(&workers, 0), AWAY_MAX, "it found nothing here");
        let all = workers.away.try_acquire_many(AWAY_MAX as u32).unwrap();
        assert_eq!(workers.with_disk(|| Some(())), None);
        drop(all);
        assert_eq!(napping(&workers, 0), 0);
        let later = micros(workers.start.elapsed() + READING);
        assert_eq!(napping(&workers, later), AWAY_MAX);
    }
}
