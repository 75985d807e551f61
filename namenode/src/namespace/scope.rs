//! Confines a caller to the paths of its token's scope (ADR 71).
//!
//! A walk carries its [`Position`] from name to name. An inode that a request names by number has
//! either a handle, which is issued only inside the scope, or has been placed by a [`Locator`].

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, Caller, InodeKind, Location};
use cairn_protocol::messages::object::UPLOADS;
use cairn_protocol::messages::scope::Scope;

use super::error::OpError;
use super::path::{self, DEPTH_MAX};
use super::{inode, upload};
use crate::store::records::{DirentRecord, InodeRecord};
use crate::store::trash::TrashRecord;
use crate::store::{self, Read, StoreError};

/// Stands in the place of a handle, and keeps the service from issuing one.
const NO_HANDLE: Bytes = Bytes::from_static(&[0]);

/// Where a name is, relative to a scope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Position {
    /// In one of its trees. So is everything for a caller without a scope.
    Inside,
    /// The directory with this path, which leads to a tree.
    Above(Vec<u8>),
    /// The uploads of the bucket with this path. Each is inside if its key is.
    Uploads(Vec<u8>),
    Outside,
}

/// The caller's scope, if it has paths.
pub(super) fn of(caller: &Caller) -> Option<&Scope> {
    caller.scope.as_deref().filter(|it| !it.paths.is_empty())
}

pub(super) fn is_read_only(caller: &Caller) -> bool {
    caller.scope.as_ref().is_some_and(|it| it.is_read_only)
}

/// It is the same whether or not anything exists at the location.
pub(super) fn refusal(caller: &Caller, location: &Location) -> OpError {
    let scope = caller.scope.clone().unwrap_or_default();
    OpError::Failure(scope.refusal(&path::show(location)))
}

/// Whether the caller may know of an absolute path in normal form.
pub(super) fn shows(caller: &Caller, path: &[u8]) -> bool {
    of(caller).is_none_or(|it| it.shows(path))
}

/// Whether an absolute path in normal form is inside the caller's scope.
pub(super) fn covers(caller: &Caller, path: &[u8]) -> bool {
    of(caller).is_none_or(|it| it.covers(path))
}

fn joined(directory: &[u8], name: &[u8]) -> Vec<u8> {
    [directory, b"/", name].concat()
}

impl Position {
    pub(super) fn of_root(caller: &Caller) -> Self {
        of(caller).map_or(Self::Inside, |_| Self::Above(Vec::new()))
    }

    /// That of an inode which has passed a walk or `check_reach`, or has a handle.
    pub(super) fn of_admitted(
        read: &impl Read,
        caller: &Caller,
        id: InodeId,
    ) -> Result<Self, StoreError> {
        let Some(scope) = of(caller).filter(|_| id != InodeId::ROOT) else {
            return Ok(Self::of_root(caller));
        };
        for top in &scope.paths {
            let mut found = None;
            visit_way(read, top, |directory, path| {
                found = found.or((directory == id).then_some(path));
            })?;
            if let Some(path) = found {
                return Ok(Self::Above(path.to_vec()));
            }
        }
        Ok(Self::Inside)
    }

    /// That of a name in this directory, which need not exist.
    pub(super) fn child(
        &self,
        read: &impl Read,
        caller: &Caller,
        name: &[u8],
        dirent: Option<DirentRecord>,
    ) -> Result<Self, StoreError> {
        let may_be_directory = dirent.is_none_or(|it| it.kind == InodeKind::Directory as i32);
        Ok(match (self, dirent) {
            (Self::Above(directory), _) => match joined(directory, name) {
                path if covers(caller, &path) => Self::Inside,
                _ if !may_be_directory => Self::Outside,
                path if shows(caller, &path) => Self::Above(path),
                _ if name == UPLOADS.as_bytes() => Self::Uploads(directory.clone()),
                _ => Self::Outside,
            },
            (Self::Uploads(bucket), Some(dirent)) if may_be_directory => {
                Self::of_upload(read, caller, bucket, InodeId(dirent.inode))?
            }
            (Self::Inside, _) => Self::Inside,
            (Self::Uploads(_) | Self::Outside, _) => Self::Outside,
        })
    }

    fn of_upload(
        read: &impl Read,
        caller: &Caller,
        bucket: &[u8],
        id: InodeId,
    ) -> Result<Self, StoreError> {
        Ok(match upload::key_of(read, id)? {
            Some(key) if covers(caller, &joined(bucket, key.as_bytes())) => Self::Inside,
            _ => Self::Outside,
        })
    }

    pub(super) fn is_inside(&self) -> bool {
        *self == Self::Inside
    }

    /// Whether it is inside, or leads there.
    pub(super) fn is_visible(&self) -> bool {
        matches!(self, Self::Inside | Self::Above(_))
    }

    pub(super) fn require_inside(
        &self,
        caller: &Caller,
        location: &Location,
    ) -> Result<(), OpError> {
        match self.is_inside() {
            true => Ok(()),
            false => Err(refusal(caller, location)),
        }
    }

    /// The entries of a directory above the scope that lead to it, by name. `None` for any other
    /// directory.
    pub(super) fn way_down(
        &self,
        read: &impl Read,
        caller: &Caller,
        directory: InodeId,
    ) -> Result<Option<Vec<WayEntry>>, StoreError> {
        let (Self::Above(path), Some(scope)) = (self, of(caller)) else {
            return Ok(None);
        };
        let mut entries = Vec::new();
        for name in scope.names_in(path) {
            if let Some(dirent) = store::dirent::get(read, directory, name)?
                && self.child(read, caller, name, Some(dirent))?.is_visible()
            {
                entries.push((name.to_vec(), dirent));
            }
        }
        Ok(Some(entries))
    }

