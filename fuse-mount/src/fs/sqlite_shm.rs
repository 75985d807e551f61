//! Files through which programs share memory: only one mount at a time may have one.
//!
//! SQLite finds what its write-ahead log holds in `NAME-shm`, which all processes map. Two mounts share no memory: each would write
//! over what the other has committed, without an error. Whoever opens such a file locks its byte 128 to read for as long as it is open
//! (`UNIX_SHM_DMS` in SQLite's `os_unix.c`). Its mount then locks a byte that no program can reach, for itself alone; a program on
//! another mount is told that the database is locked.
//!
//! Each transaction locks some of the eight bytes before that one, the *slots*. Nobody elsewhere can want them, so the mount locks them
//! all in the cluster, once, and grants them to its programs by itself.

use std::pin::pin;

use cairn_client::LockRequest;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::lock::{LockMode, LockSpace};
use futures::StreamExt;
use tokio_util::sync::CancellationToken;

use super::MountedFs;
use crate::errno::{Errno, Outcome, to_errno};
use crate::locks::owners::LockCall;
use crate::locks::slots::{SLOTS, Slots, is_within};
use crate::locks::sqlite_shm::ShmFile;

/// What SQLite locks.
pub(super) const SWITCH: u64 = 128;

/// Such a file grows by so much at a time, and others may open it between two steps.
pub(super) const STEP_BYTES: u64 = 4096;

/// Its first user cuts it to this size before it locks the switch; old versions of SQLite cut it to none.
pub(super) const FIRST_BYTES: u64 = 3;

/// The owner of this mount's own locks; the kernel's are addresses.
pub(super) const MOUNT: u64 = u64::MAX;

/// Beyond the largest offset of a program.
pub(super) const BEYOND: u64 = u64::MAX - 1;

impl MountedFs {
    /// A program was granted a lock. False if that means sharing memory with programs on another mount. Cancel-safe.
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
        // Before it is asked for, so that it is let go whatever becomes of that.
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
                    "an SQLite database in WAL mode is open on another mount, which shares no memory with this one: it is locked here. \
                     `PRAGMA journal_mode=DELETE` lets several machines use it"
                );
            }
            return Ok(false);
        }
        let has_slots = files.with_slots(inode, |_| ()).is_some();
        // Other programs lock byte 128 of an empty file, too, and may want its neighbours on other mounts. If the slots are granted,
        // nobody holds any.
        if size == FIRST_BYTES
            && !has_slots
            && self.take(inode, *SLOTS.start(), *SLOTS.end()).await?
        {
            files.lock().entry(inode).or_default().slots = Some(Slots::default());
        }
        Ok(true)
    }

    /// Locks bytes for the mount itself; false if somebody has one of them. Cancel-safe.
    pub(super) async fn take(&self, inode: InodeId, start: u64, end: u64) -> Outcome<bool> {
        let request = LockRequest {
            start,
            end,
            ..LockRequest::exclusive(MOUNT)
        };
        let refused = self.client.try_lock(inode, request).await;
        Ok(refused.map_err(to_errno)?.is_none())
    }

    /// Locks or unlocks slots, if they are granted here; false if the cluster has to be asked. Cancel-safe.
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
                // So that closing lets go of it, and the mount keeps the file until then.
                self.locks.note(call);
                held.users.insert(call.owner);
                Some(slots.set(call))
            });
            match set {
                Some(true) => {
                    // It may be weaker than what it had.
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

    /// Whether it is such a file, and this mount has it.
    pub(super) fn is_shared_memory(&self, inode: InodeId) -> bool {
        self.client.holds_locks(inode, LockSpace::Posix, MOUNT)
    }

    /// Somebody on this mount has no locks on a file any more: it may have been the last one. Cancel-safe.
    pub(super) async fn release_shm_if_unused(&self, inode: InodeId) -> Outcome<()> {
        if !self.shared_memory.lock().contains_key(&inode) {
            return Ok(());
        }
        let turn = self.locks.turn(inode, (LockSpace::Posix, MOUNT));
        let _turn = self.with_timeout(turn.lock()).await?;
        // In one step: a slot that is granted after the look would be guarded by nothing.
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
