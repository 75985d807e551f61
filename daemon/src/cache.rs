//! A small cache for answers that are slow to get and may be slightly out of date.

use std::borrow::Borrow;
use std::hash::Hash;
use std::num::NonZeroUsize;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use lru::LruCache;
use tokio::time::Instant;

/// How long an entry is used.
const TTL: Duration = Duration::from_secs(10);

/// Beyond this many entries, the oldest is evicted.
const ENTRIES_MAX: NonZeroUsize = NonZeroUsize::new(8192).unwrap();

/// A bounded map whose entries expire after 10 seconds.
#[derive(Debug)]
pub struct ExpiringCache<K: Hash + Eq, V>(Mutex<LruCache<K, (Instant, V)>>);

impl<K: Hash + Eq, V> Default for ExpiringCache<K, V> {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(ENTRIES_MAX)))
    }
}

impl<K: Hash + Eq, V: Clone> ExpiringCache<K, V> {
    /// The value of `key`, unless it has expired.
    pub fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (inserted_at, value) = entries.peek(key)?;
        (inserted_at.elapsed() < TTL).then(|| value.clone())
    }

    /// Adds or replaces an entry.
    pub fn insert(&self, key: K, value: V) {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.put(key, (Instant::now(), value));
    }
}

#[cfg(test)]
mod tests {
    use super::{ENTRIES_MAX, ExpiringCache, TTL};

    #[tokio::test(start_paused = true)]
    async fn entries_expire_and_are_bounded() {
        let cache = ExpiringCache::default();
        cache.insert(0, 'a');
        assert_eq!(cache.get(&0), Some('a'));
        tokio::time::advance(TTL).await;
        assert_eq!(cache.get(&0), None);
        (0..=ENTRIES_MAX.get()).for_each(|key| cache.insert(key, 'b'));
        assert_eq!((cache.get(&0), cache.get(&1)), (None, Some('b')));
        assert_eq!(cache.get(&ENTRIES_MAX.get()), Some('b'));
    }
}
