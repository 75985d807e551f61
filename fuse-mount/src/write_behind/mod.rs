//! Holds the write-behind state of the directories that are delegated exclusively to this mount.
//!
//! The mount applies an operation in such a directory locally and at once, and flushes it later, in
//! order and in batches. Other clients cannot see the difference: one that needs the directory
//! waits for its return, and the mount flushes before it returns.
//!
//! - A *delegated directory* is one whose entries the mount knows in full and alone changes.
//! - An *exclusive inode* is one whose attributes the mount knows and alone changes: a delegated
//!   directory, an inode created in one, or an existing file adopted with its directory.
//! - A *pending operation* was applied locally and is not yet flushed. Its caller waits for the
//!   flush unless it is in the journal.
//!
//! An inode stays exclusive until it needs an operation that the mount cannot apply locally, such
//! as a link in an undelegated directory or a new ACL. The mount then flushes its
//! pending operations, and the namenodes are authoritative again. All this state depends on the
//! session that holds the delegations, and is void once that session ends. Only journaled
//! operations outlast it.

mod acls;
mod appends;
mod batch;
mod checks;
mod delegations;
mod dependence;
pub(crate) mod describe;

pub(crate) mod free_space;
mod holdback;
mod inodes;
mod log;
mod namespace;
mod policy;
pub(crate) mod replay;
mod rescue;
pub(crate) mod sender;
pub(crate) mod small_files;
mod stranded;
#[cfg(test)]
mod tests;
mod xattrs;

use cairn_protocol::messages::common::Caller;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;
use std::sync::atomic::AtomicUsize;
use std::sync::{Mutex, MutexGuard, PoisonError};

use cairn_client::Tenure;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Attributes;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

pub(crate) use self::acls::Acls;
use self::appends::Appends;
pub(crate) use self::batch::PendingOp;

pub(crate) use self::inodes::size_after;
pub(crate) use self::log::Blocker;
use self::log::Log;
pub(crate) use self::namespace::{LocalChange, LocalCreate, NewInode};
use self::policy::Policy;
use self::stranded::PendingNames;
use self::xattrs::Xattrs;
pub(crate) use self::xattrs::is_user_xattr;
use crate::inode::open_list::FlagWriter;

/// Whether the delegations are in use or being returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// Operations are applied locally.
    #[default]
    Active,
    /// Another client waits for a directory, or a limit is reached.
    Recalled,
    /// The log is being flushed for a return. Changes wait, and reads go on.
    Draining,
    /// The local state may be out of date, so reads wait too.
    Returning,
    /// The return is stuck, and only the effect of the pending operations is left of that state.
    Stranded,
}

/// The version of a locally created inode. The cluster's versions are log indexes, and larger.
const LOCAL_VERSION: u64 = 1;

/// A delegated directory.
#[derive(Debug, Default)]
struct Directory {
    /// All its entries.
    names: BTreeMap<Box<[u8]>, Dirent>,
    /// Sequence number of the last operation that changed the entries.
    step: u64,
    /// Counts the changes to the directory, whether applied locally or by the cluster.
    changes: u64,
    acls: Acls,
}

/// The inode that a name refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dirent {
    pub(crate) inode: InodeId,
    pub(crate) kind: i32,
}

/// An inode whose attributes this mount holds and alone changes.
#[derive(Clone, Debug)]
struct ExclusiveInode {
    attributes: Attributes,
    /// What it has inherited, if it was created locally.
    acls: Acls,
    /// Its other extended attributes, if it was created locally.
    xattrs: Xattrs,
    history: ContentHistory,
    /// Sequence number of its creation, or 0 if it was not created locally.
    created: u64,
    /// The parent directory of each of its names. Empty for a directory.
    directories: Vec<InodeId>,
    /// Sequence number of the last operation on it.
    step: u64,
}

impl ExclusiveInode {
    fn new(attributes: Attributes) -> Self {
        Self {
            attributes,
            acls: Acls::default(),
            xattrs: Xattrs::default(),
            history: ContentHistory::Untouched,
            created: 0,
            directories: Vec::new(),
            step: 0,
        }
    }
}

/// What the log has done to a file's content since the file became exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ContentHistory {
    Untouched,
    /// The last change is a truncation that new content may join.
    Emptied,
    /// It has had a commit, or a truncation that no content can join.
    Committed,
}

/// The identity under which the mount flushes operations, as confirmed by the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Actor {
    pub(crate) caller: Caller,
    /// The mount's token is bound to one user, as whom the cluster performs every operation.
    pub(crate) is_bound: bool,
    /// The token is about to end, after which pending operations could not be flushed.
    pub(crate) is_expiring: bool,
}

