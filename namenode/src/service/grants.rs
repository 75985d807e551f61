//! Tokens and addresses: what answers need besides replicated state.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::{ChunkId, DatanodeId, Epoch};
use cairn_protocol::limits::HEADER_BYTES_MAX;
use cairn_protocol::messages::common::{DatanodeAddress, ReplicaTarget};
use cairn_protocol::messages::datanode::{
    ClusterDirections, CopySource, RangeDigest, TokenKeyMessage,
};
use cairn_protocol::messages::operation::ChunkGrant;
use cairn_protocol::messages::query::{LocatedExtents, LocatedFiles};
use cairn_protocol::messages::stripe::StripeLocation;
use cairn_protocol::rpc::RpcError;
use cairn_protocol::token::{self, Grant, GrantKind};
use prost::Message;

use super::internal;
use crate::consensus::clock::ClusterClock;
use crate::controllers::ReplicaOrder;
use crate::keys::key_ring;
use crate::store::records::{ClusterRecord, DatanodeRecord};
use crate::store::stripe::StripeRecords;
use crate::store::{DATANODES, Read, StoreError};

/// How long a token to read is good. Clients ask again in time; revoking a right takes this long.
const READ_TOKEN_LIFE_MS: u64 = 15 * 60 * 1000;
/// How long an append token is good for opening a stream.
const APPEND_TOKEN_LIFE_MS: u64 = 5 * 60 * 1000;

/// The cluster's time, in milliseconds since 1970.
pub(super) fn cluster_time_ms(clock: &ClusterClock, cluster: &ClusterRecord) -> u64 {
    clock.now_ns(cluster.last_stamp_ns) / 1_000_000
}

/// What every answer to a datanode carries.
pub(super) fn directions(
    cluster: &ClusterRecord,
    term: u64,
    time_ms: u64,
    namenodes: Vec<String>,
    report: Option<Vec<RangeDigest>>,
) -> Result<ClusterDirections, RpcError> {
    let Some(settings) = cluster.settings.clone() else {
        return Err(RpcError::new(
            ErrorCode::Unavailable,
            "the cluster has not been created yet",
        ));
    };
    let keys = cluster
        .keys
        .iter()
        .map(|key| TokenKeyMessage {
            id: key.id,
            secret: key.secret.clone(),
        })
        .collect();
    Ok(ClusterDirections {
        term,
        time_ms,
        keys,
        settings,
        report_replicas: report.is_some(),
        digests: report.unwrap_or_default(),
        namenodes,
    })
}

/// A datanode as clients are told of it.
pub(super) fn address(id: DatanodeId, record: DatanodeRecord) -> DatanodeAddress {
    DatanodeAddress {
        datanode: id.0,
        address: record.address,
        host: record.host,
        rack: record.rack,
        local_socket: record.local_socket,
        http_address: record.http_address,
    }
}

fn address_of(read: &impl Read, id: DatanodeId) -> Result<Option<DatanodeAddress>, StoreError> {
    Ok(DATANODES.get(read, id)?.map(|record| address(id, record)))
}

/// Completes a chunk to append to: addresses and the append token, neither of which is replicated with the outcome.
pub(super) fn complete_chunk_grant(
    read: &impl Read,
    clock: &ClusterClock,
    grant: &mut ChunkGrant,
) -> Result<(), RpcError> {
    let cluster = read.cluster_record().map_err(internal)?;
    let now_ms = cluster_time_ms(clock, &cluster);
    let keys = key_ring(&cluster, now_ms)?;
    for target in &mut grant.targets {
        let id = DatanodeId(target.datanode.datanode);
        match address_of(read, id).map_err(internal)? {
            Some(address) => target.datanode = address,
            None => {
                let message = format!("datanode {id} was removed meanwhile");
                return Err(RpcError::new(ErrorCode::NotEnoughDatanodes, message));
            }
        }
    }
    let kind = GrantKind::Append {
        epoch: Epoch(grant.epoch),
        start: grant.start,
    };
    let expires_at_ms = now_ms + APPEND_TOKEN_LIFE_MS;
    grant.token = token::mint(
        &keys,
        &Grant {
            chunk: ChunkId(grant.chunk),
            kind,
            expires_at_ms,
        },
    );
    Ok(())
}

