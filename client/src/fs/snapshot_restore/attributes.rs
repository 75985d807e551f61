//! Compares and restores attributes and properties.
//!
//! Both use the same list of differences, so a second restore finds nothing to do. An owner or group
//! that the caller may not set is no difference.

use std::collections::BTreeSet;

use cairn_protocol::ErrorCode;
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::{Attributes, Caller, InodeKind, Location};
use cairn_protocol::messages::operation::{OperationKind, RemoveXattr, SetXattr};
use cairn_protocol::messages::properties::{Copier, InodeProperties, Property};
use cairn_protocol::messages::quota::Quota;
use cairn_protocol::snapshot::live_inode;

use super::SnapshotRestoreAction::Updated;
use super::plan::{Directory, Restore};
use super::{is_directory, refusal};
use crate::attribute_change::AttributeChange;
use crate::error::{Error, Result, Subject};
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
            && fs.have_same_content(source, live).await?
            && (source.kind() != InodeKind::File
                || fs
                    .have_same_properties(source.inode.into(), live.inode.into())
                    .await?)))
}

/// The properties that differ, as far as the namenodes show them.
fn mask_of(wanted: &InodeProperties, present: &InodeProperties) -> Vec<Property> {
    let mut mask = Copier::SnapshotRestore.mask(wanted, present);
    if !wanted.is_complete || !present.is_complete {
        mask.retain(|it| matches!(it, Property::Quota | Property::TrashExemption));
    }
    mask
}

/// The failure to report if the namenodes hide properties, as those of 0.5.0 do from users.
pub(super) async fn hidden_properties(fs: &FileSystem, source: &[u8]) -> Option<Error> {
    if fs.feature_level() >= cairn_protocol::level::V0_6 {
        return None;
    }
    let inode = fs.stat_link(source).await.ok()?.inode;
    let is_complete = fs.properties(inode.into()).await.ok()?.is_complete;
    let message = "storage policies, S3 metadata and block sizes may not be restored, because \
                   the namenodes show them only to the superuser until they are upgraded";
    (!is_complete).then(|| refusal(source, ErrorCode::NotSupported, message))
}

/// Sets the properties in `mask`, and returns a refusal for each that the cluster does not accept.
async fn set_properties(
    fs: &FileSystem,
    inode: InodeId,
    wanted: &InodeProperties,
    mask: &[Property],
) -> Result<Vec<Error>> {
    let describe = |(property, error): (Property, Error)| {
        let message = format!("its {} is not restored: {}", property.name(), error.cause());
        refusal(b"", error.code(), &message)
    };
    let refused = fs.set_properties(inode, wanted, mask).await?;
    Ok(refused.into_iter().map(describe).collect())
}

/// Gives a new copy of a file the properties of its source, and returns the refusals.
pub(super) async fn copy_properties(
    fs: &FileSystem,
    source: &Attributes,
    copy: InodeId,
) -> Result<Vec<Error>> {
    let wanted = fs.properties(source.inode.into()).await?;
    let plain = InodeProperties {
        replication: wanted.replication,
        ..InodeProperties::default()
    };
    if wanted.differences(&plain).is_empty() {
        return Ok(Vec::new());
    }
    let mask = mask_of(&wanted, &fs.properties(copy).await?);
    set_properties(fs, copy, &wanted, &mask).await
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
    if is_same_version(source, live) {
        return Ok(Vec::new());
    }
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
            let is_outdated = self.is_outdated(source, live, with_times).await;
            if is_outdated.is_ok() || !directory.is_skipped {
                let is_outdated = self.log.check(&directory.name.path, is_outdated)?;
                self.directories[index].is_outdated = is_outdated == Some(true);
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
                let path = &directory.name.path;
                if let Some(refusals) = self.log.check(path, finished)? {
                    if refusals.is_empty() && directory.is_outdated {
                        self.log.add(path, Updated);
                    }
                    self.log.add_failures(path, refusals);
                }
            }
        }
        Ok(())
    }

    /// Returns the refusals of single properties.
    async fn finish_directory(
        &self,
        source: &Attributes,
        id: InodeId,
        with_times: bool,
    ) -> Result<Vec<Error>> {
        let (fs, live) = (self.fs, self.fs.stat_link(id).await?);
        // Read first, because the restored mode may forbid it.
        let (wanted, mut mask) = self.outdated_properties(source, &live).await?;
        let changes = attribute_changes(fs, &self.caller, source, &live, with_times).await?;
        if wanted.is_implicit && !changes.is_empty() && !mask.contains(&Property::Implicit) {
            // Such changes make a directory explicit.
            mask.push(Property::Implicit);
        }
        run(fs, &live, changes).await?;
        let is_unrecorded =
            wanted.quota == Some(Quota::default()) && mask.contains(&Property::Quota);
        mask.retain(|&it| it != Property::Quota || !is_unrecorded);
        let mut refusals = set_properties(fs, id, &wanted, &mask).await?;
        if is_unrecorded {
            let message = "it had a quota whose limits the snapshot did not record; set them again with `dfs quota set`";
            refusals.push(refusal(b"", ErrorCode::NotSupported, message));
        }
        Ok(refusals)
    }

    /// Sets the policy before the files arrive, which would otherwise be converted. The end of the
    /// restore tries again after a refusal, and reports it.
    pub(super) async fn begin_directory(&self, source: &Attributes, made: InodeId) -> Result<()> {
        let wanted = match self.fs.properties(source.inode.into()).await {
            Err(Error::Refused { .. }) => return Ok(()),
            wanted => wanted?,
        };
        if wanted.storage_policy.is_some() {
            set_properties(self.fs, made, &wanted, &[Property::StoragePolicy]).await?;
        }
        Ok(())
    }

    async fn is_outdated(
        &self,
        source: &Attributes,
        live: &Attributes,
        with_times: bool,
    ) -> Result<bool> {
        let changes = attribute_changes(self.fs, &self.caller, source, live, with_times).await?;
        // A change of the storage policy leaves the version as it is, so properties are always compared.
        Ok(!changes.is_empty() || !self.outdated_properties(source, live).await?.1.is_empty())
    }

    /// The properties of a directory in the snapshot, and those of them that `live` is to get.
    async fn outdated_properties(
        &self,
        source: &Attributes,
        live: &Attributes,
    ) -> Result<(InodeProperties, Vec<Property>)> {
        let wanted = self.fs.properties(source.inode.into()).await?;
        let present = self.fs.properties(live.inode.into()).await?;
        // A quota returns only with a lost directory, so that a restore never undoes an operator's limit.
        let is_lost = live.inode != live_inode(source.inode);
        let mut mask = mask_of(&wanted, &present);
        mask.retain(|property| match property {
            Property::Quota => {
                is_lost && present.quota.is_none() && (self.is_in_place || self.caller.uid == 0)
            }
            // The attributes include it.
            Property::Replication => false,
            _ => true,
        });
        Ok((wanted, mask))
    }
}
