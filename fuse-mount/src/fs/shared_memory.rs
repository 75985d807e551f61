//! Files through which programs share memory: only one mount at a time may have one.
//!
//! SQLite finds what its write-ahead log holds in `NAME-shm`, which all processes map. Two mounts share no memory: each would write
//! over what the other has committed, without an error. Whoever opens such a file locks its byte 128 to read for as long as it is open
//! (`UNIX_SHM_DMS` in SQLite's `os_unix.c`). Its mount then locks a byte that no program can reach, for itself alone; a program on
//! another mount is told that the database is locked.

use cairn_client::LockRequest;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::lock::{LockMode, LockSpace};

use super::locks::LockCall;
use super::{MountedFs, Outcome, number};

/// What SQLite locks.
const SWITCH: u64 = 128;

/// Such a file grows by so much; until its first user has made it, it has up to 3 bytes.
const REGION_BYTES: u64 = 32 << 10;

/// The owner of this mount's own lock; the kernel's are addresses.
const MOUNT: u64 = u64::MAX;

/// Beyond the largest offset of a program.
const BEYOND: u64 = u64::MAX - 1;

fn request() -> LockRequest {
    LockRequest {
        start: BEYOND,
        end: BEYOND,
        ..LockRequest::exclusive(MOUNT)
    }
}

impl MountedFs {
    /// A program was granted a lock. False if that means sharing memory with programs on another mount. Cancel-safe.
    pub(super) async fn has_alone(&self, call: &LockCall) -> Outcome<bool> {
        let is_switch = (call.start, call.end, call.mode) == (SWITCH, SWITCH, LockMode::Read);
        if !is_switch {
            return Ok(true);
        }
        let size = self.attributes(call.inode).await?.size;
        if size > 3 && !size.is_multiple_of(REGION_BYTES) {
            return Ok(true);
        }
        let turn = self.locks.turn(call.inode, (LockSpace::Posix, MOUNT));
        let _turn = self.in_time(turn.lock()).await?;
        let refused = self.fs.try_lock(InodeId(call.inode), request()).await;
        let is_alone = refused.map_err(number)?.is_none();
        if !is_alone && self.locks.may_warn() {
            tracing::warn!(
                inode = call.inode,
                "an SQLite database in WAL mode is open on another mount, which shares no memory with this one: it is locked here. \
                 `PRAGMA journal_mode=DELETE` lets several machines use it"
            );
        }
        Ok(is_alone)
    }

    /// Whether it is such a file, and this mount has it.
    pub(super) fn is_shared_memory(&self, inode: u64) -> bool {
        self.fs.holds_locks(InodeId(inode), LockSpace::Posix, MOUNT)
    }

    /// Nobody on this mount has locks on a file any more.
    pub(super) async fn let_others_have(&self, inode: u64) -> Outcome<()> {
        let file = InodeId(inode);
        if !self.is_shared_memory(inode) {
            return Ok(());
        }
        let turn = self.locks.turn(inode, (LockSpace::Posix, MOUNT));
        let _turn = self.in_time(turn.lock()).await?;
        if self.locks.is_locked(inode) {
            return Ok(());
        }
        let released = self.fs.release_owner(file, LockSpace::Posix, MOUNT);
        released.await.map_err(number)
    }
}
