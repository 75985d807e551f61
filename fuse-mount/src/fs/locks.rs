//! Locks of programs, held by this mount's session for the kernel's owners: a process, or an open file.
//!
//! Who gets a lock sees what the holder before wrote: unlocking and downgrading commit first, and a grant makes this mount and its kernel forget what
//! may be older. Closing lets go, whatever the program did: a descriptor of a process ends the process's `fcntl` locks on the file,
//! an open file ends what belongs to it alone (`flock`, `F_OFD_SETLK`).

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use cairn_client::{LockRequest, OpenFile};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::InodeKind;
use cairn_protocol::messages::lock::{LockHolder, LockMode, LockSpace};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{MountedFs, Outcome, number};
use crate::process::Thread;

/// Versions that are remembered of files that were locked.
const VERSIONS_MAX: usize = 65_536;

/// Between two warnings of the same kind.
const WARNING_PAUSE: Duration = Duration::from_secs(60);

/// One who locks: the kernel's number for a process or an open file.
type Owner = (LockSpace, u64);

/// What is known of locks in this mount.
#[derive(Debug, Default)]
pub(crate) struct Locks {
    state: Mutex<State>,
    /// The kernel has let go of the mount: nobody waits any more.
    ended: CancellationToken,
}

#[derive(Debug, Default)]
struct State {
    /// Owners that may hold something, by file, with the open file through which they asked last.
    owners: BTreeMap<u64, BTreeMap<Owner, u64>>,
    /// Owners that may hold a lock for writing, by file, with the first and the last byte of all such locks.
    writers: BTreeMap<(u64, Owner), (u64, u64)>,
    /// Owners that are gone and are not released yet, by file.
    left: BTreeSet<(u64, Owner)>,
    /// Held by whoever is granted locks for an owner or releases all of them, and never while somebody waits for a lock of others;
    /// here while anybody has one. So what an owner left is released before it is granted anything anew, and not after.
    turns: BTreeMap<(u64, Owner), Arc<tokio::sync::Mutex<()>>>,
    /// When the kernel's pages of each file were last known to be right, for a lock.
    checked: BTreeMap<u64, Checked>,
    /// When somebody was last told that memory cannot be shared.
    warned_at: Option<Instant>,
}

/// A moment at which the kernel had no pages of a file that were out of date.
#[derive(Clone, Copy, Debug)]
struct Checked {
    version: u64,
    /// Since before that, changes of others are heard; see `Told::hearing`.
    hearing: Option<u64>,
}

/// A lock as a program asks for it. Offsets are the kernel's: the last byte is included.
#[derive(Clone, Copy, Debug)]
pub struct LockCall {
    /// File.
    pub inode: u64,
    /// The open file that it is asked through.
    pub handle: u64,
    /// The kernel's owner.
    pub owner: u64,
    /// Whether it is an `flock` or an `fcntl` lock.
    pub space: LockSpace,
    /// What is wished for.
    pub mode: LockMode,
    /// First byte.
    pub start: u64,
    /// Last byte.
    pub end: u64,
    /// Process, for people.
    pub pid: u32,
}

impl LockCall {
    /// The largest offset means the end of the file, wherever that will be.
    fn reaches_to_the_end(&self) -> bool {
        self.end >= i64::MAX as u64
    }

    fn request(&self) -> LockRequest {
        LockRequest {
            space: self.space,
            owner: self.owner,
            write: self.mode == LockMode::Write,
            start: self.start,
            end: if self.reaches_to_the_end() {
                u64::MAX
            } else {
                self.end
            },
            pid: self.pid,
        }
    }
}

impl Locks {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn note(&self, call: &LockCall) {
        let mut state = self.lock();
        let owners = state.owners.entry(call.inode).or_default();
        owners.insert((call.space, call.owner), call.handle);
    }

    /// Some owners of a file are gone: nothing of what they hold stays. Returns them.
    fn leave(&self, inode: u64, goes: impl Fn(Owner, u64) -> bool) -> Vec<Owner> {
        let mut state = self.lock();
        let Some(owners) = state.owners.get_mut(&inode) else {
            return Vec::new();
        };
        let gone: Vec<Owner> = owners
            .extract_if(.., |owner, handle| goes(*owner, *handle))
            .map(|(owner, _)| owner)
            .collect();
        if owners.is_empty() {
            state.owners.remove(&inode);
        }
        // All of them before any is released: that may take long, and they may lock again meanwhile.
        state.left.extend(gone.iter().map(|&owner| (inode, owner)));
        gone
    }

