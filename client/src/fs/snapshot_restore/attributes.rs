//! Compares and restores attributes and directory settings.
//!
//! Both use the same list of differences, so a second restore finds nothing to do. An owner or group
//! that the caller may not set is no difference.

use std::collections::BTreeSet;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, Caller, InodeKind, Location};
use cairn_protocol::messages::operation::{OperationKind, RemoveXattr, SetXattr};
use cairn_protocol::messages::quota::{LimitChange, Quota, SetQuota};
use cairn_protocol::messages::trash::SetTrashExempt;
use cairn_protocol::snapshot::live_inode;

use super::SnapshotRestoreAction::Updated;
use super::plan::{Directory, Restore};
use super::{is_directory, refusal};
use crate::attribute_change::AttributeChange;
use crate::error::{Result, Subject};
use crate::fs::FileSystem;

const SET_IDS: u32 = 0o6000;
const SET_GID: u32 = 0o2000;

pub(super) fn is_same_version(source: &Attributes, live: &Attributes) -> bool {
    (live.inode, live.version) == (live_inode(source.inode), source.version)
}

/// Whether a new copy of `source` would be no better than `live`.
pub(super) async fn is_restored(
    fs: &FileSystem,
    caller: &Caller,
    source: &Attributes,
    live: &Attributes,
) -> Result<bool> {
    Ok(is_same_version(source, live)
        || (source.mtime_ns == live.mtime_ns
            && [source.uid, caller.uid].contains(&live.uid)
            && difference(caller, source, live, true) == AttributeChange::default()
            && fs.have_same_content(source, live).await?))
}

fn difference(
    caller: &Caller,
    source: &Attributes,
    live: &Attributes,
    with_times: bool,
) -> AttributeChange {
    let is_root = caller.uid == 0;
    let is_owner = is_root || caller.uid == live.uid;
    let is_member = |gid| is_root || caller.gid == gid || caller.groups.contains(&gid);
    let uid = if is_root { source.uid } else { live.uid };
    let gid = if is_owner && is_member(source.gid) {
        source.gid
    } else {
        live.gid
    };
    let mut mode = source.mode;
    if (uid, gid) != (source.uid, source.gid) && !is_directory(source) {
        mode &= !SET_IDS;
    }
    if !is_member(gid) && live.mode & SET_GID == 0 {
        mode &= !SET_GID;
    }
    let sets_times = with_times && is_owner && source.mtime_ns != live.mtime_ns;
    AttributeChange {
        uid: (uid != live.uid).then_some(uid),
        gid: (gid != live.gid).then_some(gid),
        mode: (mode != live.mode && source.kind() != InodeKind::Symlink).then_some(mode),
        atime_ns: sets_times.then_some(source.atime_ns),
        mtime_ns: sets_times.then_some(source.mtime_ns),
        replication: (source.replication != live.replication).then_some(source.replication),
        ..AttributeChange::default()
    }
}

/// The operations that give `live` the attributes and extended attributes of `source`.
async fn attribute_changes(
    fs: &FileSystem,
    caller: &Caller,
    source: &Attributes,
    live: &Attributes,
    with_times: bool,
) -> Result<Vec<OperationKind>> {
    let location = || Location::inode(InodeId(live.inode));
    let wanted = fs.all_xattrs(InodeId(source.inode)).await?;
    let present = fs.all_xattrs(InodeId(live.inode)).await?;
    let mut changes = Vec::new();
    for name in present.keys().filter(|name| !wanted.contains_key(*name)) {
        changes.push(OperationKind::RemoveXattr(RemoveXattr {
            location: location(),
            name: name.clone(),
            follow: false,
        }));
    }
    // `user.*` before the ACL, which may take away the permission to set them.
    for (name, value) in wanted.into_iter().rev() {
        if present.get(&name) != Some(&value) {
            changes.push(OperationKind::SetXattr(SetXattr {
                location: location(),
                name,
                value,
                ..SetXattr::default()
            }));
        }
    }
    let change = difference(caller, source, live, with_times);
    if change != AttributeChange::default() {
        changes.push(OperationKind::SetAttributes(change.of(location())));
    }
    Ok(changes)
}

async fn run(fs: &FileSystem, live: &Attributes, changes: Vec<OperationKind>) -> Result<()> {
    for change in changes {
        fs.context
            .change(&Subject::Inode(InodeId(live.inode)), change)
            .await?;
    }
    Ok(())
}