/// Completes extents to read: a token for each, the datanodes' addresses, and an order of replicas to try, if there is a better one than
/// that of the committed set; with it come those that are known bad.
pub(super) fn complete_extents(
    read: &impl Read,
    clock: &ClusterClock,
    located: &mut LocatedExtents,
    mut order: impl FnMut(ChunkId) -> Result<Option<ReplicaOrder>, StoreError>,
) -> Result<(), RpcError> {
    let cluster = read.cluster_record().map_err(internal)?;
    let now_ms = cluster_time_ms(clock, &cluster);
    let keys = key_ring(&cluster, now_ms)?;
    let expires_at_ms = now_ms + READ_TOKEN_LIFE_MS;
    located.expires_at_ms = expires_at_ms;
    let (mut addresses, mut fragments) = (BTreeMap::new(), BTreeSet::new());
    for chunk in &mut located.chunks {
        // A follower knows nothing against any replica.
        chunk.preferred_count = chunk.datanodes.len() as u32;
        if let Some(order) = order(ChunkId(chunk.chunk)).map_err(internal)? {
            chunk.datanodes = order.datanodes.iter().map(|id| id.0).collect();
            chunk.bad = chunk.datanodes[order.usable_count..].to_vec();
            chunk.preferred_count = order.preferred_count as u32;
            fragments.extend(order.is_fragment.then_some(chunk.chunk));
        }
        for id in &chunk.datanodes {
            if !addresses.contains_key(id)
                && let Some(address) = address_of(read, DatanodeId(*id)).map_err(internal)?
            {
                addresses.insert(*id, address);
            }
        }
    }
    for one in &mut located.extents {
        let extent = &one.extent;
        let (offset, len) = (extent.offset_in_chunk, extent.length);
        let kind = match fragments.contains(&extent.chunk) {
            true => GrantKind::Decode { offset, len },
            false => GrantKind::Read { offset, len },
        };
        one.token = token::mint(
            &keys,
            &Grant {
                chunk: ChunkId(extent.chunk),
                kind,
                expires_at_ms,
            },
        );
    }
    located.datanodes = addresses.into_values().collect();
    Ok(())
}

/// Completes each file as [`complete_extents`] does, and drops those that do not fit a reply.
pub(super) fn complete_files(
    read: &impl Read,
    clock: &ClusterClock,
    located: &mut LocatedFiles,
    order: impl Fn(ChunkId) -> Result<Option<ReplicaOrder>, StoreError>,
) -> Result<(), RpcError> {
    let (mut count, mut bytes) = (0_usize, 0);
    // Small files share their chunks.
    let mut orders = BTreeMap::new();
    let mut order = |id| match orders.entry(id) {
        Entry::Occupied(known) => Ok(Option::clone(known.get())),
        Entry::Vacant(unknown) => Ok(unknown.insert(order(id)?).clone()),
    };
    for file in &mut located.files {
        complete_extents(read, clock, file, &mut order)?;
        bytes += file.encoded_len();
        // The other half leaves ample room for inode handles.
        if bytes > HEADER_BYTES_MAX / 2 {
            break;
        }
        count += 1;
    }
    let by_inode = located.files.len() - located.path_indexes.len();
    located
        .path_indexes
        .truncate(count.saturating_sub(by_inode));
    located.files.truncate(count);
    Ok(())
}

/// The fragments of a stripe for a datanode. Its tokens permit no decoding, so reads cannot loop.
pub(super) fn locate_stripe(
    read: &impl Read,
    clock: &ClusterClock,
    records: &StripeRecords,
) -> Result<StripeLocation, RpcError> {
    let cluster = read.cluster_record().map_err(internal)?;
    let now_ms = cluster_time_ms(clock, &cluster);
    let keys = key_ring(&cluster, now_ms)?;
    let mut fragments = Vec::new();
    for (chunk, record) in records.iter() {
        let mut sources = Vec::new();
        for replica in record.replicas.iter().rev() {
            let datanode = address_of(read, replica.datanode.into()).map_err(internal)?;
            sources.extend(datanode.map(|datanode| ReplicaTarget {
                datanode,
                incarnation: replica.incarnation,
            }));
        }
        let grant = Grant {
            chunk,
            kind: GrantKind::Read {
                offset: 0,
                len: record.length,
            },
            expires_at_ms: now_ms + READ_TOKEN_LIFE_MS,
        };
        fragments.push(CopySource {
            chunk: chunk.0,
            sources,
            token: token::mint(&keys, &grant),
        });
    }
    Ok(StripeLocation {
        stripe: records.stripe,
        fragments,
    })
}
