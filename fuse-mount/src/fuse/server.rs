//! Runs a FUSE session on a connection that another process may have begun, and pauses it.
//!
//! fuser must see `INIT`, and passes on interrupts only for requests that it has read. So a session
//! starts on a socket, over which the mount replays `INIT` and the requests that wait for locks.
//! Then the device takes the socket's place. All threads share that one descriptor, because a reply
//! must go to the descriptor from which its request came.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::{Context, bail};
use fuser::{Config, MountOption, Notifier, Session, SessionACL};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};
use tokio::process::Command;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::task::TaskTracker;

use super::convert::{kernel_inode, lock_type};
use super::failed_writes::FailedWrites;
use super::init::{self, Agreement};
use super::journaling::WaitingRequests;
use super::notify::{notify, pass_on};
use super::pause::{Gate, PARK};
use super::workers::THREADS;
use super::{Adapter, Interrupts, REQUEST_BYTES_MAX, Workers};
use crate::coherence::invalidate::InvalidationQueue;
use crate::fs::{FeedPause, MountedFs};
use crate::locks::owners::LockCall;
use crate::record::{FailedWriteRecord, Identity, Waiter};
use crate::{link, sys};

/// From the kernel's `fuse.h`.
const FUSE_FORGET: u32 = 2;
const FUSE_SETLKW: u32 = 33;
const HEADER_BYTES: usize = 40;
/// Timeout for steps that do not need the cluster.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the first attempt at a pause waits for requests. Each further one waits a fifth longer.
const DRAIN_FIRST: Duration = Duration::from_millis(50);
const DRAIN_MAX: Duration = Duration::from_secs(3);

/// Reads the first request of a new mount. Blocks.
pub(crate) fn read_init(device: &OwnedFd) -> io::Result<Vec<u8>> {
    let mut buffer = vec![0; REQUEST_BYTES_MAX as usize];
    let length = rustix::io::retry_on_intr(|| rustix::io::read(device, &mut buffer[..]))?;
    Ok(buffer[..length].to_vec())
}

/// A session that is ready, but has not touched the device.
pub(crate) struct Standby {
    pub(crate) init_reply: Vec<u8>,
    server: Server,
    workers: Arc<Workers>,
    /// The end of the socket that stands for the kernel.
    kernel: OwnedFd,
    /// Keeps the other end open until the threads that are blocked on it have been woken.
    socket: OwnedFd,
}

/// A running session.
pub(crate) struct Server {
    pub(crate) fs: Arc<MountedFs>,
    /// The requests that continue as tasks.
    pub(crate) tasks: TaskTracker,
    /// The clone of the device from which requests are read.
    pub(crate) channel: OwnedFd,
    gate: Arc<Gate>,
    failed_writes: Arc<FailedWrites>,
    /// fuser's descriptor, which `notifier` keeps open.
    descriptor: RawFd,
    notifier: Notifier,
    thread: thread::JoinHandle<()>,
    _rescuer: JoinSet<()>,
}

/// A session in which only waits for locks are in progress. It continues when this is dropped.
pub(crate) struct Pause<'a> {
    pub(crate) feed: FeedPause<'a>,
    pub(crate) waiters: Vec<Waiter>,
    pub(crate) failed_writes: Vec<FailedWriteRecord>,
    resume: Resume<'a>,
}

struct Resume<'a>(&'a Server);

impl Drop for Resume<'_> {
    fn drop(&mut self) {
        self.0.fs.paused.send_replace(false);
        self.0.gate.open();
    }
}

impl Standby {
    /// Starts the threads, and replays `INIT` and the waiters. Blocks.
    pub(crate) fn start(
        fs: Arc<MountedFs>,
        identity: &Identity,
        channel: OwnedFd,
        waiters: &[Waiter],
        runtime: &Handle,
    ) -> anyhow::Result<Self> {
        let (kernel, socket) = socketpair(
            AddressFamily::UNIX,
            SocketType::SEQPACKET,
            SocketFlags::CLOEXEC,
            None,
        )?;
        let workers = Arc::new(Workers::new(
            thread::available_parallelism().map_or(1, usize::from),
        ));
        let (tasks, gate) = (TaskTracker::new(), Arc::<Gate>::default());
        let (waiting, mut rescuer) = (Arc::<WaitingRequests>::default(), JoinSet::new());
        let (requests, tracker) = (waiting.clone(), tasks.clone());
        rescuer.spawn_on(async move { requests.rescue(&tracker).await }, runtime);
        let failed_writes = Arc::<FailedWrites>::default();
        let adapter = Adapter {
            waiting,
            append_order: Arc::default(),
            failed_writes: failed_writes.clone(),
            agreement: Agreement::of(&identity.init_reply),
            fs: fs.clone(),
            runtime: runtime.clone(),
            tasks: tasks.clone(),
            workers: workers.clone(),
            interrupts: Interrupts::default(),
            gate: gate.clone(),
            maps_direct: false,
        };
        let mut options = Config::default();
        options.mount_options = vec![MountOption::DefaultPermissions];
        options.n_threads = Some(THREADS);
        if identity.allow_other {
            options.acl = SessionACL::All;
        }
        let replaced = socket.try_clone()?;
        let descriptor = replaced.as_raw_fd();
        link::send(&kernel, &identity.init_request, &[])?;
        let session = Session::from_fd(adapter, replaced, options.acl, options)?;
        let (mut init_reply, _) = link::receive(&kernel)?;
        init::set_version(&mut init_reply);
        let notifier = session.notifier();
        let is_paused = fs.paused.subscribe();
        fs.paused.send_replace(true);
        let thread = thread::Builder::new()
            .name("requests".to_owned())
            .spawn(move || {
                // A standby that is dropped ends with an error too.
                if let Err(error) = session.run()
                    && !*is_paused.borrow()
                {
                    tracing::warn!(%error, "the FUSE session failed");
                }
            })?;
        for waiter in waiters {
            link::send(&kernel, &lock_request(waiter), &[])?;
        }
        let replayed = poll(LOCAL_TIMEOUT, || {
            (gate.waiters().len() == waiters.len()).then_some(())
        });
        runtime
            .block_on(replayed)
            .context("replay the requests that wait for locks")?;
        let server = Server {
            fs,
            tasks,
            channel,
            gate,
            failed_writes,
            descriptor,
            notifier,
            thread,
            _rescuer: rescuer,
        };
        Ok(Self {
            init_reply,
            server,
            workers,
            kernel,
            socket,
        })
    }

