//! Grant, recall and return of exclusive delegations.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use cairn_client::Tenure;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Attributes;
use futures::StreamExt;
use tokio::time::Instant;

use super::log::FlushError;
use super::{Directory, Dirent, ExclusiveInode, Phase, State, WriteBehind, describe};

/// So long after a change of unknown outcome there may be strays.
pub(super) const UNSURE: Duration = Duration::from_secs(600);

/// Strays that are given back at once.
pub(super) const STRAYS_MAX: usize = 1024;

impl WriteBehind {
    /// A directory was made and delegated in this session: it is empty. False if it is not kept: then it is to be given back.
    pub(crate) fn begin(&self, tenure: Tenure, made: &Attributes) -> bool {
        self.adopt(tenure, made, BTreeMap::new())
    }

    /// A directory is delegated in this session, and has these names. False if it is not kept: then it is to be given back.
    pub(crate) fn adopt(
        &self,
        tenure: Tenure,
        made: &Attributes,
        names: BTreeMap<Box<[u8]>, Dirent>,
    ) -> bool {
        let mut state = self.lock();
        // Numbers of sessions grow.
        if state.works.is_none()
            || state.phase == Phase::Returning
            || tenure.session < state.tenure.session
        {
            return false;
        }
        if state.tenure.session != tenure.session {
            let former = state.tenure.session;
            if former != 0 {
                drop(state);
                self.end(former);
                state = self.lock();
                if state.tenure.session != 0 {
                    return false;
                }
            }
            state.tenure = tenure;
        }
        if state.tenure != tenure {
            // What is known here is to be given back first.
            return false;
        }
        if state.strays.contains(&InodeId(made.inode)) {
            // It is just being given back.
            return false;
        }
        state.set_clock(made.ctime_ns);
        let own = ExclusiveInode {
            attributes: made.clone(),
            committed: false,
            made_here: false,
            directories: Vec::new(),
            step: 0,
        };
        state.own.insert(InodeId(made.inode), own);
        let directory = Directory {
            names,
            step: state.log.last,
            changes: 0,
        };
        state.insert(InodeId(made.inode), directory);
        let last = state.log.last;
        state.policy.last_grant = Some((Instant::now(), last));
        state.touch();
        true
    }

    /// Somebody else waits for one of these inodes, if it is a delegated directory; true if any is.
    pub(crate) fn note_recalls(&self, inodes: &BTreeSet<InodeId>) -> bool {
        let mut state = self.lock();
        if state.unsure.is_some_and(|until| Instant::now() < until) {
            // Whatever others have "changed" may be one of them. To give back what one has not got does no harm.
            let strange: Vec<InodeId> = inodes
                .iter()
                .copied()
                .filter(|inode| !state.delegated.contains_key(inode))
                .take(STRAYS_MAX.saturating_sub(state.strays.len()))
                .collect();
            state.strays.extend(strange);
            self.wanted_back.notify_one();
        }
        if state.tenure.session == 0 {
            return false;
        }
        let wanted: Vec<InodeId> = inodes
            .iter()
            .copied()
            .filter(|inode| state.delegated.contains_key(inode))
            .collect();
        state.contend(wanted.iter().copied());
        let wanted = !wanted.is_empty();
        if wanted {
            state.phase = state.phase.max(Phase::Recalled);
            drop(state);
            self.wanted_back.notify_one();
        }
        wanted
    }

    /// Everything is to be given back; false if that is done.
    pub(crate) fn request_return(&self) -> bool {
        let mut state = self.lock();
        let any = state.tenure.session != 0;
        if any {
            state.phase = state.phase.max(Phase::Recalled);
            drop(state);
            self.wanted_back.notify_one();
        }
        any
    }

    /// To whom something is delegated; to session 0 if nothing is.
    pub(crate) fn tenure(&self) -> Tenure {
        self.lock().tenure
    }

    /// The session that something is delegated to; 0 if nothing is.
    pub(crate) fn session(&self) -> u64 {
        self.lock().tenure.session
    }

    /// How long nothing has been done here; `None` if nothing is delegated.
    pub(crate) fn idle_since(&self) -> Option<Instant> {
        let state = self.lock();
        (state.tenure.session != 0)
            .then_some(state.used_at)
            .flatten()
    }

    /// A directory may be delegated to the session, and is not known here: it is given back. `None`: which one is not known.
    pub(crate) fn stray(&self, directory: Option<u64>) {
        let mut state = self.lock();
        match directory {
            Some(directory) => drop(state.strays.insert(InodeId(directory))),
            None => state.unsure = Some(Instant::now() + UNSURE),
        }
        drop(state);
        self.wanted_back.notify_one();
    }

    /// Directories that may be delegated without being known.
    pub(crate) fn strays(&self) -> Vec<InodeId> {
        let state = self.lock();
        state.strays.iter().copied().take(STRAYS_MAX).collect()
    }

    /// They are given back.
    pub(crate) fn strays_returned(&self, strays: &[InodeId]) {
        let mut state = self.lock();
        state.strays.retain(|stray| !strays.contains(stray));
    }

