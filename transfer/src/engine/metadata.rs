//! Decides which owner, mode, times, ACLs and extended attributes a copy gets, and sets them.

use anyhow::{Result, anyhow};
use cairn_client::{AttributeChange, Attributes, ErrorCode, InodeKind, InodeProperties};
use cairn_protocol::acl::{self, Tag};

use super::properties;
use super::walk::Visit;
use crate::losses::{Attribute, Loss};
use crate::owners::{IdKind, Mapping, NAMES_XATTR, Owners};
use crate::policy::XattrScope;
use crate::report::in_source;
use crate::tree::{Entry, Xattrs, existing, refusal};
use crate::xattrs::{
    ACCESS_LIST, DEFAULT_LIST, SELINUX_LABEL, is_acl, is_portable, is_privileged, mode_without_acl,
};

const ROOT_ONLY: &str = "only root preserves it";
const UNVERIFIED: &str =
    "the id is from a name table, and is kept without its name: it may now mean another user";

const SET_UID: u32 = 0o4000;
pub(super) const SET_GID: u32 = 0o2000;
const OWNER_WRITE: u32 = 0o200;

/// The metadata of a source, as far as the policy keeps it and the target can have it.
#[derive(Debug, Default)]
pub(super) struct Wanted {
    pub(super) source: Entry,
    /// What it leaves out stays as the target creates it. With the mode, the ACLs are set too.
    pub(super) change: AttributeChange,
    pub(super) xattrs: Xattrs,
    pub(super) replication: u32,
    /// A mirror reads them for every entry, and the other copiers for S3 objects.
    pub(super) properties: Option<InodeProperties>,
    /// What the copy lacks.
    pub(super) losses: Vec<Loss>,
    /// See [`NAMES_XATTR`].
    names: String,
}

impl Wanted {
    pub(super) async fn read(visit: &Visit, source: Entry) -> Result<Self> {
        let (policy, owners) = (&visit.run.policy, &visit.run.owners);
        let reads = source.may_have_xattrs
            && (policy.xattrs != XattrScope::None || policy.keeps_attributes);
        let mut xattrs = match reads {
            true => in_source(visit.source.xattrs(&source).await)?,
            false => Xattrs::new(),
        };
        let mut wanted = Self {
            properties: properties::of_source(visit, &source).await?,
            source,
            replication: policy.replication,
            ..Self::default()
        };
        if owners.uses_records()
            && let Some(record) = xattrs.remove(NAMES_XATTR)
            && !owners.exports()
        {
            wanted.names = String::from_utf8_lossy(&record).into_owned();
        }
        if policy.keeps_attributes {
            wanted.keep_attributes(visit).await?;
        }
        for (name, value) in xattrs {
            if !is_acl(&name) {
                wanted.add_xattr(visit, name, value);
            } else if policy.keeps_attributes {
                let value = wanted.map_acl(owners, &name, value).await?;
                wanted.xattrs.insert(name, value);
            }
        }
        if owners.exports() && owners.is_root() && !wanted.names.is_empty() {
            wanted
                .xattrs
                .insert(NAMES_XATTR.to_vec(), wanted.names.clone().into());
        }
        properties::read_object(visit, &mut wanted).await?;
        Ok(wanted)
    }

    async fn keep_attributes(&mut self, visit: &Visit) -> Result<()> {
        let (run, attribute) = (&visit.run, self.ownership(visit));
        let (owners, source, is_exact) =
            (&run.owners, &self.source.attributes, run.policy.is_exact());
        // A user's plain copy in a cluster belongs to the group that its directory gives it.
        let only_group = visit
            .default_group()
            .filter(|_| !is_exact && !owners.is_root());
        let (mut mode, mut lost) = (source.mode, None);
        for (kind, id, kept, bit) in [
            (IdKind::User, source.uid, &mut self.change.uid, SET_UID),
            (IdKind::Group, source.gid, &mut self.change.gid, SET_GID),
        ] {
            let may_assign = |id| match (kind, only_group) {
                (IdKind::Group, Some(group)) => id == group,
                _ => owners.may_assign(kind, id),
            };
            let mapping = owners.map(kind, id, &mut self.names).await?;
            *kept = mapping.id().filter(|&id| may_assign(id));
            let loss = match kept.is_none() && !owners.is_root() {
                true => (!run.options.shares_data).then(|| Loss::warning(attribute, ROOT_ONLY)),
                false => mapping_loss(attribute, &mapping),
            };
            // The program would run as another user or group.
            if kept.is_none() {
                mode &= !if is_exact { bit } else { SET_UID | SET_GID };
            }
            lost = lost.into_iter().chain(loss).max_by_key(Loss::is_failure);
        }
        self.losses.extend(lost);
        self.change.mode = (source.kind() != InodeKind::Symlink).then_some(mode);
        (self.change.atime_ns, self.change.mtime_ns) =
            (Some(source.atime_ns), Some(source.mtime_ns));
        Ok(())
    }

