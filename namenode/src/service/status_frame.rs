//! Fits the datanodes of a status into one frame.

use cairn_protocol::limits::HEADER_BYTES_MAX;
use cairn_protocol::messages::admin::{DatanodeStatus, StatusReply};
use cairn_protocol::messages::datanode::{VolumeReport, VolumeSpace};
use prost::Message;

/// Leaves room for the other fields of a page, or for the notice of [`shrink`].
const STATUS_BYTES_MAX: usize = HEADER_BYTES_MAX - 4096;
/// The tag and the length that precede a datanode.
const PREFIX_BYTES: usize = 4;

/// Adds up to `limit` datanodes while they fit, but at least one. Returns the id of the first
/// that is left out. The reply has `bytes` without them.
pub(super) fn fill(
    status: &mut StatusReply,
    mut bytes: usize,
    datanodes: Vec<DatanodeStatus>,
    limit: usize,
) -> Option<u64> {
    for datanode in datanodes {
        bytes += PREFIX_BYTES + datanode.encoded_len();
        let count = status.datanodes.len();
        if count == limit || (count > 0 && bytes > STATUS_BYTES_MAX) {
            return Some(datanode.address.datanode);
        }
        status.datanodes.push(datanode);
    }
    None
}

/// For clients that cannot page: merges healthy volumes if the status is too large. If that is not
/// enough, it omits datanodes and says so as a fault of namenode `own`, which those clients print.
pub(super) fn shrink(status: &mut StatusReply, own: u64) {
    if status.encoded_len() <= STATUS_BYTES_MAX {
        return;
    }
    let mut datanodes = std::mem::take(&mut status.datanodes);
    datanodes.iter_mut().for_each(merge_healthy_volumes);
    // Alternates healthy and unhealthy datanodes, so that neither kind crowds out the other.
    let mut counts = [0_usize; 2];
    datanodes.sort_by_cached_key(|it| {
        let is_well =
            it.alive && !it.late && !it.full && !it.is_ahead && it.volumes.iter().all(is_healthy);
        let count = &mut counts[usize::from(is_well)];
        *count += 1;
        *count
    });
    let total = datanodes.len();
    let is_cut = fill(status, status.encoded_len(), datanodes, total).is_some();
    status.datanodes.sort_by_key(|it| it.address.datanode);
    if is_cut && let Some(own) = status.namenodes.iter_mut().find(|it| it.namenode == own) {
        let listed = status.datanodes.len();
        let separator = if own.fault.is_empty() { "" } else { ", and " };
        own.fault +=
            &format!("{separator}this status has room for only {listed} of {total} datanodes");
    }
}

fn is_healthy(volume: &VolumeReport) -> bool {
    !volume.failed && !volume.hanging && volume.reason.is_empty()
}

fn merge_healthy_volumes(datanode: &mut DatanodeStatus) {
    let healthy = || datanode.volumes.iter().filter(|it| is_healthy(it));
    let count = healthy().count();
    if count < 2 {
        return;
    }
    let space = VolumeSpace::of(healthy().map(|it| ("", it)));
    let merged = VolumeReport {
        path: format!("({count} volumes)"),
        capacity_bytes: space.capacity_bytes,
        used_bytes: space.used_bytes,
        available_bytes: space.available_bytes,
        replica_count: healthy()
            .map(|it| it.replica_count)
            .fold(0, u64::saturating_add),
        ..VolumeReport::default()
    };
    datanode.volumes.retain(|it| !is_healthy(it));
    datanode.volumes.push(merged);
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::admin::{DatanodeStatus, NamenodeStatus, StatusReply};
    use prost::Message;

    use super::{HEADER_BYTES_MAX, shrink};

    #[test]
    fn a_status_that_omits_datanodes_says_so_and_keeps_the_dead_ones() {
        let mut status = StatusReply::default();
        status.namenodes.push(NamenodeStatus::default());
        for id in 1..=6000 {
            let mut datanode = DatanodeStatus::default();
            datanode.address.datanode = id;
            datanode.address.host = "h".repeat(200);
            datanode.alive = id <= 5960;
            status.datanodes.push(datanode);
        }
        shrink(&mut status, 0);
        assert!(status.encoded_len() <= HEADER_BYTES_MAX);
        assert_eq!(status.datanodes.iter().filter(|it| !it.alive).count(), 40);
        let notice = format!("only {} of 6000 datanodes", status.datanodes.len());
        assert!(status.namenodes[0].fault.ends_with(&notice));
    }
}
