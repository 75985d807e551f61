//! What an operation knows beside the state and its own message: when, who, and in which session.

use std::collections::BTreeSet;
use std::sync::Arc;

use cairn_protocol::ids::{InodeId, SessionId};
use cairn_protocol::messages::common::Caller;
use cairn_protocol::messages::journal::JournalBatch;
use cairn_protocol::messages::trash::DeletionOrigin;

/// When a command happens, the same on every namenode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The batch's time, never before an earlier batch's; ns since 1970.
    pub time_ns: u64,
    /// Index of the log entry.
    pub index: u64,
    /// When it is said to have been done: the time that inodes get. The batch's time, or before it for what a client did by itself;
    /// what is kept for a while is kept from the batch's time on.
    pub at_ns: u64,
    /// The feature level at the start of the batch.
    pub level: u32,
}

impl Stamp {
    /// The batch's time, in ms since 1970.
    pub fn time_ms(self) -> u64 {
        self.time_ns / 1_000_000
    }
}

/// The circumstances of one command.
#[derive(Clone, Debug)]
pub struct Context {
    /// When.
    pub stamp: Stamp,
    /// Who.
    pub caller: Caller,
    /// In which session; 0 for the leader's own commands.
    pub session: SessionId,
    /// The session that sent the command and wrote its data. It differs in the replay of a journal.
    pub sender: SessionId,
    /// Set if steps of a WriteBehind are in a journal.
    pub journal: Option<Arc<JournalBatch>>,
    /// The number that a new inode gets; the next of the cluster without one.
    pub inode: Option<InodeId>,
    /// What needs more room fails.
    pub no_growth: bool,
    /// The only tree that may be removed, if the leader has checked one.
    pub checked_inode: Option<InodeId>,
    /// The entry of the log up to which that check has seen what was moved into the tree.
    pub checked_index: Option<u64>,
    /// Most extents that several operations may touch together.
    pub extents_max: Option<u64>,
    /// The writes of a WriteBehind count towards that; false in logs of older software.
    pub counts_writes: bool,
    /// New inodes get the group of their directory.
    pub inherits_group: bool,
    /// A new file that replaces another gets that file's permissions.
    pub keeps_access: bool,
    /// Deleted and replaced names do not go to the trash.
    pub skips_trash: bool,
    /// The origin of the deletions of each step.
    pub origins: Arc<[DeletionOrigin]>,
    /// The index of the running step of a WriteBehind; else 0.
    pub step_index: usize,
    /// A change of content fails rather than end a lease.
    pub respects_leases: bool,
    /// The only directories that may change, if the leader has restricted them.
    pub clearance: Option<Arc<BTreeSet<u64>>>,
}

impl Context {
    /// Whether HDFS's rules on permissions replace those of POSIX.
    pub fn has_hdfs_permissions(&self) -> bool {
        self.inherits_group && self.stamp.level >= cairn_protocol::level::HADOOP
    }

    /// The leader's own commands act as the superuser, in no session.
    pub(super) fn internal(stamp: Stamp) -> Self {
        Self {
            stamp,
            caller: Caller::default(),
            session: SessionId(0),
            sender: SessionId(0),
            journal: None,
            inode: None,
            no_growth: false,
            checked_inode: None,
            checked_index: None,
            extents_max: None,
            counts_writes: false,
            inherits_group: false,
            keeps_access: false,
            skips_trash: false,
            origins: Arc::default(),
            step_index: 0,
            respects_leases: false,
            clearance: None,
        }
    }
}
