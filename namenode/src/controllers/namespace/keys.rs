//! Rotates the keys of tokens.

use std::time::Duration;

use rand::Rng;
use tokio::time::Instant;

use crate::controllers::term::Term;
use crate::namespace::command::{CommandKind, RotateKeys};
use crate::store::StoreError;

/// So long a leader must have seen a key before it believes the key's date, for dates jump. Tokens of the previous key, which a
/// rotation forgets, have expired by then, even if time passes at half its pace (ADR 14).
const KEY_SEEN_MIN: Duration = Duration::from_secs(40 * 60);

/// While the previous key dates from the open cluster, the current one is replaced as soon as the
/// last token of the previous one has expired.
const EXPOSED_KEY_LIFE: Duration = Duration::from_secs(17 * 60);

/// `age` is by the cluster's time and outlasts terms; `seen` is by this leader's monotonic clock.
fn is_key_due(age: Duration, seen: Duration, life: Duration) -> bool {
    seen >= life || (age >= life && seen >= KEY_SEEN_MIN)
}

/// The id of the current key, and when this leader first saw it.
#[derive(Debug, Default)]
pub(crate) struct KeyRotation(Option<(u32, Instant)>);

impl KeyRotation {
    /// Proposes a new key if one is due.
    pub async fn step(&mut self, term: &Term) -> Result<(), StoreError> {
        let cluster = term.cluster()?;
        let Some(current) = cluster.keys.first() else {
            return Ok(());
        };
        let age = Duration::from_nanos(term.now_ns(&cluster).saturating_sub(current.made_ns));
        self.0.take_if(|(id, _)| *id != current.id);
        let (_, since) = self.0.get_or_insert((current.id, Instant::now()));
        let security = crate::store::security::get(&term.store().snapshot())?;
        let exposed = security.and_then(|it| it.last_exposed_key);
        let life = match cluster.keys.iter().any(|it| Some(it.id) <= exposed) {
            true => EXPOSED_KEY_LIFE,
            false => term.options.rotate_keys_after,
        };
        if !is_key_due(age, since.elapsed(), life) {
            return Ok(());
        }
        let Some(secret) = new_secret(&mut *term.rng()) else {
            tracing::error!("the system has no random bytes for a token key");
            return Ok(());
        };
        let command = CommandKind::RotateKeys(RotateKeys {
            secret: secret.to_vec(),
            current_id: current.id,
        });
        if term.try_commit(command).await {
            tracing::info!(previous = current.id, "token keys changed");
        }
        Ok(())
    }
}

/// A secret must not follow from a seed, except in the simulator, where everything does.
#[cfg(not(cairn_sim))]
pub(crate) fn new_secret(_: &mut impl Rng) -> Option<[u8; 32]> {
    use rand::TryRng;
    let mut secret = [0; 32];
    rand::rngs::SysRng.try_fill_bytes(&mut secret).ok()?;
    Some(secret)
}

/// A secret must not follow from a seed, except in the simulator, where everything does.
#[cfg(cairn_sim)]
pub(crate) fn new_secret(rng: &mut impl Rng) -> Option<[u8; 32]> {
    use rand::RngExt;
    Some(rng.random())
}

#[cfg(test)]
mod tests {
    use super::{Duration, KEY_SEEN_MIN, is_key_due};

    #[test]
    fn a_key_ages_across_terms_but_no_date_ends_one_that_was_just_made() {
        let day = Duration::from_secs(24 * 3600);
        assert!(is_key_due(day, KEY_SEEN_MIN, day));
        assert!(!is_key_due(day / 2, KEY_SEEN_MIN, day));
        assert!(!is_key_due(day * 365, KEY_SEEN_MIN / 2, day));
        assert!(is_key_due(day / 2, day, day), "time at half its pace");
    }
}
