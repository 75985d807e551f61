//! The progress of one datanode's full report, and the digests that shorten its first (ADR 27).

use cairn_protocol::messages::datanode::RangeDigest;
use roaring::RoaringTreemap;

/// The sealed replicas that the records list on one datanode, in a range of chunk ids.
#[derive(Debug)]
pub(crate) struct ExpectedRange {
    pub digest: RangeDigest,
    pub incarnations: RoaringTreemap,
}

/// How far a datanode has reported to this leader.
#[derive(Debug, Default)]
pub(crate) struct ReportProgress {
    is_complete: bool,
    /// The pages so far cover all chunk ids below this one.
    next_chunk: u64,
    /// In ascending order.
    expected: Vec<ExpectedRange>,
    /// The datanode has reported once in this term, or was declared dead.
    are_digests_stale: bool,
}

impl ReportProgress {
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Whether a digest may still verify replicas. Until then none may be deleted there.
    pub fn accepts_digests(&self) -> bool {
        !self.are_digests_stale
    }

    pub(super) fn expect(&mut self, ranges: Vec<ExpectedRange>) {
        if self.accepts_digests() {
            self.expected = ranges;
        }
    }

    pub(super) fn discard_digests(&mut self) {
        self.expected = Vec::new();
        self.are_digests_stale = true;
    }

    pub(super) fn digests(&self) -> Vec<RangeDigest> {
        self.expected.iter().map(|range| range.digest).collect()
    }

    /// The replicas behind each digest; `None` if one of them is not this leader's.
    pub(super) fn resolve(&self, matched: &[RangeDigest]) -> Option<Vec<&RoaringTreemap>> {
        let find = |digest: &RangeDigest| {
            let index = self
                .expected
                .partition_point(|it| it.digest.first_chunk < digest.first_chunk);
            let range = self.expected.get(index)?;
            (range.digest == *digest).then_some(&range.incarnations)
        };
        matched.iter().map(find).collect()
    }

    /// Requires a new report.
    pub(super) fn restart(&mut self) {
        (self.is_complete, self.next_chunk) = (false, 0);
    }

    /// Counts a page. A repeated page is harmless, and one after a gap counts for nothing.
    pub(super) fn add_page(&mut self, first_chunk: u64, last_chunk: u64) {
        if first_chunk > self.next_chunk {
            return;
        }
        self.next_chunk = self.next_chunk.max(last_chunk.saturating_add(1));
        if last_chunk == u64::MAX {
            self.is_complete = true;
            self.discard_digests();
        }
    }
}
