//! Raises the kernel's cached size of a file without changing its data.
//!
//! FUSE has no message for that, but `FUSE_NOTIFY_STORE` raises the size before it copies its
//! payload (`fuse_notify_store` in Linux's `fs/fuse`). The payload must not arrive, because another
//! program may have written there or be about to. So the mount passes an unmapped address, and the
//! kernel fails with `EFAULT` after it has raised the size.

#![expect(
    unsafe_code,
    reason = "no safe call passes an address that is not there"
)]

use std::io;
use std::os::fd::{AsFd, AsRawFd};

/// `fuse_notify_code` of the kernel's `fuse.h`.
const FUSE_NOTIFY_STORE: i32 = 4;

/// `fuse_out_header` and `fuse_notify_store_out`.
const MESSAGE_BYTES: usize = 16 + 24;

/// An address in the first page, which is never mapped (`vm.mmap_min_addr`, and Rust's null).
const NOWHERE: usize = 1;

/// Raises the size. Blocks while a page at the end of the file is being read or written.
pub(super) fn raise_size(device: impl AsFd, inode: u64, size: u64) -> io::Result<()> {
    let Some(last) = size.checked_sub(1) else {
        return Ok(());
    };
    let mut message = message(inode, last);
    let parts = [
        libc::iovec {
            iov_base: message.as_mut_ptr().cast(),
            iov_len: message.len(),
        },
        libc::iovec {
            iov_base: std::ptr::without_provenance_mut(NOWHERE),
            iov_len: 1,
        },
    ];
    let device = device.as_fd().as_raw_fd();
    // SAFETY: the kernel only reads from these buffers, and returns EFAULT where it cannot.
    let written = unsafe { libc::writev(device, parts.as_ptr(), parts.len() as i32) };
    if written >= 0 {
        return Ok(());
    }
    match io::Error::last_os_error() {
        // EFAULT is intended. ENOENT means that the kernel has not cached the inode and will ask.
        error if [Some(libc::EFAULT), Some(libc::ENOENT)].contains(&error.raw_os_error()) => Ok(()),
        error => Err(error),
    }
}

/// Builds a notification that stores one byte at this offset.
fn message(inode: u64, offset: u64) -> [u8; MESSAGE_BYTES] {
    let mut message = [0; MESSAGE_BYTES];
    let fields: [&[u8]; 7] = [
        &(MESSAGE_BYTES as u32 + 1).to_ne_bytes(),
        &FUSE_NOTIFY_STORE.to_ne_bytes(),
        // A notification has no request id.
        &0u64.to_ne_bytes(),
        &inode.to_ne_bytes(),
        &offset.to_ne_bytes(),
        &1u32.to_ne_bytes(),
        &0u32.to_ne_bytes(),
    ];
    let mut rest = &mut message[..];
    for field in fields {
        let (place, after) = rest.split_at_mut(field.len());
        place.copy_from_slice(field);
        rest = after;
    }
    message
}

#[cfg(test)]
mod tests {
    use super::{MESSAGE_BYTES, message};

    #[test]
    fn a_message_is_as_the_kernel_reads_it() {
        let message = message(7, 9);
        let number = |at: usize| u32::from_ne_bytes(message[at..at + 4].try_into().unwrap());
        assert_eq!(number(0), 41);
        assert_eq!(number(4), 4);
        assert_eq!(message[16..24], 7u64.to_ne_bytes());
        assert_eq!(message[24..32], 9u64.to_ne_bytes());
        assert_eq!((number(32), number(36), MESSAGE_BYTES), (1, 0, 40));
    }
}
