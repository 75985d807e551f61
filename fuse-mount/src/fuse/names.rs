//! Looks up and moves names.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::operation::RenameMode;
use cairn_protocol::messages::trash::DeletionOrigin;
use fuser::{INodeNo, RenameFlags, ReplyEmpty, ReplyEntry, Request};

use super::Adapter;
use super::convert::{inode_id, requester};
use super::reply::{reply_alias, reply_lookup};
use crate::caller::Thread;
use crate::inode::place_hash;

impl Adapter {
    pub(super) fn look_up(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        reply: ReplyEntry,
    ) {
        let asked = self.fs.tracker.seq();
        if self.fs.is_known_absent(inode_id(parent), name.as_bytes()) {
            reply.error(fuser::Errno::ENOENT);
            return self.workers.rest();
        }
        let (fs, name) = (self.fs.clone(), name.to_owned());
        let answered = async move {
            let found = fs.lookup_in_path(inode_id(parent), name.as_bytes()).await;
            if let Ok(attributes) = &found {
                let place = (inode_id(parent), name.as_bytes());
                if fs.needs_alias(place, attributes).await {
                    return reply_alias(reply, &fs, place, attributes);
                }
                fs.before_entry_reply(attributes).await;
                if name != "." && name != ".." {
                    fs.paths
                        .note_walked(Thread::current(), InodeId(attributes.inode));
                }
            }
            reply_lookup(reply, &fs, asked, (parent, &name), found);
        };
        self.run(request, answered);
    }

    pub(super) fn move_name(
        &self,
        request: &Request,
        (parent, name): (INodeNo, &OsStr),
        (new_parent, new_name): (INodeNo, &OsStr),
        flags: RenameFlags,
        reply: ReplyEmpty,
    ) {
        self.note_new_name(request, new_parent, new_name);
        let origin = DeletionOrigin {
            deleter: Some(requester(&self.fs, request).uid),
            ..DeletionOrigin::default()
        };
        let whiteout = flags.contains(RenameFlags::RENAME_WHITEOUT);
        let flags = flags - RenameFlags::RENAME_WHITEOUT;
        let mode = if flags.is_empty() {
            RenameMode::Replace
        } else if flags == RenameFlags::RENAME_NOREPLACE {
            RenameMode::NoReplace
        } else if flags == RenameFlags::RENAME_EXCHANGE && !whiteout {
            RenameMode::Exchange
        } else {
            return reply.error(fuser::Errno::EINVAL);
        };
        let (fs, thread) = (self.fs.clone(), Thread(request.pid()));
        let (old, new) = (name.as_bytes().to_vec(), new_name.as_bytes().to_vec());
        let work = async move {
            let (from, to) = (
                (inode_id(parent), &old[..]),
                (inode_id(new_parent), &new[..]),
            );
            fs.paths.end_retry(thread);
            // The kernel moves the old name's entry to the new name, with the rest of its TTL.
            let is_tracked =
                fs.track_name(to) & (mode != RenameMode::Exchange || fs.track_name(from));
            match whiteout {
                true => Box::pin(fs.rename_with_whiteout(from, to, mode)).await?,
                false => fs.rename_from(origin, from, to, mode).await?,
            }
            for (parent, name) in [from, to] {
                fs.paths.note_own_rename(place_hash(parent, name));
            }
            if !is_tracked {
                fs.expire_name(from);
                fs.expire_name(to);
            }
            Ok(())
        };
        let work = self.changing(parent, Some(name.as_bytes()), work);
        let work = self.changing(new_parent, Some(new_name.as_bytes()), work);
        self.answer(request, reply, work, |reply, ()| reply.ok());
    }
}
