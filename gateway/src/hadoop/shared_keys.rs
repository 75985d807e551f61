//! Fetches and caches the keys that all gateways share.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::{Exception, Refusal, Result};
use crate::request::Shared;

/// How long the keys are used before they are fetched again.
const KEYS_TTL: Duration = Duration::from_secs(60);

/// The same when a client names an unknown key, which anyone can do.
const UNKNOWN_KEY_TTL: Duration = Duration::from_secs(1);

/// What is derived from one of the cluster's block keys for a purpose.
pub(crate) trait SharedKey {
    fn new(id: u32, secret: &[u8]) -> Self;
    fn id(&self) -> u32;
}

/// The keys, of which the first seals, and when they were fetched.
type KeyList<Key> = (Vec<Arc<Key>>, Instant);

pub(crate) struct KeyCache<Key> {
    keys: Mutex<Option<KeyList<Key>>>,
    /// Held during a fetch, and taken before `keys`.
    fetching: tokio::sync::Mutex<()>,
}

impl<Key> Default for KeyCache<Key> {
    fn default() -> Self {
        Self {
            keys: Mutex::default(),
            fetching: tokio::sync::Mutex::default(),
        }
    }
}

impl<Key: SharedKey> KeyCache<Key> {
    /// The key for new tokens.
    pub(crate) async fn current(&self, shared: &Shared) -> Result<Arc<Key>> {
        let key = self.find(shared, |_| true).await?;
        key.ok_or_else(|| Refusal::new(Exception::Retriable, "the cluster has no block key yet"))
    }

    pub(crate) async fn by_id(&self, shared: &Shared, id: u32) -> Result<Option<Arc<Key>>> {
        self.find(shared, |key| key.id() == id).await
    }

    async fn find(
        &self,
        shared: &Shared,
        is_wanted: impl Fn(&Key) -> bool,
    ) -> Result<Option<Arc<Key>>> {
        let select = |keys: &[Arc<Key>]| keys.iter().find(|key| is_wanted(key)).cloned();
        // Also returns whether the result is recent enough.
        let cached = || {
            self.lock()
                .as_ref()
                .map_or((None, false), |(keys, fetched_at)| {
                    let key = select(keys);
                    let ttl = key.as_ref().map_or(UNKNOWN_KEY_TTL, |_| KEYS_TTL);
                    (key, fetched_at.elapsed() < ttl)
                })
        };
        let _fetching = match (cached(), self.fetching.try_lock()) {
            ((key, true), _) | ((key @ Some(_), _), Err(_)) => return Ok(key),
            (_, Ok(guard)) => guard,
            (_, Err(_)) => self.fetching.lock().await,
        };
        if let (key, true) = cached() {
            return Ok(key);
        }
        let fetched = async { shared.fs().await?.block_keys().await }.await;
        let fetched = fetched.map_err(|error| Refusal::of(&error, ""))?;
        let keys = Vec::from_iter(
            fetched
                .iter()
                .map(|key| Arc::new(Key::new(key.id, &key.secret))),
        );
        let key = select(&keys);
        *self.lock() = Some((keys, Instant::now()));
        Ok(key)
    }

    fn lock(&self) -> MutexGuard<'_, Option<KeyList<Key>>> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
