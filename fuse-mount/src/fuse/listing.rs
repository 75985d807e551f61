//! Replies with the entries of a directory.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use cairn_protocol::messages::common::Attributes;
use cairn_protocol::messages::query::ListingEntry;
use fuser::{FileHandle, FileType, INodeNo, ReplyDirectory, ReplyDirectoryPlus, Request};

use super::Adapter;
use super::convert::{cookie, entry_index, file_type, inode_id, kernel_inode};
use super::dispatch::Refuse;
use super::reply::{add_entries, with_attributes};
use crate::errno::Outcome;
use crate::fs::MountedFs;

/// Returns the entries from an offset on, and the directory's attributes if `.` or `..` is still to
/// be listed.
async fn read_directory(
    fs: &MountedFs,
    inode: INodeNo,
    handle: FileHandle,
    offset: u64,
    attributes: bool,
) -> Outcome<(Option<Attributes>, Vec<ListingEntry>)> {
    let own = match offset {
        0 | 1 => Some(fs.attributes(inode_id(inode)).await?),
        _ => None,
    };
    let index = entry_index(offset);
    let entries = fs.read_directory(handle.0, index, attributes).await?;
    if let Some(own) = &own {
        fs.note_read_of(own.clone());
    }
    Ok((own, entries))
}

impl Adapter {
    pub(super) fn list(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        if self.fs.lineage.is_lost(handle.0) {
            return reply.error(fuser::Errno::EIO);
        }
        let (fs, index) = (self.fs.clone(), entry_index(offset));
        let answered = async move {
            let found = read_directory(&fs, inode, handle, offset, false).await;
            let (own, entries) = match found {
                Ok(found) => found,
                Err(errno) => return reply.refuse(fuser::Errno::from_i32(errno.0)),
            };
            if let Some(own) = own {
                let directory = FileType::Directory;
                let parent = kernel_inode(fs.parent_of(&own));
                if offset == 0 && reply.add(inode, 1, directory, ".")
                    || offset <= 1 && reply.add(parent, 2, directory, "..")
                {
                    return reply.ok();
                }
            }
            let mut to = index;
            for entry in &entries {
                let next = cookie(to);
                let name = OsStr::from_bytes(&entry.name);
                if reply.add(kernel_inode(entry.inode), next, file_type(entry.kind), name) {
                    break;
                }
                to += 1;
            }
            fs.advance_directory(handle.0, to, false).await;
            reply.ok();
        };
        self.run(request, answered);
    }

    pub(super) fn list_with_attributes(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: ReplyDirectoryPlus,
    ) {
        if self.fs.lineage.is_lost(handle.0) {
            return reply.error(fuser::Errno::EIO);
        }
        let (fs, mut offset) = (self.fs.clone(), offset);
        let answered = async move {
            loop {
                let (index, asked) = (entry_index(offset), fs.tracker.seq());
                let found = async {
                    let (own, entries) = read_directory(&fs, inode, handle, offset, true).await?;
                    Outcome::Ok((own, with_attributes(&fs, inode, entries).await?))
                };
                let (own, entries) = match found.await {
                    Ok(found) => found,
                    Err(errno) => return reply.refuse(fuser::Errno::from_i32(errno.0)),
                };
                let Some(directory) = fs.directory(handle.0) else {
                    return reply.refuse(fuser::Errno::EBADF);
                };
                let cursor = directory.cursor().await;
                let answer = fs.tracker.guard(asked);
                let added = add_entries(
                    &mut reply,
                    &fs,
                    &answer,
                    own.as_ref(),
                    (offset, &entries),
                    inode,
                );
                if let Some((count, full)) = added {
                    cursor.advance(index + count, full);
                    let all_gone = entries.iter().all(|entry| entry.attributes.is_none());
                    if own.is_none() && count > 0 && all_gone {
                        // An empty reply would mean the end of the directory.
                        offset += count as u64;
                        continue;
                    }
                }
                return reply.ok();
            }
        };
        self.run(request, answered);
    }
}
