//! Matches the replicas that datanodes report to a restored state, while the cluster is in recovery.
//!
//! A replica may have been copied, extended or sealed since that state. Its report is kept here until the chunk's record agrees
//! with it, or until recovery ends. Nothing here deletes or truncates a replica.

use std::collections::{BTreeMap, BTreeSet};

use cairn_protocol::ids::{ChunkId, DatanodeId, Incarnation};
use cairn_protocol::messages::datanode::ReplicaState;
use cairn_protocol::messages::maintenance::RecoveryStatus;

use super::Inventory;
use super::agenda::Agenda;
use super::reports::Channel;
use crate::controllers::datanodes::registry::Registry;
use crate::namespace;
use crate::namespace::command::AdoptReplica;
use crate::store::records::{ChunkRecord, ClusterRecord};

/// The reports that disagree with the restored state.
#[derive(Debug, Default)]
pub(super) struct Adoption {
    /// Reports that have not been judged yet, because the record may have to change first.
    deferred: BTreeMap<ChunkId, BTreeMap<DatanodeId, ReplicaState>>,
    /// Unsealed replicas that a seal at the recorded length would truncate.
    longer: BTreeSet<(ChunkId, DatanodeId)>,
    /// For each chunk, the bytes that the state does not know: all of a newer chunk, or those appended to an older one.
    unknown: BTreeMap<ChunkId, u64>,
}

fn command(datanode: DatanodeId, state: &ReplicaState) -> AdoptReplica {
    AdoptReplica {
        chunk: state.chunk,
        datanode: datanode.0,
        incarnation: state.incarnation,
        epoch: state.epoch,
        length: state.length,
        sealed: state.sealed,
    }
}

impl Adoption {
    /// Keeps a report for [`Inventory::next_adoption`] and returns true, if the chunk's record should change because of it.
    pub(super) fn defer(
        &mut self,
        datanode: DatanodeId,
        state: &ReplicaState,
        record: Option<&ChunkRecord>,
        cluster: &ClusterRecord,
    ) -> bool {
        let id = ChunkId(state.chunk);
        if state.bad || state.gone || state.incarnation >= cluster.next_incarnation {
            return false;
        }
        let newer = state
            .length
            .saturating_sub(record.map_or(0, |it| it.held_length()));
        if newer > 0 || record.is_none() {
            let unknown = self.unknown.entry(id).or_default();
            *unknown = newer.max(*unknown);
        }
        let Some(record) = record else {
            return false;
        };
        if !state.sealed && state.length > record.held_length() {
            self.longer.insert((id, datanode));
        }
        let is_needed =
            record.is_fragment() || record.live_bytes > 0 || record.is_held(id, cluster);
        if !is_needed || namespace::adopted(record, command(datanode, state)).is_none() {
            return false;
        }
        let reports = self.deferred.entry(id).or_default();
        reports.insert(datanode, state.clone());
        true
    }

    /// Discards everything after the recovery. Returns whether a seal was waiting for that.
    pub(super) fn end(&mut self, agenda: &mut Agenda) -> bool {
        let Self {
            deferred, longer, ..
        } = std::mem::take(self);
        deferred.into_keys().for_each(|id| agenda.defer(id));
        !longer.is_empty()
    }

    /// Whether sealing the replica has to wait for the end of recovery.
    pub(super) fn would_truncate(&self, id: ChunkId, datanode: DatanodeId) -> bool {
        self.longer.contains(&(id, datanode))
    }

    /// The progress of the recovery, without the time of the metadata.
    pub(super) fn status(&self) -> RecoveryStatus {
        RecoveryStatus {
            metadata_time_ms: 0,
            unknown_chunks: self.unknown.len() as u64,
            unknown_bytes: self.unknown.values().sum(),
            is_matching: !self.deferred.is_empty(),
        }
    }
}

impl Inventory {
    /// Judges the deferred reports of a chunk that need no further change. Returns the command for one that does.
    pub(super) fn next_adoption(
        &mut self,
        registry: &mut Registry,
        id: ChunkId,
        record: &ChunkRecord,
        cluster: &ClusterRecord,
    ) -> Option<AdoptReplica> {
        for (datanode, state) in self.adoption.deferred.remove(&id)? {
            if registry.get(datanode).is_some() {
                self.observe(
                    registry,
                    (datanode, &state),
                    Some(record),
                    cluster,
                    Channel::Update,
                );
            }
        }
        let (datanode, state) = self.adoption.deferred.get(&id)?.first_key_value()?;
        let next = command(*datanode, state);
        let after = namespace::adopted(record, next)?;
        if (after.epoch, after.length) != (record.epoch, record.length) {
            // These confirmed the seal that is about to be replaced.
            for replica in &record.replicas {
                registry.update_evidence(DatanodeId(replica.datanode), |it| {
                    it.unverify(Incarnation(replica.incarnation))
                });
            }
        }
        Some(next)
    }
}
