//! Keeps a mount's FUSE connection open while no process serves it (ADR 36).
//!
//! The holder knows only that the first descriptor is the device, so it works with mounts of any
//! release.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use cairn_daemon::Clock;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::link::{Envelope, Kind, Link, Listener, wait_readable};
use crate::sys;

/// How long programs wait for a successor. Then they get errors.
const HOLD_MAX: Duration = Duration::from_secs(300);
/// How often the holder checks for its shutdown and for an unmount.
const TICK: Duration = Duration::from_millis(100);
const PEERS_MAX: usize = 16;
/// Larger than any FUSE request.
const REQUEST_BYTES: usize = 2 << 20;

/// Holds one mount of the same user: see `dfs mount --holder`.
#[derive(Debug)]
pub struct Holder {
    listener: Listener,
    peers: Vec<Peer>,
    /// What a successor needs after a crash.
    held: Vec<OwnedFd>,
    /// What a successor needs after an orderly exit. It is void once a successor commits.
    left: Vec<OwnedFd>,
    served_at: Instant,
    hold_max: Duration,
    status: watch::Sender<HolderStatus>,
}

#[derive(Debug)]
struct Peer {
    link: Link,
    role: Role,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Idle,
    /// It has fetched the descriptors.
    Starting,
    Serving,
}

/// Reads the status of a [`Holder`].
#[derive(Clone, Debug)]
pub struct HolderMonitor(watch::Receiver<HolderStatus>);

/// What a holder knows about its mount.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HolderStatus {
    /// A process serves the mount. Otherwise any access to it may block.
    pub is_served: bool,
    /// The last time that open files were lost.
    pub crashed_at: Option<SystemTime>,
}

impl HolderMonitor {
    /// Returns the current status.
    pub fn status(&self) -> HolderStatus {
        *self.0.borrow()
    }
}

impl Holder {
    /// Listens on a Unix socket, in place of an earlier holder.
    ///
    /// # Errors
    /// The path cannot be bound, or is another kind of file.
    pub fn bind(path: &Path) -> io::Result<Self> {
        Ok(Self {
            listener: Listener::replace(path)?,
            peers: Vec::new(),
            held: Vec::new(),
            left: Vec::new(),
            served_at: Instant::now(),
            hold_max: HOLD_MAX,
            status: watch::Sender::default(),
        })
    }

    /// Sets how long programs wait for a successor. The default is five minutes.
    #[must_use]
    pub fn with_timeout(self, hold_max: Duration) -> Self {
        Self { hold_max, ..self }
    }

    /// Returns a reader of the status.
    pub fn monitor(&self) -> HolderMonitor {
        HolderMonitor(self.status.subscribe())
    }

    /// Runs until `shutdown` is cancelled or the future is dropped.
    ///
    /// # Errors
    /// The holder's thread has panicked.
    pub async fn run(mut self, shutdown: CancellationToken) -> io::Result<()> {
        let shutdown = shutdown.child_token();
        let _stop = shutdown.clone().drop_guard();
        let serve = move || {
            while !shutdown.is_cancelled() {
                self.step();
            }
        };
        Ok(tokio::task::spawn_blocking(serve).await?)
    }

    fn step(&mut self) {
        let links = self.peers.iter().map(|peer| peer.link.as_fd());
        wait_readable(
            &links.chain([self.listener.as_fd()]).collect::<Vec<_>>(),
            TICK,
        );
        if self
            .held
            .first()
            .is_some_and(|device| !sys::is_connected(device.as_fd()))
        {
            (self.held, self.left) = Default::default();
        }
        // Oldest first, so that an exit is seen before the successor's request.
        for _ in 0..self.peers.len() {
            let mut peer = self.peers.remove(0);
            match peer
                .link
                .receive(Duration::ZERO)
                .and_then(|request| self.reply(&mut peer, request))
            {
                Err(error) if error.kind() != io::ErrorKind::TimedOut => {
                    if peer.role != Role::Idle
                        && self.left.is_empty()
                        && !self.has(Role::Serving)
                        && !self.held.is_empty()
                    {
                        self.note_crash();
                    }
                }
                _ => self.peers.push(peer),
            }
        }
        if let Some(link) = self
            .listener
            .accept()
            .filter(|_| self.peers.len() < PEERS_MAX)
        {
            self.peers.push(Peer {
                link,
                role: Role::Idle,
            });
        }
        let is_served = self.has(Role::Serving) && !self.held.is_empty();
        self.status
            .send_modify(|status| status.is_served = is_served);
        if is_served {
            self.served_at = Instant::now();
        } else if self.served_at.elapsed() > self.hold_max
            && !self.has(Role::Starting)
            && let Some(device) = self.held.first()
        {
            tracing::error!("no process has taken over the mount; disconnecting it");
            let until = Instant::now() + 100 * TICK;
            let _ = fail_queued_requests(device.as_fd(), || Instant::now() < until);
            (self.held, self.left) = Default::default();
            self.note_crash();
        }
    }

    fn reply(&mut self, peer: &mut Peer, request: Envelope) -> io::Result<()> {
        match request.kind {
            Kind::HOLD => {
                (self.held, self.left) = (request.descriptors, Vec::new());
                peer.role = Role::Serving;
            }
            Kind::LEAVE => (self.left, peer.role) = (request.descriptors, Role::Idle),
            Kind::COMMIT if peer.role == Role::Starting => self.left.clear(),
            Kind::FETCH
                if self.has(Role::Starting)
                    || (self.has(Role::Serving) && !self.held.is_empty()) =>
            {
                peer.link.refuse("another process serves its mount; to take over from that one, give its --control socket");
                return Ok(());
            }
            Kind::FETCH => {
                peer.role = Role::Starting;
                let descriptors = if self.left.is_empty() {
                    &self.held
                } else {
                    &self.left
                };
                return peer.link.send(
                    Kind::DONE,
                    &[],
                    &descriptors.iter().map(AsFd::as_fd).collect::<Vec<_>>(),
                );
            }
            _ => {
                peer.link.refuse("this socket belongs to a holder");
                return Ok(());
            }
        }
        peer.link.send(Kind::DONE, &[], &[])
    }

    fn has(&self, role: Role) -> bool {
        self.peers.iter().any(|peer| peer.role == role)
    }

    fn note_crash(&self) {
        tracing::warn!("the mount's process is gone, and its open files are lost");
        let now = UNIX_EPOCH + Duration::from_nanos(Clock::system().now_ns());
        self.status
            .send_modify(|status| status.crashed_at = Some(now));
    }
}

/// A thread of the dead process may wait for one of these requests, and keep the device open.
pub(crate) fn fail_queued_requests(
    device: BorrowedFd<'_>,
    is_needed: impl Fn() -> bool,
) -> io::Result<()> {
    let mut request = vec![0; REQUEST_BYTES];
    while wait_readable(&[device], TICK) && is_needed() {
        let clone = sys::clone_device(device)?;
        rustix::io::ioctl_fionbio(&clone, true)?;
        rustix::io::read(&clone, &mut request[..])?;
    }
    Ok(())
}
