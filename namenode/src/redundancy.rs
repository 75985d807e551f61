//! Whether a chunk is redundant enough: a pure function of its record and its replicas' states.
//!
//! Repair, deletion (I9), balancing, `sync` and fsck all ask here, so that they cannot disagree.

use cairn_protocol::messages::admin::DatanodeAdminState;

use crate::store::records::ChunkRecord;

/// How far a listed replica can be relied on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It is verified, and its datanode is alive.
    Good,
    /// Its datanode may be alive, but has not confirmed its seal.
    Unconfirmed,
    /// Its datanode is dead, or its disk hangs.
    Away,
    /// It is corrupt, short or missing.
    Failed,
}

/// The failure domains of a datanode, as numbers that one leader assigns to their names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Place {
    pub rack: usize,
    pub host: usize,
}

impl Place {
    /// How many of `others` share its rack, and its host. Lower is better.
    pub fn crowding(self, others: &[Self]) -> (usize, usize) {
        let racks = others.iter().filter(|it| it.rack == self.rack);
        let hosts = others.iter().filter(|it| it.host == self.host);
        (racks.count(), hosts.count())
    }
}

/// What redundancy depends on, for one replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Condition {
    pub standing: Standing,
    pub admin: DatanodeAdminState,
    pub place: Place,
}

impl Condition {
    /// Whether a reader may find it intact.
    pub fn is_live(&self) -> bool {
        matches!(self.standing, Standing::Good | Standing::Unconfirmed)
    }

    /// Whether its datanode is being removed from the cluster.
    pub fn is_leaving(&self) -> bool {
        matches!(
            self.admin,
            DatanodeAdminState::Decommissioning | DatanodeAdminState::Decommissioned
        )
    }

    /// Whether it needs no replacement. Only such a replica counts for its rack.
    pub fn is_staying(&self) -> bool {
        match self.standing {
            Standing::Good | Standing::Unconfirmed => !self.is_leaving(),
            Standing::Away => self.admin == DatanodeAdminState::Maintenance,
            Standing::Failed => false,
        }
    }

    /// Whether it may justify the removal of another replica (I9).
    pub fn is_dependable(&self) -> bool {
        self.standing == Standing::Good && self.admin == DatanodeAdminState::InService
    }
}

/// The redundancy of one chunk.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Redundancy {
    wanted: usize,
    listed: usize,
    live: usize,
    good: usize,
    staying: usize,
    dependable: usize,
    racks: usize,
}

impl Redundancy {
    /// Assesses a chunk whose listed replicas are in these conditions.
    pub fn of(record: &ChunkRecord, replicas: impl Iterator<Item = Condition> + Clone) -> Self {
        let mut sum = Self {
            wanted: record.replication as usize,
            ..Self::default()
        };
        for (index, replica) in replicas.clone().enumerate() {
            sum.listed += 1;
            sum.live += usize::from(replica.is_live());
            sum.good += usize::from(replica.standing == Standing::Good);
            sum.staying += usize::from(replica.is_staying());
            sum.dependable += usize::from(replica.is_dependable());
            let mut earlier = replicas.clone().take(index).filter(Condition::is_staying);
            let is_new_rack = !earlier.any(|it| it.place.rack == replica.place.rack);
            sum.racks += usize::from(replica.is_staying() && is_new_rack);
        }
        sum
    }

    /// The number of replicas that a reader may find intact.
    pub fn live(&self) -> usize {
        self.live
    }

    /// Whether a reader may find all of its bytes.
    pub fn is_readable(&self) -> bool {
        self.live > 0
    }

    /// Whether verified replicas hold all of its bytes.
    pub fn is_repairable(&self) -> bool {
        self.good > 0
    }

    /// Whether it would still be repairable after the loss of any one replica.
    pub fn survives_loss(&self) -> bool {
        self.good > 1
    }

    /// How many live replicas it lacks.
    pub fn deficit(&self) -> usize {
        self.wanted.saturating_sub(self.live)
    }

    /// How many copies must be made, including replacements for replicas that are leaving.
    pub fn missing(&self) -> usize {
        self.wanted.saturating_sub(self.staying)
    }

    /// How many dependable replicas it can spare; `None` if no good replica may be deleted (I9).
    pub fn surplus(&self) -> Option<usize> {
        let surplus = self.dependable.checked_sub(self.wanted);
        surplus.filter(|_| self.wanted > 0)
    }

    /// Whether its record lists fewer replicas than the policy wants.
    pub fn lists_too_few(&self) -> bool {
        self.listed < self.wanted
    }

    /// Whether its record lists more replicas than the policy wants.
    pub fn lists_too_many(&self) -> bool {
        self.listed > self.wanted
    }

    /// Whether it has exactly the wanted replicas, all dependable, so that one of them may move.
    pub fn is_exact(&self) -> bool {
        self.surplus() == Some(0) && !self.lists_too_many()
    }

    /// Whether it has enough replicas, but in fewer racks than a cluster of `rack_count` allows.
    pub fn is_misplaced(&self, rack_count: usize) -> bool {
        self.missing() == 0 && self.racks < self.wanted.min(rack_count)
    }
}

#[cfg(test)]
mod tests {
    use super::{ChunkRecord, Condition, DatanodeAdminState as Admin, Place, Redundancy, Standing};

    fn assess(replicas: &[(usize, Standing, Admin)]) -> Redundancy {
        let record = ChunkRecord {
            replication: 2,
            ..ChunkRecord::default()
        };
        let conditions = replicas.iter().map(|&(rack, standing, admin)| Condition {
            standing,
            admin,
            place: Place { rack, host: 0 },
        });
        Redundancy::of(&record, conditions)
    }

    #[test]
    fn only_a_replica_that_stays_counts_for_its_rack() {
        let good = (1, Standing::Good, Admin::InService);
        for (standing, admin, is_misplaced) in [
            (Standing::Good, Admin::InService, false),
            (Standing::Away, Admin::Maintenance, false),
            (Standing::Good, Admin::Decommissioning, true),
            (Standing::Away, Admin::InService, true),
            (Standing::Failed, Admin::InService, true),
        ] {
            let redundancy = assess(&[(2, standing, admin), good, good]);
            assert_eq!(redundancy.is_misplaced(5), is_misplaced);
            assert!(!redundancy.is_misplaced(1));
        }
        assert!(!assess(&[good]).is_misplaced(2), "it is under-replicated");
    }
}
