//! Founds a cluster. These calls come before a `FileSystem` can connect.

use std::time::Duration;

use cairn_protocol::Method;
use cairn_protocol::messages::admin::{
    FoundClusterReply, FoundClusterRequest, StatusReply, StatusRequest,
};

use crate::config::ClusterConfig;
use crate::error::{Result, Subject};
use crate::rpc::namenode::Namenode;

/// One attempt to found a cluster: the namenode asks the others, and waits for the first election.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(15);

/// Founds a cluster with the first namenode of `config`, which waits, and the others that its
/// settings name; tells its id and its namenodes. One that belongs to a cluster founds nothing and
/// tells that one's. May be repeated.
///
/// # Errors
/// `Unavailable` if one of them does not answer within `patience`; `InvalidArgument` if one belongs
/// to a cluster.
pub async fn found_cluster(
    config: &ClusterConfig,
    patience: Duration,
) -> Result<FoundClusterReply> {
    let caller = config.caller.clone();
    let request = FoundClusterRequest { caller };
    let reply = Namenode::new(config)?
        .call_within(Method::FoundCluster, &request, FOUNDING_TIMEOUT, patience)
        .await;
    reply.map_err(|error| error.into_error(&Subject::Cluster, patience))
}

/// True if every namenode of `config` answers within `patience`, and says that it belongs to no
/// cluster: none will be found there before somebody founds one. Cancel-safe.
///
/// # Errors
/// `InvalidArgument` if `config` names no namenode.
pub async fn belong_to_no_cluster(config: &ClusterConfig, patience: Duration) -> Result<bool> {
    let request = StatusRequest {
        caller: config.caller.clone(),
        local: true,
        slow: Vec::new(),
    };
    let replies: Vec<(String, StatusReply)> = Namenode::new(config)?
        .ask_all(Method::Status, &request, patience)
        .await;
    let all = replies.len() == config.namenodes.len();
    Ok(all && replies.iter().all(|(_, reply)| belongs_to_none(reply)))
}

/// One that has yet to apply what founded its cluster knows the other members already. One that was
/// just added may not, while a snapshot is on its way; but it has heard of a leader, and thus of a
/// term. Only members stand for election, so one that waits has none.
fn belongs_to_none(reply: &StatusReply) -> bool {
    reply.cluster_id.is_empty() && reply.namenodes.is_empty() && reply.term == 0
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::admin::{NamenodeStatus, StatusReply};

    use super::belongs_to_none;

    #[test]
    fn who_knows_of_a_term_is_about_to_belong_to_a_cluster() {
        let waits = StatusReply::default();
        assert!(belongs_to_none(&waits));
        for member in [
            StatusReply {
                term: 1,
                ..waits.clone()
            },
            StatusReply {
                namenodes: vec![NamenodeStatus::default()],
                ..waits.clone()
            },
            StatusReply {
                cluster_id: vec![1; 16],
                ..waits
            },
        ] {
            assert!(!belongs_to_none(&member), "{member:?}");
        }
    }
}
