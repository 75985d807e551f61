//! Registers a datanode of the cluster that this one was recovered from. One that is newer than the restored state keeps its id.

use cairn_protocol::ids::DatanodeId;

use super::register_datanode;
use crate::namespace::command::{Outcome, RegisterDatanode};
use crate::namespace::error::OpError;
use crate::store::{self, Txn};

pub(super) fn apply(txn: &mut Txn, cmd: &RegisterDatanode) -> Result<Outcome, OpError> {
    let id = DatanodeId(cmd.datanode);
    let is_unused = (1..txn.cluster().next_datanode).contains(&id.0)
        && store::DATANODES.get(txn, id)?.is_none();
    if is_unused && store::DATANODE_UUIDS.get(txn, &cmd.uuid)?.is_none() {
        store::DATANODE_UUIDS.put(txn, &cmd.uuid, id);
    }
    register_datanode::apply(txn, cmd)
}
