//! Converts numbers, flags and attributes between the kernel's types and the mount's.

use cairn_protocol::file_time::to_system_time;
use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::lock::LockMode;
use cairn_protocol::snapshot::{export_inode, import_inode};
use fuser::{FileAttr, FileHandle, FileType, FopenFlags, INodeNo, ReplyXattr};

use super::{BLOCK_BYTES, BUFFER_BYTES};
use crate::caller::Requester;
use crate::fs::MountedFs;
use crate::locks::owners::LockCall;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::lock::LockSpace;
use fuser::{LockOwner, LockType, Mode, Request};

/// The inode that the kernel knows by this number. The two differ in a snapshot.
pub(super) fn inode_id(number: INodeNo) -> InodeId {
    let is_unpacked = number.0 >> 63 != 0;
    InodeId(import_inode(if is_unpacked {
        number.0
    } else {
        number.0 % ALIAS_UNIT
    }))
}

/// Bits 53 to 62 of a live inode's number are free.
const ALIAS_UNIT: u64 = 1 << 53;

/// A further number for a live inode, which the kernel takes for another inode.
pub(super) fn alias(inode: u64, place_hash: u32) -> INodeNo {
    INodeNo(inode + (1 + u64::from(place_hash) % 1023) * ALIAS_UNIT)
}

pub(super) fn is_alias(number: INodeNo) -> bool {
    (ALIAS_UNIT..1 << 63).contains(&number.0)
}

/// The number by which the kernel and programs know an inode.
pub(super) fn kernel_inode(inode: u64) -> INodeNo {
    INodeNo(export_inode(inode))
}

/// The number by which requests and notifications name an inode. That of a mount's root is fixed.
pub(super) fn node_id(inode: InodeId, root: InodeId) -> INodeNo {
    match inode == root {
        true => INodeNo::ROOT,
        false => kernel_inode(inode.0),
    }
}

pub(super) fn file_type(kind: i32) -> FileType {
    match InodeKind::try_from(kind) {
        Ok(InodeKind::Directory) => FileType::Directory,
        Ok(InodeKind::Symlink) => FileType::Symlink,
        Ok(InodeKind::Fifo) => FileType::NamedPipe,
        Ok(InodeKind::Socket) => FileType::Socket,
        Ok(InodeKind::CharDevice) => FileType::CharDevice,
        Ok(InodeKind::BlockDevice) => FileType::BlockDevice,
        Ok(InodeKind::File | InodeKind::Unspecified) | Err(_) => FileType::RegularFile,
    }
}

pub(super) fn file_attr(fs: &MountedFs, attributes: &Attributes) -> FileAttr {
    let Some(map) = fs.id_map() else {
        return plain_attr(attributes);
    };
    let (uid, mode) = map.shown_owner_and_mode(attributes);
    FileAttr {
        uid,
        gid: map.shown_gid(attributes),
        perm: mode as u16,
        ..plain_attr(attributes)
    }
}

/// With the cluster's ids.
pub(super) fn plain_attr(attributes: &Attributes) -> FileAttr {
    let kind = file_type(attributes.kind);
    let mut blocks = attributes.allocated.div_ceil(512);
    if kind == FileType::RegularFile && attributes.size > 0 {
        // The kernel may hold data that was written through a mapping, and `tar -S` does not read a
        // file without blocks.
        blocks = blocks.max(u64::from(BLOCK_BYTES / 512));
    }
    FileAttr {
        ino: kernel_inode(attributes.inode),
        size: attributes.size,
        blocks,
        atime: to_system_time(attributes.atime_ns),
        mtime: to_system_time(attributes.mtime_ns),
        ctime: to_system_time(attributes.ctime_ns),
        crtime: to_system_time(attributes.btime_ns),
        kind,
        perm: (attributes.mode & 0o7777) as u16,
        nlink: attributes.nlink,
        uid: attributes.uid,
        gid: attributes.gid,
        rdev: attributes.rdev as u32,
        blksize: match kind {
            FileType::RegularFile => BUFFER_BYTES,
            _ => BLOCK_BYTES,
        },
        flags: 0,
    }
}

/// Converts the `l_type` of `fcntl` to a lock mode.
fn lock_mode(kind: LockType) -> LockMode {
    match kind {
        LockType::Read => LockMode::Read,
        LockType::Write => LockMode::Write,
        LockType::Unlock => LockMode::Unlocked,
    }
}

/// Converts a lock mode to the `l_type` of `fcntl`.
pub(super) fn lock_type(mode: LockMode) -> LockType {
    match mode {
        LockMode::Read => LockType::Read,
        LockMode::Write => LockType::Write,
        LockMode::Unlocked => LockType::Unlock,
    }
}

