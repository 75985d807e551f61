//! Holds the attributes of exclusive inodes and changes them locally.

use bytes::Bytes;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::operation::Truncate;
use cairn_protocol::messages::operation::{Commit, OperationKind, ReadNote, SetAttributes};

use super::log::entry;
use super::{
    ContentHistory, ExclusiveInode, LOCAL_VERSION, LocalCreate, Phase, State, WriteBehind,
};
use crate::journal::format::Content;
use crate::ledger::{Permit, Receipt};

/// Most non-exclusive inodes whose last operation is tracked. Beyond that, the mount returns its
/// delegations.
pub(super) const COMMON_MAX: usize = 65_536;

impl WriteBehind {
    /// Drops the attributes of a delegated directory or an adopted file, because the cluster has
    /// changed the inode.
    pub(crate) fn changed_elsewhere(&self, inode: InodeId) {
        let mut state = self.lock();
        if let Some(directory) = state.delegated.get_mut(&inode) {
            directory.changes += 1;
            state.own.remove(&inode);
        } else if let Some(step) = state
            .own
            .get(&inode)
            .filter(|it| it.created == 0)
            .map(|it| it.step)
        {
            state.own.remove(&inode);
            state.note_common(inode, step);
        }
    }

    pub(crate) fn is_exclusive(&self, inode: InodeId) -> bool {
        self.lock().own.contains_key(&inode)
    }

    /// Whether a close of this file could use the journal only after a truncation.
    pub(crate) fn needs_hold(&self, inode: InodeId) -> bool {
        let log = &self.lock().log;
        log.journals_rewrites() && !log.holds(inode)
    }

    /// Empties an open exclusive file, holds it for its new content, and returns its attributes.
    pub(crate) fn truncate(
        &self,
        permit: Permit,
        inode: InodeId,
        awaits_content: bool,
    ) -> Option<(Attributes, Receipt)> {
        let mut state = self.lock();
        // The caller has waited since it got the permit.
        let is_allowed = [0, state.tenure.session].contains(&permit.bound_session());
        let (now, is_active) = (
            state.now(),
            state.phase == Phase::Active && is_allowed && state.may_write(inode),
        );
        let is_held = state.log.journals_rewrites() && permit.bound_session() == 0;
        let own = state.own.get_mut(&inode).filter(|_| is_active)?;
        let attributes = &mut own.attributes;
        (attributes.size, attributes.allocated) = (0, 0);
        (attributes.mtime_ns, attributes.ctime_ns) = (now, now);
        own.history = match is_held {
            true => ContentHistory::Emptied,
            false => ContentHistory::Committed,
        };
        let attributes = attributes.clone();
        let truncate = Truncate {
            location: Location::inode(inode),
            size: 0,
            // If this arrives late, it must not remove what another client has written since.
            written_ms: now / 1_000_000,
        };
        let mut entry = entry(OperationKind::Truncate(truncate), now);
        (entry.opens, entry.awaits_content) = (is_held, awaits_content);
        entry.expected.source_version = state.seen_version(inode);
        let receipt = state.push(permit, entry, Vec::new());
        state.note_step(inode, receipt.seq);
        drop(state);
        self.work.notify_one();
        Some((attributes, receipt))
    }

    /// Journals the whole content of a held file. Returns `None` if its close must commit it.
    pub(crate) fn add_content(&self, inode: InodeId, bytes: Bytes, size: u64) -> Option<Receipt> {
        let state = &mut *self.lock();
        let is_accepted =
            state.phase == Phase::Active && state.log.accepts_content(inode, bytes.len());
        let own = state
            .own
            .get_mut(&inode)
            .filter(|it| is_accepted && it.history != ContentHistory::Committed)?;
        let Attributes {
            mtime_ns,
            ctime_ns,
            replication,
            ..
        } = own.attributes;
        let times = SetAttributes {
            location: Location::inode(inode),
            mtime_ns: Some(mtime_ns),
            ..SetAttributes::default()
        };
        let mut entry = entry(OperationKind::SetAttributes(times), ctime_ns);
        entry.content = Some(Content {
            inode: inode.0,
            size,
            replication,
            bytes,
        });
        state.log.write(&mut entry);
        if !entry.is_journaled() {
            return None;
        }
        own.history = ContentHistory::Committed;
        (own.attributes.size, own.attributes.allocated) = (size, entry.content_bytes() as u64);
        let receipt = state.enqueue(entry, Vec::new());
        state.note_step(inode, receipt.seq);
        Some(receipt)
    }

    /// Journals that a file whose truncation awaits content is to stay empty.
    pub(crate) fn confirm_empty(&self, permit: Permit, inode: InodeId) -> Option<Receipt> {
        self.pending_step(inode)?;
        let mut state = self.lock();
        let file = &state.own.get(&inode)?.attributes;
        let nothing = SetAttributes {
            location: Location::inode(inode),
            ..SetAttributes::default()
        };
        let mut entry = entry(OperationKind::SetAttributes(nothing), file.ctime_ns);
        (entry.expected.mode, entry.expected.uid, entry.expected.gid) =
            (file.mode, file.uid, file.gid);
        self.work.notify_one();
        Some(state.push(permit, entry, Vec::new()))
    }

