//! Decides which owner, mode, times, ACLs and extended attributes a copy gets, and sets them.

use anyhow::{Result, anyhow};
use cairn_client::{AttributeChange, InodeKind};
use cairn_protocol::acl::{self, Tag};

use super::owners::{IdKind, Mapping, Owners};
use super::report::in_source;
use super::tree::{Directory, Entry, Target, Xattrs};
use crate::transfer::attributes::mode_without_acl;
use crate::transfer::local_walk::{ACCESS_LIST, DEFAULT_LIST};
use crate::transfer::losses::{Attribute, Loss};
use crate::transfer::xattrs::{SELINUX_LABEL, check_capability, is_portable, is_privileged};

const SET_UID: u32 = 0o4000;
const SET_GID: u32 = 0o2000;
const OWNER_WRITE: u32 = 0o200;

/// The metadata of a source, as far as the target can have it.
#[derive(Debug)]
pub(crate) struct Wanted {
    pub(super) source: Entry,
    /// `None` if it cannot be kept.
    pub(super) uid: Option<u32>,
    pub(super) gid: Option<u32>,
    pub(super) mode: u32,
    pub(super) xattrs: Xattrs,
    /// What the copy lacks.
    pub(super) losses: Vec<Loss>,
}

impl Wanted {
    pub(super) async fn read(
        owners: &Owners,
        directory: &dyn Directory,
        source: Entry,
    ) -> Result<Self> {
        let xattrs = match source.may_have_xattrs {
            true => in_source(directory.xattrs(&source).await)?,
            false => Xattrs::new(),
        };
        let mut wanted = Self {
            uid: None,
            gid: None,
            mode: source.attributes.mode,
            xattrs: Xattrs::new(),
            losses: Vec::new(),
            source,
        };
        wanted.map_owner(owners).await?;
        for (name, value) in xattrs {
            wanted.add_xattr(owners, name, value).await?;
        }
        Ok(wanted)
    }

    async fn map_owner(&mut self, owners: &Owners) -> Result<()> {
        let (uid, gid) = (self.source.attributes.uid, self.source.attributes.gid);
        let mut lost = None;
        for (kind, id, kept, bit) in [
            (IdKind::User, uid, &mut self.uid, SET_UID),
            (IdKind::Group, gid, &mut self.gid, SET_GID),
        ] {
            let attribute = Attribute::Ownership;
            let loss = match owners.map(kind, id).await? {
                Mapping::Id(id) if owners.may_assign(kind, id) => {
                    *kept = Some(id);
                    continue;
                }
                _ if !owners.is_root() => Loss::warning(attribute, "only root preserves it"),
                unmapped => unmapped_loss(attribute, &unmapped),
            };
            // The program would run as another user or group.
            self.mode &= !bit;
            lost = lost.filter(Loss::is_failure).or(Some(loss));
        }
        self.losses.extend(lost);
        Ok(())
    }

    async fn add_xattr(&mut self, owners: &Owners, name: Vec<u8>, value: Vec<u8>) -> Result<()> {
        if is_acl(&name) {
            let value = self.map_acl(owners, &name, value).await?;
            self.xattrs.insert(name, value);
            return Ok(());
        }
        let attribute = Attribute::Xattr(&name);
        if !is_portable(&name) {
            self.losses.push(Loss::warning(
                attribute,
                "specific to the source's file system",
            ));
        } else if !is_managed(owners, &name) {
            let loss =
                (name != SELINUX_LABEL).then(|| Loss::warning(attribute, "only root preserves it"));
            self.losses.extend(loss);
        } else if owners.has_local_target()
            && let Err(loss) = check_capability(&name, &self.source.attributes)
        {
            self.losses.push(loss);
        } else {
            self.xattrs.insert(name, value);
        }
        Ok(())
    }

    async fn map_acl(&mut self, owners: &Owners, name: &[u8], value: Vec<u8>) -> Result<Vec<u8>> {
        let entries =
            in_source(acl::decode(&value).ok_or_else(|| anyhow!("its ACL is malformed")))?;
        let mut mapped = Vec::new();
        for mut entry in entries.iter().copied() {
            let (kind, id, tag): (_, _, fn(u32) -> Tag) = match entry.tag {
                Tag::User(id) => (IdKind::User, id, Tag::User),
                Tag::NamedGroup(id) => (IdKind::Group, id, Tag::NamedGroup),
                _ => {
                    mapped.push(entry);
                    continue;
                }
            };
            match owners.map(kind, id).await? {
                Mapping::Id(id) => {
                    entry.tag = tag(id);
                    mapped.push(entry);
                }
                unmapped => self.losses.push(unmapped_loss(attribute(name), &unmapped)),
            }
        }
        if mapped == entries {
            return Ok(value);
        }
        mapped.sort_by_key(|entry| entry.tag);
        mapped.dedup_by_key(|entry| entry.tag);
        Ok(acl::encode(mapped))
    }

