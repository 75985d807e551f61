//! Finds the runs of small adjacent extents that are worth rewriting.

use std::ops::Range;

use cairn_protocol::messages::common::Extent;

use super::extents::ExtentPage;

/// An extent of this size or more is not worth moving.
const LARGE_EXTENT_BYTES: u64 = 64 << 10;

/// A shorter run is not worth a commit.
const RUN_EXTENTS_MIN: usize = 16;

/// Bounds the work of one commit in the namenodes.
const RUN_EXTENTS_MAX: usize = 1024;

/// Bounds the memory.
pub(crate) const RUN_BYTES_MAX: u64 = 4 << 20;

/// Whether defragmentation would rewrite a part of this page.
pub(super) fn is_fragmented(page: &ExtentPage) -> bool {
    !runs(extents(page), RUN_BYTES_MAX).is_empty()
}

pub(crate) fn extents(page: &ExtentPage) -> impl Iterator<Item = &Extent> {
    page.extents().iter().map(|located| &located.extent)
}

/// The ranges of the file that consist of many small extents without a hole between them.
pub(crate) fn runs<'a>(
    extents: impl Iterator<Item = &'a Extent>,
    bytes_max: u64,
) -> Vec<Range<u64>> {
    let mut runs: Vec<(Range<u64>, usize)> = Vec::new();
    for extent in extents.filter(|extent| extent.length < LARGE_EXTENT_BYTES) {
        let end = extent.offset_in_file + extent.length;
        match runs.last_mut() {
            Some((run, count))
                if run.end == extent.offset_in_file
                    && *count < RUN_EXTENTS_MAX
                    && end - run.start <= bytes_max =>
            {
                run.end = end;
                *count += 1;
            }
            _ => runs.push((extent.offset_in_file..end, 1)),
        }
    }
    let long = runs.into_iter().filter(|run| run.1 >= RUN_EXTENTS_MIN);
    long.map(|(run, _)| run).collect()
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::common::Extent;

    use super::{LARGE_EXTENT_BYTES, runs};

    /// Each part is the offset, count and length of adjacent extents.
    fn runs_of(parts: &[(u64, u64, u64)], bytes_max: u64) -> Vec<(u64, u64)> {
        let mut extents = Vec::new();
        for &(offset, count, length) in parts {
            extents.extend((0..count).map(|index| Extent {
                offset_in_file: offset + index * length,
                length,
                ..Extent::default()
            }));
        }
        let found = runs(extents.iter(), bytes_max);
        found.iter().map(|run| (run.start, run.end)).collect()
    }

    #[test]
    fn holes_and_large_extents_end_a_run() {
        let parts = [(0, 16, 10), (161, 20, 10), (400, 15, 10)];
        assert_eq!(runs_of(&parts, u64::MAX), [(0, 160), (161, 361)]);
        let after = 100 + LARGE_EXTENT_BYTES;
        let parts = [(0, 10, 10), (100, 1, LARGE_EXTENT_BYTES), (after, 10, 10)];
        assert_eq!(runs_of(&parts, u64::MAX), []);
    }

    #[test]
    fn runs_are_bounded_in_extents_and_bytes() {
        assert_eq!(runs_of(&[(0, 1100, 1)], 5000), [(0, 1024), (1024, 1100)]);
        assert_eq!(runs_of(&[(0, 45, 10)], 205), [(0, 200), (200, 400)]);
    }
}
