//! Reads and changes extended attributes.
//!
//! The mount refuses `security.capability`, because the kernel requests it before writes and each
//! write would have to remove it. It refuses `security.selinux`, because `ls -l` requests it for
//! every file and the kernel ignores such labels on this mount. The kernel requests the ACL at
//! every permission check, so the mount caches which inodes have none.

use bytes::Bytes;
use cairn_client::{AttributeChange, Error};
use cairn_daemon::disk::{CLUSTER_ID_XATTR, MOUNTED_PATH_XATTR};
use cairn_protocol::ErrorCode;
use cairn_protocol::acl::{self, Tag};
use cairn_protocol::ids::InodeId;
use cairn_protocol::messages::common::Attributes;
use cairn_protocol::messages::operation::XattrMode;

use super::barrier::Clearance;
use super::{MountedFs, NewAttributes};
use crate::caller::Requester;
use crate::coherence::invalidate::Invalidation;
use crate::errno::{Errno, Outcome, to_errno};
use crate::ledger::Publication;
use crate::write_behind::{Acls, LocalChange, is_user_xattr};

const SELINUX_LABEL: &[u8] = b"security.selinux";

/// Whether the mount refuses to store this attribute.
fn is_refused(name: &[u8]) -> bool {
    name == b"security.capability" || name == SELINUX_LABEL
}

pub(super) fn is_acl(name: &[u8]) -> bool {
    name.starts_with(b"system.posix_acl_")
}

pub(super) const ACCESS_LIST: &[u8] = b"system.posix_acl_access";
const DEFAULT_LIST: &[u8] = b"system.posix_acl_default";

/// The ACLs that exist, with their names as attributes.
fn as_xattrs(acls: Acls) -> impl Iterator<Item = (&'static [u8], Bytes)> {
    let both = [(ACCESS_LIST, acls.access), (DEFAULT_LIST, acls.default)];
    both.into_iter().filter(|(_, value)| !value.is_empty())
}

/// The permission bits that an ACL is equivalent to, if it has entries only for owner, group and
/// others.
fn plain_permissions(list: &[u8]) -> Option<u32> {
    let [owner, group, other] = acl::decode(list)?[..] else {
        return None;
    };
    let is_plain = [owner.tag, group.tag, other.tag] == [Tag::Owner, Tag::Group, Tag::Other];
    let bits = owner.permissions << 6 | group.permissions << 3 | other.permissions;
    is_plain.then_some(bits.into())
}

impl MountedFs {
    /// Returns the error for an attribute that is known to be absent without a request to the cluster.
    pub fn get_xattr_at_once(&self, inode: InodeId, name: &[u8]) -> Option<Errno> {
        if name == SELINUX_LABEL {
            // Unlike `ENODATA`, this lets a program stop asking for every file.
            return Some(Errno::EOPNOTSUPP);
        }
        let none = is_refused(name)
            || (is_acl(name) && self.id_map.is_none() && self.inodes.has_no_acl(inode));
        none.then_some(Errno::ENODATA)
    }

    /// Returns the value of an attribute.
    pub async fn get_xattr(&self, inode: InodeId, name: &[u8]) -> Outcome<Vec<u8>> {
        if name == CLUSTER_ID_XATTR.as_bytes() {
            return Ok(self.client.cluster_id().to_vec());
        } else if name == MOUNTED_PATH_XATTR.as_bytes() {
            return Box::pin(self.root_path()).await;
        }
        if is_acl(name)
            && let Some(acls) = self.write_behind.acls(inode)
        {
            let found = as_xattrs(acls).find(|(known, _)| *known == name);
            return found.map(|(_, value)| value.into()).ok_or(Errno::ENODATA);
        }
        if let Some(mut known) = self.write_behind.xattrs(inode) {
            return known.remove(name).ok_or(Errno::ENODATA);
        }
        // The cluster computes some attributes, and refuses some names.
        if is_user_xattr(name) && self.is_shared_and_bare(inode) {
            return Err(Errno::ENODATA);
        }
        let value = self.client.get_xattr(inode, name, false).await;
        value.map_err(to_errno)
    }

    /// Reads an inode's ACLs from the cluster.
    pub(super) async fn fetch_acls(&self, inode: &Attributes) -> Result<Acls, Error> {
        if !inode.has_acl {
            return Ok(Acls::default());
        }
        let fetch = |name| async move {
            match self
                .client
                .get_xattr(InodeId(inode.inode), name, false)
                .await
            {
                Err(error) if error.code() == ErrorCode::NoAttribute => Ok(Bytes::new()),
                found => found.map(Bytes::from),
            }
        };
        let (access, default) = tokio::try_join!(fetch(ACCESS_LIST), fetch(DEFAULT_LIST))?;
        Ok(Acls { access, default })
    }

    /// Returns the names that this user may see, each terminated by a NUL.
    pub async fn list_xattrs(&self, uid: u32, inode: InodeId) -> Outcome<Vec<u8>> {
        let names = if let Some(known) = self.write_behind.xattrs(inode)
            && let Some(acls) = self.write_behind.acls(inode)
        {
            let acls = as_xattrs(acls).map(|(name, _)| name.to_vec());
            acls.chain(known.into_keys()).collect()
        } else if self.is_shared_and_bare(inode) {
            Vec::new()
        } else {
            let names = self.client.list_xattrs(inode, false).await;
            names.map_err(to_errno)?
        };
        let mut list = Vec::new();
        for name in names {
            // As on a local disk: a program that copies every listed attribute must not fail.
            let is_hidden = uid != 0 && name.starts_with(b"trusted.");
            if is_refused(&name) || is_hidden {
                continue;
            }
            list.extend_from_slice(&name);
            list.push(0);
        }
        Ok(list)
    }