    /// Takes over the writes that have failed in the previous process.
    pub(crate) fn inherit(&self, failed_writes: &[FailedWriteRecord]) {
        self.server.failed_writes.import(failed_writes);
    }

    /// Serves the kernel. `device` is the descriptor that reads no requests.
    pub(crate) fn serve(
        self,
        device: &OwnedFd,
        invalidations: InvalidationQueue,
        is_held: bool,
    ) -> io::Result<Server> {
        let root = self.server.fs.root();
        let Self {
            server,
            workers,
            kernel,
            socket,
            ..
        } = self;
        let (descriptor, notifier) = (server.descriptor, server.notifier.clone());
        workers.listen_at(device.try_clone()?);
        sys::redirect(descriptor, server.channel.as_fd())?;
        server.fs.paused.send_replace(false);
        for _ in 0..THREADS {
            // Forgets nothing, and has no reply.
            link::send(&kernel, &request(FUSE_FORGET, 0, 1, 0, &[0; 8]), &[])?;
        }
        drop(socket);
        let device = device.try_clone()?;
        thread::Builder::new()
            .name("forgets".to_owned())
            .spawn(move || {
                // An invalidation can wait for a request, even after `kill -9`. If these threads kept
                // the channel open, that request would never fail and the process would never exit.
                if is_held && let Err(error) = sys::isolate_thread(device.as_fd(), descriptor) {
                    tracing::warn!(%error, "this process may not exit if it is killed");
                }
                pass_on(invalidations, |request| {
                    notify(request, &notifier, &device, root)
                });
            })?;
        Ok(server)
    }
}

impl Server {
    /// Whether the kernel has ended the session.
    pub(crate) fn has_ended(&self) -> bool {
        self.thread.is_finished()
    }

    /// Stops reading requests and completes those in progress. Cancel-safe.
    ///
    /// A request may wait for an invalidation that waits for a request that is not read yet. So an
    /// attempt that takes long lets the session run again.
    pub(crate) async fn pause(&self, mountpoint: &Path) -> anyhow::Result<Pause<'_>> {
        let mut limit = DRAIN_FIRST;
        while limit < DRAIN_MAX {
            let resume = Resume(self);
            self.gate.close();
            let mut child = Command::new("/proc/self/exe");
            child
                .arg(PARK)
                .arg(mountpoint)
                .stdin(Stdio::null())
                .kill_on_drop(true);
            let _child = child.spawn().context("start a child process")?;
            poll(LOCAL_TIMEOUT, || self.gate.are_all_parked().then_some(()))
                .await
                .context("the mount's threads do not stop")?;
            self.fs.paused.send_replace(true);
            let drained = || {
                let waiters = self.gate.waiters();
                let feed = (waiters.len() == self.tasks.len()).then(|| self.fs.pause_feed())??;
                Some((feed, waiters))
            };
            if let Some((feed, waiters)) = poll(limit, drained).await {
                return Ok(Pause {
                    feed,
                    waiters,
                    failed_writes: self.failed_writes.export(),
                    resume,
                });
            }
            limit += limit / 5;
        }
        bail!("some requests do not complete; see `dfs status`")
    }
}

impl Pause<'_> {
    /// Makes the pause final. Any later reply goes to `null`, as when the runtime drops a waiter.
    pub(crate) fn retire(self, null: &File) {
        let server = self.resume.0;
        for descriptor in [server.descriptor, server.channel.as_raw_fd()] {
            sys::redirect(descriptor, null.as_fd()).expect("both descriptors are open");
        }
        server.fs.inodes.set_open_list(None);
        std::mem::forget(self);
    }
}

async fn poll<T>(limit: Duration, check: impl Fn() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + limit;
    loop {
        match check() {
            None if Instant::now() < deadline => sleep(Duration::from_millis(1)).await,
            found => return found,
        }
    }
}

/// Encodes a `fuse_in_header` and a body.
fn request(opcode: u32, id: u64, inode: u64, thread: u32, body: &[u8]) -> Vec<u8> {
    let user = rustix::process::geteuid().as_raw();
    [
        [(HEADER_BYTES + body.len()) as u32, opcode]
            .map(u32::to_ne_bytes)
            .as_flattened(),
        [id, inode].map(u64::to_ne_bytes).as_flattened(),
        [user, 0, thread, 0].map(u32::to_ne_bytes).as_flattened(),
        body,
    ]
    .concat()
}

/// Encodes a request with a `fuse_lk_in`.
fn lock_request(
    Waiter {
        request: id,
        thread,
        lock,
    }: &Waiter,
) -> Vec<u8> {
    let kind = lock_type(LockCall::import(lock).mode) as u32;
    let body = [
        [lock.handle, lock.owner, lock.start, lock.end]
            .map(u64::to_ne_bytes)
            .as_flattened(),
        [kind, lock.pid, lock.is_flock.into(), 0]
            .map(u32::to_ne_bytes)
            .as_flattened(),
    ]
    .concat();
    request(FUSE_SETLKW, *id, kernel_inode(lock.inode).0, *thread, &body)
}
