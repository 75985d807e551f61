//! Sends messages with descriptors between a mount, its successor and its holder.
//!
//! Programs of different releases talk here, so kinds and fields are only ever added.

use std::fs::{self, File, Permissions};
use std::io::{self, IoSlice, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{FileExt, FileTypeExt, PermissionsExt};
use std::path::Path;
use std::time::Duration;

use prost::Message;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::retry_on_intr;
use rustix::net::{
    self, AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, ReturnFlags,
    SendAncillaryBuffer, SendAncillaryMessage, SendFlags, SocketAddrUnix, SocketFlags, SocketType,
};

const DESCRIPTORS_MAX: usize = 8;
/// Anything larger travels in a memory file.
const MESSAGE_BYTES_MAX: usize = 16 << 10;
const BACKLOG: i32 = 16;
/// Timeout of a reply that needs no work.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The first byte of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Kind(u8);

impl Kind {
    /// The reply to a request that succeeded.
    pub(crate) const DONE: Self = Self(1);
    /// The reply to a request that failed. The body is the reason.
    pub(crate) const REFUSED: Self = Self(2);
    /// Asks a mount for its instance name.
    pub(crate) const CHECK: Self = Self(3);
    /// Asks a mount to pause, and to reply with its descriptors.
    pub(crate) const TAKE_OVER: Self = Self(4);
    /// Asks a paused mount never to serve again.
    pub(crate) const COMMIT: Self = Self(5);
    /// Gives the holder the descriptors of a mount that the sender serves.
    pub(crate) const HOLD: Self = Self(6);
    /// Gives the holder the descriptors of a paused mount whose process is about to exit.
    pub(crate) const LEAVE: Self = Self(7);
    /// Asks the holder for its descriptors.
    pub(crate) const FETCH: Self = Self(8);
    /// Asks a mount for the arguments that its successor inherits.
    pub(crate) const ARGUMENTS: Self = Self(9);
    /// Warns a mount that the token with this id is about to be revoked. The body of `DONE` is
    /// empty, or says why the mount cannot flush.
    pub(crate) const FLUSH: Self = Self(10);
}

/// A received message.
#[derive(Debug)]
pub(crate) struct Envelope {
    pub(crate) kind: Kind,
    pub(crate) body: Vec<u8>,
    pub(crate) descriptors: Vec<OwnedFd>,
}

/// A connection between two processes of the same user. Its methods block.
#[derive(Debug)]
pub(crate) struct Link(OwnedFd);

/// Accepts links.
#[derive(Debug)]
pub(crate) struct Listener(OwnedFd);

fn socket() -> io::Result<OwnedFd> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(net::socket_with(
        AddressFamily::UNIX,
        SocketType::SEQPACKET,
        flags,
        None,
    )?)
}

impl Listener {
    pub(crate) fn bind(address: &SocketAddrUnix) -> io::Result<Self> {
        let socket = socket()?;
        net::bind(&socket, address)?;
        net::listen(&socket, BACKLOG)?;
        Ok(Self(socket))
    }

    /// Binds a path. Replaces a socket that is there, but no other file.
    pub(crate) fn replace(path: &Path) -> io::Result<Self> {
        if is_socket(path)? {
            fs::remove_file(path)?;
        }
        let listener = Self::bind(&SocketAddrUnix::new(path)?)?;
        fs::set_permissions(path, Permissions::from_mode(0o600))?;
        Ok(listener)
    }

    /// Returns a waiting connection, unless it is another user's. Does not block.
    pub(crate) fn accept(&self) -> Option<Link> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        Link::of_same_user(net::accept_with(&self.0, flags).ok()?).ok()
    }
}

