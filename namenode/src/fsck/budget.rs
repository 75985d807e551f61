//! Ends a page of fsck before it outgrows its frame or its client's timeout.

use std::time::Duration;

use tokio::time::Instant;

/// The cost of a step varies a thousandfold, so a number of steps does not bound the time.
const TIME_MAX: Duration = Duration::from_millis(500);
/// The scan of a large directory finds many names, which the next page would have to find again.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(5);
/// A quarter of a frame, which leaves room for the findings of the last step.
const BYTES_MAX: usize = 256 << 10;
/// The encoding of a problem besides its message and path.
const PROBLEM_BYTES: usize = 64;

/// What a page may still use. It allows at least one step, so every page makes progress.
pub(super) struct Budget {
    steps: usize,
    steps_max: usize,
    bytes: usize,
    deadline: Instant,
    search_time_left: Duration,
}

impl Budget {
    pub(super) fn new(steps_max: usize) -> Self {
        Self {
            steps: 0,
            steps_max,
            bytes: 0,
            deadline: Instant::now() + TIME_MAX,
            search_time_left: SEARCH_TIME_MAX,
        }
    }

    /// Counts a record that was checked, or a file whose name was looked up.
    pub(super) fn step(&mut self) {
        self.steps += 1;
    }

    /// Runs a search for names, whose time has its own allowance.
    pub(super) fn searching<T>(&mut self, search: impl FnOnce() -> T) -> T {
        let start = Instant::now();
        let found = search();
        let excused = start.elapsed().min(self.search_time_left);
        self.search_time_left -= excused;
        self.deadline += excused;
        found
    }

    /// Counts a problem whose message and path have this length.
    pub(super) fn problem(&mut self, bytes: usize) {
        self.bytes += PROBLEM_BYTES + bytes;
    }

    pub(super) fn is_spent(&self) -> bool {
        self.steps > 0
            && (self.steps >= self.steps_max
                || self.bytes >= BYTES_MAX
                || Instant::now() >= self.deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::{BYTES_MAX, Budget, Instant};

    #[test]
    fn each_limit_ends_a_page_but_only_after_its_first_step() {
        let (mut late, mut large) = (Budget::new(100), Budget::new(100));
        late.deadline = Instant::now();
        large.problem(BYTES_MAX);
        for mut budget in [late, large, Budget::new(1)] {
            assert!(!budget.is_spent());
            budget.step();
            assert!(budget.is_spent());
        }
    }
}
