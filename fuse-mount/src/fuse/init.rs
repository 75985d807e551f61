//! Negotiates the kernel's features.

use std::io;

use fuser::{InitFlags, KernelConfig};

use super::{Adapter, REQUEST_BYTES_MAX};
use crate::fs::direct_reads::background_max;

impl Adapter {
    pub(super) fn negotiate(&mut self, config: &mut KernelConfig) -> io::Result<()> {
        // Each is optional, because an older kernel may lack it.
        let wanted = [
            InitFlags::FUSE_DO_READDIRPLUS,
            InitFlags::FUSE_READDIRPLUS_AUTO,
            InitFlags::FUSE_PARALLEL_DIROPS,
            InitFlags::FUSE_MAX_PAGES,
            InitFlags::FUSE_ASYNC_DIO,
            // Otherwise a new size makes the kernel drop all pages, also those before an append.
            InitFlags::FUSE_EXPLICIT_INVAL_DATA,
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
        for flag in wanted {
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
        let _ = config.set_max_background(background_max());
        Ok(())
    }
}
