//! Searches an inode's directory for its name, one page at a time.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Location;
use cairn_protocol::messages::find_name::{FindNameReply, FindNameRequest};
use cairn_protocol::snapshot::{DIRECTORY_NAME, DIRECTORY_SLOT, live_inode, slot};

use super::names::{self, Scanned};
use crate::namespace::error::OpError;
use crate::namespace::permission::{EXECUTE, READ};
use crate::namespace::{check_reach, delegation, inode, links, path, scope};
use crate::store::{self, Read, SnapshotReader};

const PAGE_ENTRIES: usize = 8192;

/// The caller must be allowed to list the directory, or, through a gateway, to search it.
///
/// # Errors
/// `NotFound` if the inode has no name below the root.
pub fn find_name(
    read: &impl Read,
    request: &FindNameRequest,
    is_gateway: bool,
) -> Result<FindNameReply, OpError> {
    let (caller, id) = (&request.caller, InodeId(request.inode));
    if slot(id.0) == DIRECTORY_SLOT {
        return Ok(FindNameReply {
            directory: Some(live_inode(id.0)),
            name: DIRECTORY_NAME.to_vec(),
        });
    }
    let (view, location) = (&SnapshotReader::new(read), Location::inode(id));
    let missing = || path::failure(ErrorCode::NotFound, &location);
    let record = store::inode::by_number(view, id)?.ok_or_else(missing)?;
    let home = links::home(view, id, &record)?.ok_or_else(missing)?;
    if home != InodeId::ROOT {
        check_reach(read, caller, &[home.0])?;
    }
    let (directory, position) = path::resolve_visible(view, caller, &Location::inode(home), false)?;
    if let Some(entries) = position.way_down(view, caller, home)? {
        let found = entries.into_iter().find(|it| it.1.inode == id.0);
        return Ok(FindNameReply {
            directory: Some(home.0),
            name: found.ok_or_else(|| scope::refusal(caller, &location))?.0,
        });
    }
    let access = if is_gateway { EXECUTE } else { READ | EXECUTE };
    inode::check_access(caller, &location, &directory.inode, access)?;
    delegation::check(view, caller, &directory)?;
    let (directory, name) = match names::scan(
        view,
        home,
        id,
        &request.start_after,
        PAGE_ENTRIES,
        |_, _| {},
    )? {
        Scanned::Found(name) => (Some(home.0), name),
        Scanned::PausedAt(name) => (None, name),
        Scanned::Missing => return Err(missing()),
    };
    Ok(FindNameReply { directory, name })
}
