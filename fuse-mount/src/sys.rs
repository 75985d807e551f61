//! Calls for which rustix has no safe form.

#![expect(
    unsafe_code,
    reason = "these calls name descriptors by number, or have no safe form"
)]

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::path::Path;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// From the kernel's `fuse.h`.
const FUSE_DEV_IOC_CLONE: rustix::ioctl::Opcode = rustix::ioctl::opcode::read::<u32>(229, 0);

fn check(result: libc::c_int) -> io::Result<()> {
    match result {
        ..0 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

/// The process at the other end. Rustix cannot represent a peer in another PID namespace.
pub(crate) fn peer(socket: BorrowedFd<'_>) -> io::Result<libc::ucred> {
    let mut peer = libc::ucred {
        pid: 0,
        uid: u32::MAX,
        gid: u32::MAX,
    };
    let mut length = size_of::<libc::ucred>() as libc::socklen_t;
    // SAFETY: the kernel writes at most `length` bytes to `peer`.
    check(unsafe {
        libc::getsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_PEERCRED,
            (&raw mut peer).cast(),
            &raw mut length,
        )
    })?;
    Ok(peer)
}

/// Opens another descriptor of a FUSE connection. When it is closed, the kernel fails the requests
/// that were read from it and have no reply.
pub(crate) fn clone_device(device: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    let clone = File::options().read(true).write(true).open("/dev/fuse")?;
    let number = device.as_raw_fd();
    // SAFETY: the kernel reads four bytes from `number`.
    check(unsafe {
        libc::ioctl(
            clone.as_raw_fd(),
            FUSE_DEV_IOC_CLONE as _,
            &raw const number,
        )
    })?;
    Ok(clone.into())
}

/// Whether the file system of a FUSE descriptor still exists.
pub(crate) fn is_connected(device: BorrowedFd<'_>) -> bool {
    poll(
        &mut [PollFd::new(&device, PollFlags::empty())],
        Some(&Timespec::default()),
    ) != Ok(1)
}

/// Makes the descriptor `target` refer to the file of `source`. The caller keeps `target` open.
pub(crate) fn redirect(target: RawFd, source: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: the call touches no memory, and `target` stays valid for its owner throughout.
    check(unsafe { libc::dup3(source.as_raw_fd(), target, libc::O_CLOEXEC) })
}

/// Takes a descriptor that this process has inherited. Call this once for each.
pub(crate) fn inherit(number: RawFd) -> io::Result<OwnedFd> {
    // SAFETY: the call touches no memory.
    let flags = unsafe { libc::fcntl(number, libc::F_GETFD) };
    check(flags)?;
    if flags & libc::FD_CLOEXEC != 0 {
        return Err(io::Error::other(format!(
            "descriptor {number} was not inherited"
        )));
    }
    // SAFETY: it is open and has no owner, because Rust opens everything with `FD_CLOEXEC`.
    let owned = unsafe { OwnedFd::from_raw_fd(number) };
    rustix::io::fcntl_setfd(&owned, rustix::io::FdFlags::CLOEXEC)?;
    Ok(owned)
}

/// Gives this thread and its future children their own descriptor table. In it, everything refers
/// to `/dev/null` except `kept` and the event descriptors that wake the runtime. `alias` refers to
/// the same file as `kept`.
pub(crate) fn isolate_thread(kept: BorrowedFd<'_>, alias: RawFd) -> io::Result<()> {
    // SAFETY: every descriptor stays valid, and the caller passes none to or from other threads.
    check(unsafe { libc::unshare(libc::CLONE_FILES) })?;
    redirect(alias, kept)?;
    let null = File::options().write(true).open("/dev/null")?;
    let entries: Vec<_> = std::fs::read_dir("/proc/thread-self/fd")?
        .flatten()
        .map(|it| it.path())
        .collect();
    for entry in entries {
        if let Some(number) = entry.file_name().and_then(|it| it.to_str()?.parse().ok())
            && ![alias, kept.as_raw_fd(), null.as_raw_fd()].contains(&number)
            && entry
                .read_link()
                .is_ok_and(|it| it != Path::new("anon_inode:[eventfd]"))
        {
            redirect(number, null.as_fd())?;
        }
    }
    Ok(())
}
