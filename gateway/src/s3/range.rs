//! The `Range` header (RFC 9110, section 14). As on Amazon, it is ignored unless it has one range.

use std::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ByteRange {
    Span { first: u64, last: u64 },
    Suffix(u64),
}

/// A number too large for `u64` is beyond the end of any object.
fn position(digits: &str) -> Option<u64> {
    let is_number = !digits.is_empty() && digits.bytes().all(|it| it.is_ascii_digit());
    is_number.then(|| digits.parse().unwrap_or(u64::MAX))
}

impl ByteRange {
    pub(super) fn parse(header: &str) -> Option<Self> {
        let (unit, list) = header.split_once('=')?;
        let mut ranges = list.split(',').map(str::trim).filter(|it| !it.is_empty());
        let only = ranges.next()?;
        if !unit.eq_ignore_ascii_case("bytes") || ranges.next().is_some() {
            return None;
        }
        let (first, last) = match only.split_once('-')? {
            ("", length) => return position(length).map(Self::Suffix),
            (first, "") => (position(first)?, u64::MAX),
            (first, last) => (position(first)?, position(last)?),
        };
        (first <= last).then_some(Self::Span { first, last })
    }

    /// `None` if the range is unsatisfiable.
    pub(super) fn within(self, size: u64) -> Option<Range<u64>> {
        match self {
            Self::Span { first, last } => (first < size).then(|| first..last.min(size - 1) + 1),
            Self::Suffix(length) => (length > 0).then(|| size.saturating_sub(length)..size),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::proptest;

    use super::ByteRange;

    proptest! {
        #[test]
        fn a_span_selects_its_bytes(first in 0..20u64, last in 0..20u64, size in 0..20u64) {
            let parsed = ByteRange::parse(&format!("Bytes= {first}-{last},"));
            let selected = parsed.and_then(|it| it.within(size)).unwrap_or_default();
            assert!(selected.eq((first..=last).filter(|at| *at < size)));
        }

        #[test]
        fn no_range_leaves_the_object(text in "bytes=[0-9]{0,22}-[0-9]{0,22}", size: u64) {
            let selected = ByteRange::parse(&text).and_then(|it| it.within(size));
            assert!(selected.is_none_or(|it| it.start <= it.end && it.end <= size));
        }
    }
}
