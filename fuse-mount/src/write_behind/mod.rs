//! Directories whose names are this mount's alone: what is done in them is done here, at once, and told to the cluster later, in
//! order and many things at a time. Nobody can see the difference: whoever else needs such a directory waits until it is given back,
//! and that is after all has been told.
//!
//! | | |
//! |---|---|
//! | *delegated* | a directory whose names are all known here, and are changed by this mount alone |
//! | *own* | an inode whose attributes are known here, and are changed by this mount alone: what was made in a delegated directory, and such directories |
//! | *step* | something that was done here and is still to be told |
//!
//! An inode stays its own until something is done to it that is not done here (a name elsewhere, a lock, an attribute): then all steps are
//! told first, and it is an inode like any other. The session that the directories are delegated to is the condition of it all: if
//! it ends, nothing of this counts any more.

mod closed_files;
mod delegations;
pub(crate) mod describe;
mod errors;
pub(crate) mod free_space;
mod inodes;
mod log;
mod namespace;
mod policy;
pub(crate) mod small_files;
#[cfg(test)]
mod tests;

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

use self::closed_files::ClosedFiles;
use self::errors::Errors;
pub(crate) use self::inodes::size_after;
pub(crate) use self::log::{Batch, FlushError};
use self::log::{Log, PENDING_MAX};
pub(crate) use self::namespace::{LocalChange, LocalCreate, NewInode};
use self::policy::Policy;

/// Whether the delegations are in use or on their way back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// Operations are applied locally.
    #[default]
    Active,
    /// Another client waits for a directory, or a limit is reached.
    Recalled,
    /// The delegations are being returned. No new operation is applied locally.
    Returning,
}

/// Of own inodes. The cluster's are numbers of log entries, and larger.
const LOCAL_VERSION: u64 = 1;

/// A delegated directory.
#[derive(Debug, Default)]
struct Directory {
    /// All names in it.
    names: BTreeMap<Box<[u8]>, Dirent>,
    /// The last step that changed them.
    step: u64,
    /// Grows with every change of the directory, whoever made it.
    changes: u64,
}

/// What a name means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dirent {
    pub(crate) inode: InodeId,
    pub(crate) kind: i32,
}

/// An own inode.
#[derive(Clone, Debug)]
struct ExclusiveInode {
    attributes: Attributes,
    /// Bytes of it are committed: to read them the cluster must be asked.
    committed: bool,
    /// Made here, so that it has no extended attributes.
    made_here: bool,
    /// Of anything but a directory: where its names are, one for each.
    directories: Vec<InodeId>,
    /// The last step about it.
    step: u64,
}

/// In whose name things can be done here, as the cluster has shown.
#[derive(Clone, Debug, Default)]
pub(crate) struct Actor {
    pub(crate) caller: Caller,
    /// The mount's token stands for one user, in whose name the cluster does everything.
    pub(crate) is_bound: bool,
}

#[derive(Debug, Default)]
struct State {
    /// Most directories and exclusive inodes, and a quarter of the most names. Beyond that
    /// everything is returned.
    capacity: usize,
    /// Files that the delegations cover: no other client can use one without a recall.
    covered: HashSet<InodeId>,
    /// In whose name things are done here; nothing is delegated while there is nobody who tells.
    works: Option<Actor>,
    /// Session 0: nothing is delegated.
    tenure: Tenure,
    delegated: HashMap<InodeId, Directory>,
    /// Of all delegated directories.
    names: usize,
    own: HashMap<InodeId, ExclusiveInode>,
    /// Own files that lost their name here, and that nobody has open: what was written to them need not arrive.
    gone: HashSet<InodeId>,
    log: Log,
    /// Inode numbers, and the session that has reserved them.
    reserved: (u64, Range<u64>),
    /// The cluster's time at some instant, never later than that.
    clock: Option<(u64, Instant)>,
    latest_ns: u64,
    phase: Phase,
    errors: Errors,
    closed_files: ClosedFiles,
    /// Directories that may be delegated to this session without being known here: to be given back.
    strays: BTreeSet<InodeId>,
    /// Until then there may be strays of which not even the number is known.
    unsure: Option<Instant>,
    /// Last steps about inodes that are not own ones.
    common: HashMap<InodeId, u64>,
    policy: Policy,
    used_at: Option<Instant>,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct WriteBehind {
    state: Mutex<State>,
    /// There is something to tell.
    pub(crate) work: Notify,
    /// Somebody waits, or there is much to tell.
    pub(crate) hurry: Notify,
    /// Those who wait.
    hurried: AtomicUsize,
    /// There is something to give back.
    pub(crate) wanted_back: Notify,
    /// Steps up to this number are told, or never will be.
    flushed: watch::Sender<u64>,
    /// Woken when things have been given back.
    pub(crate) settled: Notify,
}

/// How an operation finds the directory or inode that it is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Authority {
    /// Not this mount's alone.
    Cluster,
    /// This mount's alone, as long as this holds: then things are done here.
    Local(Tenure),
    /// It is being given back, or too much waits: to be asked again in a moment.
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

    // Each holder leaves what it locks whole, so a poisoned lock is as good as any.
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// From now on there is somebody who tells, in this name, or nobody any more.
    pub(crate) fn set_actor(&self, works: Option<Actor>) {
        self.lock().works = works;
    }

    /// Whether directories that are made from now on may be delegated.
    pub(crate) fn accepts_delegations(&self) -> bool {
        let state = self.lock();
        state.works.is_some() && state.phase == Phase::Active
    }

    /// How things stand with an inode: as a directory, or by itself. `changes`: something is to be done to it.
    pub(crate) fn authority(&self, inode: InodeId, changes: bool) -> Authority {
        let state = self.lock();
        if state.tenure.session == 0 {
            return Authority::Cluster;
        }
        let known = state.knows(inode);
        if !known {
            return Authority::Cluster;
        }
        if state.phase == Phase::Returning || (changes && state.log.pending.len() >= PENDING_MAX) {
            return Authority::Busy;
        }
        Authority::Local(state.tenure)
    }

    pub(crate) fn actor(&self) -> Option<Actor> {
        self.lock().works.clone()
    }
}

impl State {
    fn knows(&self, inode: InodeId) -> bool {
        self.delegated.contains_key(&inode) || self.own.contains_key(&inode)
    }

    fn touch(&mut self) {
        self.used_at = Some(Instant::now());
        let inodes = self.own.len() + self.delegated.len();
        if inodes > self.capacity || self.names > 4 * self.capacity {
            self.phase = self.phase.max(Phase::Recalled);
        }
    }

    /// The cluster's time as far as it is known: not later than it really is, and never the same twice.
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
