//! The table of the methods that are served.

use std::io;

use bytes::Bytes;
use prost::Message;

use super::call::Call;
use super::{
    batched_listing, cluster, datanode_report, erasure_coding, file_reports, metadata, names,
    policies, query, snapshots, summary, tokens, unserved, write,
};
use crate::hadoop::{Exception, Refusal, Result};
use crate::hdfs::connection::decode;
use crate::hdfs::messages::rpc::MethodHeader;

/// The protocol that a served method belongs to.
fn protocol_of(method: &str) -> &'static str {
    match method {
        "getGroupsForUser" => "org.apache.hadoop.tools.GetUserMappingsProtocol",
        _ => "org.apache.hadoop.hdfs.protocol.ClientProtocol",
    }
}

/// Whether a method's successes go to the audit log. Denials always do.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Change,
    Query,
    /// A change on a secured cluster, and without effect on any other.
    Token,
}

/// Declares `METHODS` and `dispatch` from one table.
macro_rules! methods {
    ($($name:literal $kind:ident $function:path,)*) => {
        pub(super) const METHODS: &[(&str, Kind)] = &[$(($name, Kind::$kind)),*];

        pub(super) async fn dispatch(method: &MethodHeader, call: &mut Call, mut message: Bytes) -> Result<Vec<u8>> {
            let malformed = |error: io::Error| Refusal::new(Exception::Io, format!("malformed request: {error}"));
            match method.method.as_str() {
                $($name if method.protocol == protocol_of($name) => {
                    let request = decode(&mut message).map_err(malformed)?;
                    // Boxed, so that a call takes the memory of its own method only.
                    Ok(Box::pin($function(call, request)).await?.encode_length_delimited_to_vec())
                })*
                _ => Err(unserved::refusal(method)),
            }
        }
    };
}

methods! {
    "getFileInfo" Query query::file_info,
    "getFileLinkInfo" Query query::file_link_info,
    "getLocatedFileInfo" Query query::located_file_info,
    "getListing" Query query::listing,
    "getBatchedListing" Query batched_listing::list,
    "getBlockLocations" Query query::block_locations,
    "getLinkTarget" Query query::link_target,
    "getContentSummary" Query summary::content_summary,
    "getQuotaUsage" Query summary::quota_usage,
    "getPreferredBlockSize" Query query::block_size,
    "isFileClosed" Query query::is_file_closed,
    "checkAccess" Query query::check_access,
    "create" Change write::create,
    "append" Change write::append,
    "addBlock" Query write::add_block,
    "abandonBlock" Query write::abandon_block,
    "getAdditionalDatanode" Query write::additional_datanode,
    "updateBlockForPipeline" Query write::update_block,
    "updatePipeline" Query write::update_pipeline,
    "fsync" Query write::fsync,
    "complete" Change write::complete,
    "renewLease" Query write::renew_lease,
    "recoverLease" Change write::recover_lease,
    "mkdirs" Change names::mkdirs,
    "rename" Change names::rename,
    "rename2" Change names::rename2,
    "delete" Change names::delete,
    "createSymlink" Change names::create_symlink,
    "concat" Change names::concat,
    "truncate" Change names::truncate,
    "setPermission" Change metadata::set_permission,
    "setOwner" Change metadata::set_owner,
    "setQuota" Change metadata::set_quota,
    "setTimes" Change metadata::set_times,
    "setReplication" Change metadata::set_replication,
    "getAclStatus" Query metadata::acl_status,
    "setAcl" Change metadata::set_acl,
    "modifyAclEntries" Change metadata::modify_acl,
    "removeAclEntries" Change metadata::remove_acl_entries,
    "removeDefaultAcl" Change metadata::remove_default_acl,
    "removeAcl" Change metadata::remove_acl,
    "getXAttrs" Query metadata::get_xattrs,
    // As in HDFS, this is `getXAttrs` without names: it needs read permission and sends the values.
    "listXAttrs" Query metadata::get_xattrs,
    "setXAttr" Change metadata::set_xattr,
    "removeXAttr" Change metadata::remove_xattr,
    "getServerDefaults" Query cluster::server_defaults,
    "getFsStats" Query cluster::fs_stats,
    "getFsReplicatedBlockStats" Query cluster::replicated_stats,
    "getFsECBlockGroupStats" Query cluster::erasure_coded_stats,
    "getDatanodeReport" Query datanode_report::datanodes,
    "getDatanodeStorageReport" Query datanode_report::storages,
    "getSlowDatanodeReport" Query cluster::nothing,
    "listOpenFiles" Query file_reports::open_files,
    "listCorruptFileBlocks" Query file_reports::corrupt_files,
    "getGroupsForUser" Query cluster::groups,
    "setSafeMode" Query cluster::safe_mode,
    "getHAServiceState" Query cluster::service_state,
    "getStoragePolicies" Query policies::list_storage,
    "getStoragePolicy" Query policies::storage,
    "setStoragePolicy" Query policies::set_storage,
    "unsetStoragePolicy" Query policies::unset_storage,
    "getErasureCodingPolicies" Query erasure_coding::list,
    "getErasureCodingCodecs" Query erasure_coding::codecs,
    "enableErasureCodingPolicy" Query erasure_coding::enable,
    "getErasureCodingPolicy" Query erasure_coding::get,
    "setErasureCodingPolicy" Change erasure_coding::set,
    "unsetErasureCodingPolicy" Change erasure_coding::unset,
    "getECTopologyResultForPolicies" Query erasure_coding::topology,
    "listCachePools" Query cluster::empty_page,
    "listCacheDirectives" Query cluster::empty_page,
    "listEncryptionZones" Query cluster::empty_page,
    "listReencryptionStatus" Query cluster::empty_page,
    "getEnclosingRoot" Query cluster::enclosing_root,
    "getEZForPath" Query cluster::nothing,
    "allowSnapshot" Change snapshots::allow,
    "disallowSnapshot" Change snapshots::disallow,
    "createSnapshot" Change snapshots::create,
    "renameSnapshot" Change snapshots::rename,
    "deleteSnapshot" Change snapshots::delete,
    "getSnapshottableDirListing" Query snapshots::directories,
    "getSnapshotListing" Query snapshots::list,
    "getSnapshotDiffReport" Query snapshots::diff,
    "getSnapshotDiffReportListing" Query snapshots::diff_listing,
    "getDelegationToken" Token tokens::get,
    "renewDelegationToken" Token tokens::renew,
    "cancelDelegationToken" Token tokens::cancel,
    "getDataEncryptionKey" Query tokens::encryption_key,
    "reportBadBlocks" Query cluster::nothing,
    "msync" Query cluster::nothing,
}