    /// A directory above the scope gets no handle, which would open it once it is moved elsewhere.
    pub(super) fn attributes(&self, id: InodeId, record: &InodeRecord) -> Attributes {
        let mut attributes = inode::attributes(id, record);
        if !self.is_inside() {
            (attributes.handle, attributes.is_above_scope) = (NO_HANDLE, true);
        }
        attributes
    }
}

/// A name with its entry.
pub(super) type WayEntry = (Vec<u8>, DirentRecord);

/// Visits the existing directories above `top`, each with its path. Returns the parent of `top`, if
/// it exists, with the last name.
fn visit_way<'a>(
    read: &impl Read,
    top: &'a [u8],
    mut visit: impl FnMut(InodeId, &'a [u8]),
) -> Result<Option<(InodeId, &'a [u8])>, StoreError> {
    let (mut directory, mut end) = (InodeId::ROOT, 0);
    for name in top.split(|&byte| byte == b'/').skip(1) {
        visit(directory, &top[..end]);
        end += 1 + name.len();
        if end == top.len() {
            return Ok(Some((directory, name)));
        }
        match subdirectory(read, directory, name)? {
            Some(next) => directory = next,
            None => break,
        }
    }
    Ok(None)
}

fn subdirectory(
    read: &impl Read,
    parent: InodeId,
    name: &[u8],
) -> Result<Option<InodeId>, StoreError> {
    if let Some((id, _)) = read.known_entry(parent, name) {
        return Ok(Some(id));
    }
    let found = store::dirent::get(read, parent, name)?;
    let Some(dirent) = found.filter(|it| it.kind == InodeKind::Directory as i32) else {
        return Ok(None);
    };
    if let Some((id, directory)) = path::known_start(read, InodeId(dirent.inode))? {
        read.remember(Some((parent, name)), id, directory);
    }
    Ok(Some(InodeId(dirent.inode)))
}

/// Finds the positions of inodes by their ancestors.
pub(super) struct Locator<'a, R> {
    read: &'a R,
    caller: &'a Caller,
    /// The directories above the scope, and the inodes that have been placed.
    known: BTreeMap<InodeId, Position>,
}

impl<'a, R: Read> Locator<'a, R> {
    pub(super) fn new(read: &'a R, caller: &'a Caller) -> Result<Self, StoreError> {
        let mut known = BTreeMap::new();
        for top in of(caller).iter().flat_map(|it| &it.paths) {
            let last = visit_way(read, top, |directory, path| {
                known.insert(directory, Position::Above(path.to_vec()));
            })?;
            if let Some((parent, name)) = last
                && let Some(dirent) = store::dirent::get(read, parent, name)?
            {
                known.insert(InodeId(dirent.inode), Position::Inside);
            }
        }
        Ok(Self {
            read,
            caller,
            known,
        })
    }

    /// A file with several names counts where its newest one is.
    pub(super) fn position(&mut self, mut id: InodeId) -> Result<Position, StoreError> {
        if of(self.caller).is_none() {
            return Ok(Position::Inside);
        }
        let mut passed = Vec::new();
        let known = loop {
            if let Some(known) = self.known.get(&id) {
                break known.clone();
            }
            match store::inode::by_number(self.read, id)? {
                Some(record) if passed.len() < DEPTH_MAX => {
                    passed.push(std::mem::replace(&mut id, InodeId(record.parent)));
                }
                _ => return Ok(Position::Outside),
            }
        };
        match (&known, &passed[..]) {
            (_, []) => Ok(known),
            (Position::Inside, _) => {
                let inside = passed.into_iter().map(|it| (it, Position::Inside));
                self.known.extend(inside);
                Ok(known)
            }
            (Position::Above(bucket), [.., upload, uploads])
                if upload::holds_uploads(self.read, id, *uploads)? =>
            {
                Position::of_upload(self.read, self.caller, bucket, *upload)
            }
            (Position::Above(_), [.., child]) if upload::holds_uploads(self.read, id, *child)? => {
                Ok(Position::Outside)
            }
            _ => {
                let outside = passed.into_iter().map(|it| (it, Position::Outside));
                self.known.extend(outside);
                Ok(Position::Outside)
            }
        }
    }

    /// Whether a deleted name was inside the scope, whose own top may have been deleted too.
    pub(super) fn had_inside(&mut self, entry: &TrashRecord) -> Result<bool, StoreError> {
        let (mut names, mut id) = (vec![entry.name.clone()], InodeId(entry.directory));
        while of(self.caller).is_some()
            && names.len() < DEPTH_MAX
            && let Some(deleted) = store::inode::get(self.read, id)?.filter(|it| it.nlink == 0)
        {
            let own = store::trash::get(self.read, deleted.trash_entry)?;
            names.push(own.map(|it| it.name).unwrap_or_default());
            id = InodeId(deleted.parent);
        }
        let mut position = self.position(id)?;
        for name in names.iter().rev() {
            position = position.child(self.read, self.caller, name, None)?;
        }
        Ok(position.is_inside())
    }
}

/// Fails unless the inode's path is inside the caller's scope now.
pub(crate) fn require_inside(
    read: &impl Read,
    caller: &Caller,
    id: InodeId,
) -> Result<(), OpError> {
    let position = Locator::new(read, caller)?.position(id)?;
    position.require_inside(caller, &Location::inode(id))
}
