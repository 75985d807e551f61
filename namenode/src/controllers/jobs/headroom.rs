//! What a rewrite does to the cluster's space, and how much space it must leave for repairs.

use std::collections::BTreeMap;

use cairn_protocol::ids::ChunkId;

use super::pass::Pass;
use crate::controllers::datanodes::registry::Registry;
use crate::store::records::ChunkRecord;

/// Why a rewrite that costs space waits.
pub(super) const NO_HEADROOM: &str = "it would use the space that is needed to repair the loss of a host; add space, or \
    let backups release their data (dfs admin holds)";

impl Pass<'_> {
    /// Whether a backup would keep the chunk after it is emptied.
    pub fn would_be_held(
        &self,
        (id, record): (ChunkId, &ChunkRecord),
        changes_layout: bool,
    ) -> bool {
        let emptied = ChunkRecord {
            live_bytes: 0,
            settled_ns: self.context.now_ns,
            is_converted: record.is_converted || changes_layout,
            ..record.clone()
        };
        emptied.is_held(id, self.context.cluster)
    }

    /// Takes space for a job that frees less than it writes. Returns false if too little would be left.
    pub fn spend(&self, registry: &Registry, bytes: u64) -> bool {
        let headroom = self
            .headroom
            .get()
            .unwrap_or_else(|| self.measure_headroom(registry));
        self.headroom
            .set(Some(headroom.checked_sub(bytes).unwrap_or(headroom)));
        bytes <= headroom
    }

    /// The least space that is left after repairing any one host, or on a single host any datanode.
    /// A loss that leaves too few datanodes for a repair needs no space.
    fn measure_headroom(&self, registry: &Registry) -> u64 {
        let settings = self.context.cluster.settings.clone().unwrap_or_default();
        let topology = registry.topology();
        let has_hosts = topology.domains.replicated(2).margin.hosts > 0;
        let (mut free_bytes, mut domains) = (0, BTreeMap::<u64, (usize, u64)>::new());
        for datanode in registry.targets() {
            let (space, incoming) = (datanode.space(), self.slots.incoming_bytes(datanode.id()));
            let free = space
                .free_for_conversion(settings.chunk_size, false)
                .saturating_sub(incoming);
            let key = if has_hosts {
                datanode.place().host as u64
            } else {
                datanode.id().0
            };
            let (count, bytes) = domains.entry(key).or_default();
            *count += 1;
            *bytes += free + incoming + space.total().used_bytes;
            free_bytes += free;
        }
        let repairable = domains
            .values()
            .filter(|it| topology.targets.len() - it.0 >= settings.replication as usize);
        free_bytes.saturating_sub(repairable.map(|it| it.1).max().unwrap_or(0))
    }
}
