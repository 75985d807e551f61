//! Refuses the methods that are not served, with the reason or the command to use.
//!
//! The class is always `RpcNoSuchMethodException`. An older HDFS sends that too, so it is the one
//! that callers of optional methods expect.

use crate::hadoop::erasure_coding::FIXED_POLICIES;
use crate::hadoop::{Exception, Refusal};
use crate::hdfs::messages::rpc::MethodHeader;

pub(super) fn refusal(header: &MethodHeader) -> Refusal {
    let (method, protocol) = (&header.method, &header.protocol);
    let advice = match protocol.rsplit('.').next().unwrap_or_default() {
        "ClientProtocol" => method_advice(method),
        other => protocol_advice(other),
    };
    let advice = advice.unwrap_or("Cairn does not serve it");
    let message =
        format!("Unknown method {method:.100} called on {protocol:.200} protocol: {advice}");
    Refusal::new(Exception::NoSuchMethod, message)
}

fn method_advice(method: &str) -> Option<&'static str> {
    Some(match method {
        "saveNamespace" | "rollEdits" => {
            "Cairn compacts its log itself; for a copy of the metadata, use `dfs namenode backup`"
        }
        "restoreFailedStorage" => {
            "a namenode has one directory; to replace the namenode, use `dfs namenode add`"
        }
        "refreshNodes" => {
            "Cairn has no host files; use `dfs datanode decommission` or `dfs datanode maintenance`"
        }
        "rollingUpgrade" | "finalizeUpgrade" => {
            "restart each node with the new software, then run `dfs admin upgrade`"
        }
        "upgradeStatus" => "`dfs status` shows the feature level",
        "metaSave" => "use `dfs status` and `dfs fsck`",
        "setBalancerBandwidth" => "use `dfs admin settings background_bandwidth=RATE`",
        "getCurrentEditLogTxid" | "getEditsFromTxid" => "to follow changes, use `dfs watch`",
        "satisfyStoragePolicy" => "data moves automatically; see `dfs storage status`",
        "addCacheDirective"
        | "modifyCacheDirective"
        | "removeCacheDirective"
        | "addCachePool"
        | "modifyCachePool"
        | "removeCachePool" => "Cairn does not pin files in memory",
        "createEncryptionZone" | "reencryptEncryptionZone" => {
            "Cairn has no encryption zones; encrypt the disks of the nodes"
        }
        "addErasureCodingPolicies" | "removeErasureCodingPolicy" | "disableErasureCodingPolicy" => {
            FIXED_POLICIES
        }
        _ => return None,
    })
}

fn protocol_advice(protocol: &str) -> Option<&'static str> {
    Some(match protocol {
        "HAServiceProtocol" | "ZKFCProtocol" => {
            "the namenodes elect their leader; use `dfs namenode list` or `dfs namenode transfer`"
        }
        "RefreshUserMappingsProtocol" => {
            "Cairn looks users and groups up again every 10 seconds, and reads its proxy users when a namenode starts"
        }
        "ReconfigurationProtocol"
        | "GenericRefreshProtocol"
        | "RefreshCallQueueProtocol"
        | "RefreshAuthorizationPolicyProtocol" => {
            "use `dfs admin settings`, or edit the node's configuration and restart it"
        }
        "NamenodeProtocol" => {
            "Cairn needs no balancer, mover or secondary namenode; see `dfs status`"
        }
        "ClientDatanodeProtocol" => "use `dfs datanode`",
        "DatanodeProtocol" | "DatanodeLifelineProtocol" => {
            "an HDFS datanode cannot join Cairn; run `dfs datanode`"
        }
        _ => return None,
    })
}
