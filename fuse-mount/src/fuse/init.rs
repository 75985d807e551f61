//! Negotiates the kernel's features.

use std::io;

use fuser::{InitFlags, KernelConfig};

use super::{Adapter, REQUEST_BYTES_MAX};
use crate::fs::direct_reads::background_max;

/// The minor version of the FUSE protocol that a mount announces. fuser announces the newest that it
/// knows, but a takeover needs the same reply to `INIT` from both releases.
const PROTOCOL_MINOR: u32 = 44;

/// Puts the mount's version into the `fuse_init_out` of a reply, whose header has 16 bytes.
pub(super) fn set_version(reply: &mut [u8]) {
    if let Some(minor) = reply.get_mut(20..24) {
        minor.copy_from_slice(&PROTOCOL_MINOR.to_ne_bytes());
    }
}

/// What an earlier process has agreed with the kernel, which a successor cannot negotiate again.
#[derive(Clone, Copy)]
pub(super) struct Agreement {
    flags: InitFlags,
    /// It depends on the memory of that process.
    background_max: u16,
}

impl Agreement {
    /// Reads the `fuse_init_out` of a reply, whose header has 16 bytes. `None` for a new mount.
    pub(super) fn of(reply: &[u8]) -> Option<Self> {
        let (flags, rest) = reply.get(28..)?.split_first_chunk()?;
        Some(Self {
            flags: InitFlags::from_bits_retain(u32::from_ne_bytes(*flags).into()),
            background_max: u16::from_ne_bytes(*rest.first_chunk()?),
        })
    }
}

impl Adapter {
    pub(super) fn negotiate(&mut self, config: &mut KernelConfig) -> io::Result<()> {
        // fuser asks for these by default. The second changes the layout of a request, which the
        // other release in a takeover would misread.
        config.remove_capabilities(InitFlags::FUSE_ASYNC_DIO | InitFlags::FUSE_SETXATTR_EXT);
        // Each is optional, because an older kernel may lack it.
        let wanted = [
            InitFlags::FUSE_DO_READDIRPLUS,
            InitFlags::FUSE_READDIRPLUS_AUTO,
            InitFlags::FUSE_PARALLEL_DIROPS,
            InitFlags::FUSE_MAX_PAGES,
            // File handles, for an NFS export: the kernel looks up "." and ".." to decode one.
            InitFlags::FUSE_EXPORT_SUPPORT,
            // Without these the kernel would grant locks itself, valid only among its own
            // processes.
            InitFlags::FUSE_POSIX_LOCKS,
            InitFlags::FUSE_FLOCK_LOCKS,
            // The kernel checks ACLs, and the cluster keeps them consistent with modes. A umask
            // applies only in directories without a default ACL, and only the cluster knows which
            // those are.
            InitFlags::FUSE_POSIX_ACL,
            InitFlags::FUSE_DONT_MASK,
            // A target never changes, and inode numbers are not reused.
            InitFlags::FUSE_CACHE_SYMLINKS,
            // Otherwise the kernel requests security.capability before each write. `fs` clears the
            // set-ID bits.
            InitFlags::FUSE_HANDLE_KILLPRIV_V2,
        ];
        // A mount that 0.4.0 has begun continues without these, which only add speed.
        let faster = [
            InitFlags::FUSE_ASYNC_DIO,
            // Otherwise a new size makes the kernel drop all pages, also those before an append.
            InitFlags::FUSE_EXPLICIT_INVAL_DATA,
        ];
        let is_allowed = |it: &InitFlags| self.agreement.is_none_or(|old| old.flags.contains(*it));
        for flag in wanted
            .into_iter()
            .chain(faster.into_iter().filter(is_allowed))
        {
            let _ = config.add_capabilities(flag);
        }
        // For handles that append. The kernel then also keeps their pages coherent with other
        // handles.
        self.maps_direct = config
            .add_capabilities(InitFlags::FUSE_DIRECT_IO_ALLOW_MMAP)
            .is_ok();
        if !config
            .capabilities()
            .contains(InitFlags::FUSE_HAS_EXPIRE_ONLY)
        {
            self.fs.tracker.use_brief_names();
        }
        let _ = config.set_max_write(REQUEST_BYTES_MAX);
        let _ = config.set_max_background(
            self.agreement
                .map_or_else(background_max, |it| it.background_max),
        );
        Ok(())
    }
}
