//! Paces the probes of a test that waits for a condition, so that waiting costs little CPU time.

use std::time::{Duration, Instant};

const PAUSE_MIN: Duration = Duration::from_millis(20);
/// A probe that took longer than a quarter of this was waiting, and not computing.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// One wait. Create it just before the first probe.
#[derive(Debug)]
pub struct Wait {
    began: Instant,
    probe_began: Instant,
    timeout: Duration,
}

impl Wait {
    /// The timeout only detects a test that hangs.
    pub fn new(timeout: Duration) -> Self {
        let began = Instant::now();
        Self {
            began,
            probe_began: began,
            timeout,
        }
    }

    /// How long to sleep after a probe that failed, or `None` after the timeout.
    ///
    /// The pause grows with the wait until probes take a fifth of the time.
    pub fn pause(&mut self) -> Option<Duration> {
        let now = Instant::now();
        let (waited, probe) = (now - self.began, now - self.probe_began);
        let pause = (4 * probe).min(waited).clamp(PAUSE_MIN, PAUSE_MAX);
        self.probe_began = now + pause;
        (waited < self.timeout).then_some(pause)
    }
}
