//! Locates many small files at once. A file that cannot be answered is left out, so the client
//! learns the reason only when it reads that file by itself.

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::limits::{SMALL_FILE_BYTES_MAX, SMALL_FILES_BYTES_MAX, SMALL_FILES_MAX};
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::query::{Extents, LocatedFiles, SmallFiles};

use super::extents;
use crate::namespace::check_reach;
use crate::namespace::error::OpError;
use crate::store::{Read, StoreError};

/// A file with more extents is left out.
const EXTENTS_MAX: u32 = 16;

pub(super) fn query(
    read: &impl Read,
    caller: &Caller,
    query: &SmallFiles,
) -> Result<LocatedFiles, OpError> {
    check_count(query)?;
    let mut located = LocatedFiles::default();
    let (size_max, mut bytes_left) = match query.any_size {
        true => (u64::MAX, u64::MAX),
        false => (SMALL_FILE_BYTES_MAX, SMALL_FILES_BYTES_MAX),
    };
    let by_inode = query
        .inodes
        .iter()
        .map(|&inode| (Location::inode(InodeId(inode)), None));
    let by_path = query
        .paths
        .iter()
        .zip(0..)
        .map(|(path, index)| (Location::path(path.clone()), Some(index)));
    for (location, path_index) in by_inode.chain(by_path) {
        let whole = Extents {
            location,
            offset: 0,
            length: size_max,
            limit: EXTENTS_MAX,
            without_locations: false,
        };
        let Some(file) = unless_refused(extents::query(read, caller, &whole))? else {
            continue;
        };
        // A symbolic link resolves to another inode.
        let size = file.attributes.size;
        if (path_index.is_some() || file.attributes.inode == whole.location.inode)
            && file.attributes.nlink > 0
            && !file.more
            && size <= size_max.min(bytes_left)
        {
            bytes_left -= size;
            located.files.push(file);
            located.path_indexes.extend(path_index);
        }
    }
    Ok(located)
}

/// Removes from the query each `unproved` inode that the caller cannot reach by a path.
///
/// # Errors
/// `InvalidArgument` if the query names too many files.
pub fn retain_reachable(
    read: &impl Read,
    caller: &Caller,
    query: &mut SmallFiles,
    unproved: &[u64],
) -> Result<(), OpError> {
    check_count(query)?;
    if unless_refused(check_reach(read, caller, unproved))?.is_some() {
        return Ok(());
    }
    for &inode in unproved {
        if unless_refused(check_reach(read, caller, &[inode]))?.is_none() {
            query.inodes.retain(|&named| named != inode);
        }
    }
    Ok(())
}

fn check_count(query: &SmallFiles) -> Result<(), OpError> {
    let count = query.inodes.len() + query.paths.len();
    if count <= SMALL_FILES_MAX {
        return Ok(());
    }
    let message = format!("{count} files in one query, at most {SMALL_FILES_MAX} are allowed");
    Err(OpError::new(ErrorCode::InvalidArgument, message))
}

fn unless_refused<T>(result: Result<T, OpError>) -> Result<Option<T>, StoreError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(OpError::Store(error)) => Err(error),
        Err(_) => Ok(None),
    }
}
