//! Probes the data ports of other datanodes for the leader (ADR 56).

use std::time::Duration;

use bytes::Bytes;
use cairn_protocol::messages::datanode::InstructRequest;
use cairn_protocol::messages::reachability::PROBE_BYTES;
use cairn_protocol::messages::transfer::Probe;
use cairn_protocol::rpc::{Connection, RpcError};
use cairn_protocol::{ErrorCode, Failure, Method};
use futures::future::join_all;
use tokio::time::timeout;

use super::Transfer;

const PROBES_MAX: usize = 8;
const TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// Returns whether each datanode has answered. The caller has authorised the request.
pub(crate) async fn probe_peers(
    transfer: &Transfer,
    request: &InstructRequest,
) -> Result<Vec<bool>, Failure> {
    if request.probes.len() > PROBES_MAX {
        let text = format!("{} probes; the limit is {PROBES_MAX}", request.probes.len());
        return Err(Failure::new(ErrorCode::TooLarge, text));
    }
    let limit = Duration::from_millis(request.probe_timeout_ms.into()).min(TIMEOUT_MAX);
    let probes = request.probes.iter().map(|address| async move {
        matches!(
            timeout(limit, probe(transfer, address, limit)).await,
            Ok(Ok(()))
        )
    });
    Ok(join_all(probes).await)
}

/// The connection is new, as that of a pipeline is: a firewall may spare established ones.
async fn probe(transfer: &Transfer, address: &str, limit: Duration) -> Result<(), RpcError> {
    let hello = transfer.cluster.known()?.hello();
    let connection = Connection::connect(address, hello, transfer.downstream.clone()).await?;
    let (request, payload) = (Probe::default(), Bytes::from(vec![0; PROBE_BYTES]));
    let call = connection.call(Method::Probe.into(), &request, payload, limit);
    call.await.map(drop)
}
