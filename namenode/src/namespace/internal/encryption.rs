//! Stores what datanodes report about their encryption, and sets the requirement (ADR 61).

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::DatanodeId;

use super::{done, load_datanode};
use crate::namespace::command::{Outcome, RecordEncryption, RequireEncryption};
use crate::namespace::error::OpError;
use crate::store::{DATANODES, ENCRYPTION_REPORTS, Txn};

pub(super) fn record(txn: &mut Txn, cmd: &RecordEncryption) -> Result<Outcome, OpError> {
    let id = DatanodeId(cmd.datanode);
    load_datanode(txn, id)?;
    ENCRYPTION_REPORTS.put(txn, id, &cmd.report);
    Ok(done(0, false))
}

/// Fails with `PreconditionFailed` while the last report of any datanode falls short. The leader
/// has asked the namenodes.
pub(super) fn require(txn: &mut Txn, cmd: RequireEncryption) -> Result<Outcome, OpError> {
    if cmd.is_required {
        for (id, datanode) in DATANODES.all(txn)? {
            let report = ENCRYPTION_REPORTS.get(txn, id)?.unwrap_or_default();
            if let Some(objection) = report.objection() {
                let message = format!("datanode {id} at {}: {objection}", datanode.address);
                return Err(OpError::new(ErrorCode::PreconditionFailed, message));
            }
        }
    }
    txn.cluster_mut().requires_encryption = cmd.is_required;
    Ok(done(0, false))
}
