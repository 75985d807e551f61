//! Ends the shared round of the sessions that have not returned a recalled directory in time.
//!
//! Their leases have expired, for all of their directories, so one delay revokes them all.

use cairn_protocol::ids::{InodeId, SessionId};

use super::done;
use crate::namespace::command::{Outcome, RevokeShared};
use crate::namespace::error::OpError;
use crate::namespace::shared;
use crate::store::{self, Txn};

pub(super) fn apply(txn: &mut Txn, cmd: RevokeShared) -> Result<Outcome, OpError> {
    let id = InodeId(cmd.directory);
    let Some(mut record) = store::inode::get(txn, id)? else {
        return Ok(done(0, false));
    };
    for holder in &record.shared_holders {
        let session_id = SessionId(holder.session);
        if holder.granted_index < cmd.granted_before
            && let Some(mut session) = store::SESSIONS.get(txn, session_id)?
            && !session.ended
            && session.shared_round == holder.round
        {
            session.shared_round += 1;
            store::SESSIONS.put(txn, session_id, &session);
        }
    }
    if shared::prune(txn, &mut record)? {
        store::inode::put_unnoticed(txn, id, &record);
    }
    Ok(done(0, false))
}
