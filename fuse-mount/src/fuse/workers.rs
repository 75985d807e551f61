//! The threads that take the kernel's requests, between two of them.
//!
//! Most of a small request's time goes to waking a thread on a CPU that has gone to sleep. So while requests follow each other closely, one
//! thread looks for the next instead of sleeping, and those that are there only to wait for disks stay away: the kernel wakes a thread for
//! each request as long as any waits at the device.

use std::os::fd::OwnedFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::Semaphore;

/// Threads that may stay away from the device: as many small reads of replicas on this machine are on their way at once.
const AWAY_MAX: usize = 16;
/// Two are never away.
pub(crate) const THREADS: usize = AWAY_MAX + 2;

/// Answers that are closer than this are a burst, in which the next request is looked for.
const BURST: Duration = Duration::from_micros(400);
/// For how long: as long as Linux polls before it halts a virtual CPU, where it does.
const LOOK: Duration = Duration::from_micros(200);
/// How long a thread stays away that is not needed. The end of a mount waits for it.
const NAP: Duration = Duration::from_millis(30);
/// So long after a read from a disk all threads are needed.
const READING: Duration = Duration::from_millis(200);

/// See the module.
#[derive(Debug)]
pub(crate) struct Workers {
    /// Not there before it is mounted, nor where there is one CPU, which the program needs.
    device: OnceLock<OwnedFd>,
    /// One permit for each thread that may wait for a disk, or nap.
    away: Semaphore,
    cpus: usize,
    is_looking: AtomicBool,
    /// What the next two count from, in microseconds.
    start: Instant,
    answered_at: AtomicU64,
    needed_until: AtomicU64,
}

impl Workers {
    /// On a machine with so many CPUs.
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

    /// Where requests come from.
    pub(crate) fn listen_at(&self, device: OwnedFd) {
        if self.cpus > 1 {
            self.device.get_or_init(|| device);
        }
    }

    /// Lets this thread `read` from a disk, unless too few would be left to take requests. `None` as well if `read` finds nothing there.
    pub(crate) fn with_disk<T>(&self, read: impl FnOnce() -> Option<T>) -> Option<T> {
        let read = self.away.try_acquire().ok().map(|_away| read());
        if !matches!(read, Some(None)) {
            let until = micros(self.start.elapsed() + READING);
            self.needed_until.store(until, Ordering::Relaxed);
        }
        read.flatten()
    }

    /// This thread has answered a request, and holds no lock. Returns when it is to take the next one. Blocks.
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
        // With reads from disks there is other work for the CPUs.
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

    /// One for each CPU stays.
    fn is_one_too_many(&self, now: u64) -> bool {
        let there = THREADS - AWAY_MAX + self.away.available_permits();
        there > self.cpus && !self.are_all_needed(now)
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Returns when a request is there, or none has come for [`LOOK`]. Whoever else wants this CPU gets it.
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

    /// How many stay away if all that may do.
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
