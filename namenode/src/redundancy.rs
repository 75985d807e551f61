//! Whether a chunk is redundant enough: a pure function of its record and its replicas' states.
//!
//! Repair, deletion (I9), balancing, maintenance, `sync`, the status and fsck all ask here, so that
//! they cannot disagree. This file counts replicas; `margin` and `target` judge where they are.

mod margin;
mod target;

use cairn_protocol::ids::DatanodeId;
use cairn_protocol::messages::admin::DatanodeAdminState;

pub(crate) use self::margin::{Holding, Holdings, Margin};
pub(crate) use self::target::{Domains, Excess, Target};
use crate::store::records::ChunkRecord;

/// A datanode with its failure domains.
pub(crate) type Site = (DatanodeId, Place);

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
    /// Its datanode has missed heartbeats, but is not declared dead yet.
    pub is_silent: bool,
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
        self.standing == Standing::Good
            && self.admin == DatanodeAdminState::InService
            && !self.is_silent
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
}

impl Redundancy {
    /// Assesses a chunk whose listed replicas are in these conditions.
    pub fn of(record: &ChunkRecord, replicas: impl Iterator<Item = Condition>) -> Self {
        let mut sum = Self {
            wanted: record.replication as usize,
            ..Self::default()
        };
        for replica in replicas {
            sum.listed += 1;
            sum.live += usize::from(replica.is_live());
            sum.good += usize::from(replica.standing == Standing::Good);
            sum.staying += usize::from(replica.is_staying());
            sum.dependable += usize::from(replica.is_dependable());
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
}