#[derive(Debug, Default)]
struct State {
    /// Most directories and exclusive inodes, and a quarter of the most names. Beyond that
    /// everything is returned.
    capacity: usize,
    /// Files that the delegations cover: no other client can use one without a recall.
    covered: HashSet<InodeId>,
    /// How often all delegations have been dropped.
    returns: u64,
    /// The identity for flushes. `None` while no flusher runs, and then no delegation is accepted.
    works: Option<Actor>,
    /// The holder of the delegations. Its session is 0 if there are none.
    tenure: Tenure,
    delegated: HashMap<InodeId, Directory>,
    /// The number of entries in all delegated directories.
    names: usize,
    /// Directories that a stranded mount no longer uses, and returns after its log is flushed.
    abandoned: BTreeSet<InodeId>,
    pending_names: PendingNames,
    own: HashMap<InodeId, ExclusiveInode>,
    /// Exclusive files that lost their last name while not open. Their data need not be committed.
    gone: HashSet<InodeId>,
    /// Those among them that were removed to make space, whose content the trash does not get.
    discarded: HashSet<InodeId>,
    log: Log,
    /// Inode numbers, and the session that has reserved them.
    reserved: (u64, Range<u64>),
    /// A lower bound of the cluster's time at an instant.
    clock: Option<(u64, Instant)>,
    latest_ns: u64,
    phase: Phase,
    /// Only a mount with a holder has one.
    crash_flags: Option<FlagWriter>,
    /// The name table has at least this many names.
    name_count: u32,
    appends: Appends,
    /// Directories that may be delegated to this session although the mount has no record of them.
    /// They must be returned.
    strays: BTreeSet<InodeId>,
    /// Until this time there may be strays whose inode numbers are unknown.
    unsure: Option<Instant>,
    /// Sequence number of the last operation on each non-exclusive inode.
    common: HashMap<InodeId, u64>,
    policy: Policy,
    used_at: Option<Instant>,
}

/// The mount's exclusive delegations, its exclusive inodes and its log of pending operations.
#[derive(Debug)]
pub(crate) struct WriteBehind {
    state: Mutex<State>,
    /// Wakes the flusher when there is something to flush.
    pub(crate) work: Notify,
    /// Ends the flusher's linger.
    pub(crate) hurry: Notify,
    /// The number of callers that wait for a flush.
    hurried: AtomicUsize,
    /// Notified when delegations or strays are to be returned.
    pub(crate) wanted_back: Notify,
    /// Operations up to this sequence number are flushed or have failed for good.
    flushed: watch::Sender<u64>,
    /// Notified when a flush, a return or an awaited group ends.
    pub(crate) settled: Notify,
}

/// Who is authoritative for the directory or inode of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Authority {
    /// The namenodes are.
    Cluster,
    /// This mount is, for as long as this holder keeps its delegations. It operates locally.
    Local(Tenure),
    /// This mount is, whatever its delegations, because it has pending operations on the inode.
    Pending,
    /// A return is in progress or the log is full or overdue. The caller retries shortly.
    Busy,
}

impl WriteBehind {
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            state: Mutex::new(State {
                capacity,
                ..State::default()
            }),
            work: Notify::new(),
            hurry: Notify::new(),
            hurried: AtomicUsize::new(0),
            wanted_back: Notify::new(),
            flushed: watch::Sender::new(0),
            settled: Notify::new(),
        }
    }

    // Every holder leaves the state consistent, so poisoning can be ignored.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the identity for flushes when the flusher starts, or clears it when the flusher stops.
    pub(crate) fn set_actor(&self, works: Option<Actor>) {
        let mut state = self.lock();
        if let Some(actor) = &works {
            state.note_ids(actor.caller.uid, actor.caller.gid);
        }
        state.works = works;
    }

    /// Whether the mount accepts delegations of new directories.
    pub(crate) fn accepts_delegations(&self) -> bool {
        let state = self.lock();
        state.can_flush() && state.phase == Phase::Active && !state.policy.is_paused()
    }

    /// Returns who is authoritative for an inode's entries or attributes. `changes` says that the
    /// caller is about to modify it.
    pub(crate) fn authority(&self, inode: InodeId, changes: bool) -> Authority {
        let state = self.lock();
        if state.tenure.session == 0 {
            return Authority::Cluster;
        }
        let known = state.knows(inode);
        if !known {
            return Authority::Cluster;
        }
        let takes_changes = || state.phase < Phase::Draining && state.log.accepts_changes();
        if state.phase == Phase::Returning || (changes && !takes_changes()) {
            return Authority::Busy;
        }
        match state.phase {
            Phase::Stranded => Authority::Pending,
            _ => Authority::Local(state.tenure),
        }
    }

    pub(crate) fn actor(&self) -> Option<Actor> {
        self.lock().works.clone()
    }
}

impl State {
    fn can_flush(&self) -> bool {
        self.works.as_ref().is_some_and(|it| !it.is_expiring)
    }

    fn knows(&self, inode: InodeId) -> bool {
        self.delegated.contains_key(&inode) || self.own.contains_key(&inode)
    }

    fn touch(&mut self) {
        self.used_at = Some(Instant::now());
        let files = self.own.len().max(self.covered.len());
        let inodes = files.max(self.appends.appended.len()) + self.delegated.len();
        if inodes > self.capacity || self.names > 4 * self.capacity {
            self.phase = self.phase.max(Phase::Recalled);
        }
    }

    /// Estimates the cluster's time. The result is never ahead of it, and never repeats.
    fn now(&mut self) -> u64 {
        let now = self.clock.map_or(0, |(stamp_ns, at)| {
            let since = u64::try_from(at.elapsed().as_nanos()).unwrap_or(u64::MAX);
            stamp_ns.saturating_add(since)
        });
        self.latest_ns = now.max(self.latest_ns + 1);
        self.latest_ns
    }

    fn set_clock(&mut self, stamp_ns: u64) {
        if self.now() < stamp_ns {
            self.clock = Some((stamp_ns, Instant::now()));
        }
    }
}
