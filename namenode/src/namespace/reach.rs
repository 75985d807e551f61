//! Who names an inode by number, and has no handle for it, must be able to get there by a path now (ADR 16).

use std::collections::BTreeSet;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Caller, Location};

use super::delegation;
use super::error::OpError;
use super::path::{self, Node};
use super::permission::{self, EXECUTE};
use super::scope::{self, Locator};
use crate::store::{self, Read, SnapshotReader};

/// Inodes and directories above them that are looked at for one request.
const LOOKED_AT_MAX: usize = 16_384;

/// Fails unless the caller may search all directories above each of the inodes, and its scope shows them. One that does not exist passes: the request itself
/// makes it, or finds that it is not there.
///
/// # Errors
/// `PermissionDenied`; `NotFound` for what has no path any more; `TooLarge` beyond 16,384 inodes and directories.
pub fn check_reach(read: &impl Read, caller: &Caller, inodes: &[u64]) -> Result<(), OpError> {
    if inodes.is_empty() {
        return Ok(());
    }
    let read = &SnapshotReader::new(read);
    let mut locator = Locator::new(read, caller)?;
    let mut searched = BTreeSet::new();
    for &named in inodes {
        check_count(inodes.len() + searched.len())?;
        let Some(record) = store::inode::by_number(read, InodeId(named))? else {
            continue;
        };
        let failure = |code| path::failure(code, &Location::inode(InodeId(named)));
        if record.nlink == 0 {
            return Err(failure(ErrorCode::NotFound));
        }
        if !locator.position(InodeId(named))?.is_visible() {
            return Err(scope::refusal(caller, &Location::inode(InodeId(named))));
        }
        if record.has_lost_name {
            let message = format!("inode {named} has had several names: look it up by one of them");
            return Err(OpError::new(ErrorCode::PermissionDenied, message));
        }
        let mut id = InodeId(record.parent);
        // A failure ends the request, so all above a directory that was searched is known to be open.
        while searched.insert(id) {
            check_count(inodes.len() + searched.len())?;
            let found = store::inode::get(read, id)?.filter(|directory| directory.nlink > 0);
            let inode = found.ok_or_else(|| failure(ErrorCode::NotFound))?;
            let directory = Node { id, inode };
            if !permission::allows(caller, &directory.inode, EXECUTE) {
                return Err(failure(ErrorCode::PermissionDenied));
            }
            // Its holder may have closed it, or moved the inode away, and not told yet.
            delegation::check(read, caller, &directory)?;
            if id != InodeId::ROOT {
                id = InodeId(directory.inode.parent);
            }
        }
    }
    Ok(())
}

fn check_count(count: usize) -> Result<(), OpError> {
    if count <= LOOKED_AT_MAX {
        return Ok(());
    }
    let message = format!(
        "more than {LOOKED_AT_MAX} inodes without handles and directories above them: look them up first, or name fewer"
    );
    Err(OpError::new(ErrorCode::TooLarge, message))
}