pub(super) async fn copy_attributes(
    fs: &FileSystem,
    caller: &Caller,
    source: &Attributes,
    copy: &Attributes,
) -> Result<()> {
    run(
        fs,
        copy,
        attribute_changes(fs, caller, source, copy, true).await?,
    )
    .await
}

impl Directory {
    /// Its two versions, if its attributes are to be restored.
    fn versions(&self) -> Option<(&Attributes, &Attributes)> {
        self.source
            .as_ref()
            .zip(self.live.as_ref())
            .filter(|_| self.restores_attributes)
    }
}

impl Restore<'_> {
    /// These keep their modification time: the old one would hide their new entries from programs that cache listings.
    fn directories_with_extras(&self) -> BTreeSet<usize> {
        self.extras.iter().map(|name| name.parent).collect()
    }

    pub(super) async fn find_outdated_directories(&mut self) -> Result<()> {
        let with_extras = self.directories_with_extras();
        for index in 0..self.directories.len() {
            let directory = &self.directories[index];
            let Some((source, live)) = directory.versions() else {
                continue;
            };
            let with_times = !directory.is_touched && !with_extras.contains(&index);
            let changes = self.directory_changes(source, live, with_times).await;
            if changes.is_ok() || !directory.is_skipped {
                let changes = self.log.check(&directory.name.path, changes)?;
                self.directories[index].is_outdated = changes.is_some_and(|it| !it.is_empty());
            }
        }
        Ok(())
    }

    /// Runs last, and from the leaves up, because a mode or a quota could refuse the rest of the restore.
    pub(super) async fn finish_directories(&mut self) -> Result<()> {
        let with_extras = self.directories_with_extras();
        for index in (0..self.directories.len()).rev() {
            let directory = &self.directories[index];
            if let Some((source, live)) = directory.versions()
                && (directory.is_outdated || (directory.is_touched && !directory.is_skipped))
            {
                let finished = self
                    .finish_directory(source, InodeId(live.inode), !with_extras.contains(&index))
                    .await;
                if self.log.check(&directory.name.path, finished)?.is_some()
                    && directory.is_outdated
                {
                    self.log.add(&directory.name.path, Updated);
                }
            }
        }
        Ok(())
    }

    async fn finish_directory(
        &self,
        source: &Attributes,
        id: InodeId,
        with_times: bool,
    ) -> Result<()> {
        let live = self.fs.stat_link(id).await?;
        let mut changes = self.directory_changes(source, &live, with_times).await?;
        let unrecorded = changes.pop_if(
            |it| matches!(it, OperationKind::SetQuota(set) if set.names.or(set.space).is_none()),
        );
        run(self.fs, &live, changes).await?;
        if unrecorded.is_some() {
            let message = "it had a quota whose limits the snapshot did not record; set them again with `dfs quota set`";
            return Err(refusal(b"", ErrorCode::NotSupported, message));
        }
        Ok(())
    }

    async fn directory_changes(
        &self,
        source: &Attributes,
        live: &Attributes,
        with_times: bool,
    ) -> Result<Vec<OperationKind>> {
        if is_same_version(source, live) {
            return Ok(Vec::new());
        }
        let (fs, id) = (self.fs, InodeId(live.inode));
        let mut changes = attribute_changes(fs, &self.caller, source, live, with_times).await?;
        let wanted = fs.directory_settings(InodeId(source.inode)).await?;
        let Some((wanted, present)) = wanted.zip(fs.directory_settings(id).await?) else {
            return Ok(changes);
        };
        if wanted.is_trash_exempt != present.is_trash_exempt {
            changes.push(OperationKind::SetTrashExempt(SetTrashExempt {
                location: Location::inode(id),
                exempt: wanted.is_trash_exempt,
            }));
        }
        // A quota that was lost with its directory returns. One that the superuser changed stays so.
        if let Some(Quota { names, space }) = wanted.quota
            && present.quota.is_none()
            && live.inode != live_inode(source.inode)
            && (self.is_in_place || self.caller.uid == 0)
        {
            let set = |limit: Option<u64>| limit.is_some().then_some(LimitChange { limit });
            changes.push(OperationKind::SetQuota(SetQuota {
                location: Location::inode(id),
                names: set(names),
                space: set(space),
            }));
        }
        Ok(changes)
    }
}
