//! Restricts an SQLite shared-memory file to one mount at a time.
//!
//! SQLite indexes its write-ahead log in `NAME-shm`, which all processes map. Two mounts share no
//! memory, so each would silently overwrite the other's commits. A process holds a read lock on
//! byte 128 for as long as it has the file open (`UNIX_SHM_DMS` in SQLite's `os_unix.c`). Its mount
//! then takes an exclusive lock on a byte that no program can reach, and a program on another mount
//! finds the database locked.
//!
//! Each transaction locks some of the eight bytes before byte 128, the *slots*. No other mount can
//! need them, so the mount locks them all in the cluster once, and grants them locally.

use std::pin::pin;

use cairn_client::LockRequest;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::lock::{LockMode, LockSpace};
use tokio_util::sync::CancellationToken;

use super::MountedFs;
use crate::errno::{Errno, Outcome, to_errno};
use crate::locks::owners::LockCall;
use crate::locks::slots::{SLOTS, Slots, is_within};
use crate::locks::sqlite_shm::ShmFile;

/// The byte that SQLite read-locks while it has the file open (the dead man's switch).
pub(super) const SWITCH: u64 = 128;

/// The file grows by this much at a time, and another process may open it between two extensions.
pub(super) const STEP_BYTES: u64 = 4096;

/// The first user truncates the file to this size before it locks the switch. Old versions of
/// SQLite truncate it to zero.
pub(super) const FIRST_BYTES: u64 = 3;

/// The lock owner of the mount itself. The kernel's lock owners are addresses.
pub(super) const MOUNT: u64 = u64::MAX;

/// An offset beyond any that a program can lock.
pub(super) const BEYOND: u64 = u64::MAX - 1;

impl MountedFs {
    /// Claims a shared-memory file for this mount after a program was granted a lock. Returns false
    /// if another mount has the file. Cancel-safe.
    pub(super) async fn claim_shm(&self, call: &LockCall) -> Outcome<bool> {
        if !is_switch(call) {
            return Ok(true);
        }
        let (inode, files) = (call.inode, &self.shared_memory);
        let size = self.attributes(inode).await?.size;
        if size > FIRST_BYTES && !size.is_multiple_of(STEP_BYTES) {
            return Ok(true);
        }
        let turn = self.locks.turn(inode, (LockSpace::Posix, MOUNT));
        let _turn = self.with_timeout(turn.lock()).await?;
        self.release_if_left(inode).await?;
        // Record the user first, so that the lock is released whatever the outcome of the request.
        files
            .lock()
            .entry(inode)
            .or_default()
            .users
            .insert(call.owner);
        if !self.take(inode, BEYOND, BEYOND).await? {
            if self.locks.may_warn() {
                tracing::warn!(
                    %inode,
                    "an SQLite database in WAL mode is open on another mount, and mounts cannot \
                     share memory, so it is locked on this one. `PRAGMA journal_mode=DELETE` \
                     lets several machines use it"
                );
            }
            return Ok(false);
        }
        let has_slots = files.with_slots(inode, |_| ()).is_some();
        // Other programs also lock byte 128 of an empty file, and may need the adjacent bytes on
        // other mounts. If the mount is granted the slots, no program holds one.
        if size == FIRST_BYTES
            && !has_slots
            && self.take(inode, *SLOTS.start(), *SLOTS.end()).await?
        {
            files.lock().entry(inode).or_default().slots = Some(Slots::default());
        }
        Ok(true)
    }

    /// Locks a range for the mount itself. Returns false on a conflict. Cancel-safe.
    pub(super) async fn take(&self, inode: InodeId, start: u64, end: u64) -> Outcome<bool> {
        let request = LockRequest {
            start,
            end,
            ..LockRequest::exclusive(MOUNT)
        };
        let refused = self.client.try_lock(inode, request).await;
        Ok(refused.map_err(to_errno)?.is_none())
    }

    /// Locks or unlocks slots if the mount grants them locally. Returns false if the cluster must
    /// be asked. Cancel-safe.
    pub(super) async fn set_slots(
        &self,
        call: &LockCall,
        wait: Option<&CancellationToken>,
    ) -> Outcome<bool> {
        let (inode, files) = (call.inode, &self.shared_memory);
        if call.mode == LockMode::Unlocked {
            let is_here = files.with_slots(inode, |slots| slots.set(call)).is_some();
            files.freed.notify_waiters();
            return Ok(is_here && is_within(call));
        }
        while is_within(call) && files.with_slots(inode, |_| ()).is_some() {
            // Another mount may have the database by now.
            self.check_locks(inode).await?;
            let freed = pin!(files.freed.notified());
            let set = files.lock().get_mut(&inode).and_then(|held| {
                let slots = held.slots.as_mut()?;
                // Record the lock, so that a close releases it and the mount keeps the file until
                // then.
                self.locks.note(call);
                held.users.insert(call.owner);
                Some(slots.set(call))
            });
            match set {
                Some(true) => {
                    // The new lock may be weaker than the one that it replaces.
                    files.freed.notify_waiters();
                    return Ok(true);
                }
                Some(false) => {
                    let interrupted = wait.ok_or(Errno::EAGAIN)?;
                    self.until_interrupted(interrupted, freed).await?;
                }
                None => {}
            }
        }
        Ok(false)
    }

    /// Whether this mount has claimed the file as a shared-memory file.
    pub(super) fn is_shared_memory(&self, inode: InodeId) -> bool {
        self.client.holds_locks(inode, LockSpace::Posix, MOUNT)
    }

    /// Releases the mount's claim if the file's last user has released its locks. Cancel-safe.
    pub(super) async fn release_shm_if_unused(&self, inode: InodeId) -> Outcome<()> {
        if !self.shared_memory.lock().contains_key(&inode) {
            return Ok(());
        }
        let turn = self.locks.turn(inode, (LockSpace::Posix, MOUNT));
        let _turn = self.with_timeout(turn.lock()).await?;
        // In one critical section: a slot that was granted after the check would be unprotected.
        if let Some(held) = self.shared_memory.lock().get_mut(&inode) {
            held.users.retain(|&user| self.locks.may_hold(inode, user));
            if held.users.is_empty() {
                held.slots = None;
            }
        }
        self.release_if_left(inode).await
    }

    pub(super) async fn release_if_left(&self, inode: InodeId) -> Outcome<()> {
        let is_left = |held: &ShmFile| held.users.is_empty();
        if !self.shared_memory.lock().get(&inode).is_some_and(is_left) {
            return Ok(());
        }
        let released = self.client.release_owner(inode, LockSpace::Posix, MOUNT);
        released.await.map_err(to_errno)?;
        self.shared_memory.lock().remove(&inode);
        Ok(())
    }
}

/// Whether this is the lock by which SQLite's shared-memory file is recognised.
pub(super) fn is_switch(call: &LockCall) -> bool {
    (call.start, call.end, call.mode) == (SWITCH, SWITCH, LockMode::Read)
}
