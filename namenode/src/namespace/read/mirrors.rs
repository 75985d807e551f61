//! What the leader looks up about the directories of mirrors.

use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Caller, Location};
use cairn_protocol::messages::mirror::{MIRROR_TEXT_BYTES_MAX, Mirror};

use super::paths::Paths;
use crate::namespace::usage::Ancestors;
use crate::namespace::{OpError, fence, path, quota};
use crate::store::{self, Read, StoreError};

/// All records. A directory that has moved does not appear under its old path.
pub(crate) fn with_current_paths(read: &impl Read) -> Result<Vec<Mirror>, StoreError> {
    let (mut all, superuser) = (store::mirror::all(read)?, Caller::default());
    let mut paths = Paths::new(read, &superuser);
    for mirror in &mut all {
        let id = InodeId(mirror.directory);
        let found = path::resolve(read, &superuser, &Location::path(&*mirror.path), true);
        if !found.is_ok_and(|it| it.id == id) && !quota::is_path_of(read, id, &mirror.path)? {
            match paths.of(id)?.filter(|it| it.len() <= MIRROR_TEXT_BYTES_MAX) {
                Some(path) => mirror.path = path,
                None => mirror.path.extend(b" (moved)"),
            }
        }
    }
    Ok(all)
}

/// Whether the caller can look the mirror's directory up by its path.
pub(crate) fn is_reachable(read: &impl Read, caller: &Caller, mirror: &Mirror) -> bool {
    path::resolve(read, caller, &Location::path(&*mirror.path), true).is_ok()
}

/// Whether one of the inodes has a name below `top`.
pub(crate) fn is_any_below(
    read: &impl Read,
    inodes: impl Iterator<Item = u64>,
    top: InodeId,
) -> Result<bool, StoreError> {
    let mut ancestors = Ancestors::default();
    for id in inodes.map(InodeId).filter(|id| *id != top) {
        let Some(record) = store::inode::get(read, id)? else {
            continue;
        };
        for directory in fence::directories_of(read, id, &record)? {
            if ancestors.of(read, directory)?.iter().any(|it| it.0 == top) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Fails if a quota above, at or below `top` is exceeded. A round must end its overdraft.
pub(crate) fn check_quotas(read: &impl Read, top: InodeId) -> Result<(), OpError> {
    let (mut ancestors, mut limited) = (Ancestors::default(), Vec::new());
    quota::visit_limited(read, |quota::Limited { id, .. }| {
        for [inner, outer] in [[id, top], [top, id]] {
            limited.extend(
                ancestors
                    .of(read, inner)?
                    .iter()
                    .any(|it| it.0 == outer)
                    .then_some(id),
            );
        }
        Ok(())
    })?;
    limited
        .into_iter()
        .try_for_each(|id| quota::check_totals(read, id))
}
