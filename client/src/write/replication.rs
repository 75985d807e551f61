//! Caches the replication of files and directories, so that only the first small write to a place
//! queries it.
//!
//! A commit raises its chunk's replication if needed, so a stale entry costs a repair and nothing
//! more.

use std::collections::HashMap;
use std::sync::Mutex;

use crate::mutex::lock;
use crate::path::Place;

/// Most entries. A full cache is cleared.
const PLACES_MAX: usize = 4096;

/// The replication that replies last reported for each place.
#[derive(Debug, Default)]
pub(crate) struct ReplicationCache(Mutex<HashMap<Place, u32>>);

impl ReplicationCache {
    pub(super) fn get(&self, place: &Place) -> Option<u32> {
        lock(&self.0).get(place).copied()
    }

    /// Records the replication of a file, or of new files in a directory.
    pub(crate) fn learn(&self, place: &Place, replication: u32) {
        let mut cache = lock(&self.0);
        if cache.get(place) == Some(&replication) {
            return;
        }
        if cache.len() >= PLACES_MAX && !cache.contains_key(place) {
            cache.clear();
        }
        cache.insert(place.clone(), replication);
    }
}

#[cfg(test)]
mod tests {
    use super::{PLACES_MAX, ReplicationCache};
    use crate::path::Place;

    #[test]
    fn what_was_heard_last_counts_and_memory_is_bounded() {
        let cache = ReplicationCache::default();
        let place = Place::from("/a");
        assert_eq!(cache.get(&place), None);
        cache.learn(&place, 2);
        cache.learn(&place, 1);
        assert_eq!(cache.get(&place), Some(1));
        for index in 0..PLACES_MAX {
            cache.learn(&Place::from(format!("/{index}")), 3);
        }
        assert_eq!(cache.get(&place), None);
    }
}
