//! Writes the replies that the kernel may cache, each with its TTL.

use std::ffi::OsStr;
use std::future::Future;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use cairn_protocol::messages::common::{Attributes, InodeKind};
use cairn_protocol::messages::query::ListingEntry;
use fuser::Generation;
use fuser::{
    FileAttr, FileHandle, INodeNo, ReplyAttr, ReplyCreate, ReplyDirectoryPlus, ReplyEntry, Request,
};

use super::Adapter;
use super::convert::{
    alias, cookie, entry_index, file_attr, inode_id, is_alias, kernel_inode, node_id, open_flags,
};
use super::dispatch::Refuse;
use crate::caller::Thread;
use crate::coherence::tracker::{CacheTracker, FeedSeq, ReplyGuard};
use crate::errno::{Errno, Outcome};
use crate::fs::{GONE, MountedFs};
use crate::inode::place_hash;
use cairn_protocol::ids::InodeId;

/// Most entries in one reply whose attributes are fetched individually.
const ASKED_MAX: usize = 64;
/// Inode numbers are never reused, so only a file that was open at a crash has another generation.
const GENERATION: Generation = Generation(0);

fn generation(fs: &MountedFs, attributes: &Attributes) -> Generation {
    Generation(fs.lineage.note_lookup(InodeId(attributes.inode)))
}

/// Returns the attributes for a reply, and their TTL.
fn attr_with_ttl(
    fs: &MountedFs,
    answer: &ReplyGuard<'_>,
    attributes: &Attributes,
) -> (FileAttr, Duration) {
    let attr = file_attr(fs, attributes);
    match fs
        .inodes
        .safe_size(InodeId(attributes.inode), attributes.size)
    {
        Some(size) => (FileAttr { size, ..attr }, Duration::ZERO),
        None => (attr, fs.keep_attributes(answer, attributes)),
    }
}

/// Returns the TTL of a name. No invalidation would reach a name in an alias.
fn name_ttl(
    fs: &MountedFs,
    answer: &ReplyGuard<'_>,
    (parent, name): (INodeNo, &[u8]),
    attributes: &Attributes,
) -> Duration {
    match is_alias(parent) {
        true => Duration::ZERO,
        false => fs.keep_name(answer, (inode_id(parent), name), attributes),
    }
}

/// Records the name that a reply gives the kernel with this TTL. Returns whether the kernel last got
/// another one.
fn note_name(
    fs: &MountedFs,
    (parent, name): (INodeNo, &[u8]),
    attributes: &Attributes,
    ttl: Duration,
) -> bool {
    let (inode, uncached_for) = (
        InodeId(attributes.inode),
        ttl.is_zero().then(Thread::current),
    );
    let parent = inode_id(parent);
    let is_new = fs.inodes.note_reply(inode, (parent, name), uncached_for);
    if is_new {
        fs.paths.note_name(inode, place_hash(parent, name));
    }
    is_new
}

impl Adapter {
    /// Replies with a directory entry that this mount has created.
    pub(super) fn answer_entry(
        &self,
        request: &Request,
        reply: ReplyEntry,
        (parent, name): (INodeNo, &OsStr),
        work: impl Future<Output = Outcome<Attributes>> + Send + 'static,
    ) {
        let work = Box::pin(self.changing(parent, Some(name.as_bytes()), work));
        let (fs, asked, name) = (self.fs.clone(), self.fs.tracker.seq(), name.to_owned());
        let answered = async move {
            match work.await {
                Ok(attributes) => {
                    fs.before_entry_reply(&attributes).await;
                    let answer = fs.tracker.change_guard(asked);
                    reply_entry(reply, &fs, &answer, (parent, &name), &attributes);
                }
                Err(errno) => reply.refuse(fuser::Errno::from_i32(errno.0)),
            }
        };
        self.run(request, answered);
    }

    /// Replies with attributes.
    pub(super) fn answer_attr(
        &self,
        request: &Request,
        reply: ReplyAttr,
        inode: INodeNo,
        kind: for<'a> fn(&'a CacheTracker, FeedSeq) -> ReplyGuard<'a>,
        work: impl Future<Output = Outcome<Attributes>> + Send + 'static,
    ) {
        let (fs, asked) = (self.fs.clone(), self.fs.tracker.seq());
        self.answer(request, reply, work, move |reply, attributes| {
            let answer = kind(&fs.tracker, asked);
            let (attr, keep) = match is_alias(inode) {
                true => (file_attr(&fs, &attributes), Duration::ZERO),
                false => attr_with_ttl(&fs, &answer, &attributes),
            };
            fs.inodes.note_attributes(&attributes);
            reply.attr(&keep, &attr);
        });
    }
}

fn reply_entry(
    reply: ReplyEntry,
    fs: &MountedFs,
    answer: &ReplyGuard<'_>,
    (parent, name): (INodeNo, &OsStr),
    attributes: &Attributes,
) {
    let place = (parent, name.as_bytes());
    let keep_name = name_ttl(fs, answer, place, attributes);
    let (mut attr, keep) = attr_with_ttl(fs, answer, attributes);
    attr.ino = node_id(InodeId(attributes.inode), fs.root());
    fs.inodes.note_named(attributes);
    if name != "." && name != ".." {
        note_name(fs, place, attributes, keep_name);
    }
    reply.entry_with_ttls(&keep, &keep_name, &attr, generation(fs, attributes));
}

