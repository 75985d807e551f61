//! Tracks the locks that this mount grants locally, under a cluster lock on the whole file.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::lock::{LockMode, LockSpace};

use super::owners::{LockCall, Owner};

/// Most locks on one file. A request for more goes to the cluster, which enforces its own limits.
const LOCKS_MAX: usize = 64;

/// The lock tables of all such files. An entry is added, removed or given a lock only while its
/// turn is held.
#[derive(Debug, Default)]
pub(crate) struct LocalLocks(Mutex<BTreeMap<(InodeId, LockSpace), LockTable>>);

/// The locks on one file. The ranges of one owner do not overlap.
#[derive(Clone, Debug, Default)]
pub(crate) struct LockTable {
    pub(crate) locks: Vec<LockCall>,
    /// Some of the locks may be in the cluster too, so no request is decided locally any more.
    pub(crate) is_publishing: bool,
    /// A lock was requested since the keeper's last sweep.
    is_active: bool,
}

impl LockTable {
    /// Returns the first lock of another owner that conflicts with this one.
    pub(crate) fn conflict(&self, call: &LockCall) -> Option<LockCall> {
        let forbids = |held: &&LockCall| {
            let excludes = match call.mode {
                LockMode::Unlocked => false,
                LockMode::Read => held.mode == LockMode::Write,
                LockMode::Write => true,
            };
            excludes && held.owner != call.owner && held.overlaps(call)
        };
        self.locks
            .iter()
            .filter(forbids)
            .min_by_key(|held| held.start)
            .copied()
    }

    /// Whether the call releases or downgrades a part of its owner's write locks.
    pub(crate) fn ends_write_lock(&self, call: &LockCall) -> bool {
        let is_written = |held: &LockCall| {
            held.owner == call.owner && held.mode == LockMode::Write && held.overlaps(call)
        };
        call.mode != LockMode::Write && self.locks.iter().any(is_written)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.locks.len() >= LOCKS_MAX
    }

    /// Gives the owner this mode over the range, splitting and merging its locks as `fcntl` does.
    pub(crate) fn set(&mut self, mut call: LockCall) {
        self.is_active = true;
        let (start, end) = (call.start, call.end);
        let touches = |held: &LockCall| {
            held.start <= end.saturating_add(1) && start <= held.end.saturating_add(1)
        };
        let owner = call.owner;
        let neighbours: Vec<_> = self
            .locks
            .extract_if(.., |it| it.owner == owner && touches(it))
            .collect();
        for held in neighbours {
            if held.mode == call.mode {
                (call.start, call.end) = (call.start.min(held.start), call.end.max(held.end));
                continue;
            }
            if held.start < start {
                self.locks.push(LockCall {
                    end: held.end.min(start - 1),
                    ..held
                });
            }
            if held.end > end {
                self.locks.push(LockCall {
                    start: held.start.max(end + 1),
                    ..held
                });
            }
        }
        if call.mode != LockMode::Unlocked {
            self.locks.push(call);
        }
    }
}

impl LocalLocks {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(InodeId, LockSpace), LockTable>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn begin(&self, inode: InodeId, space: LockSpace) {
        self.lock().entry((inode, space)).or_default();
    }

    pub(crate) fn end(&self, inode: InodeId, space: LockSpace) {
        self.lock().remove(&(inode, space));
    }

    /// Runs `work` on a file's table, if the file has one.
    pub(crate) fn with<T>(
        &self,
        inode: InodeId,
        space: LockSpace,
        work: impl FnOnce(&mut LockTable) -> T,
    ) -> Option<T> {
        self.lock().get_mut(&(inode, space)).map(work)
    }

    pub(crate) fn has_file(&self, inode: InodeId) -> bool {
        let tables = self.lock();
        [LockSpace::Posix, LockSpace::Flock]
            .iter()
            .any(|&space| tables.contains_key(&(inode, space)))
    }

    /// Removes the locks for whose owner and file handle `ends` is true.
    pub(crate) fn release(&self, inode: InodeId, ends: impl Fn(Owner, u64) -> bool) {
        for space in [LockSpace::Posix, LockSpace::Flock] {
            self.with(inode, space, |table| {
                table.locks.retain(|it| !ends((space, it.owner), it.handle))
            });
        }
    }

    pub(crate) fn files(&self) -> Vec<InodeId> {
        self.lock().keys().map(|&(inode, _)| inode).collect()
    }

    /// The files on which no lock was requested since the last call.
    pub(crate) fn take_idle(&self) -> Vec<InodeId> {
        let mut tables = self.lock();
        let idle = tables
            .iter_mut()
            .filter_map(|(key, table)| (!std::mem::take(&mut table.is_active)).then_some(key.0));
        idle.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{InodeId, LockCall, LockMode, LockSpace, LockTable};

    const BYTES: u64 = 12;

    /// Compares the table with one mode for each owner and byte, over seeded random calls.
    #[test]
    fn the_table_agrees_with_a_model_of_single_bytes() {
        let mut seed = 7_u64;
        let mut draw = |bound: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) % bound
        };
        let mut table = LockTable::default();
        let mut model = [[LockMode::Unlocked; BYTES as usize]; 2];
        for _ in 0..5000 {
            let (owner, start) = (draw(2), draw(BYTES));
            let end = start + draw(BYTES - start);
            let mode = [LockMode::Unlocked, LockMode::Read, LockMode::Write][draw(3) as usize];
            let call = LockCall {
                inode: InodeId(2),
                handle: 1,
                owner,
                space: LockSpace::Posix,
                mode,
                start,
                end,
                pid: 1,
            };
            let range = start as usize..=end as usize;
            let forbids = |held: &LockMode| {
                let both = [*held, mode];
                both.contains(&LockMode::Write) && !both.contains(&LockMode::Unlocked)
            };
            let conflicts = model[1 - owner as usize][range.clone()].iter().any(forbids);
            assert_eq!(table.conflict(&call).is_some(), conflicts);
            if !conflicts {
                table.set(call);
                model[owner as usize][range].fill(mode);
            }
            let runs = model.iter().flat_map(|bytes| bytes.chunk_by(|a, b| a == b));
            assert_eq!(
                table.locks.len(),
                runs.filter(|run| run[0] != LockMode::Unlocked).count()
            );
            for held in &table.locks {
                let bytes = &model[held.owner as usize][held.start as usize..=held.end as usize];
                assert!(bytes.iter().all(|mode| *mode == held.mode));
            }
        }
    }
}
