//! Decides which directories the mount requests exclusively.

use std::collections::HashMap;
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use tokio::time::Instant;

use super::{Phase, WriteBehind};

/// The recent activity on which requests for delegations are based.
#[derive(Debug, Default)]
pub(super) struct Policy {
    last_grant: Option<Grant>,
    /// Recent changes in directories that are not delegated: how many, and since when.
    worked_in: HashMap<InodeId, (u32, Instant)>,
    pub(super) contended: HashMap<InodeId, Contention>,
    paused_at: Option<Instant>,
}

impl Policy {
    pub(super) fn is_paused(&self) -> bool {
        self.paused_at.is_some_and(|it| it.elapsed() < PAUSED)
    }

    /// Records that the mount waits before it requests a directory again.
    fn contention(&mut self, directory: InodeId) -> &mut Contention {
        if self.contended.len() >= WORKED_IN_MAX && !self.contended.contains_key(&directory) {
            self.contended.clear();
        }
        let at = Instant::now();
        let contention = self.contended.entry(directory).or_insert(Contention {
            at,
            changes: 0,
            changes_min: 0,
            backoff: BACKOFF_MIN,
            granted_at: None,
        });
        contention.at = at;
        contention
    }

    /// Records that another client needs a delegated directory. The leader repeats a recall, and
    /// only the first one counts.
    pub(super) fn note_recall(&mut self, directory: InodeId) {
        let contention = self.contention(directory);
        if let Some(granted_at) = contention.granted_at.take() {
            contention.backoff = match granted_at.elapsed() < QUICK_RECALL {
                true => contention.backoff.saturating_mul(2),
                false => BACKOFF_MIN,
            };
        }
        (contention.changes, contention.changes_min) = (0, contention.backoff);
    }

    /// Begins to count this mount's changes in a directory anew.
    pub(super) fn forget_changes(&mut self, directory: InodeId) {
        if let Some(contention) = self.contended.get_mut(&directory) {
            contention.changes = 0;
        }
    }

    pub(super) fn note_adoption(&mut self, directory: InodeId) {
        if let Some(contention) = self.contended.get_mut(&directory) {
            (contention.changes, contention.granted_at) = (0, Some(Instant::now()));
        }
    }

    /// The directories that were recalled or refused, and have not been granted since.
    pub(super) fn recalled(&self) -> impl Iterator<Item = InodeId> {
        let waiting = self.contended.iter();
        waiting.filter_map(|(&directory, it)| it.granted_at.is_none().then_some(directory))
    }
}

/// A directory that was recalled or refused. The mount requests it again after [`CONTENDED`], or
/// after `changes_min` changes.
#[derive(Debug)]
pub(super) struct Contention {
    at: Instant,
    /// This mount's changes in the cluster that no change by another client has followed.
    changes: u32,
    changes_min: u32,
    /// The `changes_min` after a recall. It doubles with each quick one, so that busy clients do
    /// not pass a directory back and forth.
    backoff: u32,
    granted_at: Option<Instant>,
}

const BACKOFF_MIN: u32 = 32;

/// A recall within this time of the grant is quick.
pub(super) const QUICK_RECALL: Duration = Duration::from_secs(1);

/// Most names in a directory that the mount loads at its first request.
const NAMES_AT_ONCE: u64 = 20_000;

/// A change in the cluster costs about as much as listing this many names.
const NAMES_PER_CHANGE: u64 = 512;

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

/// The longest wait before the mount requests a directory that was recalled or refused.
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
        if let Some(contention) = state.policy.contended.get_mut(&directory) {
            contention.changes = contention.changes.saturating_add(1);
            if contention.changes >= contention.changes_min {
                return true;
            } else if now < contention.at + CONTENDED {
                return false;
            }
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
                .is_none_or(|it| it.at.elapsed() >= CONTENDED)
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
        self.lock().policy.contention(directory).changes_min = u32::MAX;
    }

    /// Records that the leader declined a directory for now. That counts like a quick recall.
    pub(crate) fn back_off(&self, directory: InodeId) {
        let mut state = self.lock();
        state.policy.contention(directory).granted_at = Some(Instant::now());
        state.policy.note_recall(directory);
    }

    /// Whether the names of a directory are worth loading. Those of a large one are once the changes
    /// that the mount has made there alone have cost as much. Otherwise the next request waits for that.
    pub(crate) fn admit_names(&self, directory: InodeId, name_count: u64) -> bool {
        if name_count <= NAMES_AT_ONCE {
            return true;
        }
        let mut state = self.lock();
        // A directory that filled the cache would be returned at once.
        let fits = name_count <= state.capacity as u64 / 2;
        let cost = u32::try_from(name_count / NAMES_PER_CHANGE).ok();
        let contention = state.policy.contention(directory);
        contention.changes_min = cost.filter(|_| fits).unwrap_or(u32::MAX);
        contention.changes >= contention.changes_min
    }

    /// Records that the names of a directory were loaded in vain.
    pub(crate) fn note_wasted_load(&self, directory: InodeId) {
        self.lock().policy.forget_changes(directory);
    }
}
