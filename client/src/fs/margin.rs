//! Asks whether datanodes may stop, and overrides the leader's refusal.

use cairn_protocol::Method;
use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::admin::{DatanodeAdminState, SetDatanodeStateRequest};
use cairn_protocol::messages::margin::{OkToStopRequest, SetDatanodeStateReply, StopAssessment};

use super::FileSystem;
use crate::error::Result;

impl FileSystem {
    /// Whether all files stay readable, and writes can be placed, if these datanodes stop now.
    ///
    /// The answer reserves nothing: maintenance does. Only the superuser may ask. Cancel-safe.
    pub async fn ok_to_stop(&self, datanodes: &[DatanodeId]) -> Result<StopAssessment> {
        self.ok_to_stop_machines(datanodes, &[], &[]).await
    }

    /// Like [`FileSystem::ok_to_stop`], if the namenodes on these hosts and in these racks stop too.
    pub async fn ok_to_stop_machines(
        &self,
        datanodes: &[DatanodeId],
        hosts: &[String],
        racks: &[String],
    ) -> Result<StopAssessment> {
        let mut request = OkToStopRequest::default();
        (request.hosts, request.racks) = (hosts.to_vec(), racks.to_vec());
        request.caller = self.asker();
        request.datanodes = datanodes.iter().map(|id| id.0).collect();
        // A repeated attempt would start the leader's scan again.
        let timeout = self.core().config.timeouts.patience;
        self.ask_within(Method::OkToStop, &request, timeout).await
    }

    /// Changes a datanode's state, or with `None` forgets it, even if that puts data or writes at
    /// risk. Returns those risks. A datanode with listed replicas is never forgotten.
    pub async fn force_datanode_state(
        &self,
        datanode: DatanodeId,
        state: Option<DatanodeAdminState>,
    ) -> Result<Vec<String>> {
        self.change_datanode(datanode, state, true).await
    }

    pub(super) async fn change_datanode(
        &self,
        datanode: DatanodeId,
        state: Option<DatanodeAdminState>,
        force: bool,
    ) -> Result<Vec<String>> {
        let request = SetDatanodeStateRequest {
            caller: self.asker(),
            datanode: datanode.0,
            state: state.unwrap_or(DatanodeAdminState::Decommissioned).into(),
            forget: state.is_none(),
            force,
        };
        let timeout = self.core().config.timeouts.patience;
        let reply: SetDatanodeStateReply = self
            .ask_within(Method::SetDatanodeState, &request, timeout)
            .await?;
        Ok(reply.risks)
    }
}
