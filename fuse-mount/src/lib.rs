//! Mounts the cluster as a directory of this machine, through FUSE.
//!
//! ```text
//! program ─▶ kernel ─▶ fuse ─▶ fs ─▶ cairn_client ─▶ cluster
//!              ▲                │                       │
//!              └─ invalidations ┴───── change feed ◀────┘
//! ```
//!
//! Each module imports only from those below it in this table.
//!
//! | module | job |
//! |---|---|
//! | `mount` | the life cycle of a mount and its mount point |
//! | `holder` | keeps a mount connected while no process serves it |
//! | `fuse` | the kernel's requests, replies and notifications; the only user of fuser |
//! | `fs` | POSIX operations and background work, as methods of [`MountedFs`]; needs no kernel |
//! | `snapshot` | one snapshot as a read-only file system of its own |
//! | `write_behind` | exclusive delegations and the log of pending operations |
//! | `journal` | pending operations on the local disk |
//! | `locks` | the state behind the locks of programs |
//! | `coherence` | what the kernel and the mount cache, and its invalidation |
//! | `inode` | the inode table, open files and open directories |
//! | `ledger` | what is owed to each written file, and the write-back errors |
//! | `caller` | the process behind a request |
//! | `link`, `record` | messages and records for a successor or a holder |
//! | `errno`, `config`, `sys` | error numbers; settings; raw system calls |

mod caller;
mod coherence;
mod config;
mod errno;
mod fs;
mod fuse;
mod holder;
mod inode;
mod journal;
mod ledger;
mod link;
mod locks;
mod mount;
mod record;
mod snapshot;
mod sys;
mod write_behind;

pub use caller::{Requester, Thread};
pub use coherence::invalidate::{
    Invalidation, InvalidationQueue, InvalidationRequest, Invalidator,
};
pub use config::{AccessTimes, HolderAddress, MountConfig, OwnerTranslation, TakeoverConfig};
pub use errno::{Errno, Outcome};
pub use fs::{MountedFs, NewAttributes};
pub use holder::{Holder, HolderMonitor, HolderStatus};
pub use journal::links as journal_links;
pub use journal::store::{Journal, JournalStore};
pub use locks::owners::LockCall;
pub use mount::{
    Mount, SnapshotMount, Unmounting, check_mountpoint, flush_mounts_of_token, is_mount,
    look_up_if_asked, previous_arguments, release_killed, remount, remove_if_unused,
    serving_instance,
};
pub use snapshot::{BackupFiles, SnapshotFs};
pub use write_behind::replay::{NoResponse, Replay, replay};
