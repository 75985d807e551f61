//! Calls about the cluster, and plain answers to the probes for features that Cairn lacks.

use cairn_protocol::ErrorCode;
use cairn_protocol::messages::admin::ClusterCounts;
use cairn_protocol::names::UNREGISTERED_ID;

use super::call::Call;
use crate::hadoop::checksum::BYTES_PER_CRC;
use crate::hadoop::policies::HOT_ID;
use crate::hadoop::{Refusal, Result};
use crate::hdfs::messages::admin::{ErasureCodedStatsReply, NameList, ReplicatedStatsReply};
use crate::hdfs::messages::common::CHECKSUM_CRC32C;
use crate::hdfs::messages::namenode::{
    BooleanReply, EmptyPageReply, FsStatsReply, NumberMessage, PathRequest, ServerDefaults,
    ServerDefaultsReply,
};

/// `SafeModeActionProto.SAFEMODE_ENTER`.
const ENTER_SAFE_MODE: u64 = 2;

/// `HAServiceStateProto.ACTIVE`.
const ACTIVE: u64 = 1;

pub(super) async fn server_defaults(call: &mut Call, (): ()) -> Result<ServerDefaultsReply> {
    let settings = call.user.fs.settings();
    let defaults = ServerDefaults {
        block_size: settings.chunk_size - settings.chunk_size % BYTES_PER_CRC as u64,
        bytes_per_checksum: BYTES_PER_CRC as u32,
        write_packet_size: 64 << 10,
        replication: settings.replication,
        file_buffer_size: 4096,
        encrypts_data: call.state.encrypts_all_data().then_some(true),
        checksum_type: Some(CHECKSUM_CRC32C),
        key_provider: Some(String::new()),
        storage_policy: HOT_ID,
    };
    Ok(ServerDefaultsReply { defaults })
}

pub(super) async fn fs_stats(call: &mut Call, (): ()) -> Result<FsStatsReply> {
    let space = call
        .user
        .fs
        .statfs()
        .await
        .map_err(|error| call.user.fail(error))?;
    let blocks = block_stats(&call.gateways().await?.status.counts);
    Ok(FsStatsReply {
        capacity: space.capacity_bytes,
        used: space.used_bytes,
        remaining: space.available_bytes,
        under_replicated: blocks.under_replicated,
        corrupt: blocks.corrupt,
        missing: blocks.missing,
        pending_deletion: blocks.pending_deletion,
    })
}

/// Counts chunks, as `/jmx` does. The leader does not count missing chunks by their replication.
fn block_stats(counts: &ClusterCounts) -> ReplicatedStatsReply {
    ReplicatedStatsReply {
        under_replicated: counts.chunks_under_replicated,
        corrupt: counts.chunks_lossy,
        missing: counts.chunks_unavailable + counts.chunks_lossy,
        pending_deletion: counts.chunks_dead,
        ..ReplicatedStatsReply::default()
    }
}

pub(super) async fn replicated_stats(call: &mut Call, (): ()) -> Result<ReplicatedStatsReply> {
    let coded = erasure_coded_stats(call, ()).await?;
    let status = call.user.gateway_fs.status_summary().await;
    let all = block_stats(&status.map_err(|error| call.user.fail(error))?.counts);
    Ok(ReplicatedStatsReply {
        under_replicated: all.under_replicated.saturating_sub(coded.low_redundancy),
        missing: all.missing.saturating_sub(coded.missing),
        ..all
    })
}

/// Counts stripes.
pub(super) async fn erasure_coded_stats(call: &mut Call, (): ()) -> Result<ErasureCodedStatsReply> {
    let status = call.user.gateway_fs.background_status().await;
    let storage = status.map_err(|error| call.user.fail(error))?.storage;
    Ok(ErasureCodedStatsReply {
        low_redundancy: storage.stripes_degraded,
        missing: storage.stripes_unreadable,
        ..ErasureCodedStatsReply::default()
    })
}

pub(super) async fn safe_mode(_: &mut Call, action: NumberMessage) -> Result<BooleanReply> {
    match action.value {
        ENTER_SAFE_MODE => Err(Refusal::unsupported(
            "Cairn has no safe mode: `dfs admin pause` stops deletion, repair and balancing",
        )),
        _ => Ok(BooleanReply { result: false }),
    }
}

/// A namenode that is configured as a standby refuses the call before it gets here.
pub(super) async fn service_state(_: &mut Call, (): ()) -> Result<NumberMessage> {
    Ok(NumberMessage { value: ACTIVE })
}

/// The groups of a user, the primary one first. An unknown user has none.
pub(super) async fn groups(call: &mut Call, users: NameList) -> Result<NameList> {
    let (accounts, fs) = (call.user.shared.accounts(), &call.user.gateway_fs);
    let name = users.names.last().map_or("", String::as_str);
    let user = match accounts.caller(fs, name).await {
        Ok(user) if user.uid != UNREGISTERED_ID => user,
        Err(error) if error.code() != ErrorCode::Unauthenticated => {
            return Err(call.user.fail(error));
        }
        _ => return Ok(NameList::default()),
    };
    let mut gids = vec![user.gid];
    gids.extend(user.groups.iter().filter(|&&gid| gid != user.gid));
    let known = accounts.describe(fs, &[], &gids).await;
    let known = known.map_err(|error| call.user.fail(error))?;
    let names = gids.into_iter().map(|gid| known.group_name(gid)).collect();
    Ok(NameList { names })
}

/// Without encryption zones, the root encloses every path, even one that does not exist.
pub(super) async fn enclosing_root(call: &mut Call, request: PathRequest) -> Result<PathRequest> {
    call.path(&request.path).await?;
    Ok(PathRequest {
        path: "/".to_owned(),
    })
}

/// There are no encryption zones, cache pools or cache directives.
pub(super) async fn empty_page(_: &mut Call, (): ()) -> Result<EmptyPageReply> {
    Ok(EmptyPageReply { has_more: false })
}

/// An empty answer: there is no such zone, no datanode is marked as slow, and
/// every read is linearizable. Gateways report bad replicas themselves.
pub(super) async fn nothing(_: &mut Call, (): ()) -> Result<()> {
    Ok(())
}
