//! Translates the kernel's requests into calls of [`SnapshotFs`]. Each thread waits for its request.

use std::ffi::OsStr;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::Duration;

use cairn_protocol::messages::common::Attributes;
use fuser::{
    Config, FileAttr, FileHandle, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    KernelConfig, LockOwner, MountOption, OpenFlags, ReplyAttr, ReplyData, ReplyDirectoryPlus,
    ReplyEmpty, ReplyEntry, ReplyOpen, ReplyXattr, Request, Session, SessionACL,
};
use tokio::runtime::Handle;

use super::convert::{cookie, entry_index, plain_attr, reply_xattr};
use super::dispatch::Refuse;
use crate::errno::Outcome;
use crate::snapshot::SnapshotFs;

const THREADS: usize = 8;
/// A snapshot never changes.
const TTL: Duration = Duration::from_secs(86_400);
const GENERATION: Generation = Generation(0);

struct SnapshotAdapter {
    fs: Arc<SnapshotFs>,
    runtime: Handle,
}

/// Answers the kernel's first request, and returns the loop that serves the others. Both block.
pub(crate) fn connect(
    fs: Arc<SnapshotFs>,
    device: OwnedFd,
    allow_other: bool,
    runtime: Handle,
) -> io::Result<impl FnOnce() -> io::Result<()> + Send> {
    let mut options = Config::default();
    options.mount_options = vec![MountOption::DefaultPermissions];
    options.n_threads = Some(THREADS);
    if allow_other {
        options.acl = SessionACL::All;
    }
    let session = Session::from_fd(
        SnapshotAdapter { fs, runtime },
        device,
        options.acl,
        options,
    )?;
    Ok(|| session.run())
}

impl SnapshotAdapter {
    fn answer<R: Refuse, T>(
        &self,
        reply: R,
        work: impl Future<Output = Outcome<T>>,
        send: impl FnOnce(R, T),
    ) {
        match self.runtime.block_on(work) {
            Ok(value) => send(reply, value),
            Err(errno) => reply.refuse(fuser::Errno::from_i32(errno.0)),
        }
    }

    fn attr(&self, attributes: &Attributes) -> FileAttr {
        FileAttr {
            ino: INodeNo(self.fs.number(attributes.inode)),
            ..plain_attr(attributes)
        }
    }
}

impl Filesystem for SnapshotAdapter {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        for flag in [InitFlags::FUSE_DO_READDIRPLUS, InitFlags::FUSE_POSIX_ACL] {
            let missing = |_| io::Error::other(format!("this kernel lacks {flag:?}"));
            config.add_capabilities(flag).map_err(missing)?;
        }
        for flag in [InitFlags::FUSE_PARALLEL_DIROPS, InitFlags::FUSE_MAX_PAGES] {
            let _ = config.add_capabilities(flag);
        }
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let found = self.fs.lookup(parent.0, name.as_bytes());
        self.answer(reply, found, |reply, it| {
            reply.entry(&TTL, &self.attr(&it), GENERATION)
        });
    }

    fn getattr(&self, _: &Request, inode: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        self.answer(reply, self.fs.attributes(inode.0), |reply, it| {
            reply.attr(&TTL, &self.attr(&it))
        });
    }

    fn readlink(&self, _: &Request, inode: INodeNo, reply: ReplyData) {
        self.answer(reply, self.fs.attributes(inode.0), |reply, it| {
            reply.data(&it.symlink_target)
        });
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, _: bool, reply: ReplyOpen) {
        // The kernel then opens and closes all files without a request.
        reply.error(fuser::Errno::ENOSYS);
    }

    fn read(
        &self,
        _: &Request,
        inode: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let bytes = self.fs.read(inode.0, offset, size as usize);
        self.answer(reply, bytes, |reply, it| reply.data(&it));
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.opened(FileHandle(self.fs.open_directory()), FopenFlags::empty());
    }

    fn readdirplus(
        &self,
        _: &Request,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        reply: ReplyDirectoryPlus,
    ) {
        let first = entry_index(offset);
        let listed = async {
            Ok((
                self.fs.attributes(inode.0).await?,
                self.fs.list(inode.0, handle.0, first).await?,
            ))
        };
        self.answer(reply, listed, |mut reply, (own, (page, start))| {
            // The kernel uses only the inode number of these two.
            let mut attr = self.attr(&own);
            for (next, name) in [(1, "."), (2, "..")] {
                if offset < next && reply.add(next, name, &TTL, &attr, GENERATION) {
                    return reply.ok();
                }
                if inode != INodeNo::ROOT {
                    attr.ino = INodeNo(self.fs.number(own.parent));
                }
            }
            for (index, entry) in (first..).zip(page.iter().skip(start)) {
                let (attr, name) = (self.attr(&entry.attributes), OsStr::from_bytes(&entry.name));
                if reply.add(cookie(index), name, &TTL, &attr, GENERATION) {
                    break;
                }
            }
            reply.ok();
        });
    }

    fn releasedir(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        reply: ReplyEmpty,
    ) {
        self.fs.close_directory(handle.0);
        reply.ok();
    }

    fn getxattr(&self, _: &Request, inode: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        let value = self.fs.get_xattr(inode.0, name.as_bytes());
        self.answer(reply, value, |reply, it| reply_xattr(reply, &it, size));
    }

    fn listxattr(&self, request: &Request, inode: INodeNo, size: u32, reply: ReplyXattr) {
        let names = self.fs.list_xattrs(inode.0, request.uid() == Some(0));
        self.answer(reply, names, |reply, it| reply_xattr(reply, &it, size));
    }
}
