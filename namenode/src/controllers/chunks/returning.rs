//! The space that deleted chunks are returning to datanodes, until their heartbeats show it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use cairn_protocol::ids::DatanodeId;
use tokio::time::Instant;

/// By then a datanode has deleted a replica, and has reported its space.
const REPORT_DELAY: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(crate) struct Returning {
    recent: VecDeque<(Instant, DatanodeId, u64)>,
    latest: BTreeMap<DatanodeId, Instant>,
}

impl Returning {
    /// Records that a replica of this size is about to be deleted.
    pub fn add(&mut self, datanode: DatanodeId, bytes: u64, now: Instant) {
        while self
            .recent
            .pop_front_if(|it| it.0 + REPORT_DELAY < now)
            .is_some()
        {}
        if bytes > 0 {
            self.recent.push_back((now, datanode, bytes));
            self.latest.insert(datanode, now);
        }
    }

    /// The replicas whose space may not be reported yet.
    pub fn unreported(&self, now: Instant) -> impl Iterator<Item = (DatanodeId, u64)> {
        let newest_first = self.recent.iter().rev();
        let recent = newest_first.take_while(move |it| now <= it.0 + REPORT_DELAY);
        recent.map(|it| (it.1, it.2))
    }

    /// When a datanode last got space back.
    pub fn latest(&self, datanode: DatanodeId) -> Option<Instant> {
        self.latest.get(&datanode).copied()
    }
}