    /// Returns the sequence number of the last operation on an inode, unless it is flushed.
    pub(crate) fn pending_step(&self, inode: InodeId) -> Option<u64> {
        let state = self.lock();
        let step = state
            .own
            .get(&inode)
            .map(|it| &it.step)
            .max(state.common.get(&inode));
        step.copied().filter(|&it| *self.flushed.borrow() < it)
    }

    /// Lets the flusher drop the pending content of a file that has lost its last name.
    pub(crate) fn discard_if_gone(&self, inode: InodeId) {
        let mut state = self.lock();
        if state.gone.contains(&inode) {
            state.discarded.insert(inode);
        }
    }

    pub(crate) fn is_discarded(&self, inode: InodeId) -> bool {
        self.lock().discarded.contains(&inode)
    }

    /// Returns the attributes of an exclusive inode.
    pub(crate) fn attributes(&self, inode: InodeId) -> Option<Attributes> {
        let state = self.lock();
        state.own.get(&inode).map(|own| own.attributes.clone())
    }

    /// Whether an inode is exclusive and was created locally, so that the mount knows all about it.
    pub(crate) fn is_new(&self, inode: InodeId) -> bool {
        let state = self.lock();
        state.own.get(&inode).is_some_and(|own| own.created != 0)
    }

    /// Waits until the pending operations on a non-exclusive inode are flushed. Cancel-safe.
    pub(crate) async fn wait_pending(&self, inode: InodeId) {
        let step = self.lock().common.get(&inode).copied();
        if let Some(step) = step {
            self.wait_step(step).await;
        }
    }

    /// Whether a non-exclusive inode has pending operations.
    pub(crate) fn has_pending(&self, inode: InodeId) -> bool {
        let step = self.lock().common.get(&inode).copied();
        step.is_some_and(|step| *self.flushed.borrow() < step)
    }

    /// Records that a file that was gone has a name again.
    pub(crate) fn note_restored(&self, inode: InodeId) {
        self.lock().gone.remove(&inode);
    }

    /// Whether an exclusive file lost its last name locally while no program had it open.
    pub(crate) fn is_gone(&self, inode: InodeId) -> bool {
        self.lock().gone.contains(&inode)
    }

    /// Whether an exclusive inode has had a commit or a truncation since it became exclusive, so
    /// that a read may need the cluster.
    pub(crate) fn is_committed(&self, inode: InodeId) -> bool {
        let state = self.lock();
        (state.own.get(&inode)).is_some_and(|own| own.history != ContentHistory::Untouched)
    }

    /// Flushes an inode's pending operations and makes the namenodes authoritative for it again.
    /// Cancel-safe.
    pub(crate) async fn release_inode(&self, inode: InodeId) {
        self.end_hold(inode);
        loop {
            let step = {
                let mut state = self.lock();
                let Some(own) = state.own.get(&inode) else {
                    return;
                };
                let step = own.step;
                if *self.flushed.borrow() >= step {
                    state.own.remove(&inode);
                    return;
                }
                step
            };
            self.wait_step(step).await;
        }
    }

    /// Waits until the pending changes to a delegated directory's entries are flushed. Returns the
    /// directory's change count from before the wait. Cancel-safe.
    pub(crate) async fn wait_names(&self, directory: InodeId) -> Option<u64> {
        let (step, changes) = {
            let state = self.lock();
            let directory = state.delegated.get(&directory)?;
            (directory.step, directory.changes)
        };
        self.wait_step(step).await;
        Some(changes)
    }

    /// Makes a delegated directory an exclusive inode again. The attributes were fetched at change
    /// count `changes`, and are ignored if the directory has changed since.
    pub(crate) fn reacquire(&self, attributes: &Attributes, changes: u64) {
        let mut state = self.lock();
        let inode = attributes.inode;
        let directory = state.delegated.get(&InodeId(inode));
        let Some(step) = directory
            .filter(|directory| directory.changes == changes)
            .map(|directory| directory.step)
        else {
            return;
        };
        state.set_clock(attributes.ctime_ns);
        state
            .own
            .entry(InodeId(inode))
            .or_insert_with(|| ExclusiveInode {
                step,
                ..ExclusiveInode::new(attributes.clone())
            });
    }

    /// Applies an access time that was sent to the cluster.
    pub(crate) fn read(&self, note: &ReadNote) {
        if let Some(own) = self.lock().own.get_mut(&InodeId(note.inode))
            && own.attributes.atime_ns == note.before_ns
        {
            own.attributes.atime_ns = note.atime_ns;
        }
    }

    /// Sets the modification and change times of an exclusive file after a write.
    pub(crate) fn written(&self, inode: InodeId) {
        let mut state = self.lock();
        let now = state.now();
        if let Some(own) = state.own.get_mut(&inode) {
            own.attributes.mtime_ns = now;
            own.attributes.ctime_ns = now;
            state.touch();
        }
    }