    /// Sets an attribute.
    #[expect(clippy::disallowed_methods, reason = "sent with a Clearance")]
    pub async fn set_xattr(
        &self,
        who: Requester,
        inode: InodeId,
        name: &[u8],
        value: &[u8],
        mode: XattrMode,
    ) -> Outcome<()> {
        if is_refused(name) {
            return Err(Errno::EOPNOTSUPP);
        }
        if let Some(new) = self.plain_mode(who, inode, name, value) {
            self.set_attributes(who, inode, new).await?;
            self.invalidator
                .invalidate_soon(Invalidation::Attributes { inode });
            return Ok(());
        }
        if self.write_behind.is_new(inode) && self.is_local(inode, true).await? {
            let permit = self.permit(Publication::NOTHING).await?;
            match self
                .write_behind
                .set_xattr(permit, inode, (name, value), mode)
            {
                LocalChange::Done(_, receipt) => {
                    self.note_local_change(inode, None);
                    return self.acknowledge_change(inode, receipt).await;
                }
                LocalChange::Refused(errno) => return Err(errno),
                LocalChange::Busy | LocalChange::NotLocal => {}
            }
        }
        let clearance = self.prepare_xattr(inode, name).await?;
        if !is_acl(name) {
            let set = self.client.set_xattr(inode, name, value, mode, false);
            let set = async { set.await.map_err(to_errno) };
            return self.change_inode(clearance, inode, set).await;
        }
        // A caller outside the file's group cannot keep set-group-ID.
        let fs = self
            .client
            .with_caller(self.maker(who, who.visible_groups()));
        let set = fs.set_xattr(inode, name, value, mode, false);
        let set = async { set.await.map_err(to_errno) };
        let set = self.change_inode(clearance, inode, set).await;
        self.return_for_acl(inode, name).await?;
        set?;
        // Setting the ACL has also changed the mode.
        self.ask(inode.into()).await.map(drop)
    }

    /// Converts an ACL into a change of mode, if the two are equivalent and the file was created
    /// locally. `cp -p` and `mv` set such an ACL on every file, and a change of mode needs no
    /// request to the cluster.
    fn plain_mode(
        &self,
        who: Requester,
        inode: InodeId,
        name: &[u8],
        value: &[u8],
    ) -> Option<NewAttributes> {
        let permissions = (name == ACCESS_LIST).then(|| plain_permissions(value))??;
        let attributes = self.own_attributes(inode)?;
        let may = who.uid == 0 || who.uid == attributes.uid;
        let is_plain = may
            && self.write_behind.is_new(inode)
            && !attributes.has_acl
            && attributes.mode & 0o7000 == 0;
        is_plain.then(|| NewAttributes {
            change: AttributeChange {
                mode: Some(permissions),
                ..AttributeChange::default()
            },
            size: None,
            is_open: false,
        })
    }

    /// Returns the delegations if the attribute is an ACL of a delegated directory, from which new
    /// inodes inherit. Call this before a change, and again afterwards, because another request
    /// may have obtained the directory and its old ACLs in between.
    async fn return_for_acl(&self, inode: InodeId, name: &[u8]) -> Outcome<()> {
        if is_acl(name) && self.write_behind.is_delegated(inode) {
            self.return_all().await?;
        }
        Ok(())
    }

    /// Downgrades an inode before one of its attributes changes.
    async fn prepare_xattr(&self, inode: InodeId, name: &[u8]) -> Outcome<Clearance> {
        self.return_for_acl(inode, name).await?;
        let clearance = self.barrier(Publication::NOTHING, &[inode]).await?;
        if !self.has_descriptor(inode) {
            self.expect_name(inode).await?;
        }
        Ok(clearance)
    }

    /// Removes an attribute.
    #[expect(clippy::disallowed_methods, reason = "sent with a Clearance")]
    pub async fn remove_xattr(&self, inode: InodeId, name: &[u8]) -> Outcome<()> {
        if is_refused(name) {
            return Err(Errno::EOPNOTSUPP);
        }
        if is_acl(name)
            && let Some(acls) = self.write_behind.acls(inode)
            && as_xattrs(acls).all(|(known, _)| known != name)
        {
            return Ok(());
        }
        let clearance = self.prepare_xattr(inode, name).await?;
        let removed = async {
            let removed = self.client.remove_xattr(inode, name, false).await;
            match removed {
                // Removing an absent ACL succeeds, as on local file systems.
                Err(error) if is_acl(name) && error.code() == ErrorCode::NoAttribute => Ok(()),
                removed => removed.map_err(to_errno),
            }
        };
        let removed = self.change_inode(clearance, inode, removed).await;
        self.return_for_acl(inode, name).await?;
        removed
    }
}

#[cfg(test)]
mod tests {
    use super::plain_permissions;

    #[test]
    fn a_list_with_three_entries_is_a_mode() {
        let list = |entries: &[(u16, u16)]| {
            let mut list = 2u32.to_le_bytes().to_vec();
            for (tag, bits) in entries {
                list.extend(tag.to_le_bytes());
                list.extend(bits.to_le_bytes());
                list.extend(u32::MAX.to_le_bytes());
            }
            list
        };
        let plain = [(1, 6), (4, 4), (0x20, 1)];
        assert_eq!(plain_permissions(&list(&plain)), Some(0o641));
        let with_user = [(1, 6), (2, 7), (4, 4), (0x10, 7), (0x20, 1)];
        assert_eq!(plain_permissions(&list(&with_user)), None);
        assert_eq!(plain_permissions(&list(&[(1, 6), (2, 4), (0x20, 1)])), None);
        assert_eq!(plain_permissions(&list(&plain)[..27]), None);
        assert_eq!(plain_permissions(&[]), None);
    }
}
