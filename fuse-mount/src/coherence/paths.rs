//! Decides when a call by path fails with `ESTALE`, so that the kernel resolves the path again (ADR 55).
//!
//! The kernel retries only once, on the same thread, so the retry must never fail in that way. It
//! does not mark a retry. Instead the mount answers that thread's lookups with current names that
//! the kernel does not cache, and no call that uses such a name needs a retry.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_protocol::ids::InodeId;
use tokio::time::Instant;

use crate::caller::Thread;
use crate::inode::place_hash;

/// How long after a change a call may arrive whose path was resolved before it.
const WALK_WITHIN: Duration = Duration::from_secs(2);
/// The longest pause between two requests of a retry.
const RETRY_WITHIN: Duration = Duration::from_secs(5);
/// A lookup that takes longer has waited for the cluster, and does not count towards that.
const SLOW_LOOKUP: Duration = Duration::from_millis(100);

/// Stands for all threads outside the mount's PID namespace.
pub(crate) const ANY_THREAD: Thread = Thread(0);

/// The lock is held briefly, and no other is taken under it.
#[derive(Debug, Default)]
pub(crate) struct StalePaths(Mutex<State>);

/// Each value is the time at which the entry expires.
#[derive(Debug, Default)]
struct State {
    /// Inodes that have lost a name which the kernel may have cached.
    moved: BTreeMap<InodeId, Instant>,
    /// Each directory among them, with a parent and a name that it has lost.
    old_places: BTreeMap<(InodeId, InodeId, Box<[u8]>), Instant>,
    /// Each of those directories, with a thread that has looked it up since it moved.
    walked: BTreeMap<(InodeId, Thread), Instant>,
    /// Inodes that a lookup has found under another name.
    new_names: BTreeMap<InodeId, NewName>,
    retrying: BTreeMap<Thread, Instant>,
    /// The files that a retry may have found.
    found: BTreeMap<(InodeId, Thread), Instant>,
    /// The [`place_hash`] of a name that a retry did not find. Only its creation can follow.
    missed: BTreeMap<Thread, u32>,
    next_expiry: Option<Instant>,
}

impl State {
    fn old_places(&self, directory: InodeId) -> impl Iterator<Item = (InodeId, &[u8])> {
        let first = (directory, InodeId(0), Box::<[u8]>::default());
        let places = self.old_places.range(first..).map(|(place, _)| place);
        places
            .take_while(move |it| it.0 == directory)
            .map(|(_, parent, name)| (*parent, &name[..]))
    }

    fn has_old_place(&self, directory: InodeId) -> bool {
        self.old_places(directory).next().is_some()
    }
}

#[derive(Debug)]
struct NewName {
    place_hash: u32,
    /// The move is at or before this log index.
    index: u64,
    until: Instant,
}

