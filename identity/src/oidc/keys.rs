//! Caches an issuer's public keys and endpoints. After a failed fetch the old ones stay in use.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jsonwebtoken::DecodingKey;
use jsonwebtoken::jwk::Jwk;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use super::{Endpoints, IssuerClient};
use crate::error::{Result, refused, setting};

/// The least time between two fetches, since any caller can name an unknown key.
const REFETCH_INTERVAL: Duration = Duration::from_secs(60);
/// The same before the first success.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a key that the issuer has withdrawn is still accepted.
const TTL: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(super) struct KeySet {
    keys: Vec<(Option<String>, DecodingKey)>,
    pub(super) endpoints: Option<Endpoints>,
    fetched_at: Instant,
}

impl KeySet {
    /// Skips keys of other types and uses.
    fn new(document: &Value, endpoints: Option<Endpoints>) -> Result<Self> {
        let listed = document["keys"].as_array().into_iter().flatten();
        let keys = Vec::from_iter(
            listed
                .filter(|it| it["use"] != "enc" && (it["kty"] == "RSA" || it["kty"] == "EC"))
                .filter_map(|it| {
                    let jwk = Jwk::deserialize(it).ok()?;
                    Some((jwk.common.key_id.clone(), DecodingKey::from_jwk(&jwk).ok()?))
                }),
        );
        if keys.is_empty() {
            return Err(refused("the key set holds no RSA or EC signing key"));
        }
        Ok(Self {
            keys,
            endpoints,
            fetched_at: Instant::now(),
        })
    }

    /// Blocks.
    fn read(path: PathBuf) -> Result<Self> {
        let read = || -> std::result::Result<Self, Box<dyn std::error::Error>> {
            let text = std::fs::read_to_string(&path)?;
            Ok(Self::new(
                &serde_json::from_str(text.trim_start_matches('\u{feff}'))?,
                None,
            )?)
        };
        read().map_err(|error| {
            setting(
                "oidc.jwks_file",
                format_args!("{}: {error}", path.display()),
            )
        })
    }

    /// The keys that a JWT with this `kid` may be signed with.
    pub(super) fn matching(&self, id: Option<&str>) -> impl Iterator<Item = &DecodingKey> {
        self.keys
            .iter()
            .filter(move |it| id.is_none() || it.0.as_deref() == id)
            .map(|it| &it.1)
    }
}

#[derive(Debug)]
pub(super) enum KeySource {
    File(PathBuf),
    Issuer(IssuerClient),
}

#[derive(Debug)]
pub(super) struct KeyCache {
    pub(super) source: KeySource,
    current: Mutex<Option<Arc<KeySet>>>,
    /// The earliest time of the next fetch. Held during a fetch, and taken before `current`.
    next_fetch: tokio::sync::Mutex<Instant>,
}

impl KeyCache {
    /// Reads a file at once, and blocks for that.
    pub(super) fn new(source: KeySource) -> Result<Self> {
        let current = match &source {
            KeySource::File(path) => Some(Arc::new(KeySet::read(path.clone())?)),
            KeySource::Issuer(_) => None,
        };
        Ok(Self {
            source,
            current: Mutex::new(current),
            next_fetch: Instant::now().into(),
        })
    }

    pub(super) fn current(&self) -> Option<Arc<KeySet>> {
        self.current
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// The keys, fetched again if they are old or lack `id`.
    pub(super) async fn get(&self, id: Option<&str>) -> Result<Arc<KeySet>> {
        let usable = self.current().filter(|it| it.matching(id).next().is_some());
        let mut next_fetch = match (usable, self.next_fetch.try_lock()) {
            (Some(keys), lock) if lock.is_err() || keys.fetched_at.elapsed() < TTL => {
                return Ok(keys);
            }
            (_, Ok(guard)) => guard,
            (_, Err(_)) => self.next_fetch.lock().await,
        };
        if Instant::now() >= *next_fetch {
            let interval = if self.current().is_some() {
                REFETCH_INTERVAL
            } else {
                RETRY_INTERVAL
            };
            // Set before the fetch too, because the caller may cancel it.
            *next_fetch = Instant::now() + interval;
            match self.fetch().await {
                Ok(keys) => {
                    *self.current.lock().unwrap_or_else(PoisonError::into_inner) =
                        Some(Arc::new(keys))
                }
                Err(error) => tracing::warn!(%error, "cannot fetch the keys of an OIDC issuer"),
            }
            *next_fetch = Instant::now() + interval;
        }
        self.current()
            .ok_or_else(|| refused("the issuer's keys could not be fetched"))
    }

    async fn fetch(&self) -> Result<KeySet> {
        match &self.source {
            KeySource::File(path) => {
                let path = path.clone();
                cairn_daemon::blocking(move || KeySet::read(path)).await
            }
            KeySource::Issuer(client) => {
                let endpoints = client.discover().await?;
                KeySet::new(&client.get(&endpoints.jwks_uri).await?, Some(endpoints))
            }
        }
    }
}