/// Replies with an inode that only the current call uses, because the kernel does not cache its name.
pub(super) fn reply_alias(
    reply: ReplyEntry,
    fs: &MountedFs,
    (parent, name): (InodeId, &[u8]),
    attributes: &Attributes,
) {
    let mut attr = file_attr(fs, attributes);
    attr.ino = alias(attributes.inode, place_hash(parent, name));
    fs.inodes.note_named(attributes);
    reply.entry(&Duration::ZERO, &attr, GENERATION);
}

/// Replies with a new file that is open as this handle. `name` is `None` for an unnamed file.
pub(super) fn reply_created(
    reply: ReplyCreate,
    fs: &MountedFs,
    answer: &ReplyGuard<'_>,
    handle: FileHandle,
    attributes: &Attributes,
    name: Option<(INodeNo, &[u8])>,
) {
    fs.opened_as(InodeId(attributes.inode), handle.0);
    // This open drops any pages that the kernel has.
    answer.pages(InodeId(attributes.inode));
    let mut keep = fs.keep_attributes(answer, attributes);
    if let Some(place) = name {
        let keep_name = name_ttl(fs, answer, place, attributes);
        note_name(fs, place, attributes, keep_name);
        keep = keep.min(keep_name);
    }
    let (attr, open) = (file_attr(fs, attributes), open_flags(handle, false));
    fs.inodes.note_named(attributes);
    reply.created(&keep, &attr, generation(fs, attributes), handle, open);
}

/// Replies to a lookup. The kernel does not cache an error, so only the mount caches missing names.
pub(super) fn reply_lookup(
    reply: ReplyEntry,
    fs: &MountedFs,
    asked: FeedSeq,
    (parent, name): (INodeNo, &OsStr),
    found: Outcome<Attributes>,
) {
    let answer = fs.tracker.guard(asked);
    match found {
        Ok(attributes) => reply_entry(reply, fs, &answer, (parent, name), &attributes),

        Err(errno) => reply.refuse(fuser::Errno::from_i32(errno.0)),
    }
}

/// Fetches the attributes of the entries that lack them. Entries that were removed since the
/// listing stay without. The list is cut after [`ASKED_MAX`] fetches, and the kernel continues from
/// there.
pub(super) async fn with_attributes(
    fs: &MountedFs,
    directory: INodeNo,
    mut entries: Vec<ListingEntry>,
) -> Outcome<Vec<ListingEntry>> {
    let mut asked = 0;
    for index in 0..entries.len() {
        if entries[index].attributes.is_some() || entries[index].inode == GONE {
            continue;
        }
        if asked == ASKED_MAX {
            entries.truncate(index);
            break;
        }
        asked += 1;
        let entry = &mut entries[index];
        // By name, because it may refer to another inode by now and the kernel caches this reply.
        let found = match fs.lookup(inode_id(directory), &entry.name).await {
            // The directory is readable but not searchable.
            Err(Errno::EACCES) => fs.attributes(InodeId(entry.inode)).await,
            found => found,
        };
        entry.attributes = match found {
            Err(Errno::ENOENT | Errno::ESTALE) => None,
            // The caller may know only the name and the kind. The kernel needs some attributes, and
            // those without a change time are not cached.
            Err(Errno::EACCES) => Some(Attributes {
                inode: entry.inode,
                kind: entry.kind,
                nlink: 1,
                ..Attributes::default()
            }),
            found => Some(found?),
        };
    }
    for attributes in entries.iter().filter_map(|entry| entry.attributes.as_ref()) {
        fs.before_entry_reply(attributes).await;
    }
    Ok(entries)
}

/// Fills a reply with `.` and `..`, if they are still due, and then with `entries`. Returns how
/// many of `entries` it consumed and whether the reply is full, or `None` if it was full before the
/// first of them.
pub(super) fn add_entries(
    reply: &mut ReplyDirectoryPlus,
    fs: &MountedFs,
    answer: &ReplyGuard<'_>,
    own: Option<&Attributes>,
    (offset, entries): (u64, &[ListingEntry]),
    directory: INodeNo,
) -> Option<(usize, bool)> {
    let zero = Duration::ZERO;
    if let Some(own) = own {
        // The kernel uses only the inode number of these two.
        let mut attr = file_attr(fs, own);
        if offset == 0 && reply.add(1, ".", &zero, &attr, GENERATION) {
            return None;
        }
        attr.ino = kernel_inode(fs.parent_of(own));
        if offset <= 1 && reply.add(2, "..", &zero, &attr, GENERATION) {
            return None;
        }
    }
    let first = entry_index(offset);
    for (count, entry) in entries.iter().enumerate() {
        // Skip an entry that was removed since the listing.
        let Some(attributes) = &entry.attributes else {
            continue;
        };
        let place = (directory, &entry.name[..]);
        let (attr, keep) = attr_with_ttl(fs, answer, attributes);
        let keep_name = name_ttl(fs, answer, place, attributes);
        let keep = keep.min(keep_name);
        let (name, cookie) = (OsStr::from_bytes(&entry.name), cookie(first + count));
        if reply.add(cookie, name, &keep, &attr, generation(fs, attributes)) {
            return Some((count, true));
        }
        fs.inodes.note_named(attributes);
        let is_new_name = note_name(fs, place, attributes, keep_name);
        if is_new_name && attributes.kind() != InodeKind::Directory && attributes.nlink == 1 {
            // The kernel keeps the old name until its invalidation.
            fs.paths.note_moved(InodeId(attributes.inode));
        }
    }
    Some((entries.len(), false))
}
