//! Translates the kernel's FUSE requests into calls of [`MountedFs`], which has all the logic.
//!
//! The thread that receives a request replies to it unless it has to wait. Such a request continues
//! as a tracked task, so that a slow one blocks no other. A request's future is copied before it
//! runs, so here and in `fs` the rare paths of frequent requests are boxed.

mod append_order;
mod convert;
mod dispatch;
mod failed_writes;
mod files;
mod init;
mod interrupts;
mod journaling;
mod listing;
mod names;
pub(crate) mod notify;
mod pause;
mod reply;
mod requests;
mod server;
pub(crate) mod session;
mod size;
pub(crate) mod snapshot;
mod space;
mod workers;

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use fuser::{FileHandle, INodeNo, Request};
use tokio::runtime::Handle;
use tokio_util::task::TaskTracker;

use self::convert::is_writable;
use self::interrupts::Interrupts;
use self::pause::Gate;
pub(crate) use self::pause::{PARK, park_workers};
pub(crate) use self::server::{Server, Standby, read_init};
use self::workers::Workers;
use crate::caller::{Target, Thread};
use crate::fs::MountedFs;

/// The largest write request, which is also the kernel's limit.
const REQUEST_BYTES_MAX: u32 = 1 << 20;

/// The unit in which space is reported.
const BLOCK_BYTES: u32 = 4096;

/// The `st_blksize` of a file, by which programs such as Python size their buffers. A larger one
/// would make their random reads fetch more.
const BUFFER_BYTES: u32 = 64 << 10;

/// One mount, as fuser sees it.
pub(crate) struct Adapter {
    pub(crate) fs: Arc<MountedFs>,
    pub(crate) runtime: Handle,
    pub(crate) tasks: TaskTracker,
    pub(crate) workers: Arc<Workers>,
    pub(crate) interrupts: Interrupts,
    gate: Arc<Gate>,
    waiting: Arc<journaling::WaitingRequests>,
    append_order: Arc<append_order::AppendOrder>,
    failed_writes: Arc<failed_writes::FailedWrites>,
    agreement: Option<init::Agreement>,
    /// The kernel can map a file that bypasses its cache. Known from `init` on.
    pub(crate) maps_direct: bool,
}

impl Adapter {
    /// The inverse of [`convert::node_id`]. Each request begins with this.
    fn number(&self, node: INodeNo) -> INodeNo {
        match node {
            INodeNo::ROOT => INodeNo(self.fs.root().0),
            other => other,
        }
    }

    fn note_new_name(&self, request: &Request, parent: INodeNo, name: &OsStr) {
        let target = Target::Name(parent.0, name.as_bytes());
        self.fs.activity.note_write(Thread(request.pid()), target);
    }

    /// Whether a file was opened before a crash. See [`convert::new_handle`] for the low bits.
    fn is_lost(&self, handle: FileHandle) -> bool {
        self.fs.lineage.is_lost(handle.0 >> 2)
    }

    fn note_use(&self, request: &Request, inode: INodeNo, handle: FileHandle) {
        if is_writable(handle) {
            self.fs.activity.note_use(Thread(request.pid()), inode.0);
        }
    }
}
