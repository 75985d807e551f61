//! Stores the cluster's CA, the records of machines and the owners of sessions. The leader has checked them.

use cairn_protocol::ids::SessionId;
use cairn_protocol::join_token::machine_id;

use super::done;
use crate::namespace::command::{ClaimSession, Outcome};
use crate::namespace::error::OpError;
use crate::namespace::session_owner;
use crate::store::security::{self, MACHINES, MachineRecord, SecurityRecord};
use crate::store::{SESSIONS, Txn};

/// The first record of a lineage voids all user tokens, whose keys were open to everyone.
pub(super) fn set(txn: &mut Txn, record: &SecurityRecord) -> Result<Outcome, OpError> {
    let lineage = security::get(txn)?.map(|it| it.authority.lineage);
    if lineage != Some(record.authority.lineage) {
        let cluster = txn.cluster_mut();
        cluster.user_token_secret.clear();
        cluster.user_token_keys.clear();
    }
    security::put(txn, record);
    Ok(done(0, false))
}

pub(super) fn set_machine(txn: &mut Txn, record: &MachineRecord) -> Outcome {
    MACHINES.put(txn, machine_id(&record.public_key), record);
    done(0, false)
}

pub(super) fn claim_session(txn: &mut Txn, command: ClaimSession) -> Result<Outcome, OpError> {
    let id = SessionId(command.session);
    if let Some(mut record) = SESSIONS.get(txn, id)?.filter(|it| it.owner.is_empty()) {
        record.owner = session_owner::claimed(command.uid);
        SESSIONS.put(txn, id, &record);
    }
    Ok(done(0, false))
}
