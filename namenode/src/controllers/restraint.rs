//! What currently keeps the leader from deleting and moving replicas: backup holds, a pause, a recovery, or evidence that the
//! metadata is out of date.

use cairn_protocol::ids::ChunkId;
use cairn_protocol::messages::backup::BackupHold;

use super::Controllers;
use super::soft::Soft;
use crate::store::records::ChunkRecord;
use crate::store::{Read, StoreError};

/// A copy of those parts of the cluster record. Each controller refreshes it before it decides.
#[derive(Debug, Default)]
pub(super) struct Restraint {
    holds: Vec<BackupHold>,
    paused: bool,
    pub recovering: bool,
    /// Whether [`Soft::is_halted`] was true at the last refresh.
    was_halted: bool,
}

impl Controllers {
    /// The current term, if this member leads and may delete and move replicas.
    pub(super) fn term_unless_halted(&self) -> Result<Option<u64>, StoreError> {
        let Some(mut soft) = self.soft() else {
            return Ok(None);
        };
        soft.refresh_restraint(&self.store().snapshot())?;
        Ok((!soft.is_halted()).then_some(soft.term))
    }
}

impl Soft {
    /// Reads the cluster record. When a restraint ends, all chunks are examined again.
    pub(super) fn refresh_restraint(&mut self, reader: &impl Read) -> Result<(), StoreError> {
        let cluster = reader.cluster_record()?;
        let recovering = cluster.is_recovering();
        let is_kept = |old: &BackupHold| cluster.holds.iter().any(|new| new.backup == old.backup);
        if !self.restraint.holds.iter().all(is_kept) {
            self.work.scan_chunks();
        }
        let has_recovered = self.restraint.recovering && !recovering;
        if has_recovered {
            self.adoption = Default::default();
        }
        self.restraint.recovering = recovering;
        self.restraint.paused = cluster.paused;
        self.restraint.holds = cluster.holds;
        let is_halted = self.is_halted();
        if has_recovered || (self.restraint.was_halted && !is_halted) {
            self.work.scan_chunks();
        }
        self.restraint.was_halted = is_halted;
        Ok(())
    }

    /// Whether deletion, repair, compaction and balancing must wait.
    pub(super) fn is_halted(&self) -> bool {
        self.restraint.paused || self.restraint.recovering || self.datanodes.ahead().is_some()
    }

    /// Whether only a backup needs the chunk.
    pub(super) fn is_held(&self, id: ChunkId, record: &ChunkRecord) -> bool {
        record.is_held(id, &self.restraint.holds)
    }
}
