//! Files through which programs share memory: only one mount at a time may have one.
//!
//! SQLite finds what its write-ahead log holds in `NAME-shm`, which all processes map. Two mounts share no memory: each would write
//! over what the other has committed, without an error. Whoever opens such a file locks its byte 128 to read for as long as it is open
//! (`UNIX_SHM_DMS` in SQLite's `os_unix.c`). Its mount then locks a byte that no program can reach, for itself alone; a program on
//! another mount is told that the database is locked.
//!
//! Each transaction locks some of the eight bytes before that one, the *slots*. Nobody elsewhere can want them, so the mount locks them
//! all in the cluster, once, and grants them to its programs by itself.

mod slots;

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};

use cairn_client::LockRequest;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::lock::{LockHolder, LockMode, LockSpace};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::slots::{SLOTS, Slots, is_within};
use super::locks::LockCall;
use super::{MountedFs, Outcome, number};

/// What SQLite locks.
const SWITCH: u64 = 128;

/// Such a file grows by so much at a time, and others may open it between two steps.
const STEP_BYTES: u64 = 4096;

/// Its first user cuts it to this size before it locks the switch; old versions of SQLite cut it to none.
const FIRST_BYTES: u64 = 3;

/// The owner of this mount's own locks; the kernel's are addresses.
const MOUNT: u64 = u64::MAX;

/// Beyond the largest offset of a program.
const BEYOND: u64 = u64::MAX - 1;

/// The files of that kind that this mount has, or had when its session ended.
#[derive(Debug, Default)]
pub(crate) struct SharedMemory {
    /// Held for a look-up. An entry is made and removed only in the turn of [`MOUNT`].
    files: Mutex<BTreeMap<u64, Held>>,
    /// Somebody may have let go of a slot.
    freed: Notify,
}

/// One of them.
#[derive(Debug, Default)]
struct Held {
    /// Owners that have locked the switch or a slot, and not closed the file. Without any the cluster is still to be told.
    users: BTreeSet<u64>,
    /// `None` if the cluster grants them.
    slots: Option<Slots>,
}

impl SharedMemory {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Held>> {
        self.files.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `None` if the slots of the file are not granted here.
    fn with_slots<T>(&self, inode: u64, work: impl FnOnce(&mut Slots) -> T) -> Option<T> {
        self.lock().get_mut(&inode)?.slots.as_mut().map(work)
    }

    /// A lock that is in the way of this one, if any is; `None` if the cluster has to be asked.
    pub(super) fn test(&self, call: &LockCall) -> Option<Option<LockHolder>> {
        self.with_slots(call.inode, |slots| slots.conflict(call))
            .filter(|_| is_within(call))
    }

    /// An owner has closed the file.
    pub(super) fn release(&self, inode: u64, owner: u64) {
        self.with_slots(inode, |slots| slots.release(owner));
        self.freed.notify_waiters();
    }
}

impl MountedFs {
    /// A program was granted a lock. False if that means sharing memory with programs on another mount. Cancel-safe.
    pub(super) async fn has_alone(&self, call: &LockCall) -> Outcome<bool> {
        let is_switch = (call.start, call.end, call.mode) == (SWITCH, SWITCH, LockMode::Read);
        if !is_switch {
            return Ok(true);
        }
        let (inode, files) = (call.inode, &self.shared_memory);
        let size = self.attributes(inode).await?.size;
        if size > FIRST_BYTES && !size.is_multiple_of(STEP_BYTES) {
            return Ok(true);
        }
        let turn = self.locks.turn(inode, (LockSpace::Posix, MOUNT));
        let _turn = self.in_time(turn.lock()).await?;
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
                    inode,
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
    async fn take(&self, inode: u64, start: u64, end: u64) -> Outcome<bool> {
        let request = LockRequest {
            start,
            end,
            ..LockRequest::exclusive(MOUNT)
        };
        let refused = self.fs.try_lock(InodeId(inode), request).await;
        Ok(refused.map_err(number)?.is_none())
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
                    let interrupted = wait.ok_or(libc::EAGAIN)?;
                    self.until_interrupted(interrupted, freed).await?;
                }
                None => {}
            }
        }
        Ok(false)
    }

    /// Whether it is such a file, and this mount has it.
    pub(super) fn is_shared_memory(&self, inode: u64) -> bool {
        self.fs.holds_locks(InodeId(inode), LockSpace::Posix, MOUNT)
    }

    /// Somebody on this mount has no locks on a file any more: it may have been the last one. Cancel-safe.
    pub(super) async fn let_others_have(&self, inode: u64) -> Outcome<()> {
        if !self.shared_memory.lock().contains_key(&inode) {
            return Ok(());
        }
        let turn = self.locks.turn(inode, (LockSpace::Posix, MOUNT));
        let _turn = self.in_time(turn.lock()).await?;
        // In one step: a slot that is granted after the look would be guarded by nothing.
        if let Some(held) = self.shared_memory.lock().get_mut(&inode) {
            held.users.retain(|&user| self.locks.may_hold(inode, user));
            if held.users.is_empty() {
                held.slots = None;
            }
        }
        self.release_if_left(inode).await
    }

    async fn release_if_left(&self, inode: u64) -> Outcome<()> {
        let is_left = |held: &Held| held.users.is_empty();
        if !self.shared_memory.lock().get(&inode).is_some_and(is_left) {
            return Ok(());
        }
        let released = self
            .fs
            .release_owner(InodeId(inode), LockSpace::Posix, MOUNT);
        released.await.map_err(number)?;
        self.shared_memory.lock().remove(&inode);
        Ok(())
    }
}