    fn is_left(&self, inode: u64, owner: Owner) -> bool {
        self.lock().left.contains(&(inode, owner))
    }

    fn left(&self) -> BTreeSet<(u64, Owner)> {
        self.lock().left.clone()
    }

    fn released(&self, inode: u64, owner: Owner) {
        let mut state = self.lock();
        state.left.remove(&(inode, owner));
        state.writers.remove(&(inode, owner));
    }

    /// Whether the owner may hold a lock for writing in this range.
    fn is_writer(&self, inode: u64, request: &LockRequest) -> bool {
        let key = (inode, (request.space, request.owner));
        self.lock()
            .writers
            .get(&key)
            .is_some_and(|&(start, end)| start <= request.end && request.start <= end)
    }

    fn note_writer(&self, inode: u64, request: &LockRequest) {
        let mut state = self.lock();
        let key = (inode, (request.space, request.owner));
        let hull = state.writers.entry(key).or_insert((u64::MAX, 0));
        *hull = (hull.0.min(request.start), hull.1.max(request.end));
    }

    /// The owner is none any more, if all its locks for writing lie in this range.
    fn forget_writer(&self, inode: u64, request: &LockRequest) {
        let mut state = self.lock();
        let key = (inode, (request.space, request.owner));
        if state
            .writers
            .get(&key)
            .is_some_and(|&(start, end)| request.start <= start && end <= request.end)
        {
            state.writers.remove(&key);
        }
    }

    /// Whether it is time again to say that memory cannot be shared: a program tries a hundred times.
    pub(super) fn may_warn(&self) -> bool {
        let mut state = self.lock();
        let may = state
            .warned_at
            .is_none_or(|at| at.elapsed() >= WARNING_PAUSE);
        if may {
            state.warned_at = Some(Instant::now());
        }
        may
    }

    /// Whether an owner may hold `fcntl` locks on a file.
    pub(super) fn may_hold(&self, inode: u64, owner: u64) -> bool {
        let state = self.lock();
        let owners = state.owners.get(&inode);
        owners.is_some_and(|owners| owners.contains_key(&(LockSpace::Posix, owner)))
    }

    pub(super) fn turn(&self, inode: u64, owner: Owner) -> Arc<tokio::sync::Mutex<()>> {
        let mut state = self.lock();
        state.turns.retain(|_, turn| Arc::strong_count(turn) > 1);
        state.turns.entry((inode, owner)).or_default().clone()
    }

    /// True if the kernel's pages are still right: nobody has changed the file, or it was told of all that others did. Its own
    /// writes went through them.
    fn has_right_pages(&self, inode: u64, now: Checked) -> bool {
        self.lock().checked.get(&inode).is_some_and(|then| {
            then.version == now.version || (now.hearing.is_some() && then.hearing == now.hearing)
        })
    }

    fn note_checked(&self, inode: u64, now: Checked) {
        let mut state = self.lock();
        if state.checked.len() >= VERSIONS_MAX {
            state.checked.clear();
        }
        state.checked.insert(inode, now);
    }

    /// Ends every wait.
    pub(crate) fn end(&self) {
        self.ended.cancel();
    }
}

impl MountedFs {
    /// Locks or unlocks. With `wait`, a conflict blocks the call until the lock is granted or that token is cancelled.
    pub async fn set_lock(
        &self,
        call: LockCall,
        thread: Thread,
        wait: Option<&CancellationToken>,
    ) -> Outcome<()> {
        self.let_common(call.inode).await?;
        let space = call.space;
        if space == LockSpace::Posix && self.set_slots(&call, wait).await? {
            return Ok(());
        }
        let request = call.request();
        let wrote = self.locks.is_writer(call.inode, &request);
        if call.mode == LockMode::Unlocked || (call.mode == LockMode::Read && wrote) {
            if wrote {
                self.hear_maps(call.inode, space, thread).await?;
            }
            // Before others can have the lock: they see what was written under it, and nothing of it comes later.
            self.flush_wholly(call.inode).await?;
        }
        if call.mode == LockMode::Unlocked {
            return self.unlock(&call, request, wrote).await;
        }
        if let Some(interrupted) = wait {
            let granted = self.wait_for_grant(&call, request);
            self.until_interrupted(interrupted, granted).await??;
        } else if !self.grant(&call, request).await? {
            return Err(libc::EAGAIN);
        }
        if request.write {
            self.locks.note_writer(call.inode, &request);
        }
        if self.see_newest(call.inode).await.is_err() {
            // The lock is held, so this must not fail: everything known of the file is asked for again instead.
            self.inodes.invalidate(call.inode);
            self.caches.forget_pages(call.inode, 0).await;
        }
        Ok(())
    }

