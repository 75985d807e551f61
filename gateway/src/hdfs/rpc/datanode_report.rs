//! Reports of datanodes and their volumes, from the status that the console and `/jmx` share.

use std::sync::Arc;

use cairn_protocol::messages::admin::{DatanodeAdminState, DatanodeStatus};
use cairn_protocol::messages::datanode::{VolumeReport, VolumeSpace};

use super::call::Call;
use crate::hadoop::{Exception, Refusal, Result};
use crate::hdfs::locations::location;
use crate::hdfs::messages::admin::{
    DatanodeReport, DatanodeReportReply, DatanodeStorages, Storage, StorageReport,
    StorageReportReply,
};
use crate::hdfs::messages::namenode::NumberMessage;
use crate::monitor::lookout::recent_status;

/// `DatanodeReportTypeProto`.
const ALL: u64 = 1;
const LIVE: u64 = 2;
const DEAD: u64 = 3;
const DECOMMISSIONING: u64 = 4;
const ENTERING_MAINTENANCE: u64 = 5;
const IN_MAINTENANCE: u64 = 6;

pub(super) async fn datanodes(call: &mut Call, kind: NumberMessage) -> Result<DatanodeReportReply> {
    let datanodes = select(call, kind.value, report).await?;
    Ok(DatanodeReportReply { datanodes })
}

pub(super) async fn storages(call: &mut Call, kind: NumberMessage) -> Result<StorageReportReply> {
    let datanodes = select(call, kind.value, |datanode, now_ms| DatanodeStorages {
        datanode: report(datanode, now_ms),
        storages: datanode
            .volumes
            .iter()
            .map(|volume| storage(datanode, volume))
            .collect(),
    })
    .await?;
    Ok(StorageReportReply { datanodes })
}

/// Describes each datanode of one kind. `describe` also gets the time of the status.
async fn select<T>(
    call: &Call,
    kind: u64,
    describe: fn(&DatanodeStatus, u64) -> T,
) -> Result<Vec<T>> {
    let is_wanted: fn(&DatanodeStatus) -> bool = match kind {
        ALL => |_| true,
        LIVE => |it| it.alive,
        DEAD => |it| !it.alive,
        DECOMMISSIONING => |it| it.state() == DatanodeAdminState::Decommissioning,
        // Maintenance begins at once.
        ENTERING_MAINTENANCE => |_| false,
        IN_MAINTENANCE => |it| it.state() == DatanodeAdminState::Maintenance,
        _ => {
            let message = format!("there is no datanode report of type {kind}");
            return Err(Refusal::new(Exception::IllegalArgument, message));
        }
    };
    let status = match recent_status(&call.state).await {
        Ok(status) if !status.local => status,
        // Only a leader knows which datanodes are alive, so wait for one.
        _ => {
            let status = call.user.gateway_fs.status().await;
            Arc::new(status.map_err(|error| call.user.fail(error))?)
        }
    };
    let wanted = status.datanodes.iter().filter(|it| is_wanted(it));
    Ok(wanted.map(|it| describe(it, status.time_ms)).collect())
}

fn report(datanode: &DatanodeStatus, now_ms: u64) -> DatanodeReport {
    let address = &datanode.address;
    let data_address = match datanode.hdfs_data_address.as_str() {
        "" => address.address.as_str(),
        known => known,
    };
    let mut info = location(data_address, &address.host, &address.rack);
    if let Some((_, port)) = address.http_address.rsplit_once(':') {
        info.id.info_port = port.parse().unwrap_or(0);
    }
    let space = VolumeSpace::of(
        datanode
            .volumes
            .iter()
            .map(|it| (address.host.as_str(), it)),
    );
    DatanodeReport {
        id: info.id,
        rack: info.rack,
        capacity: space.capacity_bytes,
        used: space.used_bytes,
        remaining: space.available_bytes,
        pool_used: space.used_bytes,
        used_by_others: space
            .capacity_bytes
            .saturating_sub(space.used_bytes)
            .saturating_sub(space.available_bytes),
        last_contact_ms: now_ms.saturating_sub(datanode.heartbeat_age_ms),
        transfers: datanode.write_streams.saturating_add(datanode.copies),
        // `DatanodeInfoProto.AdminState`.
        admin_state: match datanode.state() {
            DatanodeAdminState::InService => 0,
            DatanodeAdminState::Decommissioning => 1,
            DatanodeAdminState::Decommissioned => 2,
            DatanodeAdminState::Maintenance => 4,
        },
        blocks: i32::try_from(datanode.replica_count).unwrap_or(i32::MAX),
    }
}

fn storage(datanode: &DatanodeStatus, volume: &VolumeReport) -> StorageReport {
    let id = format!("DS-{}-{}", datanode.address.datanode, volume.path);
    StorageReport {
        storage: Storage { id: id.clone() },
        id,
        failed: volume.failed,
        capacity: volume.capacity_bytes,
        used: volume.used_bytes,
        remaining: volume.available_bytes,
        pool_used: volume.used_bytes,
        used_by_others: volume
            .capacity_bytes
            .saturating_sub(volume.used_bytes)
            .saturating_sub(volume.available_bytes),
        mount: volume.path.clone(),
    }
}