/// Whether a file that is opened with these flags bypasses the page cache. Appends do, because the
/// kernel may have a stale size. A kernel before Linux 6.6 cannot map such a file (`maps_direct`),
/// so there a readable one keeps the cache.
fn is_direct(flags: i32, maps_direct: bool) -> bool {
    flags & libc::O_APPEND != 0 && (maps_direct || flags & libc::O_ACCMODE == libc::O_WRONLY)
}

/// Allocates a file handle for these open flags. Bit 0 says whether it bypasses the page cache,
/// which stays fixed even if a program sets or clears `O_APPEND`. Bit 1 says whether it is open for
/// writing.
pub(super) fn new_handle(fs: &MountedFs, flags: i32, maps_direct: bool) -> FileHandle {
    let writes = flags & libc::O_ACCMODE != libc::O_RDONLY;
    FileHandle(
        (fs.new_handle() << 2)
            | (u64::from(writes) << 1)
            | u64::from(is_direct(flags, maps_direct)),
    )
}

/// Makes a new handle bypass the page cache.
pub(super) fn without_cache(handle: FileHandle) -> FileHandle {
    FileHandle(handle.0 | 1)
}

/// See [`new_handle`].
pub(super) fn is_writable(handle: FileHandle) -> bool {
    handle.0 & 2 != 0
}

/// See [`new_handle`].
pub(super) fn bypasses_cache(handle: FileHandle) -> bool {
    handle.0 & 1 != 0
}

pub(super) fn open_flags(handle: FileHandle, unchanged: bool) -> FopenFlags {
    let mut open = FopenFlags::empty();
    if bypasses_cache(handle) {
        open |= FopenFlags::FOPEN_DIRECT_IO;
    } else if unchanged {
        open |= FopenFlags::FOPEN_KEEP_CACHE;
    }
    open
}

/// Replies with a value, or with its length if the caller's buffer size is 0.
pub(super) fn reply_xattr(reply: ReplyXattr, value: &[u8], room: u32) {
    match u32::try_from(value.len()) {
        Ok(length) if room == 0 => reply.size(length),
        Ok(length) if length <= room => reply.data(value),
        Ok(_) | Err(_) => reply.error(fuser::Errno::ERANGE),
    }
}

/// The user and group id of a request that carries none.
pub(super) const NOBODY: u32 = 65_534;

/// Converts a directory offset to an entry index. Offsets 1 and 2 follow `.` and `..`, which the
/// cluster does not list.
pub(super) fn entry_index(offset: u64) -> usize {
    usize::try_from(offset.saturating_sub(2)).unwrap_or(usize::MAX)
}

/// Returns the directory offset that follows the entry at this index.
pub(super) fn cookie(index: usize) -> u64 {
    index as u64 + 3
}

pub(super) fn requester(fs: &MountedFs, request: &Request) -> Requester {
    let mut who = Requester {
        // The kernel omits the ids on id-mapped mounts, which this mount does not support.
        uid: request.uid().unwrap_or(NOBODY),
        gid: request.gid().unwrap_or(NOBODY),
        pid: request.pid(),
        umask: 0,
    };
    if let Some(map) = fs.id_map().filter(|it| it.local.uid == who.uid) {
        (who.uid, who.gid) = (map.remote.uid, map.remote.gid);
    }
    who
}

/// Like [`requester`], with the umask of a request that creates an inode.
pub(super) fn maker(fs: &MountedFs, request: &Request, umask: Mode) -> Requester {
    Requester {
        umask: permissions(umask) & 0o777,
        ..requester(fs, request)
    }
}

pub(super) fn permissions(mode: Mode) -> u32 {
    mode.bits().into()
}

pub(super) fn lock_call(
    (inode, handle): (INodeNo, FileHandle),
    (space, owner): (LockSpace, LockOwner),
    (start, end): (u64, u64),
    kind: LockType,
    pid: u32,
) -> LockCall {
    LockCall {
        inode: inode_id(inode),
        handle: handle.0,
        owner: owner.0,
        space,
        mode: lock_mode(kind),
        start,
        end,
        pid,
    }
}

#[cfg(test)]
mod tests {
    use libc::{O_APPEND, O_RDWR, O_WRONLY};

    use super::is_direct;

    #[test]
    fn an_append_bypasses_the_cache_unless_that_would_prevent_a_map() {
        assert!(is_direct(O_APPEND | O_RDWR, true) && is_direct(O_APPEND | O_WRONLY, false));
        assert!(!is_direct(O_APPEND | O_RDWR, false) && !is_direct(O_RDWR, true));
    }
}
