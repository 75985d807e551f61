//! Gives a new file the permissions of the file that it replaces, so that no user gains access.

use cairn_protocol::acl;
use cairn_protocol::level;

use super::context::Context;
use super::{inode, permission};
use crate::store::records::InodeRecord;

/// As a write into the old file would, this drops the set-id bits. The caller keeps the owner and
/// the group only if it could assign them.
pub(super) fn keep_access(ctx: &Context, old: &InodeRecord, new: &mut InodeRecord) {
    if ctx.stamp.level < level::V0_6 || !inode::is_file(old) || !inode::is_file(new) {
        return;
    }
    let is_superuser = ctx.caller.uid == 0;
    if is_superuser {
        new.uid = old.uid;
    }
    if is_superuser || new.gid == old.gid || permission::in_group(&ctx.caller, old.gid) {
        (new.gid, new.mode, new.acl) = (old.gid, old.mode & 0o777, old.acl.clone());
        return;
    }
    // The old group, and all whom an ACL named, now count among the others.
    let others = match old.acl.is_empty() {
        true => old.mode & old.mode >> 3 & 0o7,
        false => 0,
    };
    (new.mode, new.acl) = (old.mode & 0o700 | others << 3 | others, Vec::new());
}

/// Leaves access only to the owner.
pub(super) fn make_private(file: &mut InodeRecord) {
    file.mode &= 0o700;
    file.acl = acl::after_chmod(&file.acl, file.mode);
}

#[cfg(test)]
mod tests {
    use cairn_protocol::messages::common::{Caller, InodeKind};
    use proptest::prelude::proptest;

    use super::{Context, InodeRecord, keep_access, level, permission};
    use crate::namespace::context::Stamp;

    fn user(uid: u32, gid: u32) -> Caller {
        Caller {
            uid,
            gid,
            ..Caller::default()
        }
    }

    fn file(mode: u32, uid: u32, gid: u32) -> InodeRecord {
        InodeRecord {
            kind: InodeKind::File as i32,
            mode,
            uid,
            gid,
            ..InodeRecord::default()
        }
    }

    proptest! {
        #[test]
        fn no_third_user_gains_a_permission(mode in 0..0o10000u32, writer in 0..3u32, group in 1..4u32) {
            let mut ctx = Context::internal(Stamp { time_ns: 1, index: 1, at_ns: 1, level: level::V0_6 });
            ctx.caller = user(writer, group);
            let (old, mut new) = (file(mode, 1, 1), file(0o666, writer, group));
            keep_access(&ctx, &old, &mut new);
            for (gid, bit) in (1..5).flat_map(|gid| [1, 2, 4].map(|bit| (gid, bit))) {
                let may = |file| permission::allows(&user(9, gid), file, bit);
                assert!(may(&old) || !may(&new), "{:o} from {mode:o}", new.mode);
            }
            if writer == 0 || (writer, group) == (1, 1) {
                assert_eq!((new.mode, new.uid, new.gid), (mode & 0o777, 1, 1));
            }
        }
    }
}
