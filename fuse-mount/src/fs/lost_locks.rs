//! Keeps a program that has lost a lock from changing anything on this mount (ADR 63).
//!
//! While a program holds a lock, each of its changes is bound to the session of that lock, and
//! takes effect in that session or never. So it does not matter when the mount learns that the
//! session has ended. The program is the process that took the lock, the one that opened the file
//! if the lock belongs to an open file, and the processes that they have started since.

use std::future::Future;
use std::time::Duration;

use cairn_client::{LockBinding, OpenFile};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::lock::{DELEGATION_LOCK_OWNER, LockMode, LockSpace};
use tokio::time::{Instant, sleep};

use super::MountedFs;
use super::sqlite_shm::MOUNT;
use crate::caller::{Process, Thread, uptime_ticks};
use crate::errno::{Errno, Outcome, to_errno};
use crate::locks::holders::{Grant, HoldKey, RELEASE_DELAY};
use crate::locks::mmap::MAPPER;
use crate::locks::owners::{LockCall, Owner};

/// Process ids do not go full circle within this many hundredths of a second.
const ID_CYCLE_TICKS_MIN: u64 = 1000;
const RELEASE_POLL: Duration = Duration::from_millis(2);

impl MountedFs {
    /// Returns the session to which the caller's changes are bound, or 0 if it holds no lock. Fails
    /// with `EIO` if it has lost one.
    pub(super) async fn bound_session(&self) -> Outcome<u64> {
        if self.has_no_lock_holders() {
            return Ok(0);
        }
        let bindings = Box::pin(self.confirm_bindings(&[Thread::current()])).await?;
        Ok(LockBinding::session_of(&bindings))
    }

    /// Runs `write`, which buffers bytes or a size in `file`, and binds them like any other change.
    pub(super) async fn write_bound(
        &self,
        file: &OpenFile,
        write: impl Future<Output = Result<(), cairn_client::Error>>,
    ) -> Outcome<()> {
        let bindings = match self.has_no_lock_holders() {
            true => Vec::new(),
            false => Box::pin(self.bind_write(file.inode())).await?,
        };
        file.bind(&bindings, write).await.map_err(to_errno)
    }

    fn has_no_lock_holders(&self) -> bool {
        self.holders.is_empty() && !self.has_inherited_locks() && self.stranded_holders.is_empty()
    }

    /// Fails with `EIO` if the thread's program held a lock through a mount that has died.
    async fn check_not_stranded(&self, thread: Thread) -> Outcome<()> {
        let is_stranded = || {
            let chain = self.ancestry.of(thread).unwrap_or_default();
            self.stranded_holders.has_any(chain.iter().map(|it| it.id))
        };
        if self.stranded_holders.is_empty() || !is_stranded() {
            return Ok(());
        }
        self.stranded_holders.refresh().await;
        match is_stranded() {
            true => Err(self.refuse_lost_lock(&[thread])),
            false => Ok(()),
        }
    }

    fn refuse_lost_lock(&self, threads: &[Thread]) -> Errno {
        if self.locks.may_warn() {
            tracing::warn!(
                ?threads,
                "a program has lost a lock, so its changes fail until it unlocks or closes that file"
            );
        }
        Errno::EIO
    }

    async fn bind_write(&self, inode: InodeId) -> Outcome<Vec<LockBinding>> {
        let caller = Thread::current();
        // The kernel does not say which process has written to a memory map.
        let mut writers = match self.openers.of(inode).contains(&MAPPER) {
            true => self.writers_of(inode),
            false => Vec::new(),
        };
        if caller.0 != 0 || writers.is_empty() {
            writers.push(caller);
        }
        self.confirm_bindings(&writers).await
    }

    /// The threads that have opened a file for writing.
    fn writers_of(&self, inode: InodeId) -> Vec<Thread> {
        let handles = self.openers.handles(inode).into_iter();
        let openings = handles.filter_map(|it| self.holders.opening(it));
        openings.map(|it| it.thread).collect()
    }

    /// A thread that `/proc` does not show may belong to any program.
    async fn bindings_of(&self, thread: Thread) -> Vec<LockBinding> {
        let Some(chain) = self.ancestry.of(thread) else {
            let all = self.holders.bindings(None);
            return all.into_iter().map(|it| it.0).collect();
        };
        let mut bindings = Vec::new();
        for index in 0..chain.len() {
            for (binding, since_ticks) in self.holders.bindings(Some(chain[index].id)) {
                if index == 0 || !chain[index - 1].is_older_than(since_ticks).await {
                    bindings.push(binding);
                }
            }
        }
        bindings
    }

    /// Returns the bindings of these threads, once their session is known to be alive.
    async fn confirm_bindings(&self, threads: &[Thread]) -> Outcome<Vec<LockBinding>> {
        let began = Instant::now();
        loop {
            // Read first, because the release may come at any moment.
            let is_closing = self.holders.is_any_closing();
            let mut bindings = Vec::new();
            for &thread in threads {
                self.check_not_stranded(thread).await?;
                bindings.extend(self.bindings_of(thread).await);
                bindings.extend(self.inherited_binding(thread).await?);
            }
            let session = LockBinding::session_of(&bindings);
            if session == 0 {
                return Ok(bindings);
            }
            let Err(error) = self.client.confirm_session(session).await else {
                return Ok(bindings);
            };
            if is_closing && began.elapsed() < RELEASE_DELAY {
                sleep(RELEASE_POLL).await;
                continue;
            }
            if self.client.session_may_live(session) {
                return Err(to_errno(error));
            }
            return Err(self.refuse_lost_lock(threads));
        }
    }