    /// Appends a commit to the log, or returns `None` if the inode is not exclusive. It is not
    /// journaled, because no program has been promised it.
    pub(crate) fn commit(&self, mut commit: Commit) -> Option<(Receipt, Attributes)> {
        let mut state = self.lock();
        let inode = commit.location.inode;
        let own = state.own.get_mut(&InodeId(inode))?;
        let attributes = &mut own.attributes;
        attributes.size = attributes.size.max(size_after(&commit));
        let added: u64 = commit.extents.iter().map(|extent| extent.length).sum();
        // An estimate: overwritten bytes count twice until the attributes are fetched again.
        attributes.allocated = attributes.allocated.saturating_add(added);
        own.history = ContentHistory::Committed;
        commit.mtime_ns = attributes.mtime_ns;
        let (at_ns, attributes) = (attributes.ctime_ns, attributes.clone());
        let mut receipt = state.enqueue(entry(OperationKind::Commit(commit), at_ns), Vec::new());
        // In a commit the time 0 means "now", and many archives contain that time.
        if attributes.mtime_ns == 0 {
            let time = SetAttributes {
                location: Location::inode(InodeId(inode)),
                mtime_ns: Some(0),
                ..SetAttributes::default()
            };
            let last = state.enqueue(entry(OperationKind::SetAttributes(time), at_ns), Vec::new());
            receipt.seq = last.seq;
        }
        state.note_step(InodeId(inode), receipt.seq);
        state.log.expedite(receipt.seq);
        drop(state);
        self.end_hold(InodeId(inode));
        self.work.notify_one();
        Some((receipt, attributes))
    }

    /// Changes the attributes of an exclusive inode.
    pub(crate) fn set_attributes(&self, permit: Permit, set: SetAttributes) -> LocalCreate {
        let mut state = self.lock();
        if state.phase >= Phase::Returning {
            return LocalCreate::Busy;
        }
        let now = state.now();
        let is_accepted = state.may_set(&set);
        let inode = set.location.inode;
        let Some(own) = state.own.get_mut(&InodeId(inode)).filter(|_| is_accepted) else {
            return LocalCreate::NotLocal;
        };
        let attributes = &mut own.attributes;

        let before = (attributes.mode, attributes.uid, attributes.gid);
        attributes.mode = set.mode.unwrap_or(attributes.mode);
        attributes.uid = set.uid.unwrap_or(attributes.uid);
        attributes.gid = set.gid.unwrap_or(attributes.gid);
        if let Some(atime_ns) = set.atime_now.then_some(now).or(set.atime_ns) {
            attributes.atime_ns = atime_ns;
        }
        if let Some(mtime_ns) = set.mtime_now.then_some(now).or(set.mtime_ns) {
            attributes.mtime_ns = mtime_ns;
        }
        attributes.ctime_ns = now;
        let changed = attributes.clone();
        // New content would be committed ahead of the change that protects it.
        let restricts =
            before.0 & !changed.mode != 0 || (before.1, before.2) != (changed.uid, changed.gid);
        if restricts && own.history == ContentHistory::Emptied {
            own.history = ContentHistory::Committed;
        }
        let mut entry = entry(OperationKind::SetAttributes(set), now);
        (entry.expected.mode, entry.expected.uid, entry.expected.gid) = before;
        let receipt = state.push(permit, entry, Vec::new());
        state.note_step(InodeId(inode), receipt.seq);
        if let Some(directory) = state.delegated.get_mut(&InodeId(inode)) {
            directory.changes += 1;
        }
        drop(state);
        self.work.notify_one();
        LocalCreate::Done(changed, receipt)
    }

    /// Returns the attributes after a commit to a file that has lost its last name. Such a commit
    /// is not sent. Returns `None` for any other file.
    pub(crate) fn commit_to_gone(&self, inode: InodeId, size: u64) -> Option<Attributes> {
        let gone = self.lock().gone.contains(&inode);
        gone.then(|| Attributes {
            inode: inode.0,
            kind: InodeKind::File as i32,
            size,
            version: LOCAL_VERSION,
            ..Attributes::default()
        })
    }
}

/// Returns the minimum size of a file after a commit.
pub(crate) fn size_after(commit: &Commit) -> u64 {
    let extents = commit.extents.iter();
    let ends = extents.map(|extent| extent.offset_in_file.saturating_add(extent.length));
    ends.fold(commit.size_at_least, u64::max)
}

impl State {
    pub(super) fn note_step(&mut self, inode: InodeId, step: u64) {
        if let Some(own) = self.own.get_mut(&inode) {
            own.step = step;
        }
    }

    /// Records a pending operation on an inode, unless the inode is exclusive.
    pub(super) fn note_common(&mut self, inode: InodeId, step: u64) {
        if self.own.contains_key(&inode) {
            return;
        }
        if self.common.len() >= COMMON_MAX {
            self.phase = self.phase.max(Phase::Recalled);
        }
        self.common.insert(inode, step);
    }
}
