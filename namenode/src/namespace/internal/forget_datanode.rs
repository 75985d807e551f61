//! Removes a datanode on which nothing depends. If it comes back, it gets another id.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::admin::DatanodeAdminState;

use super::{done, load_datanode};
use crate::namespace::command::{ForgetDatanode, Outcome};
use crate::namespace::error::OpError;
use crate::store::{self, Txn};

/// Fails with `NotEmpty` while any chunk's replica set names it.
pub(super) fn apply(txn: &mut Txn, cmd: &ForgetDatanode) -> Result<Outcome, OpError> {
    let id = DatanodeId(cmd.datanode);
    let record = load_datanode(txn, id)?;
    if record.replica_count > 0 {
        let way_out = if record.state == DatanodeAdminState::Decommissioning as i32 {
            "wait until it is decommissioned"
        } else {
            "decommission it first"
        };
        let message = format!(
            "datanode {id} holds {} replicas; {way_out}",
            record.replica_count
        );
        return Err(OpError::new(ErrorCode::NotEmpty, message));
    }
    store::DATANODE_UUIDS.delete(txn, &record.uuid);
    store::DATANODES.delete(txn, id);
    if store::ENCRYPTION_REPORTS.get(txn, id)?.is_some() {
        store::ENCRYPTION_REPORTS.delete(txn, id);
    }
    Ok(done(0, false))
}