    /// Waits for a lock, unless the kernel interrupts the request or the mount ends.
    pub(super) async fn until_interrupted<T>(
        &self,
        interrupted: &CancellationToken,
        wait: impl Future<Output = T>,
    ) -> Outcome<T> {
        tokio::select! {
            biased;
            () = self.locks.ended.cancelled() => Err(libc::EINTR),
            done = wait => Ok(done),
            () = interrupted.cancelled() => Err(libc::EINTR),
        }
    }

    async fn unlock(&self, call: &LockCall, request: LockRequest, wrote: bool) -> Outcome<()> {
        // Before it is sent: another thread of the owner may be granted a lock right after it.
        self.locks.forget_writer(call.inode, &request);
        let unlocked = self.fs.unlock(InodeId(call.inode), request).await;
        if unlocked.is_err() && wrote {
            self.locks.note_writer(call.inode, &request);
        }
        unlocked.map_err(number)
    }

    /// Has the kernel tell what was written to maps under a lock, which costs the file its cached pages.
    async fn hear_maps(&self, inode: u64, space: LockSpace, thread: Thread) -> Outcome<()> {
        if self.is_shared_memory(inode) {
            return Ok(());
        }
        let heard = async {
            // An `flock` is handed down to children, of which nothing is known here.
            if space == LockSpace::Posix && !self.may_be_mapped(inode, thread).await {
                return Ok(());
            }
            self.write_back(inode, 0, i64::MAX as u64).await
        };
        self.in_time(heard).await?
    }

    /// Locks if nothing forbids it; false if something does. Cancel-safe.
    async fn grant(&self, call: &LockCall, request: LockRequest) -> Outcome<bool> {
        let owner = (request.space, call.owner);
        let turn = self.locks.turn(call.inode, owner);
        let _turn = self.in_time(turn.lock()).await?;
        // What it had before it closed the file goes first.
        self.release_in_turn(call.inode, owner).await?;
        // Before it is granted, so that whoever closes the file meanwhile lets go of it.
        self.locks.note(call);
        let conflict = self.fs.try_lock(InodeId(call.inode), request).await;
        if conflict.map_err(number)?.is_some() {
            return Ok(false);
        }
        let has_alone = self.has_alone(call).await;
        if !matches!(has_alone, Ok(true)) {
            let unlocked = self.fs.unlock(InodeId(call.inode), request).await;
            return unlocked
                .map_err(number)
                .and(has_alone.and(Err(libc::EAGAIN)));
        }
        Ok(true)
    }

    /// Locks as soon as nothing forbids it. Cancel-safe.
    async fn wait_for_grant(&self, call: &LockCall, request: LockRequest) -> Outcome<()> {
        let mut place = 0;
        while !self.grant(call, request).await? {
            let waited = self
                .fs
                .wait_for_lock(InodeId(call.inode), &request, place)
                .await;
            place = waited.map_err(number)?;
        }
        Ok(())
    }

    /// A lock was granted: nothing that is older is read under it, here or anywhere else.
    async fn see_newest(&self, inode: u64) -> Outcome<()> {
        let hearing = self.told.hearing();
        let attributes = self.ask(InodeId(inode).into()).await?;
        let reached = self.hear_changes().await;
        let now = Checked {
            version: attributes.version,
            hearing: hearing.filter(|_| reached && hearing == self.told.hearing()),
        };
        if !self.locks.has_right_pages(inode, now) {
            self.caches.forget_pages(inode, 0).await;
        }
        self.locks.note_checked(inode, now);
        if attributes.kind == InodeKind::File as i32 {
            self.show_size(&attributes).await;
            self.sizes.expect_question(inode);
        }
        Ok(())
    }

    /// A lock that is in the way of this one, if any is. Its process is told if it is one of this mount's.
    pub async fn get_lock(&self, call: LockCall) -> Outcome<Option<LockHolder>> {
        self.let_common(call.inode).await?;
        if let Some(found) = self.shared_memory.test(&call) {
            return Ok(found);
        }
        let request = call.request();
        let found = self.fs.test_lock(InodeId(call.inode), request).await;
        let mut found = found.map_err(number)?;
        if let Some(holder) = &mut found {
            if !self.locks.may_hold(call.inode, holder.owner) {
                holder.pid = 0;
            }
            holder.end = holder.end.min(i64::MAX as u64);
        }
        Ok(found)
    }