    fn ownership(&self, visit: &Visit) -> Attribute<'static> {
        let Attributes { uid, gid, .. } = self.source.attributes;
        if visit.run.policy.is_exact() {
            Attribute::Ownership
        } else {
            Attribute::Owner { uid, gid }
        }
    }

    /// Takes the permissions of the file that the copy replaces, so that no user gains access.
    pub(super) async fn take_over(&mut self, visit: &Visit, replaced: &Entry) -> Result<()> {
        let (run, old) = (&visit.run, &replaced.attributes);
        if self.replication == 0 && (!run.policy.keeps_attributes || run.options.shares_data) {
            self.replication = old.replication;
        }
        if run.policy.keeps_attributes {
            return Ok(());
        }
        let keeps_group =
            visit.default_group() == Some(old.gid) || run.owners.may_assign(IdKind::Group, old.gid);
        let keeps_owner = run.owners.may_assign(IdKind::User, old.uid);
        (self.change.uid, self.change.gid) = (
            keeps_owner.then_some(old.uid),
            keeps_group.then_some(old.gid),
        );
        let bits = match (keeps_owner, keeps_group) {
            (true, true) => 0o7777,
            (false, true) => 0o1777,
            (_, false) => 0o1707,
        };
        self.change.mode = Some(old.mode & bits);
        if keeps_group && (old.has_acl || run.owners.has_local_target()) {
            let acls = self.current_xattrs(visit, replaced).await?;
            self.xattrs.extend(acls);
        }
        Ok(())
    }

    fn add_xattr(&mut self, visit: &Visit, name: Vec<u8>, value: Vec<u8>) {
        let (policy, owners, attribute) = (
            &visit.run.policy,
            &visit.run.owners,
            Attribute::Xattr(&name),
        );
        if policy.xattrs == XattrScope::None
            || (policy.xattrs == XattrScope::User && !name.starts_with(b"user."))
        {
            return;
        }
        if !is_portable(&name) {
            self.losses.push(Loss::warning(
                attribute,
                "specific to the source's file system",
            ));
        } else if !is_managed(owners, &name) {
            let cause = if policy.is_exact() {
                ROOT_ONLY
            } else {
                ErrorCode::NotPermitted.text()
            };
            self.losses
                .extend((name != SELINUX_LABEL).then(|| Loss::warning(attribute, cause)));
        } else if owners.has_local_target()
            && let Err(loss) = check_capability(&name, &self.source.attributes)
        {
            self.losses.push(loss);
        } else {
            self.xattrs.insert(name, value);
        }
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
            let mapping = owners.map(kind, id, &mut self.names).await?;
            self.losses.extend(mapping_loss(attribute(name), &mapping));
            if let Some(id) = mapping.id() {
                entry.tag = tag(id);
                mapped.push(entry);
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
            || self
                .change
                .mode
                .is_some_and(|mode| mode != entry.attributes.mode)
            || *xattrs != self.xattrs
    }

    /// Describes how a directory changes, if that admits users whom it has kept out.
    pub(super) fn widening(&self, directory: &Entry, xattrs: &Xattrs) -> Option<String> {
        let (old, owner) = (&directory.attributes, self.owner_change(directory));
        let mode = self.change.mode?;
        // A user needs no new permission if all others have had it.
        let exceeds_others = |bits: u32| bits & 0o7 & !old.mode != 0;
        let acl = |xattrs: &Xattrs| xattrs.get(ACCESS_LIST.as_bytes()).cloned();
        let gained = mode & !old.mode;
        let loses_sticky_bit = old.mode & !mode & 0o1000 != 0 && mode & 0o022 != 0;
        let mut parts = Vec::new();
        if gained & 0o7 != 0 || exceeds_others(gained >> 3) || loses_sticky_bit {
            parts.push(format!("mode ({mode:o} instead of {:o})", old.mode));
        }
        if let Some(uid) = owner.uid.filter(|it| *it != 0) {
            parts.push(format!("owner ({uid} instead of {})", old.uid));
        }
        if let Some(gid) = owner.gid.filter(|_| exceeds_others(mode >> 3)) {
            parts.push(format!("group ({gid} instead of {})", old.gid));
        }
        if acl(&self.xattrs) != acl(xattrs) && mode & 0o077 != 0 {
            parts.push("ACL".to_owned());
        }
        (!parts.is_empty()).then(|| parts.join(" and "))
    }

    /// Leaves the owner, the group, the mode and the ACLs of a directory as they are.
    pub(super) fn keep_permissions(&mut self, directory: &Entry, xattrs: &Xattrs) {
        (self.change.uid, self.change.gid) = (None, None);
        self.change.mode = Some(directory.attributes.mode);
        self.xattrs.retain(|name, _| !is_acl(name));
        let acls = xattrs.iter().filter(|(name, _)| is_acl(name));
        self.xattrs
            .extend(acls.map(|(name, value)| (name.clone(), value.clone())));
    }

    pub(super) fn matches(&self, entry: &Entry, xattrs: &Xattrs) -> bool {
        !self.differs_from(entry, xattrs)
            && (self.change.mtime_ns.is_none() || entry.has_time_of(&self.source))
    }

    /// A mirror carries an access time that alone differs, but does not count that as a change.
    pub(super) fn corrects_access_time(&self, visit: &Visit, entry: &Entry) -> bool {
        visit.run.sides.is_some() && self.source.attributes.atime_ns != entry.attributes.atime_ns
    }

    fn owner_change(&self, entry: &Entry) -> AttributeChange {
        AttributeChange {
            uid: self.change.uid.filter(|uid| *uid != entry.attributes.uid),
            gid: self.change.gid.filter(|gid| *gid != entry.attributes.gid),
            ..AttributeChange::default()
        }
    }

    /// The extended attributes of a target's entry that are compared and removed.
    pub(super) async fn current_xattrs(&self, visit: &Visit, entry: &Entry) -> Result<Xattrs> {
        let (run, is_exact) = (&visit.run, visit.run.policy.is_exact());
        if !entry.may_have_xattrs || (!is_exact && self.change.mode.is_none()) {
            return Ok(Xattrs::new());
        }
        let mut xattrs = existing(visit.target.as_deref())?.xattrs(entry).await?;
        xattrs.retain(|name, _| is_acl(name) || (is_exact && is_managed(&run.owners, name)));
        Ok(xattrs)
    }

    /// Sets the extended attributes of an entry that has `current`. Returns the change that must follow.
    pub(super) async fn prepare(
        &mut self,
        visit: &Visit,
        entry: &Entry,
        current: &Xattrs,
    ) -> Result<AttributeChange> {
        let mut first = self.owner_change(entry);
        if current.is_empty() && self.xattrs.is_empty() {
            return Ok(AttributeChange {
                uid: first.uid,
                gid: first.gid,
                ..self.change.clone()
            });
        }
        // The owner comes first, because its change removes capabilities.
        let (sets_all, old_mode) = (first != AttributeChange::default(), entry.attributes.mode);
        let is_locked = |mode| !visit.run.owners.is_root() && mode & OWNER_WRITE == 0;
        if is_locked(old_mode) {
            first.mode = Some(old_mode | OWNER_WRITE);
            self.change.mode.get_or_insert(old_mode);
        }
        self.set(visit, entry, first).await?;
        let removed = current
            .keys()
            .filter(|name| !self.xattrs.contains_key(*name));
        let set = self
            .xattrs
            .iter()
            .filter(|(name, value)| sets_all || current.get(*name) != Some(value));
        let mut steps: Vec<_> = removed.map(|name| (name, None)).collect();
        steps.extend(set.map(|(name, value)| (name, Some(value.as_slice()))));
        // ACLs get the limited space first, unless the mode that they set would forbid the others.
        let acls_last = self.change.mode.is_some_and(is_locked);
        steps.sort_by_key(|(name, value)| (value.is_some(), is_acl(name) == acls_last));
        let target = existing(visit.target.as_deref())?;
        for (name, value) in steps {
            let Some(cause) = target.set_xattr(entry, name, value).await? else {
                continue;
            };
            if let Some(acl) = value.filter(|_| name == ACCESS_LIST.as_bytes()) {
                self.change.mode = self.change.mode.map(|mode| mode_without_acl(mode, acl));
                target.set_xattr(entry, name, None).await?;
            }
            let lacks_privilege = is_privileged(name) && cause == ErrorCode::NotPermitted.text();
            let is_failure =
                name != NAMES_XATTR && (visit.run.policy.is_exact() || !lacks_privilege);
            self.losses
                .push(Loss::new(attribute(name), cause, is_failure));
        }
        Ok(AttributeChange {
            uid: None,
            gid: None,
            ..self.change.clone()
        })
    }

    /// Applies each part of a change that the target accepts, and records the others as losses.
    pub(super) async fn set(
        &mut self,
        visit: &Visit,
        entry: &Entry,
        change: AttributeChange,
    ) -> Result<()> {
        let (target, none) = (existing(visit.target.as_deref())?, AttributeChange::default);
        if change == none() {
            return Ok(());
        }
        match target.set_attributes(entry, change.clone()).await {
            Err(error) if refusal(&error).is_some() => {}
            result => return result.map(|result| self.verify(visit, &change, &result)),
        }
        let AttributeChange {
            uid,
            gid,
            mode,
            atime_ns,
            mtime_ns,
            ..
        } = change;
        let mut allowed = !0;
        for (attribute, mut part) in [
            (
                self.ownership(visit),
                AttributeChange { uid, gid, ..none() },
            ),
            (
                Attribute::Mode,
                AttributeChange {
                    mode: mode.filter(|&it| it != entry.attributes.mode),
                    ..none()
                },
            ),
            (
                Attribute::Time,
                AttributeChange {
                    atime_ns,
                    mtime_ns,
                    ..none()
                },
            ),
        ] {
            part.mode = part.mode.map(|mode| mode & allowed);
            if part == none() {
                continue;
            }
            match target.set_attributes(entry, part.clone()).await {
                Ok(result) => self.verify(visit, &part, &result),
                Err(error) => {
                    let (cause, is_owner) = (
                        refusal(&error).ok_or(error)?,
                        part.uid.or(part.gid).is_some(),
                    );
                    let lacks_privilege = is_owner && cause == ErrorCode::NotPermitted.text();
                    self.losses.push(Loss::new(
                        attribute,
                        cause,
                        visit.run.policy.is_exact() || !lacks_privilege,
                    ));
                    allowed &= if is_owner { !(SET_UID | SET_GID) } else { !0 };
                }
            }
        }
        self.change.mode = self.change.mode.map(|mode| mode & allowed);
        Ok(())
    }

    /// Gives an entry that has the extended attributes `current` all of the metadata.
    pub(super) async fn apply(
        &mut self,
        visit: &Visit,
        entry: &Entry,
        current: &Xattrs,
    ) -> Result<()> {
        let change = self.prepare(visit, entry, current).await?;
        self.set(visit, entry, change).await
    }

    /// The same if the entry lacks any of it.
    pub(super) async fn correct(&mut self, visit: &Visit, entry: &Entry) -> Result<()> {
        let current = self.current_xattrs(visit, entry).await?;
        if !self.matches(entry, &current) {
            Box::pin(self.apply(visit, entry, &current)).await?;
        }
        Ok(())
    }

    /// A file system may silently move a time into its range, or ignore an owner or a mode.
    pub(super) fn verify(&mut self, visit: &Visit, change: &AttributeChange, result: &Entry) {
        let (cause, now) = ("the target cannot store it", &result.attributes);
        if change.mtime_ns.is_some() && !result.has_time_of(&self.source) {
            self.losses.push(Loss::new(
                Attribute::Time,
                cause,
                visit.run.policy.is_exact(),
            ));
        }
        if change.mode.is_some_and(|mode| mode != now.mode) {
            self.losses.push(Loss::warning(Attribute::Mode, cause));
        }
        if (change.uid.unwrap_or(now.uid), change.gid.unwrap_or(now.gid)) != (now.uid, now.gid) {
            self.losses
                .push(Loss::warning(self.ownership(visit), cause));
        }
    }
}

/// Linux removes a program's capabilities when the file is written. The cluster does not.
fn check_capability(name: &[u8], source: &Attributes) -> std::result::Result<(), Loss> {
    if name == b"security.capability" && (source.uid != 0 || source.mode & 0o022 != 0) {
        let cause = "users other than root can write to the source";
        return Err(Loss::failure(Attribute::Xattr(name), cause));
    }
    Ok(())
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

fn mapping_loss(attribute: Attribute<'_>, mapping: &Mapping) -> Option<Loss> {
    Some(match mapping {
        Mapping::Id(_) => return None,
        Mapping::Unverified(_) => Loss::warning(attribute, UNVERIFIED),
        Mapping::Retired => Loss::warning(attribute, "the source has retired the name"),
        Mapping::Unknown(name) => {
            Loss::failure(attribute, format!("the target has no id for {name:?}"))
        }
    })
}
