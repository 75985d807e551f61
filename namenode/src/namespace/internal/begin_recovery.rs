//! Gives a restored state a new cluster id, new secrets, and counters above all ids that its predecessor used.
//!
//! ```text
//! cluster id   0..8   the first half of the id with which the cluster was founded
//!              8..16  the time of the recovery in microseconds, big-endian
//! ```
//! A backup does not know the clusters that were recovered from it earlier. This layout lets it recognise them anyway.

use super::{done, rotate_keys};
use crate::namespace::command::{BeginRecovery, Outcome};
use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::store::Txn;
use crate::store::records::{ClusterRecord, RecoveryRecord, TokenKeyRecord};

const FAMILY_BYTES: usize = 8;
/// Two days, as `dfs namenode backup` holds by default.
const RESTORED_HOLD_MS: u64 = 2 * 24 * 60 * 60 * 1000;

pub(super) fn apply(txn: &mut Txn, cmd: &BeginRecovery, ctx: &Context) -> Result<Outcome, OpError> {
    rotate_keys::check_secret(&cmd.key_secret)?;
    let now_us = cmd.now_us;
    let cluster = txn.cluster_mut();
    let founding_id = match cluster.recovery.take() {
        Some(earlier) => earlier.founding_id,
        None => cluster.cluster_id.clone(),
    };
    cluster.cluster_id.truncate(FAMILY_BYTES);
    cluster.cluster_id.extend(now_us.to_be_bytes());
    cluster.recovery = Some(RecoveryRecord {
        founding_id,
        metadata_time_ms: cmd.metadata_time_ms,
        in_progress: true,
    });
    cluster.keys = vec![TokenKeyRecord {
        id: 1,
        secret: cmd.key_secret.clone(),
        made_ns: ctx.stamp.time_ns,
    }];
    cluster.user_token_secret.clear();
    cluster.user_token_keys.clear();
    // A backup's checkpoint precedes its completion, so the restored state has that backup's hold as unfinished.
    let unfinished = cluster
        .holds
        .iter_mut()
        .filter(|hold| hold.chunk_limit.is_none());
    for hold in unfinished {
        hold.chunk_limit = Some(cluster.next_chunk);
        hold.expires_ms = ctx.stamp.time_ms().saturating_add(RESTORED_HOLD_MS);
    }
    // In a survivor, an unfinished backup may never have been written, so it replaces no complete one.
    match cluster
        .storage
        .as_mut()
        .and_then(|it| it.newest_backup.as_mut())
    {
        Some(newest) => newest.chunk_limit = Some(cluster.next_chunk),
        None => super::end_backup::note_newest(cluster),
    }
    // No cluster allocates more than one id per microsecond.
    for counter in [
        &mut cluster.next_chunk,
        &mut cluster.next_incarnation,
        &mut cluster.next_datanode,
    ] {
        *counter = now_us.max(*counter);
    }
    Ok(done(0, false))
}

/// Whether `cluster` was recovered from the cluster with the id `former`, or later than it from a common ancestor.
pub fn succeeds(cluster: &ClusterRecord, former: &[u8]) -> bool {
    let Some(recovery) = &cluster.recovery else {
        return false;
    };
    let own = cluster.cluster_id.as_slice();
    let is_related =
        former.len() == own.len() && former.get(..FAMILY_BYTES) == own.get(..FAMILY_BYTES);
    former == recovery.founding_id || (is_related && former <= own)
}