    /// Whether an entry with these extended attributes differs in anything but its time.
    pub(super) fn differs_from(&self, entry: &Entry, xattrs: &Xattrs) -> bool {
        self.owner_change(entry) != AttributeChange::default()
            || (entry.kind() != InodeKind::Symlink && entry.attributes.mode != self.mode)
            || *xattrs != self.xattrs
    }

    pub(super) fn matches(&self, entry: &Entry, xattrs: &Xattrs) -> bool {
        !self.differs_from(entry, xattrs) && entry.has_time_of(&self.source)
    }

    fn owner_change(&self, entry: &Entry) -> AttributeChange {
        AttributeChange {
            uid: self.uid.filter(|uid| *uid != entry.attributes.uid),
            gid: self.gid.filter(|gid| *gid != entry.attributes.gid),
            ..AttributeChange::default()
        }
    }

    /// Sets the extended attributes of an entry that has `current`. Returns the change that must follow.
    pub(super) async fn prepare(
        &mut self,
        owners: &Owners,
        target: &dyn Target,
        entry: &Entry,
        current: &Xattrs,
    ) -> Result<AttributeChange> {
        let mut change = self.owner_change(entry);
        let mut mode = self.mode;
        if !current.is_empty() || !self.xattrs.is_empty() {
            // The owner comes first, because its change removes capabilities.
            let mut first = std::mem::take(&mut change);
            let sets_all = first != AttributeChange::default();
            let old_mode = entry.attributes.mode;
            if !owners.is_root() && old_mode & OWNER_WRITE == 0 {
                first.mode = Some(old_mode | OWNER_WRITE);
            }
            if first != AttributeChange::default() {
                target.set_attributes(entry, first).await?;
            }
            let removed = current
                .keys()
                .filter(|name| !self.xattrs.contains_key(*name));
            let set = self
                .xattrs
                .iter()
                .filter(|(name, value)| sets_all || current.get(*name) != Some(value));
            let mut steps: Vec<_> = removed.map(|name| (name, None)).collect();
            steps.extend(set.map(|(name, value)| (name, Some(value.as_slice()))));
            // An ACL sets the mode, which may then forbid the others.
            steps.sort_by_key(|(name, value)| (value.is_some(), is_acl(name)));
            for (name, value) in steps {
                let Some(cause) = target.set_xattr(entry, name, value).await? else {
                    continue;
                };
                if let Some(acl) = value.filter(|_| name == ACCESS_LIST.as_bytes()) {
                    mode = mode_without_acl(mode, acl);
                }
                self.losses.push(Loss::failure(attribute(name), cause));
            }
        }
        change.mode = (entry.kind() != InodeKind::Symlink).then_some(mode);
        change.atime_ns = Some(self.source.attributes.atime_ns);
        change.mtime_ns = Some(self.source.attributes.mtime_ns);
        Ok(change)
    }

    /// Gives an entry that has the extended attributes `current` all of the metadata.
    pub(super) async fn apply(
        &mut self,
        owners: &Owners,
        target: &dyn Target,
        entry: &Entry,
        current: &Xattrs,
    ) -> Result<()> {
        let change = self.prepare(owners, target, entry, current).await?;
        let result = target.set_attributes(entry, change).await?;
        self.check_time(&result);
        Ok(())
    }

    /// A file system silently moves a time into its range.
    pub(super) fn check_time(&mut self, result: &Entry) {
        if !result.has_time_of(&self.source) {
            self.losses
                .push(Loss::failure(Attribute::Time, "the target cannot store it"));
        }
    }
}

/// The extended attributes of a target's entry that the engine compares and changes.
pub(super) async fn current_xattrs(
    owners: &Owners,
    target: &dyn Target,
    entry: &Entry,
) -> Result<Xattrs> {
    if !entry.may_have_xattrs {
        return Ok(Xattrs::new());
    }
    let mut xattrs = target.xattrs(entry).await?;
    xattrs.retain(|name, _| is_acl(name) || is_managed(owners, name));
    Ok(xattrs)
}

fn is_acl(name: &[u8]) -> bool {
    name == ACCESS_LIST.as_bytes() || name == DEFAULT_LIST.as_bytes()
}

fn is_managed(owners: &Owners, name: &[u8]) -> bool {
    is_portable(name)
        && (owners.is_root() || !is_privileged(name))
        && !(owners.has_local_target() && name == SELINUX_LABEL)
}

fn attribute(name: &[u8]) -> Attribute<'_> {
    match name {
        _ if name == ACCESS_LIST.as_bytes() => Attribute::Acl,
        _ if name == DEFAULT_LIST.as_bytes() => Attribute::DefaultAcl,
        _ => Attribute::Xattr(name),
    }
}

fn unmapped_loss(attribute: Attribute<'_>, mapping: &Mapping) -> Loss {
    match mapping {
        Mapping::Unknown(name) => {
            Loss::failure(attribute, format!("the target has no id for {name:?}"))
        }
        _ => Loss::warning(attribute, "the source has retired the name"),
    }
}
