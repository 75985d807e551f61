//! The status as JSON. The gateway's `/api/v1/status` has the same fields.

use cairn_client::{Safety, verdict};
use cairn_protocol::level;
use cairn_protocol::messages::admin::{DatanodeStatus, NamenodeStatus, StatusReply};
use cairn_protocol::messages::common::CertificateExpiry;
use serde_json::{Value, json};

use super::{space, state};

/// Everything, for scripts.
pub(crate) fn as_json(status: &StatusReply) -> Value {
    let counts = &status.counts;
    let verdict = verdict(status);
    let cluster: String = status
        .cluster_id
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    let recovery = status.recovery.map(|recovery| {
        json!({
            "metadata_time_ms": recovery.metadata_time_ms,
            "unknown_chunks": recovery.unknown_chunks,
            "unknown_bytes": recovery.unknown_bytes,
            "matching": recovery.is_matching,
        })
    });
    let holds = status.holds.iter().map(|hold| {
        json!({
            "backup": hold.backup,
            "begun_ms": hold.begun_ms,
            "expires_ms": hold.expires_ms,
            "complete": hold.chunk_limit.is_some(),
        })
    });
    let refused = status.refused.iter();
    let refused = refused.map(|it| json!({ "address": it.address, "reason": it.reason }));
    json!({
        "verdict": verdict.text,
        "safe": verdict.all_replicas && verdict.safety != Safety::Bad,
        "cluster": cluster,
        "version": status.version,
        "term": status.term,
        "leader": status.leader,
        "applied_index": status.applied_index,
        "time_ms": status.time_ms,
        "sessions": status.session_count,
        "level": level::reported(status.level),
        "paused": status.paused,
        "last_backup_ms": (status.last_backup_ms != 0).then_some(status.last_backup_ms),
        "recovery": recovery,
        "holds": Vec::from_iter(holds),
        "refused": Vec::from_iter(refused),
        "counts": {
            "files": counts.files,
            "directories": counts.directories,
            "inodes": counts.inodes,
            "chunks": counts.chunks,
            "chunks_open": counts.chunks_open,
            "chunks_under_replicated": counts.chunks_under_replicated,
            "chunks_unavailable": counts.chunks_unavailable,
            "chunks_lossy": counts.chunks_lossy,
            "chunks_over_replicated": counts.chunks_over_replicated,
            "chunks_staying": counts.chunks_staying,
            "chunks_unplaceable": counts.chunks_unplaceable,
            "chunks_dead": counts.chunks_dead,
            "chunks_held": counts.chunks_held,
            "chunks_held_unavailable": counts.chunks_held_unavailable,
            "live_bytes": counts.live_bytes,
            "chunk_bytes": counts.chunk_bytes,
            "copies_running": counts.copies_running,
            "moves_running": counts.moves_running,
            "fill_min_permille": counts.fill_min_permille,
            "fill_max_permille": counts.fill_max_permille,
            "sweeping": counts.sweeping,
        },
        "namenodes": status.namenodes.iter().map(namenode_json).collect::<Vec<_>>(),
        "datanodes": status.datanodes.iter().map(datanode_json).collect::<Vec<_>>(),
    })
}

/// One namenode, for scripts.
pub(crate) fn namenode_json(namenode: &NamenodeStatus) -> Value {
    json!({
        "id": namenode.namenode,
        "address": namenode.address,
        "role": namenode.role,
        "matched_index": namenode.matched_index,
        "reachable": namenode.reachable,
        "disk_low": namenode.disk_low,
        "version": namenode.version,
        "level": (namenode.level != 0).then_some(namenode.level),
        "fault": namenode.fault,
        "lagging": namenode.lagging,
        "certificates": namenode.certificates.map(certificates_json),
    })
}

/// One datanode, for scripts.
pub(crate) fn datanode_json(datanode: &DatanodeStatus) -> Value {
    let space = space(datanode);
    let volumes = datanode.volumes.iter().map(|volume| {
        json!({
            "path": volume.path,
            "capacity_bytes": volume.capacity_bytes,
            "used_bytes": volume.used_bytes,
            "available_bytes": volume.available_bytes,
            "replicas": volume.replica_count,
            "failed": volume.failed,
            "reason": volume.reason,
        })
    });
    let age = (datanode.heartbeat_age_ms != u64::MAX).then_some(datanode.heartbeat_age_ms);
    json!({
        "id": datanode.address.datanode,
        "address": datanode.address.address,
        "host": datanode.address.host,
        "rack": datanode.address.rack,
        "alive": datanode.alive,
        "late": datanode.late,
        "state": state(datanode),
        "heartbeat_age_ms": age,
        "silent_ms": datanode.silent_ms,
        "replicas": datanode.replica_count,
        "capacity_bytes": space.capacity_bytes,
        "used_bytes": space.used_bytes,
        "available_bytes": space.available_bytes,
        "write_streams": datanode.write_streams,
        "copies": datanode.copies,
        "version": datanode.version,
        "level": (datanode.level != 0).then_some(datanode.level),
        "certificates": datanode.certificates.map(certificates_json),
        "ahead": datanode.is_ahead,
        "volumes": volumes.collect::<Vec<_>>(),
    })
}

fn certificates_json(expiry: CertificateExpiry) -> Value {
    json!({ "node_ms": expiry.node_ms, "authority_ms": expiry.authority_ms })
}
