//! Refuses a second process with a datanode's identity, and remembers refusals so that the status can name them.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::admin::RefusedDatanode;
use cairn_protocol::messages::datanode::RegisterDatanodeRequest;
use cairn_protocol::rpc::RpcError;
use tokio::time::Instant;

use super::Datanodes;
use crate::controllers::term::{internal, lock};
use crate::store::DATANODE_UUIDS;

/// Half of the time that a datanode waits for its registration.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
/// A refused process usually exits, so the status keeps naming it for this long.
const REFUSAL_SHOWN: Duration = Duration::from_secs(600);
const REFUSALS_MAX: usize = 16;

/// Recent refusals, by address.
#[derive(Debug, Default)]
pub(super) struct Refusals(BTreeMap<String, (String, Instant)>);

impl Datanodes {
    /// Fails with `AlreadyExists` if another process is serving under the identity of the one that wants to register.
    pub async fn check_identity(&self, request: &RegisterDatanodeRequest) -> Result<(), RpcError> {
        let id = DATANODE_UUIDS
            .get(&self.term.store().snapshot(), &request.uuid)
            .map_err(internal)?;
        let Some((id, address)) = id.and_then(|id| Some((id, self.rival(id, request)?))) else {
            return Ok(());
        };
        // Only a registered process with this id accepts instructions, so a restart is never mistaken for a clone.
        let probe = self.instruct(id, Vec::new(), PROBE_TIMEOUT);
        if !probe
            .await
            .is_ok_and(|reply| reply.boot_nonce != request.boot_nonce)
        {
            return Ok(());
        }
        let message = format!(
            "datanode {id} is already running at {address}, so one of the two has copied volumes: find out which, stop it, \
             and empty its volumes once `dfs fsck` passes with the other"
        );
        Err(RpcError::new(ErrorCode::AlreadyExists, message))
    }

    /// The address of the datanode's last process, if that may be another one than the process that is registering.
    fn rival(&self, id: DatanodeId, request: &RegisterDatanodeRequest) -> Option<String> {
        let registry = lock(&self.registry);
        let known = registry.get(id)?;
        let is_other = match &known.process {
            Some(process) => !known.is_dead() && process.boot_nonce != request.boot_nonce,
            None => known.record.address != request.address,
        };
        is_other.then(|| known.record.address.clone())
    }

    /// Records why the process at `address` was refused, or with `None` that it was admitted.
    pub fn note_refusal(&self, address: &str, reason: Option<&str>) {
        let refusals = &mut lock(&self.refusals).0;
        let was_known = refusals.remove(address).is_some();
        refusals.retain(|_, (_, at)| at.elapsed() < REFUSAL_SHOWN);
        if let Some(reason) = reason.filter(|_| refusals.len() < REFUSALS_MAX) {
            if !was_known {
                tracing::error!(address, reason, "datanode refused");
            }
            refusals.insert(address.to_owned(), (reason.to_owned(), Instant::now()));
        }
    }

    /// The processes that were refused within the last minutes.
    pub fn refused(&self) -> Vec<RefusedDatanode> {
        let recent = lock(&self.refusals);
        let refusals = recent.0.iter();
        refusals
            .filter(|(_, (_, at))| at.elapsed() < REFUSAL_SHOWN)
            .map(|(address, (reason, _))| RefusedDatanode {
                address: address.clone(),
                reason: reason.clone(),
            })
            .collect()
    }
}