    /// Records the result of a lock request, and returns the one for the program. `refused` is the
    /// file's count of failed writes before the request.
    pub(super) async fn note_lock_result(
        &self,
        (call, thread): (&LockCall, Thread),
        result: Outcome<()>,
        refused: u64,
    ) -> Outcome<()> {
        let (inode, owner) = call.key();
        let session_of = |(space, owner): Owner| self.client.lock_session(inode, space, owner);
        if result.is_err() && session_of(owner) == Some(LockBinding::LOST) {
            self.holders.note_loss(call.key());
        }
        if call.mode != LockMode::Unlocked {
            // A local lock lasts as long as the mount's own lock behind it.
            let owners = [call.owner, DELEGATION_LOCK_OWNER, MOUNT];
            let session = owners.iter().find_map(|&it| session_of((call.space, it)));
            let process = if thread.0 == 0 { 0 } else { call.pid };
            if let (Ok(()), Some(session)) = (result, session)
                && self.holders.note_lock(call, session, process)
                && call.space == LockSpace::Flock
            {
                self.add_opener(call.key(), call.handle);
            }
            return result;
        }
        let is_owner = |it, _| it == owner;
        let holds = self.holders.find(inode, is_owner);
        let is_lost = holds
            .iter()
            .any(|(_, grant)| !self.client.session_may_live(grant.session));
        if !((result.is_ok() || is_lost) && self.holders.note_unlock(call)) {
            return result;
        }
        if !is_lost {
            self.holders.end(call.key(), false);
            return result;
        }
        Box::pin(self.end_locks(inode, is_owner)).await;
        // This releases a lost delegation lock. The keeper retries after a failure.
        let _ = Box::pin(self.publish_locks(inode)).await;
        // An unlock promises that the file's data is committed.
        let file = self.inodes.file_of(inode, call.handle);
        match self.inodes.refused(inode) != refused
            || file.is_some_and(|it| it.has_unreported_loss())
        {
            true => Err(Errno::EIO),
            false => Ok(()),
        }
    }

    /// A lock of an open file also belongs to the process that opened it, such as a shell that runs
    /// `flock 9`.
    fn add_opener(&self, key: HoldKey, handle: u64) {
        if let Some(opening) = self.holders.opening(handle)
            && let Some(process) = Process::of(opening.thread)
        {
            self.holders.add_process(key, process.id, opening.ticks);
        }
    }

    /// Handles the close of a descriptor whose locks outlast it, and so belong to the open file.
    pub(super) async fn note_descriptor_close(&self, inode: InodeId, handle: u64) {
        for (key, grant) in self.holders.find(inode, |_, through| through == handle) {
            if key.1.0 == LockSpace::Posix {
                self.add_opener(key, handle);
            }
            Box::pin(self.add_heirs(key, grant)).await;
            // The program does not wait for the release, so that would be too late.
            if Box::pin(self.discard_if_lost(grant.session)).await {
                self.holders.note_lost_close(key);
            }
        }
    }

    /// An exiting process closes its files before its children get another parent, so a close is
    /// the last moment to learn that they have inherited the locks.
    async fn add_heirs(&self, key: HoldKey, grant: Grant) {
        let Some(closer) = Process::of(Thread::current()) else {
            return;
        };
        let opening = self.holders.opening(grant.handle);
        let since_ticks = opening.map_or(grant.ticks, |it| it.ticks);
        let may_have_cycled = uptime_ticks().saturating_sub(grant.ticks) > ID_CYCLE_TICKS_MIN
            && self.holders.has_process(key, closer.id);
        let after = grant.last_process_id.filter(|_| !may_have_cycled);
        for child in closer.children(after).await {
            if !child.is_older_than(since_ticks).await {
                self.holders.add_process(key, child.id, since_ticks);
            }
        }
        if closer.is_exiting {
            self.holders.note_exit(key, closer.id);
        }
    }

    /// Frees the programs whose locks on a file end.
    pub(super) async fn end_holds(&self, inode: InodeId, ends: impl Fn(Owner, u64) -> bool) {
        for (key, grant) in self.holders.find(inode, ends) {
            // During a partition the locks may have ended unnoticed, so the bytes stay bound.
            let is_confirmed =
                !grant.is_closing() && self.client.confirm_session(grant.session).await.is_ok();
            if !is_confirmed && !grant.is_closing() && !self.client.session_may_live(grant.session)
            {
                Box::pin(self.discard_bound_writes(grant.session)).await;
            }
            self.holders.end(key, !is_confirmed);
        }
    }

    /// Returns whether a session has ended, after discarding what was written under its locks.
    async fn discard_if_lost(&self, session: u64) -> bool {
        let is_lost = self.client.confirm_session(session).await.is_err()
            && !self.client.session_may_live(session);
        if is_lost {
            self.discard_bound_writes(session).await;
        }
        is_lost
    }

    /// The handles of the files report the loss, as for any other write-back error.
    async fn discard_bound_writes(&self, session: u64) {
        for file in self.inodes.files() {
            let inode = file.inode();
            for thread in self.writers_of(inode) {
                let bound = LockBinding::session_of(&self.bindings_of(thread).await);
                if [session, LockBinding::LOST].contains(&bound) {
                    // The kernel would later write dirty mapped pages back as if no lock were lost.
                    let written = self.write_back(inode, 0, i64::MAX as u64);
                    let _ = self.with_timeout(written).await;
                    break;
                }
            }
            if file.is_dirty() && file.has_lost_lock() {
                let _ = self.flush(inode).await;
            }
        }
    }
}
