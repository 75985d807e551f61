//! The modification time of bytes that are not committed, for programs that ask for a file's size after each write.
//!
//! A commit decides the times of a file, so a question about a written file commits it. That is exact, and costs an entry of the log. Who
//! asks again and again is promised a time instead, which the commit then carries ([`Commit::mtime_ns`]). It is counted from the cluster's
//! stamp on the last commit: this machine's date does not matter.
//!
//! [`Commit::mtime_ns`]: cairn_protocol::messages::operation::Commit::mtime_ns

use std::time::Duration;

use cairn_protocol::file_time;
use tokio::time::Instant;

/// Questions in a row that are answered by a commit. Editors and git ask once or twice, and compare the time of change, too.
const EXACT_ANSWERS: u32 = 4;
/// Questions that are further apart are not in a row.
const ROW_GAP: Duration = Duration::from_secs(1);
/// So long time is counted from one stamp, if there are later ones: clocks of two machines drift apart.
const CLOCK_AGE_MAX: Duration = Duration::from_secs(10);

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Mtime {
    /// How many questions there were in a row, and when the last one came.
    row: Option<(u32, Instant)>,
    /// The cluster's time in ns since 1970, and an instant at which it was no earlier.
    clock: Option<(u64, Instant)>,
    /// What was promised last for bytes that are not committed yet.
    shown_ns: Option<u64>,
    /// Nothing was written since.
    is_promised: bool,
}

impl Mtime {
    /// Somebody asks about a file that is not committed; true if there is a promise to answer with. `gathered_at`: the last write, unless
    /// all bytes are on their way, in commits that no promise reaches any more.
    pub(super) fn ask(&mut self, now: Instant, gathered_at: Option<Instant>) -> bool {
        let row = self.row.filter(|(_, last)| now < *last + ROW_GAP);
        let before = row.map_or(0, |(count, _)| count);
        self.row = Some((before.saturating_add(1), now));
        if !self.is_promised
            && before >= EXACT_ANSWERS
            && let Some(((stamp_ns, stamped_at), written_at)) = self.clock.zip(gathered_at)
        {
            let since = written_at.saturating_duration_since(stamped_at);
            let written_ns = stamp_ns.saturating_add(since.as_nanos() as u64);
            let latest_ns = written_ns.max(self.shown_ns.unwrap_or(0));
            self.shown_ns = Some(latest_ns.saturating_add(1));
            self.is_promised = true;
        }
        self.is_promised
    }

    /// The time to show instead of the cluster's.
    pub(super) fn shown_ns(&self) -> Option<u64> {
        self.shown_ns
    }

    /// The time that a commit has to carry.
    pub(super) fn promised_ns(&self) -> Option<u64> {
        self.shown_ns.filter(|_| self.is_promised)
    }

    /// More was written: the file's time will be a later one.
    pub(super) fn written(&mut self) {
        self.is_promised = false;
    }

    /// A commit with this stamp of the cluster has been answered.
    pub(super) fn stamped(&mut self, stamp_ns: u64, now: Instant) {
        // A slow answer must not set the clock back.
        let is_better = |(known_ns, at): &(u64, Instant)| {
            let age = now - *at;
            age < CLOCK_AGE_MAX && known_ns.saturating_add(age.as_nanos() as u64) > stamp_ns
        };
        self.clock = self.clock.filter(is_better).or(Some((stamp_ns, now)));
    }

    /// The file has this time, and not by a commit of ours: the next one must not take it back.
    pub(super) fn set_by_others(&mut self, mtime_ns: u64) {
        if self.shown_ns < Some(file_time::at_least_1970(mtime_ns)) {
            self.forget();
        }
    }

    /// The cluster's time counts again: the promise is kept, or the file was changed in another way.
    pub(super) fn forget(&mut self) {
        (self.shown_ns, self.is_promised) = (None, false);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::{EXACT_ANSWERS, Mtime, ROW_GAP};

    fn asked_often(now: Instant) -> Mtime {
        let mut mtime = Mtime::default();
        mtime.stamped(1000, now);
        for _ in 0..EXACT_ANSWERS {
            assert!(!mtime.ask(now, Some(now)));
        }
        mtime
    }

    #[test]
    fn a_promise_holds_until_the_next_write_and_the_next_one_is_later() {
        let now = Instant::now();
        let later = now + Duration::from_nanos(500);
        let mut mtime = asked_often(now);
        assert!(mtime.ask(later, Some(later)));
        assert!(mtime.ask(later, None));
        assert_eq!(mtime.promised_ns(), Some(1501));
        mtime.written();
        assert_eq!((mtime.promised_ns(), mtime.shown_ns()), (None, Some(1501)));
        // The answer of a commit was slow.
        mtime.stamped(1100, later);
        assert!(mtime.ask(later, Some(later)));
        assert_eq!(mtime.promised_ns(), Some(1502));
        assert_eq!(mtime.clock, Some((1000, now)));
        mtime.set_by_others(1100);
        assert_eq!(mtime.promised_ns(), Some(1502));
        mtime.set_by_others(2000);
        assert_eq!(mtime.shown_ns(), None);
    }

    #[test]
    fn nothing_is_promised_of_bytes_on_their_way_or_after_a_pause() {
        let now = Instant::now();
        let mut mtime = asked_often(now);
        assert!(!mtime.ask(now, None));
        assert!(!mtime.ask(now + ROW_GAP, Some(now)));
    }
}