impl StalePaths {
    fn lock(&self) -> MutexGuard<'_, State> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_empty = state.moved.is_empty()
            && state.new_names.is_empty()
            && state.retrying.is_empty()
            && state.found.is_empty();
        if !is_empty && state.next_expiry.is_none_or(|it| it <= Instant::now()) {
            let now = Instant::now();
            state.moved.retain(|_, until| now < *until);
            state.old_places.retain(|_, until| now < *until);
            let mut walked = std::mem::take(&mut state.walked);
            walked.retain(|&(directory, _), until| now < *until && state.has_old_place(directory));
            state.walked = walked;
            state.new_names.retain(|_, it| now < it.until);
            state.retrying.retain(|_, until| now < *until);
            state.found.retain(|_, until| now < *until);
            let State {
                missed, retrying, ..
            } = &mut *state;
            missed.retain(|thread, _| retrying.contains_key(thread));
            state.next_expiry = Some(now + WALK_WITHIN / 4);
        }
        state
    }

    pub(crate) fn note_moved(&self, inode: InodeId) {
        self.lock()
            .moved
            .insert(inode, Instant::now() + WALK_WITHIN);
    }

    /// Like [`Self::note_moved`], and keeps the name that a directory has lost.
    pub(crate) fn note_moved_from(&self, directory: InodeId, parent: InodeId, name: &[u8]) {
        let (mut state, until) = (self.lock(), Instant::now() + WALK_WITHIN);
        state.moved.insert(directory, until);
        state
            .old_places
            .insert((directory, parent, name.into()), until);
    }

    /// The parents and names through which a stale path may lead a thread to a directory.
    pub(crate) fn old_places(
        &self,
        thread: Thread,
        directory: InodeId,
    ) -> Vec<(InodeId, Box<[u8]>)> {
        let state = self.lock();
        if state.walked.contains_key(&(directory, thread)) {
            return Vec::new();
        }
        let places = state.old_places(directory);
        places.map(|(parent, name)| (parent, name.into())).collect()
    }

    /// Records that a thread's lookup has found an inode. If that is a directory which has just moved,
    /// the kernel replaces its old name with one that it may not cache. So the thread cannot reach the
    /// directory by a stale name any more.
    pub(crate) fn note_walked(&self, thread: Thread, inode: InodeId) {
        let mut state = self.lock();
        if thread != ANY_THREAD && state.has_old_place(inode) {
            let until = Instant::now() + WALK_WITHIN;
            state.walked.insert((inode, thread), until);
        }
    }

    /// Records that an inode got a name at or before this log index. Returns the earliest such index
    /// that is known.
    pub(crate) fn note_new_name(&self, inode: InodeId, place_hash: u32, index: u64) -> u64 {
        let (mut state, until) = (self.lock(), Instant::now() + WALK_WITHIN);
        if let Some(known) = state.new_names.get(&inode)
            && known.place_hash == place_hash
        {
            return known.index;
        }
        let name = NewName {
            place_hash,
            index,
            until,
        };
        state.new_names.insert(inode, name);
        index
    }

    /// Records that the kernel has got this name of an inode, which outdates the index of another.
    pub(crate) fn note_name(&self, inode: InodeId, place_hash: u32) {
        let names = &mut self.lock().new_names;
        if names
            .get(&inode)
            .is_some_and(|it| it.place_hash != place_hash)
        {
            names.remove(&inode);
        }
    }

    /// Records that this mount has moved or replaced the inode that had this name.
    pub(crate) fn note_own_rename(&self, place_hash: u32) {
        self.lock()
            .new_names
            .retain(|_, it| it.place_hash != place_hash);
    }

    pub(crate) fn has_new_name(&self, inode: InodeId) -> bool {
        self.lock().new_names.contains_key(&inode)
    }

    /// Whether a path through any of these inodes may be out of date.
    pub(crate) fn has_moved(&self, mut inodes: impl Iterator<Item = InodeId>) -> bool {
        let is_empty = self.lock().moved.is_empty();
        !is_empty && inodes.any(|it| self.lock().moved.contains_key(&it))
    }

    pub(crate) fn is_retrying(&self, thread: Thread) -> bool {
        self.lock().retrying.contains_key(&thread)
    }

    /// Whether a lookup belongs to a retry.
    pub(crate) fn continues_retry(&self, thread: Thread, parent: InodeId, name: &[u8]) -> bool {
        let mut state = self.lock();
        if state
            .missed
            .remove(&thread)
            .is_some_and(|it| it != place_hash(parent, name))
        {
            state.retrying.remove(&thread);
        }
        state.retrying.contains_key(&thread)
    }

    pub(crate) fn note_missed(&self, thread: Thread, parent: InodeId, name: &[u8]) {
        if thread != ANY_THREAD {
            self.lock().missed.insert(thread, place_hash(parent, name));
        }
    }

    /// Whether an open belongs to a retry, which cannot have taken the file from the kernel's cache.
    pub(crate) fn is_retry_of(&self, thread: Thread, file: InodeId) -> bool {
        let state = self.lock();
        state.retrying.contains_key(&thread) && state.found.contains_key(&(file, thread))
    }

    /// Whether a call with a stale directory in its path may fail. Its retry then begins.
    pub(crate) fn refuse_path(&self, thread: Thread) -> bool {
        let retrying = &mut self.lock().retrying;
        !retrying.contains_key(&thread)
            && retrying
                .insert(thread, Instant::now() + RETRY_WITHIN)
                .is_none()
    }

    /// Whether a call on a file that has lost its name may fail. Its retry then begins, which may
    /// reach the same file without a lookup, as through `/proc/self/fd`.
    pub(crate) fn refuse_file(&self, thread: Thread, file: InodeId) -> bool {
        let (mut state, until) = (self.lock(), Instant::now() + RETRY_WITHIN);
        let is_first = !state.found.contains_key(&(file, thread));
        if is_first {
            state.found.insert((file, thread), until);
            state.missed.remove(&thread);
            state.retrying.insert(thread, until);
        }
        is_first
    }

    /// Records a request of a retry, which began at `began` and may have found a file.
    pub(crate) fn note_retry(&self, thread: Thread, began: Instant, file: Option<InodeId>) {
        let (mut state, until) = (self.lock(), Instant::now() + RETRY_WITHIN);
        state.found.extend(file.map(|it| ((it, thread), until)));
        if began.elapsed() > SLOW_LOOKUP {
            state.retrying.insert(thread, until);
        }
    }

    /// Whether the kernel may cache a name of this inode that a thread has looked up.
    pub(crate) fn is_cacheable(&self, thread: Thread, inode: InodeId) -> bool {
        (thread == ANY_THREAD || !self.is_retrying(thread))
            && !self.is_found(inode)
            && !self.lock().has_old_place(inode)
    }

    /// Whether a retry may have found this file.
    pub(crate) fn is_found(&self, inode: InodeId) -> bool {
        let threads = (inode, Thread(0))..=(inode, Thread(u32::MAX));
        self.lock().found.range(threads).next().is_some()
    }

    /// Records that a call has got past its path.
    pub(crate) fn end_retry(&self, thread: Thread) {
        if thread != ANY_THREAD {
            let mut state = self.lock();
            if state.retrying.remove(&thread).is_some() {
                state.found.retain(|&(_, finder), _| finder != thread);
            }
            state.missed.remove(&thread);
        }
    }
}