    /// True for a directory whose names are this mount's alone.
    pub(crate) fn is_delegated(&self, directory: InodeId) -> bool {
        self.lock().delegated.contains_key(&directory)
    }

    /// Begins to give everything back, if that is wanted: in which session.
    pub(crate) fn begin_return(&self) -> Option<u64> {
        let mut state = self.lock();
        if state.phase == Phase::Active || state.tenure.session == 0 {
            state.phase = Phase::Active;
            return None;
        }
        state.phase = Phase::Returning;
        Some(state.tenure.session)
    }

    /// The directories to give back, all being told, in the order of their numbers.
    pub(crate) fn directories(&self, session: u64) -> Vec<InodeId> {
        let state = self.lock();
        if state.tenure.session != session {
            return Vec::new();
        }
        let directories: BTreeSet<InodeId> = state.delegated.keys().copied().collect();
        directories.into_iter().collect()
    }

    /// The directories are given back. False if there is something new to tell: that comes first.
    pub(crate) fn finish_return(&self, session: u64) -> bool {
        let mut state = self.lock();
        if state.tenure.session == session {
            if *self.flushed.borrow() < state.log.last {
                return false;
            }
            state.forget();
        }
        drop(state);
        self.settled.notify_waiters();
        true
    }

    /// A directory is gone, removed by the cluster.
    pub(crate) fn forget_directory(&self, inode: InodeId) {
        let mut state = self.lock();
        state.take(inode);
        state.own.remove(&inode);
    }

    /// The session is over, and nothing is delegated any more. What was not told is lost: how much that was, and what was not on its way
    /// yet. `None` if another one has begun meanwhile.
    pub(crate) fn end(&self, session: u64) -> Option<(u64, String)> {
        let mut state = self.lock();
        if state.tenure.session != session {
            return None;
        }
        let last = state.log.last;
        let lost = last - *self.flushed.borrow();
        state.errors.failures += u64::from(lost > 0);
        state.fail_after(last - lost);
        let names = describe::of_all(state.log.pending.iter().map(|waiting| &waiting.step));
        state.forget();
        state.strays.clear();
        state.unsure = None;
        drop(state);
        self.mark_flushed(last);
        Some((lost, names))
    }

    /// Numbers for new inodes.
    pub(crate) fn reserve(&self, session: u64, range: Range<u64>) {
        self.lock().reserved = (session, range);
    }

    /// The session, if there is no number left for a new inode.
    pub(crate) fn needs_numbers(&self) -> Option<u64> {
        let state = self.lock();
        let (session, range) = &state.reserved;
        let none = *session != state.tenure.session || range.is_empty();
        (state.tenure.session != 0 && none).then_some(state.tenure.session)
    }

    /// Takes over existing files of a directory that was just adopted.
    pub(crate) fn adopt_files(&self, directory: InodeId, files: &[Attributes]) {
        let mut state = self.lock();
        if state.phase == Phase::Returning || !state.delegated.contains_key(&directory) {
            return;
        }
        for attributes in files {
            let inode = InodeId(attributes.inode);
            state.covered.insert(inode);
            state.own.entry(inode).or_insert_with(|| ExclusiveInode {
                attributes: attributes.clone(),
                committed: false,
                made_here: false,
                directories: vec![directory],
                step: 0,
            });
        }
        state.touch();
    }

    /// Whether no other client can use a file without a recall, and no return has been requested.
    pub(crate) fn covers(&self, inode: InodeId) -> bool {
        let state = self.lock();
        state.phase == Phase::Active && state.covered.contains(&inode)
    }

    /// A file is about to get a name that the delegations may not cover.
    pub(crate) fn uncover(&self, inode: InodeId) {
        self.lock().covered.remove(&inode);
    }
}

impl State {
    /// A directory is delegated with all these names.
    pub(super) fn insert(&mut self, inode: InodeId, directory: Directory) {
        self.names += directory.names.len();
        if let Some(former) = self.delegated.insert(inode, directory) {
            self.names -= former.names.len();
        }
    }

    /// It is not, or is gone.
    pub(super) fn take(&mut self, inode: InodeId) {
        if let Some(directory) = self.delegated.remove(&inode) {
            self.names -= directory.names.len();
        }
    }

    /// A name in a delegated directory has this meaning now, or none; what it meant before.
    pub(super) fn name(
        &mut self,
        directory: InodeId,
        name: &[u8],
        named: Option<Dirent>,
    ) -> Option<Dirent> {
        let names = &mut self.delegated.get_mut(&directory)?.names;
        let before = names.len();
        let meant = match named {
            Some(named) => names.insert(name.into(), named),
            None => names.remove(name),
        };
        self.names = self.names + names.len() - before;
        meant
    }

    /// Nothing is delegated any more.
    pub(super) fn forget(&mut self) {
        for told in self.log.pending.drain(..).filter_map(|it| it.completion) {
            let _ = told.send(Err(FlushError::NotSent));
        }
        self.delegated.clear();
        self.names = 0;
        self.own.clear();
        self.covered.clear();
        self.closed_files.appended.clear();
        self.gone.clear();
        self.common.clear();
        self.tenure = Tenure::default();
        self.phase = Phase::Active;
    }
}
