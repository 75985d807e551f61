//! Holds prefetched items until they are used, and so limits the cost of wrong guesses.
//!
//! Prefetching pauses while the table is full. Whatever the order of reads, it therefore wastes at
//! most the capacity in each lifetime of an item.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use tokio::time::Instant;

#[derive(Debug)]
pub(crate) struct UnusedItems<T> {
    /// Each with its size and the time at which it was fetched.
    items: HashMap<InodeId, (T, usize, Instant)>,
    ages: BTreeSet<(Instant, InodeId)>,
    bytes: usize,
}

impl<T> Default for UnusedItems<T> {
    fn default() -> Self {
        Self {
            items: HashMap::new(),
            ages: BTreeSet::new(),
            bytes: 0,
        }
    }
}

impl<T> UnusedItems<T> {
    pub(crate) fn insert(&mut self, inode: InodeId, item: T, bytes: usize) {
        self.take(inode);
        let now = Instant::now();
        self.items.insert(inode, (item, bytes, now));
        self.ages.insert((now, inode));
        self.bytes += bytes;
    }

    pub(crate) fn take(&mut self, inode: InodeId) -> Option<T> {
        let (item, bytes, at) = self.items.remove(&inode)?;
        self.ages.remove(&(at, inode));
        self.bytes -= bytes;
        Some(item)
    }

    /// Drops the items that have outlived `lifetime`, and returns whether more may be fetched.
    pub(crate) fn has_space(&mut self, capacity: usize, lifetime: Duration) -> bool {
        while let Some(&(_, inode)) = self.ages.first().filter(|it| it.0.elapsed() >= lifetime) {
            self.take(inode);
        }
        self.bytes < capacity
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_use_and_age_make_space() {
        let (mut items, lifetime) = (UnusedItems::default(), Duration::from_secs(1));
        (1..=2).for_each(|inode| items.insert(InodeId(inode), inode, 5));
        assert!(!items.has_space(10, lifetime));
        assert_eq!(items.take(InodeId(1)), Some(1));
        assert!(items.has_space(10, lifetime) && !items.has_space(5, lifetime));
        tokio::time::advance(lifetime).await;
        assert!(items.has_space(5, lifetime));
        assert_eq!(items.take(InodeId(2)), None);
    }
}
