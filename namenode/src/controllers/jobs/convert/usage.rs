//! Sums the bytes of some files by layout, and explains those that differ from their policy.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_daemon::config::duration;
use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::storage::ConversionState::{self, Blocked, Done, Pending, Skipped};
use cairn_protocol::messages::storage::{Layout, StorageClass, StorageUsage, StorageUsagePage};

use super::fleet::Fleet;
use super::queue::Deferral;
use super::survey::is_young;
use crate::controllers::chunks::decide::Health;
use crate::controllers::datanodes::layouts::obstacle;
use crate::controllers::jobs::Jobs;
use crate::namespace::StoragePage;
use crate::store::records::{ChunkRecord, ChunkState, ClusterRecord};
use crate::store::{CHUNKS, Read, StoreError};

/// Blocks.
pub(crate) fn summarize(
    jobs: &Jobs,
    read: &impl Read,
    page: StoragePage,
) -> Result<StorageUsagePage, StoreError> {
    let (cluster, mut sums, mut obstacles) =
        (read.cluster_record()?, BTreeMap::new(), BTreeMap::new());
    let fleet = jobs.chunks.datanodes.with(|registry| Fleet::of(registry));
    for ((id, wanted, after_ms), (bytes, extents)) in page.bytes {
        let record = CHUNKS.get(read, id)?.unwrap_or_default();
        let layout = match wanted.class() {
            StorageClass::Any => record.layout(),
            _ => fleet.layout_of(read, &record)?,
        };
        let health = jobs
            .chunks
            .with(|inventory, _| inventory.tracker.get(id).health);
        let (state, reason) = if health == Health::Unavailable {
            (
                Blocked,
                "its chunk has too few live replicas or fragments (dfs fsck)".to_owned(),
            )
        } else if wanted.admits(layout) {
            let is_low = layout.code.is_none()
                && cluster
                    .settings
                    .as_ref()
                    .is_some_and(|it| record.replication < it.replication);
            (
                Done,
                if is_low {
                    format!(
                        "its replication is only {} (dfs setrep)",
                        record.replication
                    )
                } else {
                    String::new()
                },
            )
        } else if let Some(obstacle) = obstacles
            .entry(wanted)
            .or_insert_with(|| explain_cluster(jobs, &cluster, wanted))
        {
            obstacle.clone()
        } else {
            explain_chunk(jobs, &cluster, (id, &record), after_ms)
        };
        let sum = sums
            .entry((layout, wanted, state, reason))
            .or_insert((0, 0, 0));
        *sum = (
            sum.0 + bytes,
            sum.1 + record.stored_bytes(bytes),
            sum.2 + extents,
        );
    }
    let usage = sums.into_iter().map(
        |((layout, wanted, state, reason), (bytes, stored_bytes, extents))| {
            let mut usage = StorageUsage::default();
            (usage.layout, usage.wanted, usage.reason, usage.bytes) =
                (layout, wanted, reason, bytes);
            (usage.stored_bytes, usage.extents) = (stored_bytes, extents);
            usage.set_state(state);
            usage
        },
    );
    Ok(StorageUsagePage {
        usage: usage.collect(),
        directories: page.directories,
        next: page.next,
    })
}

fn explain_cluster(
    jobs: &Jobs,
    cluster: &ClusterRecord,
    wanted: Layout,
) -> Option<(ConversionState, String)> {
    jobs.chunks.datanodes.with(|registry| {
        if registry.is_halted(cluster) {
            return Some((Blocked, "background work is paused (dfs status)".to_owned()));
        }
        let obstacle = obstacle(registry, wanted, cluster.settings.as_ref()?.replication)?;
        Some(match registry.topology().unregistered.is_empty() {
            true => (Blocked, obstacle),
            false => (
                Pending,
                "datanodes have not reported to the new leader yet".to_owned(),
            ),
        })
    })
}

fn explain_chunk(
    jobs: &Jobs,
    cluster: &ClusterRecord,
    (id, record): (ChunkId, &ChunkRecord),
    after_ms: u64,
) -> (ConversionState, String) {
    if is_young(record, after_ms, jobs.chunks.term.now_ns(cluster)) {
        let after = duration::display(Duration::from_millis(after_ms));
        return (
            Pending,
            format!("its chunk has not been sealed for {after} yet (--after)"),
        );
    }
    let (state, reason) = match jobs.conversions.with(|queue| queue.deferral(id)) {
        _ if record.state() == ChunkState::Open => {
            (Pending, "a client is still writing to its chunk")
        }
        None => (Pending, "queued"),
        Some(it @ (Deferral::Shared | Deferral::TooSmall)) => (Skipped, it.reason()),
        Some(it @ Deferral::Unreadable) => (Blocked, it.reason()),
        // The caller has found that the layout can be placed by now.
        Some(Deferral::NoDatanodes) => (Pending, "queued"),
        Some(it) => (Pending, it.reason()),
    };
    (state, reason.to_owned())
}
