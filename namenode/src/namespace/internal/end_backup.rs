//! Completes a backup, which limits its hold to the chunks that exist by now, or releases the hold.

use cairn_protocol::ErrorCode;
use cairn_protocol::level;
use cairn_protocol::messages::backup::BackupHold;

use super::done;
use crate::namespace::command::{EndBackup, Outcome};
use crate::namespace::context::Context;
use crate::namespace::error::OpError;
use crate::store::Txn;
use crate::store::records::ClusterRecord;

/// Completing fails with `PreconditionFailed` if the hold is gone. Releasing it again changes nothing.
pub(super) fn apply(txn: &mut Txn, cmd: EndBackup, ctx: &Context) -> Result<Outcome, OpError> {
    let cluster = txn.cluster_mut();
    let Some(hold_ms) = cmd.hold_ms else {
        cluster.holds.retain(|hold| hold.backup != cmd.backup);
        if cmd.releases_converted
            && cluster
                .storage()
                .newest_backup
                .is_some_and(|it| it.backup == cmd.backup)
        {
            cluster.storage_mut().newest_backup = None;
            note_newest(cluster);
        }
        return Ok(done(0, false));
    };
    let mut holds = cluster.holds.iter_mut();
    let Some(hold) = holds.find(|hold| hold.backup == cmd.backup) else {
        let message = format!("the hold of backup {} was released", cmd.backup);
        return Err(OpError::new(ErrorCode::PreconditionFailed, message));
    };
    hold.chunk_limit.get_or_insert(cluster.next_chunk);
    hold.expires_ms = ctx.stamp.time_ms().saturating_add(hold_ms);
    cluster.last_backup_ms = cluster.last_backup_ms.max(hold.begun_ms);
    note_newest(cluster);
    Ok(done(0, false))
}

/// Remembers the newest complete backup, which holds converted chunks until a newer one exists.
pub(super) fn note_newest(cluster: &mut ClusterRecord) {
    let complete = cluster
        .holds
        .iter()
        .copied()
        .filter(|it| it.chunk_limit.is_some());
    let known = cluster.storage().newest_backup.into_iter();
    let newest = known.chain(complete).max_by_key(|it| it.begun_ms);
    if cluster.feature_level >= level::STORAGE && newest.is_some() {
        cluster.storage_mut().newest_backup = newest;
    }
}

/// Finds the newest backup in a cluster that reaches level 12. If its hold is gone, so is its id.
pub(super) fn migrate_newest(cluster: &mut ClusterRecord) {
    if cluster.last_backup_ms > 0 && cluster.storage.is_none() {
        cluster.storage_mut().newest_backup = Some(BackupHold {
            backup: 0,
            begun_ms: cluster.last_backup_ms,
            expires_ms: cluster.last_backup_ms,
            chunk_limit: Some(cluster.next_chunk),
        });
    }
    note_newest(cluster);
}
