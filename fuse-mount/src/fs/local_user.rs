//! Maintains the [`IdMap`] of a mount that acts as one user, and applies it to owners and ACLs.

use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use cairn_client::AttributeChange;
use cairn_protocol::acl::{self, Tag};
use cairn_protocol::ids::InodeId;
use rustix::process::{getegid, geteuid, getgroups};
use tokio::sync::watch;
use tokio::time::sleep;

use super::MountedFs;
use super::xattr::{ACCESS_LIST, is_acl};
use crate::caller::IdMap;
use crate::config::{MountConfig, OwnerTranslation};
use crate::errno::{Errno, Outcome};
use crate::record::{FORMAT, FORMAT_WITHOUT_SOLE_USER, Identity, LocalUser};

/// The limits of the pause between two checks of the token's groups.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(60);

impl MountedFs {
    /// `None` if the kernel sees the cluster's ids.
    pub(crate) fn id_map(&self) -> Option<Arc<IdMap>> {
        self.id_map.as_ref().map(|it| it.borrow().clone())
    }

    /// The format that a successor must be able to read.
    pub(crate) fn state_format(&self) -> u32 {
        match self.id_map().map(|it| it.local.is_sole) {
            None | Some(false) if self.root.is_none() => FORMAT_WITHOUT_SOLE_USER,
            _ => FORMAT,
        }
    }

    /// Chooses the local user of a new mount, or keeps that of an `existing` one.
    pub(crate) async fn map_ids(
        &mut self,
        config: &MountConfig,
        existing: Option<&Identity>,
    ) -> anyhow::Result<()> {
        self.owners.clone_from(&config.owners);
        let is_sole = existing.is_none() && config.is_allow_other_implied;
        let local = match (existing, config.local_user) {
            (Some(Identity { local_user, .. }), named) => {
                ensure!(
                    named.is_none() || named == local_user.as_ref().map(|it| (it.uid, it.gid)),
                    "a takeover cannot change uid= or gid=; unmount first"
                );
                local_user.clone()
            }
            (None, Some((uid, gid))) => Some(LocalUser {
                uid,
                gid,
                groups: Vec::new(),
                is_sole,
            }),
            (None, None) if config.allow_other => None,
            (None, None) => Some(LocalUser {
                uid: geteuid().as_raw(),
                gid: getegid().as_raw(),
                groups: getgroups()?.iter().map(|it| it.as_raw()).collect(),
                is_sole,
            }),
        };
        if local.is_none() && !is_sole {
            return Ok(());
        }
        let (remote, token) = self.client.who_am_i().await?;
        let acts_for_others = token.map_or(remote.uid == 0, |it| it.acts_for_others);
        // Without `uid=`, the user has the same ids on this machine as in the cluster.
        let local = local.unwrap_or_else(|| LocalUser {
            uid: remote.uid,
            gid: remote.gid,
            groups: remote.groups.clone(),
            is_sole,
        });
        let allow_other = existing.map_or(config.allow_other, |it| it.allow_other);
        let map = IdMap {
            root: self.root(),
            admits_others: allow_other && !local.is_sole,
            local,
            remote,
        };
        let is_needless = acts_for_others || (map.is_redundant() && !is_sole);
        if existing.is_some() {
            ensure!(
                !acts_for_others,
                "the mount acts as one user, so a takeover needs that user's credentials"
            );
            // The previous process may have had a token with other groups.
            self.tracker.request_reset();
        } else if config.local_user.is_none() && is_needless {
            return Ok(());
        }
        ensure!(
            !acts_for_others,
            "uid= and gid= need a mount that acts as one user: use a login, a user's token or --user"
        );
        self.id_map = Some(watch::Sender::new(Arc::new(map)));
        Ok(())
    }

    /// Follows the token's groups, which a renewed login may change, until the future is dropped.
    pub(crate) async fn follow_groups(&self) {
        let Some(map) = &self.id_map else { return };
        let mut pause = PAUSE_MIN;
        loop {
            sleep(pause).await;
            let Ok((remote, token)) = self.client.who_am_i().await else {
                pause = (pause * 2).min(PAUSE_MAX);
                continue;
            };
            let Some(token) = token else { return };
            let left_ms = token
                .expires_at_ms
                .saturating_sub(self.client.past_cluster_time_ms());
            pause = Duration::from_millis(left_ms / 4).clamp(PAUSE_MIN, PAUSE_MAX);
            let old = map.borrow().clone();
            if (remote.gid, &remote.groups) != (old.remote.gid, &old.remote.groups) {
                let local = old.local.clone();
                map.send_replace(Arc::new(IdMap {
                    local,
                    remote,
                    ..*old
                }));
                self.tracker.request_reset();
            }
        }
    }

