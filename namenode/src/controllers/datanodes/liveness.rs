//! Keeps the registry in step with the datanodes' records and timeouts, and ends decommissions.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::admin::DatanodeAdminState;
use cairn_protocol::messages::datanode::RegisterDatanodeRequest;
use tokio::time::{Instant, sleep};

use super::Datanodes;
use crate::controllers::term::{Pulse, lock};
use crate::namespace::command::{CommandKind, SetDatanodeState};
use crate::store::{DATANODES, Read, StoreError};

/// Declares silent datanodes dead.
pub(crate) async fn run(datanodes: &Datanodes) -> Result<!, StoreError> {
    let options = &datanodes.term.options;
    let mut pulse = Pulse::new(Instant::now(), options.interval, options.stall);
    loop {
        sleep(options.interval).await;
        refresh(datanodes)?;
        let cluster = datanodes.term.cluster()?;
        let dead_after_ms = cluster.settings.unwrap_or_default().datanode_dead_after_ms;
        let delay_max_ms = cluster.background.unwrap_or_default().repair_delay_max_ms();
        let refuses_heartbeats = datanodes.term.group.require_majority().is_err();
        datanodes.with(|registry| {
            let now = Instant::now();
            if refuses_heartbeats {
                registry.renew_all(now);
            }
            if pulse.beat(now) {
                tracing::warn!("this process was paused; resetting all datanode timeouts");
                registry.renew_all(now);
            }
            registry.expire(now, Duration::from_millis(dead_after_ms), delay_max_ms);
        });
    }
}

/// Reads the records of all datanodes into the registry.
pub(crate) fn refresh(datanodes: &Datanodes) -> Result<(), StoreError> {
    let _refreshing = lock(&datanodes.refreshing);
    let (store, mut records) = (datanodes.term.store(), BTreeMap::new());
    DATANODES.scan(&store.snapshot(), DatanodeId(0), &mut |id, record| {
        records.insert(id, record);
        Ok(true)
    })?;
    datanodes.with(|registry| registry.refresh(records, Instant::now()));
    Ok(())
}

/// Admits a process whose registration is committed.
pub(crate) fn register(
    datanodes: &Datanodes,
    id: DatanodeId,
    request: &RegisterDatanodeRequest,
    has_newer_mark: bool,
) -> Result<(), StoreError> {
    // Whether a predecessor had replicas must not be judged by an old record.
    if request.datanode == 0 {
        refresh(datanodes)?;
    }
    let _refreshing = lock(&datanodes.refreshing);
    let store = datanodes.term.store();
    let snapshot = store.snapshot();
    // If it was forgotten meanwhile, its next heartbeat fails.
    let Some(record) = DATANODES.get(&snapshot, id)? else {
        return Ok(());
    };
    let is_ahead = has_newer_mark || request.highest_chunk >= snapshot.cluster_record()?.next_chunk;
    if is_ahead {
        tracing::error!(datanode = %id, chunk = request.highest_chunk, has_newer_mark, "datanode has seen changes that the metadata lacks");
    }
    datanodes.with(|registry| registry.register((id, record), request, is_ahead, Instant::now()));
    Ok(())
}

/// Marks the leaving datanodes that hold no replica as decommissioned. One that has returned with
/// the last replicas of some data is decommissioning again.
pub(crate) async fn end_decommissions(datanodes: &Datanodes) {
    use DatanodeAdminState::{Decommissioned, Decommissioning};
    let changes = datanodes.with(|registry| {
        Vec::from_iter(registry.iter().filter_map(|it| {
            match (it.admin_state(), it.record.replica_count) {
                (Decommissioning, 0) => Some((it.id, Decommissioned)),
                (Decommissioned, 1..) => Some((it.id, Decommissioning)),
                _ => None,
            }
        }))
    });
    for (id, state) in changes {
        let command = CommandKind::SetDatanodeState(SetDatanodeState {
            datanode: id.0,
            state: state.into(),
        });
        if datanodes.term.try_commit(command).await && state == Decommissioned {
            tracing::info!(datanode = %id, "datanode is decommissioned");
        }
    }
}