    /// Commits what was written. Fails only if there are bytes left that may be committed later.
    async fn flush_wholly(&self, inode: u64) -> Outcome<()> {
        let flushed = self.flush(inode).await;
        let left = |file: OpenFile| file.is_dirty();
        match flushed {
            Err(errno) if self.inodes.file(inode).is_some_and(left) => Err(errno),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Lets go of what an owner held that is gone, and not before what it has written can no more arrive. Does nothing if that
    /// is done by now: it may hold something new. Cancel-safe.
    async fn release_owner(&self, inode: u64, owner: Owner) -> Outcome<()> {
        let turn = self.locks.turn(inode, owner);
        let _turn = self.in_time(turn.lock()).await?;
        self.release_in_turn(inode, owner).await
    }

    async fn release_in_turn(&self, inode: u64, owner: Owner) -> Outcome<()> {
        if !self.locks.is_left(inode, owner) {
            return Ok(());
        }
        self.flush_wholly(inode).await?;
        let (space, number_of_owner) = owner;
        let released = self
            .fs
            .release_owner(InodeId(inode), space, number_of_owner)
            .await;
        released.map_err(number)?;
        // Before it counts as released, so that it is tried again.
        self.let_others_have(inode).await?;
        self.locks.released(inode, owner);
        Ok(())
    }

    /// The keeper tries again what does not work: without it nobody could write the file for as long as this mount lives.
    async fn release_owners(&self, inode: u64, owners: Vec<Owner>) {
        for &(_, owner) in owners
            .iter()
            .filter(|(space, _)| *space == LockSpace::Posix)
        {
            self.shared_memory.release(inode, owner);
        }
        for owner in owners {
            if let Err(errno) = Box::pin(self.release_owner(inode, owner)).await {
                tracing::warn!(inode, errno, "locks are not released yet");
            }
        }
    }

    /// Tries again to release the locks of those who are gone. Each may take as long as bytes may take that were written under it.
    pub async fn release_left_locks(&self) {
        for (inode, owner) in self.locks.left() {
            let _ = self.release_owner(inode, owner).await;
        }
    }

    /// A process closes a descriptor: what it wrote is committed, and its `fcntl` locks on the file go, as POSIX wants it.
    ///
    /// What was written to an own file is stored soon: until then nobody else can look for it.
    pub async fn flush_for(&self, inode: u64, handle: u64, owner: u64) -> Outcome<()> {
        if self.expects_data_to_fit(inode).await && self.store_soon(inode) {
            return Ok(());
        }
        let flushed = Box::pin(self.flush_as(inode, handle)).await;
        let gone = (LockSpace::Posix, owner);
        let owners = self.locks.leave(inode, |owner, _| owner == gone);
        self.release_owners(inode, owners).await;
        flushed
    }

    /// An open file is closed for good, and what was locked through it and is not unlocked yet goes.
    pub async fn release_for(&self, inode: u64, handle: u64) -> Outcome<()> {
        self.openers.forget(inode, handle);
        if self.store_soon(inode) {
            self.inodes.close_as(handle);
            self.let_close(inode).await;
            return Ok(());
        }
        let owners = self.locks.leave(inode, |_, through| through == handle);
        self.release_owners(inode, owners).await;
        let flushed = Box::pin(self.flush_as(inode, handle)).await;
        self.inodes.close_as(handle);
        self.let_close(inode).await;
        flushed
    }

    /// Fails if locks on the file were lost: nothing is read or written under them any more.
    pub(super) async fn check_locks(&self, inode: u64) -> Outcome<()> {
        if self.fs.has_certain_locks(InodeId(inode)) {
            return Ok(());
        }
        let checked = Box::pin(self.fs.check_locks(InodeId(inode))).await;
        checked.map_err(number)
    }

    /// Ends the waits of programs that are gone with the kernel's mount.
    pub fn stop_waiting(&self) {
        self.locks.end();
    }
}

#[cfg(test)]
mod tests {
    use super::{Checked, Locks};

    #[test]
    fn pages_of_another_version_are_right_only_if_no_change_was_missed() {
        let at = |version, hearing| Checked { version, hearing };
        let locks = Locks::default();
        assert!(!locks.has_right_pages(7, at(10, Some(1))), "never checked");
        locks.note_checked(7, at(10, Some(1)));
        assert!(locks.has_right_pages(7, at(10, None)));
        assert!(locks.has_right_pages(7, at(11, Some(1))));
        assert!(!locks.has_right_pages(7, at(11, Some(2))));
        assert!(!locks.has_right_pages(7, at(11, None)));
        locks.note_checked(7, at(11, None));
        assert!(!locks.has_right_pages(7, at(12, None)));
    }
}
