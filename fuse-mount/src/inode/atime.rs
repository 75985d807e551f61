//! Tracks access times under the `relatime` rule.
//!
//! A read counts if the access time is not later than the last change, or is a day old. The mount
//! shows the new time at once, and flushes it to the cluster later, in batches.
//!
//! An update applies only while the inode still has the access time that it was based on, so a time
//! that a program sets explicitly wins.

use cairn_protocol::file_time;
use cairn_protocol::ids::InodeId;
use std::collections::BTreeMap;

use cairn_protocol::messages::common::Attributes;
use cairn_protocol::messages::operation::ReadNote;

/// A read always counts if the access time is this old.
const DAY_NS: u64 = 24 * 3600 * 1_000_000_000;
/// Most pending updates. Reads of further inodes are ignored until some updates are flushed.
const NOTES_MAX: usize = 65_536;

/// The times that decide whether a read counts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    atime_ns: u64,
    /// The last change of content or attributes. `None` if that change is uncommitted, and so later
    /// than any other time.
    changed_ns: Option<u64>,
}

impl Times {
    pub(crate) fn of(attributes: &Attributes) -> Self {
        Self {
            atime_ns: attributes.atime_ns,
            changed_ns: Some(
                file_time::at_least_1970(attributes.mtime_ns).max(attributes.ctime_ns),
            ),
        }
    }

    pub(crate) fn atime_ns(&self) -> u64 {
        self.atime_ns
    }

    /// Records a local change whose timestamp is not yet known.
    pub(crate) fn change(&mut self) {
        self.changed_ns = None;
    }

    /// Returns the new access time if a read counts now. It is later than the last change, even if
    /// this machine's clock is behind.
    fn read(self, now_ns: u64) -> Option<u64> {
        let atime_ns = file_time::at_least_1970(self.atime_ns);
        let is_old = now_ns.saturating_sub(atime_ns) >= DAY_NS;
        let counts = self.changed_ns.is_none_or(|at| atime_ns <= at);
        let after = self.changed_ns.unwrap_or(0).max(atime_ns);
        (counts || is_old).then(|| now_ns.max(after.saturating_add(1)))
    }
}

/// Access time updates that are not yet flushed.
#[derive(Debug, Default)]
pub(crate) struct AtimeUpdates(BTreeMap<InodeId, ReadNote>);

impl AtimeUpdates {
    /// Records a read of an inode with these times. If the read counts, updates `times` and returns
    /// true.
    pub(crate) fn note(&mut self, inode: InodeId, times: &mut Times, now_ns: u64) -> bool {
        let Some(atime_ns) = times.read(now_ns) else {
            return false;
        };
        let known = self.0.get(&inode).copied();
        if known.is_none() && self.0.len() >= NOTES_MAX {
            return false;
        }
        // The cluster has not seen the pending update, so keep the time that it was based on.
        let before_ns = known.filter(|known| known.atime_ns == times.atime_ns);
        let before_ns = before_ns.map_or(times.atime_ns, |known| known.before_ns);
        let note = ReadNote {
            inode: inode.0,
            before_ns,
            atime_ns,
        };
        self.0.insert(inode, note);
        *times = Times {
            atime_ns,
            changed_ns: Some(times.changed_ns.unwrap_or(atime_ns - 1)),
        };
        true
    }

    /// Applies the pending update, if any, to attributes from the cluster.
    pub(crate) fn show(&self, attributes: &mut Attributes) {
        if let Some(note) = self.0.get(&InodeId(attributes.inode))
            && note.before_ns == attributes.atime_ns
        {
            attributes.atime_ns = note.atime_ns;
        }
    }

    /// Discards an inode's pending update. Returns whether there was one.
    pub(crate) fn forget(&mut self, inode: InodeId) -> bool {
        self.0.remove(&inode).is_some()
    }

    /// Returns up to `count` updates to flush.
    pub(crate) fn some(&self, count: usize) -> Vec<ReadNote> {
        self.0.values().take(count).copied().collect()
    }

    /// Removes updates that were flushed or have failed for good. An inode that was read again in
    /// the meantime keeps its newer update.
    pub(crate) fn mark_flushed(&mut self, notes: &[ReadNote]) {
        for note in notes {
            match self.0.get_mut(&InodeId(note.inode)) {
                Some(known) if known == note => {
                    self.0.remove(&InodeId(note.inode));
                }
                Some(known) if known.before_ns == note.before_ns => known.before_ns = note.atime_ns,
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_protocol::ids::InodeId;
    use cairn_protocol::messages::common::Attributes;

    use super::{AtimeUpdates, DAY_NS, NOTES_MAX, Times};

    fn attributes(atime_ns: u64, mtime_ns: u64, ctime_ns: u64) -> Attributes {
        Attributes {
            inode: 7,
            atime_ns,
            mtime_ns,
            ctime_ns,
            ..Attributes::default()
        }
    }

    fn read(times: (u64, u64, u64), now_ns: u64) -> Option<u64> {
        Times::of(&attributes(times.0, times.1, times.2)).read(now_ns)
    }

    #[test]
    fn a_read_counts_after_a_change_and_once_a_day() {
        assert_eq!(read((50, 50, 50), 90), Some(90), "new");
        assert_eq!(read((60, 50, 50), 90), None, "read since");
        assert_eq!(read((60, 70, 50), 90), Some(90), "written since");
        assert_eq!(read((60, 50, 70), 90), Some(90), "changed since");
        assert_eq!(read((60, 50, 50), 60 + DAY_NS), Some(60 + DAY_NS));
        assert_eq!(read((60, 50, 50), 59 + DAY_NS), None);
        assert_eq!(
            read((50, 80, 70), 60),
            Some(81),
            "by a clock that is behind"
        );
        let mut times = Times::of(&attributes(60, 50, 50));
        times.change();
        assert_eq!(times.read(90), Some(90), "written, and not known when");
    }

    #[test]
    fn an_access_time_is_shown_until_it_is_flushed_or_superseded() {
        let (mut reads, now) = (AtimeUpdates::default(), 90);
        let cluster = attributes(10, 20, 20);
        let mut times = Times::of(&cluster);
        assert!(reads.note(InodeId(7), &mut times, now));
        assert!(
            !reads.note(InodeId(7), &mut times, now + 1),
            "noted already"
        );
        let shown = |reads: &AtimeUpdates, atime_ns| {
            let mut shown = attributes(atime_ns, 20, 20);
            reads.show(&mut shown);
            shown.atime_ns
        };
        assert_eq!(shown(&reads, 10), 90);
        assert_eq!(shown(&reads, 5), 5, "set explicitly");
        // Another read arrives during the flush.
        let in_flight = reads.some(9);
        times.change();
        assert!(reads.note(InodeId(7), &mut times, now + 10));
        assert_eq!(reads.some(9)[0].before_ns, 10);
        reads.mark_flushed(&in_flight);
        assert_eq!(shown(&reads, 90), 100);
        let in_flight = reads.some(9);
        reads.mark_flushed(&in_flight);
        assert_eq!(reads.some(9), []);
        assert_eq!(shown(&reads, 90), 90);
        assert!(!reads.forget(InodeId(7)));
    }

    #[test]
    fn notes_are_bounded() {
        let mut reads = AtimeUpdates::default();
        for inode in 0..NOTES_MAX as u64 + 10 {
            let mut times = Times::of(&attributes(10, 20, 20));
            let noted = reads.note(InodeId(inode), &mut times, 90);
            assert_eq!(noted, inode < NOTES_MAX as u64);
        }
        assert_eq!(reads.some(1024).len(), 1024);
        assert!(reads.forget(InodeId(0)));
    }
}
