//! Slow things: token keys change from time to time, backup holds expire, a datanode whose last replica has left is decommissioned, and a clock that is
//! behind the cluster's time is told.

use std::sync::Arc;
use std::time::Duration;

use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::admin::DatanodeAdminState;
use rand::Rng;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::soft::Soft;
use super::{Controllers, until_stopped};
use crate::namespace::command::{CommandKind, EndBackup, RotateKeys, SetDatanodeState};
use crate::store::{Read, StoreError};

/// Looks of the other loops for one of this.
const INTERVALS: u32 = 4;

/// So long a leader must have seen a key before it believes the key's date, for dates jump. Tokens of the previous key, which a
/// rotation forgets, have expired by then, even if time passes at half its pace (ADR 14).
const KEY_SEEN_MIN: Duration = Duration::from_secs(40 * 60);

/// Looks until `stop`.
pub(super) async fn run(
    controllers: Arc<Controllers>,
    stop: CancellationToken,
) -> Result<(), StoreError> {
    until_stopped(stop, async {
        let mut told = false;
        loop {
            tokio::time::sleep(controllers.options.interval * INTERVALS).await;
            watch_time(&controllers, &mut told)?;
            decommission(&controllers).await;
            rotate_keys(&controllers).await?;
            release_expired_holds(&controllers).await?;
        }
    })
    .await
}

/// Tells once when the cluster's time is ahead under this leader. On every member this shows the last stamp to the cluster's clock.
fn watch_time(controllers: &Controllers, told: &mut bool) -> Result<(), StoreError> {
    let cluster = controllers.store().snapshot().cluster_record()?;
    let ahead = controllers.time_ahead(&cluster);
    let leads = controllers.leading_term().is_some();
    let is_ahead = leads && !ahead.is_zero();
    if is_ahead && !*told {
        tracing::warn!(
            ahead_s = ahead.as_secs(),
            "the cluster's time is ahead of this machine's clock, and runs at half speed until the clock catches \
             up; check the clocks of all namenodes"
        );
    }
    *told = is_ahead;
    Ok(())
}

/// Holds do not expire while deletion is halted: the operator may be about to restore that backup.
async fn release_expired_holds(controllers: &Controllers) -> Result<(), StoreError> {
    if controllers.term_unless_halted()?.is_none() {
        return Ok(());
    }
    let cluster = controllers.store().snapshot().cluster_record()?;
    let now_ms = controllers.now_ms(&cluster);
    for hold in cluster.holds.iter().filter(|it| it.expires_ms <= now_ms) {
        let release = CommandKind::EndBackup(EndBackup {
            backup: hold.backup,
            hold_ms: None,
        });
        if controllers.group.propose(release).await.is_ok() {
            tracing::info!(backup = hold.backup, "backup hold expired");
        }
    }
    Ok(())
}

async fn decommission(controllers: &Controllers) {
    let done = match controllers.soft() {
        Some(soft) => soft.decommissioned(),
        None => return,
    };
    for id in done {
        let command = CommandKind::SetDatanodeState(SetDatanodeState {
            datanode: id.0,
            state: DatanodeAdminState::Decommissioned.into(),
        });
        match controllers.group.propose(command).await {
            Ok(proposed) if proposed.outcome.code == 0 => {
                tracing::info!(datanode = %id, "datanode is decommissioned");
            }
            // The next look sees whether it is still to be done.
            Ok(_) | Err(_) => {}
        }
    }
}

impl Soft {
    /// Datanodes that are being decommissioned and that nothing depends on any more.
    fn decommissioned(&self) -> Vec<DatanodeId> {
        let empty = self.datanodes.iter().filter(|(_, known)| {
            known.admin_state() == DatanodeAdminState::Decommissioning
                && known.record.replica_count == 0
        });
        empty.map(|(id, _)| id).collect()
    }
}

/// `age` is by the cluster's time and outlasts terms; `seen` is by this leader's monotonic clock.
fn is_key_due(age: Duration, seen: Duration, life: Duration) -> bool {
    seen >= life || (age >= life && seen >= KEY_SEEN_MIN)
}

async fn rotate_keys(controllers: &Controllers) -> Result<(), StoreError> {
    let now = Instant::now();
    let store = controllers.store();
    let cluster = store.snapshot().cluster_record()?;
    let Some(current) = cluster.keys.first() else {
        return Ok(());
    };
    let age = Duration::from_nanos(controllers.now_ns(&cluster).saturating_sub(current.made_ns));
    let secret = {
        let Some(mut soft) = controllers.soft() else {
            return Ok(());
        };
        soft.keys_since = soft.keys_since.filter(|(id, _)| *id == current.id);
        let (_, since) = *soft.keys_since.get_or_insert((current.id, now));
        let seen = now.saturating_duration_since(since);
        if !is_key_due(age, seen, controllers.options.rotate_keys_after) {
            return Ok(());
        }
        new_secret(&mut soft.rng)
    };
    let Some(secret) = secret else {
        tracing::error!("the system has no random bytes for a token key");
        return Ok(());
    };
    let command = CommandKind::RotateKeys(RotateKeys {
        secret: secret.to_vec(),
        current_id: current.id,
    });
    let answer = controllers.group.propose(command).await;
    if matches!(&answer, Ok(proposed) if proposed.outcome.code == 0) {
        tracing::info!(previous = current.id, "token keys changed");
    }
    Ok(())
}

impl Controllers {
    /// Random bytes that nobody can guess; `None` if the system has none, or this is not the leader.
    pub fn new_secret(&self) -> Option<[u8; 32]> {
        let mut soft = self.soft()?;
        new_secret(&mut soft.rng)
    }
}

/// A secret must not follow from a seed, except in the simulator, where everything does.
#[cfg(not(cairn_sim))]
fn new_secret(_: &mut impl Rng) -> Option<[u8; 32]> {
    use rand::TryRngCore;
    let mut secret = [0; 32];
    rand::rngs::OsRng.try_fill_bytes(&mut secret).ok()?;
    Some(secret)
}

/// A secret must not follow from a seed, except in the simulator, where everything does.
#[cfg(cairn_sim)]
fn new_secret(rng: &mut impl Rng) -> Option<[u8; 32]> {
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
