//! Writes files that ask for more replicas than there are datanodes, as MapReduce's job files do.
//!
//! As in HDFS, the file keeps its replication, and gets the other replicas when datanodes are added.

use cairn_protocol::messages::admin::DatanodeAdminState::{Decommissioned, Decommissioning};
use cairn_protocol::messages::admin::StatusReply;
use cairn_protocol::messages::common::Attributes;

use super::{Result, User};

/// The datanodes that stay in the cluster, alive or not.
fn member_count(status: &StatusReply) -> u32 {
    let states = status.datanodes.iter().map(|datanode| datanode.state());
    states
        .filter(|state| !matches!(state, Decommissioning | Decommissioned))
        .count() as u32
}

impl User {
    /// The replication of the file's new chunks. It is never lowered below the cluster's default.
    pub(crate) async fn initial_replication(&self, file: &Attributes) -> Result<u32> {
        let default = self.fs.settings().replication;
        if file.replication <= default {
            return Ok(file.replication);
        }
        let status = self.shared.datanodes().known(&self.gateway_fs).await;
        let status = status.map_err(|error| self.fail(error))?;
        Ok(member_count(&status).clamp(default, file.replication))
    }
}
