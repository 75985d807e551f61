//! Decides which directories the mount requests exclusively.

use std::collections::HashMap;
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use tokio::time::Instant;

use super::{Phase, State, WriteBehind};

/// The recent activity on which requests for delegations are based.
#[derive(Debug, Default)]
pub(super) struct Policy {
    last_grant: Option<Grant>,
    /// Recent changes in directories that are not delegated: how many, and since when.
    worked_in: HashMap<InodeId, (u32, Instant)>,
    /// Directories that another client needed, and when.
    pub(super) contended: HashMap<InodeId, Instant>,
    paused_at: Option<Instant>,
}

impl Policy {
    pub(super) fn is_paused(&self) -> bool {
        self.paused_at.is_some_and(|it| it.elapsed() < PAUSED)
    }
}

/// How long the mount requests no directory after it was revoked for a lack of progress.
const PAUSED: Duration = Duration::from_secs(600);

/// The last request that was granted.
#[derive(Debug, Clone, Copy)]
struct Grant {
    /// The top-level directory that contains the delegated one.
    tree: InodeId,
    at: Instant,
    /// The log's sequence number at that time.
    seq: u64,
}

/// The mount requests a directory after this many changes in it within [`WORKED_IN`].
pub(super) const WORKED_IN_OFTEN: u32 = 3;

pub(super) const WORKED_IN: Duration = Duration::from_secs(10);

/// How long the mount does not request a directory that another client needed.
pub(super) const CONTENDED: Duration = Duration::from_secs(30);

/// Most directories in each of the policy's maps.
pub(super) const WORKED_IN_MAX: usize = 16_384;

impl WriteBehind {
    /// Counts a change by this mount to an entry of a directory that is not delegated. Returns
    /// whether a delegation is now worth requesting. `tree` is its top-level directory.
    pub(crate) fn note_change_in(&self, directory: InodeId, tree: InodeId) -> bool {
        let mut state = self.lock();
        let busy = state.phase != Phase::Active || state.strays.contains(&directory);
        if !state.can_flush() || busy || state.policy.is_paused() {
            return false;
        }
        let now = Instant::now();
        if let Some(&at) = state.policy.contended.get(&directory) {
            if now < at + CONTENDED {
                return false;
            }
            state.policy.contended.remove(&directory);
        }
        if state.policy.worked_in.len() >= WORKED_IN_MAX {
            state.policy.worked_in.clear();
        }
        // A program that works through a tree gets each directory at its first change.
        if let Some(grant) = state.policy.last_grant
            && grant.tree == tree
            && now < grant.at + WORKED_IN
            && state.log.last > grant.seq
        {
            return true;
        }
        let (count, since) = state.policy.worked_in.entry(directory).or_insert((0, now));
        if now > *since + WORKED_IN {
            (*count, *since) = (0, now);
        }
        *count += 1;
        let often = *count >= WORKED_IN_OFTEN;
        if often {
            state.policy.worked_in.remove(&directory);
        }
        often
    }

    /// Whether a directory may be requested before any change in it.
    pub(crate) fn may_request(&self, directory: InodeId) -> bool {
        let state = self.lock();
        state.phase == Phase::Active
            && !state.policy.is_paused()
            && !state.delegated.contains_key(&directory)
            && !state.strays.contains(&directory)
            && state
                .policy
                .contended
                .get(&directory)
                .is_none_or(|at| at.elapsed() >= CONTENDED)
    }

    /// Stops requesting directories for a while, so that other clients need not wait again.
    pub(crate) fn pause_requests(&self) {
        self.lock().policy.paused_at = Some(Instant::now());
    }

    /// How many changes this mount has made locally.
    pub(crate) fn change_count(&self) -> u64 {
        self.lock().log.last
    }

    /// Records that a request for a directory in `tree` was granted.
    pub(crate) fn note_grant(&self, tree: InodeId) {
        let mut state = self.lock();
        let (at, seq) = (Instant::now(), state.log.last);
        state.policy.last_grant = Some(Grant { tree, at, seq });
    }

    /// Records that a directory is unavailable, so that the mount does not request it again soon.
    pub(crate) fn contend(&self, directory: InodeId) {
        self.lock().contend([directory]);
    }
}

impl State {
    /// Records that another client uses these directories.
    pub(super) fn contend(&mut self, directories: impl IntoIterator<Item = InodeId>) {
        let now = Instant::now();
        for directory in directories {
            if self.policy.contended.len() >= WORKED_IN_MAX {
                self.policy.contended.clear();
            }
            self.policy.contended.insert(directory, now);
        }
    }
}
