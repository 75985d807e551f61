//! The rules that both apply and a mount's write-behind ask, so that a mount acknowledges nothing
//! that the cluster will refuse.

use crate::messages::common::{Caller, InodeKind};
use crate::names::{UNREGISTERED_ID, is_table_id};

/// Whether the caller is in a group.
pub fn in_group(caller: &Caller, gid: u32) -> bool {
    caller.gid == gid || caller.groups.contains(&gid)
}

/// Whether the caller is this owner or the superuser.
pub fn owns(caller: &Caller, uid: u32) -> bool {
    caller.uid == 0 || caller.uid == uid
}

/// Whether the first class of a mode that fits the caller has all bits of `mask`, as in access(2).
pub fn mode_allows(caller: &Caller, mode: u32, (uid, gid): (u32, u32), mask: u32) -> bool {
    let shift = if caller.uid == uid {
        6
    } else if in_group(caller, gid) {
        3
    } else {
        0
    };
    (mode >> shift) & mask == mask
}

/// Only the superuser creates devices.
pub fn may_create(caller: &Caller, kind: InodeKind) -> bool {
    caller.uid == 0 || !matches!(kind, InodeKind::CharDevice | InodeKind::BlockDevice)
}

/// Whether an id may be an owner or a group while the name table has this many names.
pub fn is_assigned(id: u32, name_count: u32) -> bool {
    id != UNREGISTERED_ID && (!is_table_id(id) || id - UNREGISTERED_ID <= name_count)
}
