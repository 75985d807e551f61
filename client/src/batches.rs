//! Groups the paths of a command into batches whose changes can be sent at once, and so share log
//! entries. A command finishes one batch before it begins the next, and reports in the order of
//! the paths.

use std::collections::BTreeSet;

use crate::path::normalise;

/// Most paths in a batch.
pub const BATCH_MAX: usize = 256;

/// Splits `items` into runs whose paths are distinct and of one depth, so that none contains another.
pub fn independent<T>(items: &[T], path: impl Fn(&T) -> &[u8]) -> Vec<&[T]> {
    let (mut batches, mut rest) = (Vec::new(), items);
    while !rest.is_empty() {
        let (mut seen, mut depth) = (BTreeSet::new(), None);
        let fitting = rest.iter().take(BATCH_MAX).take_while(|item| {
            normalise(path(item)).is_ok_and(|normal| {
                let slashes = normal.iter().filter(|&&byte| byte == b'/').count();
                *depth.get_or_insert(slashes) == slashes && seen.insert(normal)
            })
        });
        let (batch, later) = rest.split_at(fitting.count().max(1));
        batches.push(batch);
        rest = later;
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::{BATCH_MAX, independent};

    #[test]
    fn nested_repeated_and_invalid_paths_are_in_different_batches() {
        let paths = ["/a/x", "/b/y", "/a", "/b", "/./a/", "/c/..", "/d"];
        let expected: [&[&str]; 5] = [
            &["/a/x", "/b/y"],
            &["/a", "/b"],
            &["/./a/"],
            &["/c/.."],
            &["/d"],
        ];
        assert_eq!(independent(&paths, |it| it.as_bytes()), expected);
        let many = Vec::from_iter((0..=BATCH_MAX).map(|it| format!("/{it}")));
        let batches = independent(&many, |it| it.as_bytes());
        assert_eq!((batches[0].len(), batches[1].len()), (BATCH_MAX, 1));
    }
}