/// Whether a socket exists at the path. Fails if another kind of file does.
pub(crate) fn is_socket(path: &Path) -> io::Result<bool> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.file_type().is_socket() => Ok(true),
        Ok(_) => Err(io::Error::other("the path exists and is not a socket")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

impl Link {
    /// Returns `None` if no process listens there.
    pub(crate) fn connect(address: &SocketAddrUnix) -> io::Result<Option<Self>> {
        let socket = socket()?;
        match net::connect(&socket, address) {
            Ok(()) => Self::of_same_user(socket).map(Some),
            Err(rustix::io::Errno::NOENT | rustix::io::Errno::CONNREFUSED) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(crate) fn connect_path(path: &Path) -> io::Result<Option<Self>> {
        Self::connect(&SocketAddrUnix::new(path)?)
    }

    /// Both ends check, because each trusts the other's descriptors.
    fn of_same_user(socket: OwnedFd) -> io::Result<Self> {
        let user = crate::sys::peer(socket.as_fd())?.uid;
        if user != rustix::process::geteuid().as_raw() {
            let message = format!("the socket belongs to user {user}");
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, message));
        }
        Ok(Self(socket))
    }

    pub(crate) fn send(
        &self,
        kind: Kind,
        body: &[u8],
        descriptors: &[BorrowedFd<'_>],
    ) -> io::Result<()> {
        send(self, &[&[kind.0], body].concat(), descriptors)
    }

    /// Best effort, because the peer may have exited.
    pub(crate) fn refuse(&self, reason: &str) {
        let _ = self.send(Kind::REFUSED, reason.as_bytes(), &[]);
    }

    pub(crate) fn receive(&self, timeout: Duration) -> io::Result<Envelope> {
        if !wait_readable(&[self.as_fd()], timeout) {
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the other process does not respond",
            ));
        }
        let (mut body, descriptors) = receive(self)?;
        if body.is_empty() {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the other process closed the connection",
            ));
        }
        Ok(Envelope {
            kind: Kind(body.remove(0)),
            body,
            descriptors,
        })
    }

    /// Receives a message of this kind. A refusal becomes an error with its reason.
    pub(crate) fn expect(&self, kind: Kind, timeout: Duration) -> io::Result<Envelope> {
        let message = self.receive(timeout)?;
        match message.kind {
            found if found == kind => Ok(message),
            Kind::REFUSED => Err(io::Error::other(String::from_utf8_lossy(&message.body))),
            Kind(other) => Err(io::Error::other(format!("unexpected message {other}"))),
        }
    }

    /// Sends a request without a body and waits for its reply.
    pub(crate) fn call(&self, kind: Kind, descriptors: &[BorrowedFd<'_>]) -> io::Result<Envelope> {
        self.send(kind, &[], descriptors)?;
        self.expect(Kind::DONE, REPLY_TIMEOUT)
    }
}

impl AsFd for Link {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl AsFd for Listener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Whether any of the descriptors becomes readable or is closed within the timeout.
pub(crate) fn wait_readable(descriptors: &[BorrowedFd<'_>], timeout: Duration) -> bool {
    let mut polled: Vec<_> = descriptors
        .iter()
        .map(|it| PollFd::new(it, PollFlags::IN))
        .collect();
    let timeout = Timespec::try_from(timeout).ok();
    retry_on_intr(|| poll(&mut polled, timeout.as_ref())).is_ok_and(|count| count > 0)
}

/// Sends one packet on a connected socket.
pub(crate) fn send(
    socket: impl AsFd,
    bytes: &[u8],
    descriptors: &[BorrowedFd<'_>],
) -> io::Result<()> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !descriptors.is_empty() && !control.push(SendAncillaryMessage::ScmRights(descriptors)) {
        return Err(io::Error::other("too many descriptors"));
    }
    retry_on_intr(|| {
        net::sendmsg(
            &socket,
            &[IoSlice::new(bytes)],
            &mut control,
            SendFlags::NOSIGNAL,
        )
    })?;
    Ok(())
}

/// Receives one packet, which is empty if the peer has closed the socket.
pub(crate) fn receive(socket: impl AsFd) -> io::Result<(Vec<u8>, Vec<OwnedFd>)> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(DESCRIPTORS_MAX))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut bytes = vec![0; MESSAGE_BYTES_MAX];
    let received = retry_on_intr(|| {
        net::recvmsg(
            &socket,
            &mut [IoSliceMut::new(&mut bytes)],
            &mut control,
            RecvFlags::CMSG_CLOEXEC,
        )
    })?;
    if received
        .flags
        .intersects(ReturnFlags::TRUNC | ReturnFlags::CTRUNC)
    {
        return Err(io::Error::other(
            "a message or its descriptors were truncated",
        ));
    }
    bytes.truncate(received.bytes);
    let mut descriptors = Vec::new();
    for message in control.drain() {
        if let RecvAncillaryMessage::ScmRights(rights) = message {
            descriptors.extend(rights);
        }
    }
    Ok((bytes, descriptors))
}

/// Writes a record to a new memory file.
pub(crate) fn store(record: &impl Message) -> io::Result<File> {
    let mut file = File::from(memfd_create("cairn-mount", MemfdFlags::CLOEXEC)?);
    file.write_all(&record.encode_to_vec())?;
    Ok(file)
}

/// Reads the record in a memory file.
pub(crate) fn load<M: Message + Default>(file: &File) -> io::Result<M> {
    M::decode(&contents(file)?[..]).map_err(io::Error::other)
}

/// Reads a whole file without using its offset, which other processes share.
pub(crate) fn contents(file: &File) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(file.metadata()?.len()).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(bytes)
}
