//! Checks that replicas lie in as many racks as they can, from the stored records and not from the
//! leader's counts. It assumes that every datanode in service is running.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, ensure};
use cairn_namenode::store::stripe::StripeRecords;
use cairn_namenode::store::{CHUNKS, DATANODES, stripe};
use cairn_protocol::ids::{ChunkId, DatanodeId};
use cairn_protocol::messages::admin::DatanodeAdminState;

use super::cluster::Cluster;

const RESTORED_WITHIN: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs the cluster until no chunk is misplaced.
pub(crate) fn wait_until_restored(cluster: &mut Cluster) -> anyhow::Result<()> {
    let deadline = cluster.now() + RESTORED_WITHIN;
    loop {
        let chunks = misplaced(cluster)?;
        if chunks.is_empty() {
            return Ok(());
        }
        ensure!(
            cluster.now() < deadline,
            "the rack spread did not return: {chunks:?}"
        );
        cluster.run_for(POLL_INTERVAL)?;
    }
}

/// Describes each chunk in use that is in fewer racks than it could be, and each crowded stripe.
pub(crate) fn misplaced(cluster: &mut Cluster) -> anyhow::Result<Vec<String>> {
    cluster.run_until(RESTORED_WITHIN, "a leader", |it, _| it.leader().is_some())?;
    let store = cluster.leader().and_then(|leader| cluster.store(leader));
    let store = store.context("no leader")?;
    let snapshot = store.snapshot();
    let mut racks: BTreeMap<u64, String> = BTreeMap::new();
    DATANODES.scan(&snapshot, DatanodeId(0), &mut |id, record| {
        if record.state == DatanodeAdminState::InService as i32 {
            racks.insert(id.0, record.rack);
        }
        Ok(true)
    })?;
    let rack_count = BTreeSet::from_iter(racks.values()).len();
    let power_losses = BTreeSet::from_iter(cluster.power_losses.borrow().clone()).len();
    let mut chunks = Vec::new();
    CHUNKS.scan(&snapshot, ChunkId(0), &mut |id, record| {
        if record.live_bytes > 0
            && let Some(records) = stripe::of(&snapshot, &record)?
        {
            if !is_spread(&records, &racks) {
                chunks.push(format!("stripe {id} is crowded or incomplete"));
            }
            return Ok(true);
        }
        // Power losses may have destroyed every replica of unsynced data, leaving nothing to copy.
        let may_be_lost = power_losses >= 2 && record.synced_length < record.length;
        let replicas = record.replicas.iter();
        let used = BTreeSet::from_iter(replicas.filter_map(|it| racks.get(&it.datanode)));
        let wanted = rack_count.min(record.replication as usize);
        if record.live_bytes > 0 && !may_be_lost && used.len() < wanted {
            chunks.push(format!("chunk {id} is in {} racks of {wanted}", used.len()));
        }
        Ok(true)
    })?;
    Ok(chunks)
}

/// Whether each fragment has its own datanode, with at most M in any one of several racks.
fn is_spread(records: &StripeRecords, racks: &BTreeMap<u64, String>) -> bool {
    let code = records.stripe.code;
    let replicas = records.fragments.iter().filter_map(|it| it.replicas.last());
    let holders = BTreeMap::from_iter(replicas.filter_map(|it| racks.get_key_value(&it.datanode)));
    let fits = |rack| holders.values().filter(|it| **it == rack).count() <= code.parity as usize;
    let has_one_rack = BTreeSet::from_iter(racks.values()).len() == 1;
    holders.len() == code.width() && (has_one_rack || racks.values().all(fits))
}