    /// Translates the ids of a `chown`. A set-group-ID directory keeps its real group for the one
    /// that is shown if the owner is set too, because `cp -a` does that to each copy.
    pub(crate) async fn owner_from_kernel(
        &self,
        inode: InodeId,
        change: &mut AttributeChange,
    ) -> Outcome<()> {
        if let Some(OwnerTranslation { users, groups }) = &self.owners {
            for (id, map) in [(&mut change.uid, users), (&mut change.gid, groups)] {
                if let Some(id) = id {
                    *id = OwnerTranslation::apply(map, *id).ok_or(Errno::EINVAL)?;
                }
            }
        }
        let Some(map) = self.id_map() else {
            return Ok(());
        };
        change.uid = change.uid.map(|it| map.swap_uid(it));
        if let Some(gid) = &mut change.gid {
            let current = Box::pin(self.attributes(inode)).await?;
            *gid = if change.uid.is_some()
                && current.mode & 0o2000 != 0
                && map.shown_gid(&current) == *gid
            {
                current.gid
            } else {
                map.swap_gid(*gid)
            };
        }
        Ok(())
    }

    fn acl_to_translate(&self, name: &[u8], value: &[u8]) -> Option<(Arc<IdMap>, Vec<acl::Entry>)> {
        Some((self.id_map().filter(|_| is_acl(name))?, acl::decode(value)?))
    }

    /// The value of an extended attribute as the cluster stores it.
    pub(crate) fn xattr_from_kernel(&self, name: &[u8], value: &[u8]) -> Outcome<Vec<u8>> {
        if let Some(owners) = self.owners.as_ref().filter(|_| is_acl(name)) {
            return translate_acl(owners, value).ok_or(Errno::EINVAL);
        }
        let Some((map, mut entries)) = self.acl_to_translate(name, value) else {
            return Ok(value.to_vec());
        };
        map.swap_acl(&mut entries);
        // Only an owner sets an ACL, so this entry has no effect, and was copied from another file.
        entries.retain(|it| name != ACCESS_LIST || it.tag != Tag::User(map.remote.uid));
        Ok(acl::encode(entries))
    }

    /// The value of an extended attribute as the kernel sees it.
    pub(crate) async fn xattr_for_kernel(&self, inode: InodeId, name: &[u8]) -> Outcome<Vec<u8>> {
        let stored = if is_acl(name) && self.inodes.has_no_acl(inode) {
            Err(Errno::ENODATA)
        } else {
            self.get_xattr(inode, name).await
        };
        let value = match (stored, self.id_map()) {
            (Err(Errno::ENODATA), Some(map)) if name == ACCESS_LIST => {
                let attributes = Box::pin(self.attributes(inode)).await?;
                let entries = [
                    (Tag::Owner, 6),
                    (Tag::Group, 3),
                    (Tag::Mask, 3),
                    (Tag::Other, 0),
                ]
                .map(|(tag, shift)| acl::Entry {
                    tag,
                    permissions: ((attributes.mode >> shift) & 7) as _,
                });
                map.entry_for_groups(&entries, &attributes)
                    .ok_or(Errno::ENODATA)?;
                acl::encode(entries)
            }
            (value, _) => value?,
        };
        let Some((map, mut entries)) = self.acl_to_translate(name, &value) else {
            return Ok(value);
        };
        if name == ACCESS_LIST {
            let attributes = Box::pin(self.attributes(inode)).await?;
            entries.extend(map.entry_for_groups(&entries, &attributes));
        }
        map.swap_acl(&mut entries);
        Ok(acl::encode(entries))
    }
}

fn translate_acl(owners: &OwnerTranslation, value: &[u8]) -> Option<Vec<u8>> {
    let mut entries = acl::decode(value)?;
    for entry in &mut entries {
        match &mut entry.tag {
            Tag::User(uid) => *uid = OwnerTranslation::apply(&owners.users, *uid)?,
            Tag::NamedGroup(gid) => *gid = OwnerTranslation::apply(&owners.groups, *gid)?,
            Tag::Owner | Tag::Group | Tag::Mask | Tag::Other => {}
        }
    }
    entries.sort_by_key(|it| it.tag);
    // All retired ids have one translation.
    entries.dedup_by_key(|it| it.tag);
    Some(acl::encode(entries))
}
