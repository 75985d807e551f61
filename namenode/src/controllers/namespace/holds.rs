//! Releases backup holds that have expired.

use crate::controllers::datanodes::Datanodes;
use crate::controllers::term::Term;
use crate::namespace::command::{CommandKind, EndBackup};
use crate::store::StoreError;

/// Holds do not expire while deletion is halted: the operator may be about to restore that backup.
pub(crate) async fn release_expired(term: &Term, datanodes: &Datanodes) -> Result<(), StoreError> {
    if datanodes.is_halted()? {
        return Ok(());
    }
    let cluster = term.cluster()?;
    let now_ms = term.now_ms(&cluster);
    for hold in cluster.holds.iter().filter(|it| it.expires_ms <= now_ms) {
        let release = CommandKind::EndBackup(EndBackup {
            backup: hold.backup,
            hold_ms: None,
            releases_converted: false,
        });
        if term.try_commit(release).await {
            tracing::info!(backup = hold.backup, "backup hold expired");
        }
    }
    Ok(())
}
